//! Judges the creations of edges that may be the save of an old form. Its document has [left the selectors](skerry_channel::creation)
//! of the edge, or was deleted and restored. Such a save has no base, so a merge would double the document's lists and texts.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use skerry_channel::creation::SelectedCreation;
use skerry_model::document::View;
use skerry_model::engine::{Delta, Engine, MergeDocument};
use skerry_model::policy::Chooser;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{DocumentKey, Epoch, Scn};
use skerry_store::OrderedStore;

use super::removal::epoch_up_to;
use super::{Context, WorkingDocument, storage_problem};
use crate::shard::catalog::Collection;
use crate::shard::read;

/// Whether a document may be older than the cursor of an edge. A later epoch does not tell when its document was created.
pub(super) fn may_predate(
    rows: &dyn OrderedStore,
    collection: &Collection,
    key: &DocumentKey,
    cursor: Scn,
) -> Result<bool, read::Error> {
    let Some(head) = read::head(rows, collection.id, key)? else { return Ok(false) };
    Ok(head.epoch != Epoch::default() || epoch_up_to(rows, (collection, key, &head), cursor)?.is_some())
}

/// Whether the restore of its collection has created a document.
pub(super) fn is_restored(
    (rows, context): (&dyn OrderedStore, &Context),
    collection: &Collection,
    key: &DocumentKey,
) -> Result<bool, Problem> {
    let (working, _) = WorkingDocument::load(rows, context, collection, key, None)?;
    Ok(working.document().is_some_and(MergeDocument::is_restored))
}

/// The document before and after a change, as its writer saw it. `None` if the change builds on one that the core lacks.
fn seen_and_left(
    (collection, engine): (&Collection, &dyn Engine),
    working: &WorkingDocument,
    delta: &Delta,
) -> Result<Option<[Map<String, Value>; 2]>, Problem> {
    // Only the first change of a document builds on no other.
    let (mut document, before) = match (engine.version_of(None, std::slice::from_ref(delta)), working.document()) {
        (Some(_), _) => (engine.empty(), collection.template.clone()),
        (None, Some(document)) if let Some(base) = document.built_on(delta, &BTreeMap::new()) => {
            // A write after a delete builds on the deleted document, but begins with the template.
            match document.json().is_some_and(|json| json.is_creation(delta)) {
                true => (document.scratch(), collection.template.clone()),
                false => (document.scratch(), document.view_at(&base, Chooser::Lww)?.view),
            }
        }
        (None, _) => return Ok(None),
    };
    document.merge(delta)?;
    let left = document.left_by(delta).map(|left| document.view_at(&left, Chooser::Lww)).transpose()?;
    let Some(after) = left.and_then(|left| left.view) else { return Ok(None) };
    Ok(Some([before.as_ref().map(View::object).transpose()?.unwrap_or_default(), after.object()?]))
}

/// A change that creates a document which its edge has failed to see, or that builds only on such changes.
pub(super) struct BlindSave {
    /// The document after the same PUT or PATCH at the core. `None` if the change does not tell.
    performed: Option<View>,
}

impl BlindSave {
    /// `None` for any other change.
    pub(super) fn of(
        rows: &dyn OrderedStore,
        (collection, engine): (&Collection, &dyn Engine),
        working: &WorkingDocument,
        (frame, delta): (&[u8], &Delta),
    ) -> Result<Option<Self>, Problem> {
        let Some(present) = working.view.as_ref().filter(|_| !engine.delta_is_everything()) else { return Ok(None) };
        let beside_restore = working.document().and_then(|it| it.json()?.creation_beside_restore(delta));
        let predates = |cursor| may_predate(rows, collection, working.key(), cursor).map_err(|it| storage_problem(&it));
        let method = match (SelectedCreation::in_frame(frame), beside_restore) {
            (Some(creation), _) if beside_restore.is_some() || predates(creation.cursor)? => creation.method,
            (None, Some(method)) => method,
            (Some(_), _) | (None, None) => return Ok(None),
        };
        let Some([before, after]) = seen_and_left((collection, engine), working, delta)? else { return Ok(None) };
        let present = present.object()?;
        if before == present {
            return Ok(None);
        }
        let performed = match method.performed(after, &before, present) {
            Some(Value::Object(fields)) => Some(View::of(&fields)?),
            _ => None,
        };
        Ok(Some(Self { performed }))
    }

    /// The save is accepted only if its merge has the effect of the same request at the core.
    pub(super) fn check(&self, merged: Option<&View>) -> Result<(), Problem> {
        if self.performed.is_some() && self.performed.as_ref() == merged { Ok(()) } else { Err(Self::refusal()) }
    }

    pub(super) fn refusal() -> Problem {
        let detail = "the core has the document already, maybe outside the selectors of this edge or from a restore, and the save \
                      names no base to merge with";
        Problem::new(ProblemKind::Refused, detail)
    }
}
