//! Restates an operation whose writer saw other content than the document has now. The new operation keeps what others
//! have written meanwhile. [`skerry_model::engine::rebase`] merges the two.

use serde_json::{Map, Value};
use skerry_channel::message::Collection;
use skerry_model::document::{self, View};
use skerry_model::engine::json::texts;
use skerry_model::engine::rebase::{self, LateWrite, named_fields, restated_patch, without_equal_lists};
use skerry_model::engine::{Engine, Write};

use super::document::object;
use super::write::json;
use super::{Answer, Replica};
use crate::keys::outbox::Operation;

/// What happens where both the operation and others have written.
#[derive(Clone, Copy)]
pub(super) enum Overlap<'a> {
    /// The policy of this collection decides.
    Decided(&'a Collection),
    /// The operation wins, because a person has retried it.
    Overwritten,
}

impl Replica {
    /// The operation as if its writer had seen `shown`.
    pub(super) fn restated(
        &self,
        (engine, overlap): (&dyn Engine, Overlap<'_>),
        operation: &Operation,
        shown: Option<&View>,
        time_ms: i64,
    ) -> Answer<Operation> {
        let Some(shown) = shown.filter(|shown| !may_have_seen(operation, Some(*shown))) else {
            return Ok(operation.clone());
        };
        let merge = |seen: Map<String, Value>, write: Write, present: &Map<String, Value>| -> Answer<_> {
            let author = self.author();
            let late = LateWrite { write: &write, seen: &seen, writer: &author.origin, time_ms };
            let merged = match overlap {
                Overlap::Decided(collection) => {
                    self.outcome_of(collection, &|chooser| late.merged_with(present, engine, chooser))?.viewed
                }
                Overlap::Overwritten => late.forced_on(present, engine)?,
            };
            Ok(rebase::decided(&merged)?.unwrap_or_default())
        };
        let fields = shown.object()?;
        Ok(match operation {
            Operation::Put { document, seen: Some(seen) } => {
                let merged = merge(seen.object()?, Write::Put(document.object()?), &fields)?;
                Operation::Put { document: View::of(&merged)?, seen: Some(shown.clone()) }
            }
            Operation::Patch { patch, seen: Some(seen) } => {
                let mut patch: Map<_, _> = serde_json::from_slice(patch).map_err(document::Error::Syntax)?;
                if let Overlap::Decided(_) = overlap {
                    // Of the other fields only the names matter: a note of the resolver must not replace a field.
                    let others = fields.keys().filter(|name| !patch.contains_key(*name));
                    let with_others = |named: Map<_, _>| -> Map<_, _> {
                        others.clone().map(|name| (name.clone(), Value::Null)).chain(named).collect()
                    };
                    let (seen, present) = (with_others(seen.object()?), with_others(named_fields(&patch, &fields)));
                    let write = Write::Patch(without_equal_lists(&patch, &seen).into());
                    let merged = merge(seen, write, &present)?;
                    let restated = restated_patch(&patch, &present, &merged);
                    let notes =
                        merged.into_iter().filter(|(name, _)| !patch.contains_key(name) && !fields.contains_key(name));
                    patch = notes.chain(restated).collect();
                }
                Operation::Patch { patch: json(&patch), seen: Some(View::of(&named_fields(&patch, &fields))?) }
            }
            Operation::Settle { settlement, .. } if matches!(overlap, Overlap::Overwritten) => {
                Operation::Settle { settlement: settlement.clone(), candidates: None }
            }
            other => other.clone(),
        })
    }
}

/// The fields of a document that a merge patch names. `None` if there is no document.
pub(super) fn named_view(patch: &Value, fields: Option<&Map<String, Value>>) -> Result<Option<View>, document::Error> {
    patch.as_object().zip(fields).map(|(patch, fields)| View::of(&named_fields(patch, fields))).transpose()
}

/// Whether the writer of an operation may have seen this version of the document.
pub(super) fn may_have_seen(operation: &Operation, view: Option<&View>) -> bool {
    let parsed = |json: &[u8]| serde_json::from_slice::<Value>(json).ok().zip(object(view).ok());
    match operation {
        Operation::Put { seen, .. } => seen.as_ref() == view,
        Operation::Operate { operation, texts: seen } => parsed(operation)
            .is_some_and(|(operation, fields)| texts(&operation, fields.as_ref()) == seen.map(|seen| *seen)),
        Operation::Patch { patch, seen: seen @ Some(_) } => parsed(patch)
            .is_some_and(|(patch, fields)| named_view(&patch, fields.as_ref()).is_ok_and(|named| named == *seen)),
        Operation::Patch { seen: None, .. } | Operation::Delete | Operation::Nothing => true,
        // A settlement ends the conflicts that are open now.
        Operation::Settle { .. } => false,
    }
}

/// Whether a patch changes something inside an object that the writer saw and that `next` lacks. A patch could bring back
/// only the fields that it names.
pub(super) fn patches_removed(operation: &Operation, next: Option<&View>) -> bool {
    fn lacks(patch: &Value, seen: &Value, next: Option<&Value>) -> bool {
        let (Value::Object(patch), Value::Object(seen)) = (patch, seen) else { return false };
        let Some(next) = next else { return true };
        patch.iter().any(|(name, inner)| seen.get(name).is_some_and(|seen| lacks(inner, seen, next.get(name))))
    }
    let Operation::Patch { patch, seen: Some(seen) } = operation else { return false };
    let parsed = |json: &[u8]| serde_json::from_slice(json).unwrap_or(Value::Null);
    lacks(&parsed(patch), &parsed(seen.bytes()), next.map(|next| parsed(next.bytes())).as_ref())
}
