//! Restates an operation whose writer saw other content than the document has now. The new operation keeps what others
//! have written meanwhile. [`skerry_model::engine::rebase`] merges the two.

use serde_json::{Map, Value};
use skerry_channel::message::Collection;
use skerry_model::DocumentKey;
use skerry_model::document::{self, View};
use skerry_model::engine::json::{merged_by_character, splices_between, texts};
use skerry_model::engine::rebase::{self, LateMerge, LateWrite, named_fields, restated_patch, without_equal_lists};
use skerry_model::engine::{Basis, Delta, Engine, MergeDocument, Write, WriteContext};
use skerry_model::policy::Chooser;
use skerry_model::problem::{Problem, ProblemKind};

use crate::keys::outbox::{Operation, OutboxEntry};
use crate::limits::RESTATED_DOCUMENT_BYTES_MAX;
use crate::replica::decider::Decider;
use crate::replica::document::{EvaluatedView, object};
use crate::replica::write::{candidates, json};
use crate::replica::{Answer, Replica};

/// What happens where both the operation and others have written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    /// The policy of the collection decides.
    Decided,
    /// A person has retried the operation. It wins, unless a resolver decides.
    Overwritten,
}

/// An operation that was applied again, in the form that the outbox stores.
pub(super) struct Restated {
    pub(super) operation: Operation,
    /// See [`OutboxEntry::seen`].
    pub(super) seen: Option<View>,
    /// `None` if the operation changes nothing.
    pub(super) delta: Option<Delta>,
}

impl Restated {
    pub(super) fn unchanged(entry: &OutboxEntry, delta: Option<Delta>) -> Self {
        Self { operation: entry.operation.clone(), seen: entry.seen.clone(), delta }
    }
}

/// The present version of a document.
pub(super) struct PresentVersion<'a> {
    key: &'a DocumentKey,
    /// The JSON Pointers of the text fields.
    text: &'a [String],
    engine: &'a dyn Engine,
    decider: Decider,
    pub(super) view: Option<View>,
    is_decided: bool,
    has_legacy_core: bool,
    now_ms: i64,
}

impl Replica {
    pub(super) fn present<'a>(
        &self,
        collection: &'a Collection,
        key: &'a DocumentKey,
        engine: &'a dyn Engine,
        document: &dyn MergeDocument,
    ) -> PresentVersion<'a> {
        let outcome = self.outcome(collection, key, document).ok();
        let is_decided = outcome.as_ref().is_some_and(EvaluatedView::is_decided);
        let view = outcome.and_then(|outcome| outcome.viewed.view);
        PresentVersion {
            key,
            text: &collection.text,
            engine,
            decider: self.decider(collection),
            view,
            is_decided,
            has_legacy_core: self.identity.has_legacy_core(),
            now_ms: self.now_ms(),
        }
    }
}

