//! The core no longer has the history that a change builds on: the epoch of its document has ended, or the tombstone of a
//! deleted document was purged.

use std::collections::BTreeSet;

use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::engine::{Engine, MergeDocument};
use skerry_model::problem::ProblemKind;
use skerry_model::{ShardId, VersionId};
use skerry_store::Limit;

use super::restate::needs_whole_document;
use crate::keys::DocumentId;
use crate::keys::head::Head;
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::replica::stranded::refusal;
use crate::replica::{Error, PendingPhase, PushOutcome, Replica};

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
        for place in purged {
            // A newer document may have arrived since the core has answered. It stays.
            let is_old = |head: &Head| head.view.is_none() || published.is_none_or(|newest| head.version <= newest);
            if let Some(left) = self.head(place)?.filter(is_old) {
                self.forget_published(place, left.epoch);
            }
        }
        match self.reapply_unsent(id)? {
            PushOutcome::Reapplied { stranded, .. } => Ok(stranded),
            _ => Ok(0),
        }
    }

    /// Reapplies the unsent changes of a shard, because the first one belongs to an epoch of its document that has ended.
    pub(in crate::replica) fn follow_epoch(
        &mut self,
        id: ShardId,
        published: Option<VersionId>,
    ) -> Result<PushOutcome, Error> {
        let Some((_, first)) = self.outbox.waiting(&self.table, id, Limit::rows(1))?.pop() else {
            return Ok(PushOutcome::Nothing);
        };
        let place = first.place()?;
        if self.is_unwanted(&place) {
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
        self.take_incarnation(None);
        self.reapply_after(id, published)
    }

    /// Marks the unsent edits of a document if the `next` epoch holds another document. A merge by content would blend
    /// the two.
    pub(in crate::replica) fn mark_replaced(
        &mut self,
        place: &DocumentId,
        next: impl FnOnce(&dyn Engine) -> Option<Box<dyn MergeDocument>>,
    ) -> Result<(), Error> {
        let edits = self.pending_of(place)?.into_iter().take_while(|(_, entry)| !entry.recreates);
        let edits: Vec<_> = edits.filter(|(pending, _)| pending.phase == PendingPhase::Waiting).collect();
        let Some(engine) = self.engines.get(&place.collection).filter(|_| !edits.is_empty()) else { return Ok(()) };
        let (Ok((Some(_), mut old)), Some(mut next)) = (self.published(place, engine.as_ref()), next(engine.as_ref()))
        else {
            return Ok(());
        };
        if next.as_json().zip(old.as_json()).is_some_and(|(next, old)| next.replaces(old)) {
            for (pending, entry) in edits {
                let entry = match entry.operation {
                    Operation::Delete | Operation::Nothing => {
                        OutboxEntry { operation: Operation::Nothing, seen: None, ..entry }
                    }
                    _ => OutboxEntry { replaced: true, ..entry },
                };
                self.put_waiting(place, pending.slot, &entry);
            }
        }
        Ok(())
    }

    /// Restates unsent operations before the history that they belong to is deleted. `next` is the view in the next epoch.
    /// Edits of texts become PUTs, because their positions would mean nothing there. A patch inside a removed object
    /// becomes a PUT too, so that the whole object comes back. If others have changed the document, a delete has no effect,
    /// because it must not remove changes that its writer has not seen.
    pub(in crate::replica) fn restate_unsent(
        &mut self,
        collection: &Collection,
        place: &DocumentId,
        next: Option<&View>,
    ) -> Result<(), Error> {
        let Some(engine) = self.engines.get(&place.collection).cloned() else { return Ok(()) };
        let is_restated = |entry: &OutboxEntry, next: Option<&View>| match entry.operation {
            Operation::Operate { .. } => !engine.delta_is_everything(),
            Operation::Delete => true,
            _ => needs_whole_document(&entry.operation, next),
        };
        let pending = self.pending_of(place)?;
        if !pending.iter().any(|(_, entry)| is_restated(entry, next)) {
            return Ok(());
        }
        // If the old document is damaged, the operations are applied as they are.
        let Ok((_, mut document)) = self.published(place, engine.as_ref()) else { return Ok(()) };
        // The view after the last patch that became a PUT. Later patches to the same objects stay patches.
        let mut brought_back = None;
        for (pending, entry) in pending {
            let is_restated =
                is_restated(&entry, next) && (brought_back.is_none() || is_restated(&entry, brought_back.as_ref()));
            let view = |document: &dyn MergeDocument| self.outcome(collection, &place.key, document).ok()?.viewed.view;
            let seen = if is_restated { view(document.as_ref()) } else { None };
            // The document may have the edit already, if a restored core has lost it. Then it cannot be told from the
            // document what the writer saw.
            let is_new = document.merge(&entry.change()?.delta).unwrap_or(false);
            let operation = match entry.operation {
                Operation::Delete if seen.as_ref() != next => Operation::Nothing,
                Operation::Operate { .. } | Operation::Patch { .. } if is_new && is_restated => {
                    let Some(document) = view(document.as_ref()) else { continue };
                    if let Operation::Patch { .. } = entry.operation {
                        brought_back = Some(document.clone());
                    }
                    Operation::Put { document, seen }
                }
                _ => continue,
            };
            if pending.phase == PendingPhase::Waiting {
                self.put_waiting(place, pending.slot, &OutboxEntry { operation, ..entry });
            }
        }
        Ok(())
    }
}
