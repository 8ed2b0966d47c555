//! Forgets deleted documents. The edge holds them, mostly as stubs (`stubs.rs`), while late edits of other
//! replicas may arrive. A document that is created again then names the deleted one, and does not blend with these edits.
//!
//! A first copy leaves out deleted documents, so the feed sends the whole history if one comes back. An edge that forgets a
//! deleted document is therefore like a new edge. The exception is the state engine: its operations continue from the state
//! of the deleted document, so every edge needs that state.

use skerry_model::VersionId;
use skerry_model::ids::shard_of;
use skerry_model::policy::EngineKind;
use skerry_store::Limit;

use super::{Error, Replica};
use crate::keys::DocumentId;
use crate::keys::tombstone::ROWS;
use crate::limits;

impl Replica {
    /// Notes that a published version has deleted a document.
    pub(super) fn queue_tombstone(&mut self, since_ms: u64, place: DocumentId, version: VersionId) {
        let key = ROWS.key((since_ms, place));
        self.stubs.iter_mut().for_each(|search| search.go_back_to(key.clone()));
        self.table.put(key, ROWS.encode(&version));
        self.oldest_tombstone_ms = Some(self.oldest_tombstone_ms.map_or(since_ms, |oldest| oldest.min(since_ms)));
    }

    /// Forgets some documents that have been deleted for [`limits::TOMBSTONE_MS`]. Returns `true` if more may be due.
    pub(super) fn forget_old_tombstones(&mut self) -> Result<bool, Error> {
        let now = self.certain_ms();
        let is_old = |at: u64| now.saturating_sub(at) >= limits::TOMBSTONE_MS;
        let Some(oldest) = self.oldest_tombstone_ms.take_if(|oldest| is_old(*oldest)) else { return Ok(false) };
        let range = ROWS.all().starting_at(ROWS.prefix(&oldest));
        for (key, row) in self.table.scan(&range, Limit::rows(limits::UPKEEP_STEPS_MAX))? {
            let (at, place) = ROWS.decode_key(&key)?;
            self.oldest_tombstone_ms = Some(at);
            if !is_old(at) {
                return Ok(false);
            }
            self.table.delete(key);
            self.forget_tombstone(place, ROWS.decode(&row)?)?;
        }
        Ok(self.oldest_tombstone_ms.is_some())
    }

    /// Whether neither the feed nor a pending change continues the history of a document that this version has deleted.
    pub(super) fn is_history_unneeded(&self, place: &DocumentId, version: VersionId) -> bool {
        let Some((collection, home)) = self.known.by_id(place.collection).zip(self.identity.home) else { return true };
        // From an earlier cursor, the feed would send only the changes to the document.
        let shard = self.shards.get(&shard_of(&collection.name, &place.key, home.shards));
        let has_passed =
            shard.is_some_and(|shard| shard.joining.is_none() && shard.standing.has_come_to(Some(version)));
        has_passed && self.outbox.last_of(place).is_none()
    }

    fn forget_tombstone(&mut self, place: DocumentId, version: VersionId) -> Result<(), Error> {
        let Some(collection) = self.known.by_id(place.collection) else { return Ok(()) };
        let is_deleted = self.head(&place)?.is_some_and(|head| head.version == version && head.view.is_none());
        if !is_deleted || collection.policy.engine(collection.world) == EngineKind::State {
            return Ok(());
        }
        if self.is_history_unneeded(&place, version) {
            return self.forget_document(&place);
        }
        self.queue_tombstone(self.certain_ms(), place, version);
        Ok(())
    }
}
