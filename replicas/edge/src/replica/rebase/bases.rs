//! Saves the bases of unsent changes while the history still has them. Most entries of the outbox have only a part of their base, because
//! they are merged by that history.

use serde_bytes::ByteArray;
use serde_json::Value;
use skerry_channel::message::Collection;
use skerry_model::DocumentKey;
use skerry_model::document::{self, View};
use skerry_model::engine::MergeDocument;
use skerry_model::engine::json::{splices_between, texts};
use skerry_model::engine::rebase::with_named_fields;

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

type Pending = (PendingChange, OutboxEntry);

impl Replica {
    /// The positions of a splice mean nothing without the text that its writer saw.
    pub(in crate::replica) fn save_bases_of_splices(&mut self, place: &DocumentId) -> Result<(), Error> {
        let collection = self.known.by_id(place.collection).filter(|it| !it.text.is_empty()).cloned();
        let Some((collection, engine)) = collection.zip(self.engines.get(&place.collection)) else { return Ok(()) };
        let stored = self.pending_of(place)?;
        if !stored.iter().any(|(_, entry)| lacks_base(entry, Loss::Refusal)) {
            return Ok(());
        }
        let Ok((_, published)) = self.published(place, engine.as_ref()) else { return Ok(()) };
        let mut changes = stored.clone();
        self.save_bases(&collection, &place.key, published, Loss::Refusal, &mut changes)?;
        self.put_changed(place, &changes, &stored);
        Ok(())
    }

    pub(super) fn put_changed(&mut self, place: &DocumentId, changes: &[Pending], stored: &[Pending]) {
        for ((pending, entry), (_, before)) in changes.iter().zip(stored) {
            if pending.phase == PendingPhase::Waiting && entry != before {
                self.put_waiting(place, pending.slot, entry);
            }
        }
    }

    /// Merges the pending changes into the published `document`, and gives each one that needs it the view from before. If others have
    /// changed the document, a delete has no effect in the next epoch, because it must not remove changes that its writer has not seen.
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
            (Operation::Delete, Loss::Epoch(_)) => true,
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
            let before = if is_due { view(document.as_ref()) } else { None };
            // The document may have the edit already, if a restored core has lost it. Then it cannot be told from the
            // document what the writer saw.
            let is_new = document.merge(&entry.change()?.delta).unwrap_or(false);
            match (&entry.operation, loss, before) {
                (Operation::Delete, Loss::Epoch(next), before) if before.as_ref() != next => {
                    entry.operation = Operation::Nothing;
                }
                (_, Loss::Refusal, Some(before)) if before.bytes().len() > WHOLE_BASE_BYTES_MAX => {}
                (Operation::Patch { patch, seen: Some(named) }, _, Some(before)) if is_new => {
                    entry.seen = base_of_patch(patch, named, &before).ok();
                    brought_back = view(document.as_ref());
                }
                (Operation::Operate { .. }, _, Some(before)) if is_new => {
                    if let Some(operation) =
                        splices_of(&entry.operation, collection, &before, || view(document.as_ref()))
                    {
                        entry.operation = operation;
                        entry.seen = Some(before);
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
            (_, Loss::Refusal) => false,
        }
}

/// Others may have written the named fields of `before` since the patch.
fn base_of_patch(patch: &[u8], named: &View, before: &View) -> Result<View, document::Error> {
    View::of(&with_named_fields(&document::parse(patch)?, &named.object()?, before.object()?))
}

/// The splices with their positions in `before`, where others may have typed since. `None` if they have left no trace.
fn splices_of(
    operation: &Operation,
    collection: &Collection,
    before: &View,
    after: impl FnOnce() -> Option<View>,
) -> Option<Operation> {
    let Operation::Operate { operation: written, texts: seen } = operation else { return None };
    let before = before.object().ok()?;
    let digest = |splices: &Value| texts(splices, Some(&before)).map(ByteArray::new);
    if digest(&serde_json::from_slice(written).ok()?) == *seen {
        return Some(operation.clone());
    }
    let splices = splices_between(&before, &after()?.object().ok()?, &collection.text)?;
    Some(Operation::Operate { texts: digest(&splices), operation: json(&splices) })
}
