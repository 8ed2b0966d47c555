//! Documents that have left the selectors of this edge.
//!
//! - The edge remembers no keys, so a later save looks like a creation. Its frame lets [the core decide](skerry_channel::creation).
//! - Unsent changes may have to be reapplied, for example after the core has refused an earlier transaction. So the history of their
//!   document stays until they have left the outbox. No reader sees it.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_channel::creation::SelectedCreation;
use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::engine::rebase::CreationMethod;
use skerry_model::engine::{Engine, MergeDocument, Write};
use skerry_model::problem::Problem;
use skerry_model::{Epoch, ShardId};

use super::document::object;
use super::stored::StoredDocument;
use super::{Answer, Error, PendingPhase, Replica, RequestError, stored_value};
use crate::keys::cursor::CopyMode;
use crate::keys::departed::{Departed, ROWS};
use crate::keys::{DocumentId, OutboxSlot};

type DocumentInEpoch = (Epoch, Box<dyn MergeDocument>);

/// Says why a condition or a base names a version that the edge lacks.
pub(super) fn with_departure(problem: Problem) -> Problem {
    let detail = format!(
        "the document has left the selectors of this edge, or was deleted: keep the input, and save it at the core ({})",
        problem.detail
    );
    Problem { detail, ..problem }
}

impl Replica {
    /// `None` during the first copy, when no document can have left yet.
    pub(super) fn selected_creation(
        &self,
        collection: &Collection,
        (shard, place): (ShardId, &DocumentId),
        write: &Write,
    ) -> Answer<Option<SelectedCreation>> {
        let Some(standing) = self.shards.get(&shard).map(|shard| &shard.standing) else { return Ok(None) };
        // The save may have the content of a stranded change, which a person can apply to a document of any age.
        let follows_stranded = self.stranded_before(place, OutboxSlot { shard, position: u64::MAX }).next().is_some();
        let cursor = match standing.cursor.in_feed() {
            _ if follows_stranded => SelectedCreation::UNKNOWN_CURSOR,
            Some(reached) => reached.scn,
            None if standing.copying == CopyMode::First && !standing.returning => return Ok(None),
            None => SelectedCreation::UNKNOWN_CURSOR,
        };
        let template = object(collection.template.as_ref())?.unwrap_or_default();
        Ok(Some(SelectedCreation { method: CreationMethod::of(write, &template), cursor }))
    }

    /// The mark of a further save, while the core has not sent the document. It knows as little of that document as the creation does.
    pub(super) fn continued_creation(
        &self,
        place: &DocumentId,
        write: &Write,
        seen: Option<&View>,
    ) -> Result<Option<SelectedCreation>, RequestError> {
        let is_save = matches!(write, Write::Put(_) | Write::Patch(_)) && self.is_selected_by_content(place);
        let Some(seen) = seen.filter(|_| is_save) else { return Ok(None) };
        let Some(first) = self.outbox.of(place).first().copied() else { return Ok(None) };
        let creation = SelectedCreation::in_frame(&self.outbox.entry(&self.table, first.slot)?.change);
        let Some(SelectedCreation { cursor, .. }) = creation else { return Ok(None) };
        let method = CreationMethod::of(write, &seen.object().map_err(Problem::from)?);
        Ok(Some(SelectedCreation { method, cursor }))
    }

    pub(super) fn load_departed(&mut self) -> Result<(), Error> {
        let mut places = BTreeSet::new();
        self.table.for_each(ROWS.all(), |key, _| {
            places.insert(ROWS.decode_key(&key)?);
            Ok::<_, Error>(())
        })?;
        self.departed = Arc::new(places);
        Ok(())
    }

    /// Call it before the published version is forgotten. The history of a lost timeline is of no use.
    pub(super) fn retain_history(&mut self, place: &DocumentId, stored: &StoredDocument) -> Result<(), Error> {
        let last = self.outbox.last_of(place);
        let has_unsent = last.is_some_and(|it| it.phase == PendingPhase::Waiting && !self.is_returning(it.slot.shard));
        if let Some(head) = stored.head.as_ref().filter(|head| has_unsent && head.view.is_some()) {
            let departed = Departed { epoch: head.epoch, history: self.history(place, stored)? };
            self.table.put(ROWS.key(place), ROWS.encode(&departed));
            Arc::make_mut(&mut self.departed).insert(place.clone());
        }
        Ok(())
    }

    /// Call it before accepted changes leave the outbox. No feed brings them, and the unsent ones build on them.
    pub(super) fn retain_accepted(&mut self, place: &DocumentId) -> Result<(), Error> {
        if let Some(departed) = self.departed_with_accepted(place)? {
            self.table.put(ROWS.key(place), ROWS.encode(&departed));
        }
        Ok(())
    }

    /// The document as the core had it when it left, with the accepted changes. `None` if the edge has not kept it.
    pub(super) fn departed_document(
        &self,
        place: &DocumentId,
        engine: &dyn Engine,
    ) -> Result<Option<DocumentInEpoch>, Error> {
        let departed = self.departed_with_accepted(place)?;
        Ok(departed.and_then(|Departed { epoch, history }| Some((epoch, history.load(engine).ok()?))))
    }

    fn departed_with_accepted(&self, place: &DocumentId) -> Result<Option<Departed>, Error> {
        if !self.departed.contains(place) {
            return Ok(None);
        }
        let Some(mut departed) = stored_value(&self.table, &ROWS, place)? else { return Ok(None) };
        for pending in self.outbox.of(place).into_iter().filter(|pending| pending.phase == PendingPhase::Accepted) {
            departed.history.deltas.push(self.outbox.entry(&self.table, pending.slot)?.change()?.delta);
        }
        Ok(Some(departed))
    }

    pub(super) fn forget_departed(&mut self, place: &DocumentId) {
        if self.departed.contains(place) {
            Arc::make_mut(&mut self.departed).remove(place);
            self.table.delete(ROWS.key(place));
        }
    }

    pub(super) fn forget_all_departed(&mut self) {
        Arc::clone(&self.departed).iter().for_each(|place| self.forget_departed(place));
    }

    /// Deletes the histories of documents that have no pending change any more.
    pub(super) fn forget_unneeded_departed(&mut self) {
        let unneeded: Vec<_> = self.departed.iter().filter(|it| self.outbox.last_of(it).is_none()).cloned().collect();
        unneeded.iter().for_each(|place| self.forget_departed(place));
    }
}
