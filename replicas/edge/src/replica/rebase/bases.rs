//! Saves the bases of unsent changes while the history still has them. Most entries of the outbox have only a part of their base, because
//! they are merged by that history.

use std::collections::BTreeMap;

use serde_bytes::ByteArray;
use serde_json::Value;
use skerry_channel::message::Collection;
use skerry_model::DocumentKey;
use skerry_model::document::{self, View};
use skerry_model::engine::MergeDocument;
use skerry_model::engine::json::{spliced_lengths, splices_between, texts};
use skerry_model::engine::rebase::with_named_fields;
use skerry_model::policy::Chooser;

use super::content::needs_whole_document;
use crate::keys::DocumentId;
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::limits::WHOLE_BASE_BYTES_MAX;
use crate::replica::write::json;
use crate::replica::{Error, PendingChange, PendingPhase, Replica};

/// Why changes can no longer be merged by their history.
#[derive(Clone, Copy)]
pub(super) enum Loss<'a> {
    /// The document has this view in its next epoch.
    Epoch(Option<&'a View>),
    /// A change is stranded, or the document leaves the edge. Only a person can bring the changes back then.
    Refusal,
}

pub(super) type Pending = (PendingChange, OutboxEntry);

impl Replica {
    /// Call it before changes to a document are stranded, or lose its history. The positions of a splice mean nothing without the text that
    /// its writer saw, and the fields of a patch do not show where its items have moved.
    pub(in crate::replica) fn save_whole_bases(&mut self, place: &DocumentId) -> Result<(), Error> {
        let stored = self.pending_of(place)?;
        let mut changes = stored.clone();
        self.add_whole_bases(place, &mut changes)?;
        self.put_changed(place, &changes, &stored);
        Ok(())
    }

    /// `changes` are all pending changes to the document.
    pub(super) fn add_whole_bases(&self, place: &DocumentId, changes: &mut [Pending]) -> Result<(), Error> {
        let known = self.known.by_id(place.collection).zip(self.engines.get(&place.collection));
        let Some((collection, engine)) = known.filter(|(_, engine)| !engine.delta_is_everything()) else {
            return Ok(());
        };
        if !changes.iter().any(|(_, entry)| lacks_base(entry, Loss::Refusal)) {
            return Ok(());
        }
        let Ok((head, published)) = self.published(place, engine.as_ref()) else { return Ok(()) };
        // A creation would merge into another epoch too, whose content its writer has not seen.
        let epoch = changes[0].1.change()?.epoch;
        let document = if head.is_some_and(|head| head.epoch != epoch) { engine.empty() } else { published };
        self.save_bases(collection, &place.key, document, Loss::Refusal, changes)
    }

    pub(super) fn put_changed(&mut self, place: &DocumentId, changes: &[Pending], stored: &[Pending]) {
        for ((pending, entry), (_, before)) in changes.iter().zip(stored) {
            if pending.phase == PendingPhase::Waiting && entry != before {
                self.put_waiting(place, pending.slot, entry);
            }
        }
    }