impl PresentVersion<'_> {
    /// Applies the operation of a change whose writer may have seen another version.
    pub(super) fn apply(
        &self,
        document: &mut dyn MergeDocument,
        entry: &OutboxEntry,
        overlap: Overlap,
        context: &WriteContext<'_>,
    ) -> Answer<Restated> {
        // A retried sale must not undo the sales since. So it wins only if the resolver cannot decide.
        if overlap == Overlap::Overwritten
            && !matches!(self.decider, Decider::BuiltIn(_))
            && matches!(entry.operation, Operation::Put { .. } | Operation::Patch { .. })
            && let Ok(decided) = self.apply(document, entry, Overlap::Decided, context)
        {
            return Ok(decided);
        }
        let basis = self.decider.basis(self.key, self.is_decided).with_legacy_core(self.has_legacy_core);
        let late = match overlap {
            Overlap::Decided if basis.may_merge_documents() => whole_write(entry, self.view.as_ref())?,
            Overlap::Decided | Overlap::Overwritten => None,
        };
        let late = late.filter(|(_, seen)| Some(seen) != self.view.as_ref());
        let is_merged_whole = late.is_some() && matches!(self.decider.chooser(self.key), Chooser::Document(..));
        let mut outcome = LateMerge::default();
        let operation = match (late, self.decider.chooser(self.key), document.as_json()) {
            (Some((Write::Settle(_), _)), ..) => return Err(conflict_changed()),
            (Some((write, seen)), chooser @ Chooser::Document(..), _) => {
                let (writer, time_ms) = (&context.author.origin, context.time_ms);
                let late = LateWrite { write: &write, seen: &seen.object()?, writer, time_ms };
                let merged;
                (merged, outcome) = late.merge(object(self.view.as_ref())?.as_ref(), self.engine, chooser)?;
                match rebase::decided(&merged)? {
                    Some(merged) => Operation::Put { document: View::of(&merged)?, seen: self.view.clone() },
                    None => Operation::Delete,
                }
            }
            // The resolver is missing here, so the core decides.
            (Some((write, seen)), _, Some(json)) if self.view.is_some() && write != Write::Delete => {
                let delta = json.apply_late(&write, &WriteContext { seen: Some(&seen.object()?), ..*context })?;
                return Ok(Restated::unchanged(entry, delta));
            }
            _ => self.restated(entry, overlap, context, &mut outcome)?,
        };
        let mut losers = std::mem::take(&mut outcome.losers);
        let basis = basis.after(&outcome);
        rebase::add_hidden_candidates(&mut losers, document, self.decider.chooser(self.key))?;
        let spliced = entry.spliced.then_some(self.text);
        let delta = match (
            apply_operation(document, &operation, spliced, self.view.as_ref(), context, basis)?,
            document.as_json(),
        ) {
            (Some(delta), Some(json)) => {
                Some(json.list_losers(delta, losers, &WriteContext { time_ms: self.now_ms, ..*context }, basis)?)
            }
            (delta, _) => delta,
        };
        if is_merged_whole || outcome.has_questions() {
            // After a further epoch, the resolver must decide again: it may have asked, or have been rolled back since.
            return Ok(Restated::unchanged(entry, delta));
        }
        Ok(Restated { seen: whole_seen(&operation, self.view.as_ref(), basis), operation, delta })
    }

    /// The operation as if its writer had seen this version. `outcome` gets what the merge leaves to record.
    fn restated(
        &self,
        entry @ OutboxEntry { operation, spliced, .. }: &OutboxEntry,
        overlap: Overlap,
        context: &WriteContext<'_>,
        outcome: &mut LateMerge,
    ) -> Answer<Operation> {
        let Some(shown) = self.view.as_ref().filter(|shown| !may_have_seen(operation, Some(*shown))) else {
            return Ok(operation.clone());
        };
        let mut merge = |seen: Map<String, Value>, write: Write, present: &Map<String, Value>| -> Answer<_> {
            let late =
                LateWrite { write: &write, seen: &seen, writer: &context.author.origin, time_ms: context.time_ms };
            let merged;
            (merged, *outcome) = match overlap {
                Overlap::Decided => late.merge(Some(present), self.engine, self.decider.chooser(self.key))?,
                Overlap::Overwritten => (late.forced_on(present, self.engine)?, LateMerge::default()),
            };
            Ok((rebase::decided(&merged)?.unwrap_or_default(), !outcome.losers.is_empty()))
        };
        let fields = shown.object()?;
        Ok(match operation {
            Operation::Put { document, seen: Some(seen) } => {
                let (mut merged, has_losers) = merge(seen.object()?, Write::Put(document.object()?), &fields)?;
                // A saved text replaces the words in which others have typed too, but a splice must not.
                if *spliced && has_losers {
                    let seen = seen.object()?;
                    if let Some(splices) = splices_between(&seen, &document.object()?, self.text) {
                        (merged, _) = merge(seen, Write::Operation(splices), &fields)?;
                    }
                }
                // An earlier rebase may have doubled text that another copy of the folder had sent. A splice into that
                // text must not bring it back. Nor must it bring back words that have only moved.
                if *spliced
                    && (entry.change().is_ok_and(|change| change.original.is_some())
                        || has_all_characters(&fields, &seen.object()?, self.text))
                    && let Some(typed) =
                        merged_by_character([&seen.object()?, &document.object()?], fields.clone(), self.text)
                    && visible_characters(&typed, self.text).len() < visible_characters(&merged, self.text).len()
                {
                    merged = typed;
                }
                Operation::Put { document: View::of(&merged)?, seen: Some(shown.clone()) }
            }
            Operation::Patch { patch, seen: Some(seen) } => {
                let mut patch: Map<_, _> = serde_json::from_slice(patch).map_err(document::Error::Syntax)?;
                if overlap == Overlap::Decided {
                    // Of the other fields only the names matter: a note of the resolver must not replace a field.
                    let others = fields.keys().filter(|name| !patch.contains_key(*name));
                    let with_others = |named: Map<_, _>| -> Map<_, _> {
                        others.clone().map(|name| (name.clone(), Value::Null)).chain(named).collect()
                    };
                    let (seen, present) = (with_others(seen.object()?), with_others(named_fields(&patch, &fields)));
                    let write = Write::Patch(without_equal_lists(&patch, &seen).into());
                    let (merged, _) = merge(seen, write, &present)?;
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

/// Applies an operation to the version `context.base`, which readers see as `shown`. `spliced` has the text fields of the
/// collection if the writer made the operation by splices.
pub(super) fn apply_operation(
    document: &mut dyn MergeDocument,
    operation: &Operation,
    spliced: Option<&[String]>,
    shown: Option<&View>,
    context: &WriteContext<'_>,
    basis: Basis<'_>,
) -> Answer<Option<Delta>> {
    let splices = as_splices(operation, shown, spliced);
    let (write, seen) = match splices.as_ref().unwrap_or(operation) {
        // A writer that saw no document does not remove fields that others have written since.
        Operation::Put { document, seen: None } if shown.is_some() && basis.may_merge_documents() => {
            let fields = object(shown)?.into_iter().flatten().chain(document.object()?);
            (Write::Put(fields.collect()), object(shown)?)
        }
        Operation::Put { document, seen } => {
            let empty = || shown.map(|_| Map::new());
            (Write::Put(document.object()?), object(seen.as_ref())?.or_else(empty))
        }
        Operation::Patch { patch, .. } => {
            let patch = serde_json::from_slice(patch).map_err(document::Error::Syntax)?;
            (Write::Patch(patch), object(shown)?)
        }
        Operation::Delete => (Write::Delete, object(shown)?),
        Operation::Nothing => return Ok(None),
        Operation::Operate { operation, texts: seen } => {
            let operation = serde_json::from_slice(operation).map_err(document::Error::Syntax)?;
            let shown = object(shown)?;
            // Positions in a text are only valid while the text is unchanged.
            if seen.is_some_and(|seen| texts(&operation, shown.as_ref()) != Some(*seen)) {
                let detail = "the text has changed since: read it, and repeat the edit if it is still wanted";
                return Err(Problem::new(ProblemKind::Refused, detail));
            }
            (Write::Operation(operation), shown)
        }
        Operation::Settle { settlement, candidates: seen } => {
            let settlement = serde_json::from_slice(settlement).map_err(document::Error::Syntax)?;
            if seen.is_some() && *seen != Some(candidates(&settlement, document)?) {
                return Err(conflict_changed());
            }
            (Write::Settle(settlement), object(shown)?)
        }
    };
    Ok(document.apply_seen(&write, &WriteContext { seen: seen.as_ref(), ..*context }, basis)?)
}

/// The splices of the `text` fields that a PUT stands for, if it changes nothing else in `shown`. As a PUT, it would conflict with
/// concurrent edits of the same words.
fn as_splices(operation: &Operation, shown: Option<&View>, text: Option<&[String]>) -> Option<Operation> {
    let (Operation::Put { document, seen }, Some(text)) = (operation, text) else { return None };
    let (seen, wanted) = (seen.as_ref().filter(|seen| shown == Some(seen))?.object().ok()?, document.object().ok()?);
    let splices = splices_between(&seen, &wanted, text)?;
    (merged_by_character([&seen, &wanted], seen.clone(), text)? == wanted)
        .then(|| Operation::Operate { operation: json(&splices), texts: None })
}

fn visible_characters(fields: &Map<String, Value>, text: &[String]) -> Vec<char> {
    let document = Value::Object(fields.clone());
    let texts = text.iter().filter_map(|path| document.pointer(path)?.as_str());
    texts.flat_map(str::chars).filter(|character| !character.is_whitespace()).collect()
}

fn has_all_characters(present: &Map<String, Value>, seen: &Map<String, Value>, text: &[String]) -> bool {
    let [mut present, mut seen] = [present, seen].map(|fields| {
        let mut all = visible_characters(fields, text);
        all.sort_unstable();
        all.into_iter()
    });
    seen.all(|character| present.any(|other| other == character))
}

fn conflict_changed() -> Problem {
    Problem::new(
        ProblemKind::Refused,
        "the conflict has changed since: read it, and settle it again if it is still open",
    )
}

/// See [`OutboxEntry::seen`].
pub(in crate::replica) fn whole_seen(operation: &Operation, seen: Option<&View>, basis: Basis<'_>) -> Option<View> {
    let lacks_it = matches!(operation, Operation::Patch { .. } | Operation::Delete | Operation::Settle { .. });
    seen.filter(|_| lacks_it && basis.may_merge_documents()).cloned()
}

/// The write of a change with the whole document that its writer saw, if that is known. A patch of an earlier release
/// knows only the fields that it names. The others are taken from the `present` document.
fn whole_write(entry: &OutboxEntry, present: Option<&View>) -> Result<Option<(Write, View)>, document::Error> {
    let syntax = document::Error::Syntax;
    Ok(match (&entry.operation, entry.seen.clone()) {
        (Operation::Put { document, seen: Some(seen) }, _) => Some((Write::Put(document.object()?), seen.clone())),
        (Operation::Patch { patch, seen: Some(named) }, whole) => {
            let (patch, named) = (serde_json::from_slice(patch).map_err(syntax)?, named.object()?);
            let seen = match (whole, object(present)?) {
                (None, Some(present)) => Some(View::of(&rebase::with_named_fields(&patch, &named, present))?),
                (whole, _) => whole,
            };
            seen.map(|seen| (Write::Patch(without_equal_lists(&patch, &named).into()), seen))
        }
        (Operation::Delete | Operation::Nothing, Some(seen)) => Some((Write::Delete, seen)),
        (Operation::Settle { settlement, .. }, Some(seen)) => {
            Some((Write::Settle(serde_json::from_slice(settlement).map_err(syntax)?), seen))
        }
        _ => None,
    })
}

/// The fields of a document that a merge patch names. `None` if there is no document.
pub(in crate::replica) fn named_view(
    patch: &Value,
    fields: Option<&Map<String, Value>>,
) -> Result<Option<View>, document::Error> {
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

/// Whether merging a patch into `next` needs more than the fields that it names. That is so if it edits an object which
/// `next` lacks, or creates one, or writes a list whose items may have moved to another list.
pub(super) fn needs_whole_document(operation: &Operation, next: Option<&View>) -> bool {
    fn needs(patch: &Value, seen: &Value, next: &Value, is_short: bool) -> bool {
        match patch {
            Value::Array(_) => is_short,
            Value::Object(_) if !seen.is_object() => is_short || next.is_object(),
            Value::Object(patch) => {
                next.is_null() || patch.iter().any(|(name, inner)| needs(inner, &seen[name], &next[name], is_short))
            }
            _ => false,
        }
    }
    let Operation::Patch { patch, seen: Some(seen) } = operation else { return false };
    let parsed = |json: &[u8]| serde_json::from_slice(json).unwrap_or(Value::Null);
    let next = next.map_or(&[][..], |next| next.bytes());
    needs(&parsed(patch), &parsed(seen.bytes()), &parsed(next), next.len() <= RESTATED_DOCUMENT_BYTES_MAX)
}
