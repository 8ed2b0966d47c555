//! Removes the content of erased documents. The edge hears of an erasure from the feed, from a refusal, or by asking about the
//! documents of which it has only other [copies](crate::keys::copies).
//!
//! A stranded change becomes a notice without content, and a kept one is deleted. An unsent one is a link in a hash chain, so it
//! stays until the core has answered it. Then the database scrubs its files.

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::change::Change;
use skerry_channel::message::Refusal;
use skerry_model::Epoch;
use skerry_model::engine::Delta;
use skerry_model::problem::ERASED;
use skerry_model::request::Address;

use super::stored::StoredDocument;
use super::{Error, Replica};
use crate::keys::copies::CopyKind;
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::keys::response::VIEWS;
use crate::keys::stranded::{self, Stranded};
use crate::keys::{DocumentId, OutboxSlot, erased};
use crate::limits;

/// When the next scrub is, by [`Clock::counted_ms`](skerry_model::env::Clock::counted_ms).
#[derive(Clone, Copy)]
pub(super) struct ScrubSchedule {
    is_wanted: bool,
    earliest_ms: u64,
    /// Whether kept changes may have erased content. They are deleted without a pause.
    has_changes: bool,
    /// Whether erased documents had unsent changes, which are kept if the core accepts them.
    had_unsent: bool,
    /// Whether a document may have left the subscription while kept changes or responses have its content.
    pub(super) has_dropped: bool,
    /// Whether kept changes or responses may have content of a deleted collection.
    pub(super) has_deleted: bool,
}

impl ScrubSchedule {
    /// The last run may have left one undone.
    pub(super) const AT_START: Self = Self {
        is_wanted: true,
        earliest_ms: 0,
        has_changes: true,
        had_unsent: false,
        has_dropped: true,
        has_deleted: true,
    };
}

impl StoredDocument {
    pub(super) fn is_erased(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.epoch == Epoch::ERASED)
    }
}

impl Replica {
    pub(super) fn is_erased(&self, at: &Address) -> Result<bool, Error> {
        self.place_of(at).map_or(Ok(false), |place| Ok(self.stored(&place)?.is_erased()))
    }

    /// Removes each kind of copy, or schedules its removal.
    pub(crate) fn erase(&mut self, place: &DocumentId) -> Result<(), Error> {
        for kind in CopyKind::ALL {
            match kind {
                // The version of the erasure replaces the rows.
                CopyKind::Document | CopyKind::IndexEntry => {
                    self.live.forget(place);
                    self.forget_departed(place);
                }
                CopyKind::Change => self.scrub.has_changes = true,
                CopyKind::Stranded => self.make_notices(place)?,
                CopyKind::Response => {
                    self.address_of(place).iter().try_for_each(|at| self.remove_from_responses(at))?
                }
                // The task of the attachments follows the documents.
                CopyKind::File => {}
            }
        }
        self.table.put(erased::ROWS.key(place), erased::ROWS.encode(&()));
        self.scrub.is_wanted = true;
        Ok(())
    }

    fn make_notices(&mut self, place: &DocumentId) -> Result<(), Error> {
        for (slot, row) in self.stranded_with_content(place)? {
            let change = Change { delta: Delta::default(), ..row.entry.change()? };
            let entry = OutboxEntry { operation: Operation::Nothing, seen: None, ..row.entry }.with_change(&change)?;
            let notice = Stranded { entry, refusal: Refusal::erased(), ..row };
            self.table.put(stranded::ROWS.key(slot), stranded::ROWS.encode(&notice));
        }
        Ok(())
    }

    pub(super) fn stranded_with_content(&self, place: &DocumentId) -> Result<Vec<(OutboxSlot, Stranded)>, Error> {
        let mut found = Vec::new();
        for &(_, position) in self.stranded_places.range((place.clone(), 0)..=(place.clone(), u64::MAX)) {
            for slot in self.shards_with_stranded()?.into_iter().map(|shard| OutboxSlot { shard, position }) {
                if let Some(row) = self.stranded_row(slot.into())?
                    && (row.refusal.kind != ERASED || !row.entry.change()?.delta.0.is_empty())
                    && (self.collection_of(&row)?.is_some() || self.known.by_id(place.collection).is_none())
                {
                    found.push((slot, row));
                }
            }
        }
        Ok(found)
    }

    /// The documents that this edge no longer holds, although other copies have their content. No feed would tell of their erasure.
    pub(crate) fn copies_without_document(&mut self) -> Result<Vec<Address>, Error> {
        let mut places = self.dropped_with_copies()?;
        for (place, _) in self.stranded_places.iter() {
            if !places.contains(place) && self.head(place)?.is_none() && !self.stranded_with_content(place)?.is_empty()
            {
                places.insert(place.clone());
            }
        }
        Ok(places.iter().filter_map(|place| self.address_of(place)).collect())
    }