    /// Merges the pending changes into the published `document`, and gives each one that needs it the view from before. A delete gets that
    /// view at the end of an epoch, because it must not remove changes that its writer has not seen.
    pub(super) fn save_bases(
        &self,
        collection: &Collection,
        key: &DocumentKey,
        mut document: Box<dyn MergeDocument>,
        loss: Loss<'_>,
        changes: &mut [Pending],
    ) -> Result<(), Error> {
        let is_json = document.as_json().is_some();
        let is_due = |entry: &OutboxEntry, loss: Loss<'_>| match (&entry.operation, loss) {
            (Operation::Delete, Loss::Epoch(_)) => entry.seen.is_none() && !entry.replayed,
            _ => is_json && lacks_base(entry, loss),
        };
        if !changes.iter().any(|(_, entry)| is_due(entry, loss)) {
            return Ok(());
        }
        let view = |document: &dyn MergeDocument| self.outcome(collection, key, document).ok()?.viewed.view;
        // The view after the last patch that has got its base. Later patches find the objects that it brings back.
        let mut brought_back = None;
        for (_, entry) in changes {
            let is_due =
                is_due(entry, loss) && (brought_back.is_none() || is_due(entry, Loss::Epoch(brought_back.as_ref())));
            let delta = entry.change()?.delta;
            let seen = |document: &dyn MergeDocument| {
                let base = document.built_on(&delta, &BTreeMap::new())?;
                let at_base = |chooser: Chooser<'_>| document.view_at(&base, chooser).map(Into::into);
                self.outcome_of(collection, key, &at_base).ok()?.viewed.view
            };
            let before = match (&entry.operation, loss) {
                _ if !is_due => None,
                (Operation::Patch { .. }, Loss::Refusal) => seen(document.as_ref()),
                _ => view(document.as_ref()),
            };
            // The document may have the edit already, if a restored core has lost it. Then it cannot be told from the
            // document what the writer saw.
            let is_new = document.merge(&delta).unwrap_or(false);
            match (&entry.operation, loss, before) {
                (Operation::Delete, _, before) if is_due => {
                    let is_overruled = is_new && view(document.as_ref()).is_some();
                    entry.seen = before.filter(|_| !is_overruled);
                    if entry.seen.is_none() {
                        entry.operation = Operation::Nothing;
                    }
                }
                (_, Loss::Refusal, Some(before)) if before.bytes().len() > WHOLE_BASE_BYTES_MAX => {}
                (Operation::Patch { patch, seen: Some(named) }, _, Some(before)) if is_new => {
                    entry.seen = base_of_patch(patch, named, &before).ok();
                    if let Loss::Epoch(_) = loss {
                        brought_back = view(document.as_ref());
                    }
                }
                (Operation::Operate { .. }, _, Some(before)) if is_new => {
                    if let Some(operation) =
                        splices_of(&entry.operation, &collection.text, &before, || view(document.as_ref()))
                    {
                        entry.operation = operation;
                        entry.seen = Some(before);
                    } else {
                        // The views do not show the splice alone, so it keeps the base that its writer saw.
                        entry.seen = seen(document.as_ref()).filter(|seen| {
                            seen.bytes().len() <= WHOLE_BASE_BYTES_MAX
                                && splices_of(&entry.operation, &collection.text, seen, || None).is_some()
                        });
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn lacks_base(entry: &OutboxEntry, loss: Loss<'_>) -> bool {
    entry.seen.is_none()
        && match (&entry.operation, loss) {
            (Operation::Operate { .. }, _) => true,
            (operation, Loss::Epoch(next)) => needs_whole_document(operation, next),
            (operation, Loss::Refusal) => matches!(operation, Operation::Patch { seen: Some(_), .. }),
        }
}

/// Others may have written the named fields of `before` since the patch.
fn base_of_patch(patch: &[u8], named: &View, before: &View) -> Result<View, document::Error> {
    View::of(&with_named_fields(&document::parse(patch)?, &named.object()?, before.object()?))
}

/// The splices with their positions in `before`, where others may have typed since. `None` if they have left no trace, because the
/// document was created again, or if their merge has also moved the words of others.
fn splices_of(
    operation: &Operation,
    text: &[String],
    before: &View,
    after: impl FnOnce() -> Option<View>,
) -> Option<Operation> {
    let Operation::Operate { operation: written, texts: seen } = operation else { return None };
    let written = serde_json::from_slice(written).ok()?;
    let before = before.object().ok()?;
    let digest = |splices: &Value| texts(splices, Some(&before)).map(ByteArray::new);
    if digest(&written) == *seen {
        return Some(operation.clone());
    }
    let splices = splices_between(&before, &after()?.object().ok()?, text)?;
    let (inserted_max, removed_max) = spliced_lengths(&written)?;
    let (inserted, removed) = spliced_lengths(&splices)?;
    let is_own = inserted <= inserted_max && removed <= removed_max;
    is_own.then(|| Operation::Operate { texts: digest(&splices), operation: json(&splices) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The position of an insertion into an empty text, after its merge has turned the text `before` into `after`.
    fn moved_to(before: &str, after: &str) -> Option<Value> {
        let view = |text: &str| View::of(json!({ "notes": text }).as_object().unwrap()).ok();
        let written = json!({ "splice": [{ "path": "/notes", "at": 0, "insert": "valve " }] });
        let operation = Operation::Operate { operation: json(&written), texts: None };
        let moved = splices_of(&operation, &["/notes".to_owned()], &view(before)?, || view(after))?;
        let Operation::Operate { operation, .. } = moved else { return None };
        Some(serde_json::from_slice::<Value>(&operation).unwrap()["splice"][0]["at"].take())
    }

    #[test]
    fn a_splice_never_takes_on_the_words_that_its_merge_has_moved() {
        assert_eq!(moved_to("pump seal ", "pump valve seal "), Some(json!(5)));
        assert_eq!(moved_to("pump seal hose ", "hose pump valve seal "), None);
    }
}
