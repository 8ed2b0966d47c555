//! Frees the space of deleted json documents. Once no pending change needs its history, such a document becomes a *stub*: only its
//! head stays. If it comes back, the feed sends its whole history anyway (`tombstones.rs`).
//!
//! A creation must build on the delete, or it would blend with late edits of the deleted document. So a creation over a stub is
//! outdated from the start. When it is next to be sent, the edge fetches the history, and reapplies the creation there.

use std::collections::BTreeSet;

use bytes::Bytes;
use skerry_channel::envelope::{INQUIRED_MAX, PROTOCOL};
use skerry_model::VersionId;
use skerry_model::engine::{Delta, Version};
use skerry_model::request::Address;
use skerry_store::Limit;

use super::stored::StoredDocument;
use super::{Error, Replica, stored_value};
use crate::keys::document::HistoryPlace;
use crate::keys::history::History;
use crate::keys::outbox::{OutboxEntry, Outdated};
use crate::keys::{DocumentId, recreation, tombstone};
use crate::limits;

/// The search for deleted documents that still have their history.
pub(super) struct StubSearch {
    /// The first key in the queue of deleted documents that it has not passed.
    next: Option<Bytes>,
    /// Documents whose history is still needed. They are looked at again after each batch of the feed.
    needed: BTreeSet<DocumentId>,
    due: BTreeSet<DocumentId>,
}

impl StubSearch {
    pub(super) fn go_back_to(&mut self, key: Bytes) {
        self.next = self.next.take().into_iter().chain([key]).min();
    }

    pub(super) fn look_again(&mut self) {
        self.due.append(&mut self.needed);
    }
}

impl StoredDocument {
    /// The version of the delete, if this is a stub.
    pub(super) fn stub(&self) -> Option<&Version> {
        self.head.as_ref().filter(|head| head.view.is_none() && self.history == HistoryPlace::default())?.seen.as_ref()
    }
}

impl Replica {
    /// Only for a caller that fetches the [`Self::wanted_histories`].
    pub(crate) fn allow_stubs(&mut self) {
        let next = Some(tombstone::ROWS.prefix(&0_u64));
        self.stubs = Some(StubSearch { next, needed: BTreeSet::new(), due: BTreeSet::new() });
    }

    /// Returns `true` if more may be due.
    pub(super) fn make_stubs(&mut self) -> Result<bool, Error> {
        let Some(mut search) = self.stubs.take_if(|_| self.identity.protocol >= Some(PROTOCOL)) else {
            return Ok(false);
        };
        if let Some(next) = search.next.take_if(|_| search.due.is_empty()) {
            let queue =
                self.table.scan(&tombstone::ROWS.all().starting_at(next), Limit::rows(limits::UPKEEP_STEPS_MAX))?;
            search.next = queue.get(limits::UPKEEP_STEPS_MAX - 1).map(|(last, _)| last.clone());
            for (key, _) in queue {
                search.due.insert(tombstone::ROWS.decode_key(&key)?.1);
            }
        }
        for _ in 0..limits::UPKEEP_STEPS_MAX {
            let Some(place) = search.due.pop_first() else { break };
            if !self.make_stub(&place)? {
                search.needed.insert(place);
            }
        }
        let search = self.stubs.insert(search);
        Ok(search.next.is_some() || !search.due.is_empty())
    }

    /// Returns `false` if it is too early.
    fn make_stub(&mut self, place: &DocumentId) -> Result<bool, Error> {
        let mut stored = self.stored(place)?;
        let has_history = stored.history != HistoryPlace::default()
            && self.engines.get(&place.collection).is_some_and(|engine| !engine.delta_is_everything());
        // A question about the delete shows the old content.
        let deleted =
            stored.head.as_ref().filter(|head| has_history && head.view.is_none() && head.conflicts.open() == 0);
        let Some(head) = deleted else { return Ok(true) };
        let is_unneeded = self.is_history_unneeded(place, head.version);
        if is_unneeded {
            self.forget_history(place, &mut stored);
            self.put_document(place, stored);
            self.live.forget(place);
        }
        Ok(is_unneeded)
    }

    /// Marks a change that was written over a stub.
    pub(super) fn outdate_over_stub(&mut self, place: &DocumentId, entry: &mut OutboxEntry) -> Result<(), Error> {
        if entry.recreates
            && let Some(delete) = self.stored(place)?.stub()
        {
            self.table.put(recreation::ROWS.key(place), recreation::ROWS.encode(delete));
            entry.ties.outdated = Some(Outdated::Dependent);
        }
        Ok(())
    }

    /// The delete that a creation over a stub must build on.
    pub(super) fn recreated_after(&self, place: &DocumentId) -> Result<Option<Version>, Error> {
        stored_value(&self.table, &recreation::ROWS, place)
    }

    pub(super) fn awaits_history(&self, place: &DocumentId) -> Result<bool, Error> {
        let is_recreated = self.recreated_after(place)?.is_some() && self.known.by_id(place.collection).is_some();
        Ok(is_recreated && self.stored(place)?.stub().is_some())
    }

    /// Notes that the unsent changes of a document were reapplied.
    pub(super) fn end_recreation(&mut self, place: &DocumentId) -> Result<(), Error> {
        if self.recreated_after(place)?.is_some() && !self.awaits_history(place)? {
            self.table.delete(recreation::ROWS.key(place));
        }
        Ok(())
    }

    /// The next stubs after a document over which this edge has created one.
    pub(crate) fn wanted_histories(&self, after: Option<&Address>) -> Result<Vec<(Address, VersionId)>, Error> {
        let (rows, mut wanted) = (recreation::ROWS, Vec::new());
        let mut range = after
            .and_then(|at| self.place_of(at))
            .map_or_else(|| rows.all(), |it| rows.all().starting_at(rows.key(it)));
        while wanted.len() < INQUIRED_MAX
            && let Some((key, _)) = self.table.scan(&range, Limit::rows(1))?.pop()
        {
            let place = rows.decode_key(&key)?;
            if self.awaits_history(&place)? {
                wanted.extend(self.address_of(&place).zip(self.head(&place)?.map(|head| head.version)));
            }
            range = range.behind(key, skerry_store::Direction::Forward);
        }
        Ok(wanted)
    }

    /// Gives a stub its history back. If the core no longer has that, the edge forgets the delete too.
    pub(crate) fn take_history(&mut self, (at, version): &(Address, VersionId), deltas: &[Delta]) -> Result<(), Error> {
        let Some(place) = self.place_of(at) else { return Ok(()) };
        let mut stored = self.stored(&place)?;
        let Some(head) = stored.head.clone().filter(|head| head.version == *version && stored.stub().is_some()) else {
            return Ok(());
        };
        let loaded =
            self.engines.get(&place.collection).and_then(|it| History::default().with_deltas(deltas).load(&**it).ok());
        match loaded.filter(|document| Some(document.version()) == head.seen) {
            Some(document) => self.set_published(&place, &mut stored, head, History::of(&*document), false),
            None => self.forget_published(&place, &mut stored),
        }
        self.put_document(&place, stored);
        self.live.forget(&place);
        Ok(())
    }

    pub(super) fn address_of(&self, place: &DocumentId) -> Option<Address> {
        Some(Address { collection: self.known.by_id(place.collection)?.name.clone(), key: place.key.clone() })
    }
}