    /// The documents of deleted collections whose content other copies have. An erasure under the name of that collection covers them.
    pub(crate) fn copies_of_deleted(&mut self) -> Result<BTreeMap<DocumentId, Address>, Error> {
        let mut found = self.kept_of_deleted()?;
        for (place, _) in self.stranded_places.iter().filter(|(place, _)| self.known.by_id(place.collection).is_none())
        {
            if !found.contains_key(place)
                && let Some(collection) = self.stranded_with_content(place)?.pop().and_then(|(_, row)| row.collection)
            {
                found.insert(place.clone(), Address { collection, key: place.key.clone() });
            }
        }
        Ok(found)
    }

    /// Reads all kept changes and responses, unless none can be of a deleted collection.
    fn kept_of_deleted(&mut self) -> Result<BTreeMap<DocumentId, Address>, Error> {
        let mut found = BTreeMap::new();
        let deleted = &self.identity.deleted;
        if deleted.is_empty() || !self.scrub.has_deleted {
            return Ok(found);
        }
        for kept in self.kept_slots(usize::MAX)? {
            let place = self.kept_entry(kept)?.place()?;
            if let Some(name) = deleted.get(&place.collection).filter(|_| self.known.by_id(place.collection).is_none())
            {
                found.insert(place.clone(), Address { collection: name.clone(), key: place.key });
            }
        }
        self.table.for_each(VIEWS.all(), |_, row| {
            let at = VIEWS.decode(&row)?.at;
            let is_gone = self.place_of(&at).is_none();
            if let Some((id, _)) = deleted.iter().rfind(|(_, name)| is_gone && **name == at.collection) {
                found.insert(DocumentId { collection: *id, key: at.key.clone() }, at);
            }
            Ok::<_, Error>(())
        })?;
        // A pending change may still be acknowledged and kept.
        self.scrub.has_deleted = !found.is_empty() || self.outbox.waiting_bytes() > 0;
        Ok(found)
    }

    pub(crate) fn take_erased_of_deleted(&mut self, place: &DocumentId, at: &Address) -> Result<(), Error> {
        self.remove_from_responses(at)?;
        self.erase(place)
    }

    /// Reads all kept changes and responses, unless no document can have left.
    fn dropped_with_copies(&mut self) -> Result<BTreeSet<DocumentId>, Error> {
        let selection = self.known.selection();
        let mut dropped = BTreeSet::new();
        let may_have_dropped = selection.has_selectors() || (self.scrub.has_dropped && selection.scopes().is_some());
        if !may_have_dropped {
            return Ok(dropped);
        }
        let mut places = BTreeSet::new();
        for kept in self.kept_slots(usize::MAX)? {
            places.insert(self.kept_entry(kept)?.place()?);
        }
        self.table.for_each(VIEWS.all(), |_, row| {
            places.extend(self.place_of(&VIEWS.decode(&row)?.at));
            Ok::<_, Error>(())
        })?;
        for place in places {
            if self.head(&place)?.is_none() {
                dropped.insert(place);
            }
        }
        self.scrub.has_dropped = !dropped.is_empty();
        Ok(dropped)
    }

    pub(crate) fn take_erased(&mut self, at: &Address) -> Result<(), Error> {
        self.place_of(at).map_or(Ok(()), |place| self.erase(&place))
    }

    /// Returns `true` if it needs a commit, and then another call.
    pub(super) fn scrub_if_due(&mut self) -> Result<bool, Error> {
        let now_ms = self.clock.counted_ms();
        let must_pause = now_ms < self.scrub.earliest_ms;
        if !self.scrub.is_wanted || (must_pause && !self.scrub.has_changes && !self.scrub.had_unsent) {
            return Ok(false);
        }
        let mut places = BTreeSet::new();
        self.table.for_each(erased::ROWS.all(), |key, _| {
            places.insert(erased::ROWS.decode_key(&key)?);
            Ok::<_, Error>(())
        })?;
        self.scrub.is_wanted = !places.is_empty();
        if places.is_empty() {
            return Ok(false);
        }
        let has_unsent = places.iter().any(|place| self.outbox.last_of(place).is_some());
        let are_answered = std::mem::replace(&mut self.scrub.had_unsent, has_unsent) && !has_unsent;
        // This cannot wait for the answers: after a move, the kept changes have the collection ids of another cluster.
        if std::mem::take(&mut self.scrub.has_changes) || are_answered {
            self.delete_kept_of(&places)?;
        }
        if self.table.staged_bytes() > 0 {
            return Ok(true);
        }
        if !must_pause && !has_unsent {
            self.scrub.earliest_ms = now_ms + limits::SCRUB_PAUSE_MS;
            if self.table.database().scrub()? {
                places.iter().for_each(|place| self.table.delete(erased::ROWS.key(place)));
            }
        }
        Ok(false)
    }

    fn delete_kept_of(&mut self, places: &BTreeSet<DocumentId>) -> Result<(), Error> {
        for kept in self.kept_slots(usize::MAX)? {
            if places.contains(&self.kept_entry(kept)?.place()?)
                && let Some(transaction) = self.forget_kept(kept)?
            {
                self.set_size(transaction, 0);
            }
        }
        Ok(())
    }
}
