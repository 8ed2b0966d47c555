//! The core no longer has the history that a change builds on: the epoch of its document has ended, or the tombstone of a
//! deleted document was purged.

use std::collections::BTreeSet;

use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::engine::{Engine, MergeDocument};
use skerry_model::problem::ProblemKind;
use skerry_model::{ShardId, VersionId};

use super::bases::Loss;
use super::strategy::left_selection;
use crate::keys::DocumentId;
use crate::keys::head::Head;
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::replica::stranded::refusal;
use crate::replica::{Error, PendingChange, PendingPhase, PushOutcome, Replica};

impl Replica {
    /// Applies the operations of refused changes to new documents, because the core has forgotten the deleted ones. The
    /// unsent changes of the shard are reapplied with them, so that all stay in their order. Returns how many changes
    /// were stranded.
    pub(in crate::replica) fn follow_purge(
        &mut self,
        id: ShardId,
        purged: &BTreeSet<DocumentId>,
        published: Option<VersionId>,
    ) -> Result<usize, Error> {
        self.forget_purged(purged, published)?;
        match self.reapply_unsent(id)? {
            PushOutcome::Reapplied { stranded, .. } => Ok(stranded),
            _ => Ok(0),
        }
    }

    pub(in crate::replica) fn forget_purged(
        &mut self,
        purged: &BTreeSet<DocumentId>,
        published: Option<VersionId>,
    ) -> Result<(), Error> {
        for place in purged {
            // A newer document may have arrived since the core has answered. It stays.
            let is_old = |head: &Head| head.view.is_none() || published.is_none_or(|newest| head.version <= newest);
            let mut stored = self.stored(place)?;
            if stored.head.as_ref().is_some_and(is_old) {
                self.forget_published(place, &mut stored);
                self.put_document(place, stored);
                self.changed.insert(place.clone());
            }
        }
        Ok(())
    }

    /// Reapplies the unsent changes of a shard, because the first one belongs to an epoch of its document that has ended.
    pub(in crate::replica) fn follow_epoch(
        &mut self,
        id: ShardId,
        published: Option<VersionId>,
    ) -> Result<PushOutcome, Error> {
        let Some(first) = self.outbox.first_waiting(id) else { return Ok(PushOutcome::Nothing) };
        // The core does not say which member of a transaction it means.
        let slots = self.outbox.waiting_at(self.positions_of(first)?).into_iter().filter(|slot| slot.shard == id);
        let changes = slots.map(|slot| Ok(self.outbox.entry(&self.table, slot)?.change()?));
        for change in changes.collect::<Result<Vec<_>, Error>>()? {
            self.await_epoch(DocumentId { collection: change.collection, key: change.key }, change.original.is_some())?;
        }
        self.take_incarnation(None);
        self.reapply_after(id, published)
    }

    /// Makes sure that the feed brings the next epoch of a document, or else strands its changes.
    fn await_epoch(&mut self, place: DocumentId, was_reapplied: bool) -> Result<(), Error> {
        if was_reapplied && self.is_selected_by_content(&place) && self.head(&place)?.is_none() {
            // The edge has waited for this document before, and the core has not sent it.
            self.strand_unsent(|unsent| *unsent == place, &left_selection())?;
            self.rebuild(&place)?;
        } else if self.is_unwanted(&place) {
            let detail = "the document has begun a new history, which this edge does not subscribe to";
            self.strand_unsent(|unsent| *unsent == place, &refusal(ProblemKind::Refused.name(), detail))?;
            self.rebuild(&place)?;
            self.delete_if_unwanted(&place)?;
        } else if let Some(collection) = self.known.by_id(place.collection)
            && !self.subscribed.held.covers(&collection.name, &place.key)
        {
            // The main feed must bring the document before the change can be reapplied.
            self.compare_whole();
        }
        Ok(())
    }

    /// Prepares the unsent changes of a document for its next epoch, before the history that they belong to is deleted. `view`
    /// is the view in that epoch, and `load` loads its merge document.
    pub(in crate::replica) fn leave_epoch(
        &mut self,
        collection: &Collection,
        place: &DocumentId,
        view: Option<&View>,
        load: impl FnOnce(&dyn Engine) -> Option<Box<dyn MergeDocument>>,
    ) -> Result<(), Error> {
        let stored = self.pending_of(place)?;
        let has_unsent = stored.iter().any(|(pending, _)| pending.phase == PendingPhase::Waiting);
        let Some(engine) = self.engines.get(&place.collection).filter(|_| has_unsent) else { return Ok(()) };
        // If the old document is damaged, the operations are applied as they are.
        let Ok((head, mut old)) = self.published(place, engine.as_ref()) else { return Ok(()) };
        let mut changes = stored.clone();
        if let Some(mut next) = head.and_then(|_| load(engine.as_ref()))
            && next.as_json().zip(old.as_json()).is_some_and(|(next, old)| next.replaces(old))
        {
            mark_replaced(&mut changes);
        } else {
            mark_former_edits(old.scratch(), &mut changes)?;
        }
        self.save_bases(collection, &place.key, old, Loss::Epoch(view), &mut changes)?;
        self.put_changed(place, &changes, &stored);
        Ok(())
    }
}

/// Marks the unsent edits of a document whose key has another document now. A merge by content would blend the two.
fn mark_replaced(changes: &mut [(PendingChange, OutboxEntry)]) {
    let edits = changes.iter_mut().take_while(|(_, entry)| !entry.recreates);
    for (_, entry) in edits.filter(|(pending, _)| pending.phase == PendingPhase::Waiting) {
        match entry.operation {
            Operation::Delete | Operation::Nothing => (entry.operation, entry.seen) = (Operation::Nothing, None),
            _ => entry.replaced = true,
        }
    }
}

/// Marks the unsent edits of a document that was replaced within the old epoch. `published` is the key's last version in that epoch.
fn mark_former_edits(
    mut published: Box<dyn MergeDocument>,
    changes: &mut [(PendingChange, OutboxEntry)],
) -> Result<(), Error> {
    if published.json().is_none_or(|json| !json.was_created_again()) {
        return Ok(());
    }
    let deltas = changes.iter().map(|(_, entry)| Ok(entry.change()?.delta)).collect::<Result<Vec<_>, Error>>()?;
    // A change that does not fit is in no document.
    deltas.iter().for_each(|delta| drop(published.merge(delta)));
    let are_former = published.json().map(|json| json.edit_former_documents(&deltas)).unwrap_or_default();
    for ((pending, entry), is_former) in changes.iter_mut().zip(are_former) {
        entry.replaced |= is_former && pending.phase == PendingPhase::Waiting;
    }
    Ok(())
}
