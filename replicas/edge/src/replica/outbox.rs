//! The outbox: the rows of all waiting and accepted changes, and their index in memory.
//! Invariant: only this module writes these rows, so the index and the counts always match them.

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::push::sender::UnsentChange;
use skerry_model::ShardId;
use skerry_store::{Direction, Limit};

use super::{Error, stored_value};
use crate::keys::outbox::OutboxEntry;
use crate::keys::{self, DocumentId, OutboxSlot, Rows};
use crate::table::Table;

pub(super) const EVERYTHING: Limit = Limit { rows: usize::MAX, bytes: usize::MAX };

/// A change that the published state may not contain yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PendingChange {
    pub(super) slot: OutboxSlot,
    pub(super) phase: PendingPhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PendingPhase {
    /// This edge has no verdict on the change yet.
    Waiting,
    /// The core has accepted the change, but the feed has not brought it yet.
    Accepted,
}

impl PendingChange {
    pub(super) fn waiting(slot: OutboxSlot) -> Self {
        Self { slot, phase: PendingPhase::Waiting }
    }

    pub(super) fn entry(self, table: &Table) -> Result<OutboxEntry, Error> {
        let entry = stored_value(table, &self.phase.rows(), self.slot)?;
        Ok(entry.expect("a pending change has its row: both are staged together"))
    }
}

impl PendingPhase {
    fn rows(self) -> Rows<OutboxSlot, OutboxEntry> {
        match self {
            Self::Waiting => keys::outbox::ROWS,
            Self::Accepted => keys::accepted::ROWS,
        }
    }
}

#[derive(Default)]
pub(super) struct Outbox {
    /// Each list is in the order of writing, and is not empty.
    by_document: BTreeMap<DocumentId, Vec<PendingChange>>,
    by_shard: BTreeMap<ShardId, ShardChanges>,
    waiting_bytes: usize,
}

/// The pending changes of a shard, by position.
#[derive(Default)]
struct ShardChanges {
    /// The size of each row's value, in bytes.
    waiting: BTreeMap<u64, usize>,
    accepted: BTreeMap<u64, DocumentId>,
}

impl Outbox {
    pub(super) fn load(table: &Table) -> Result<Self, Error> {
        let mut outbox = Self::default();
        for phase in [PendingPhase::Accepted, PendingPhase::Waiting] {
            let rows = phase.rows();
            table.for_each(rows.all(), |key, row| {
                outbox.index(
                    &rows.decode(&row)?.place()?,
                    PendingChange { slot: rows.decode_key(&key)?, phase },
                    row.len(),
                );
                Ok::<_, Error>(())
            })?;
        }
        Ok(outbox)
    }

    /// Adds a change, or replaces the one in its slot.
    pub(super) fn put(&mut self, table: &mut Table, place: &DocumentId, pending: PendingChange, entry: &OutboxEntry) {
        let rows = pending.phase.rows();
        let row = rows.encode(entry);
        if let Some(replaced) = self.index(place, pending, row.len()).filter(|replaced| *replaced != pending) {
            table.delete(replaced.phase.rows().key(replaced.slot));
        }
        table.put(rows.key(pending.slot), row);
    }

    /// Does nothing if the slot has no pending change.
    pub(super) fn remove(&mut self, table: &mut Table, place: &DocumentId, slot: OutboxSlot) {
        let Some(list) = self.by_document.get_mut(place) else { return };
        let Ok(at) = find(list, slot) else { return };
        table.delete(list.remove(at).phase.rows().key(slot));
        if list.is_empty() {
            self.by_document.remove(place);
        }
        self.uncount(slot);
    }

    /// The pending changes of a document, in order.
    pub(super) fn of(&self, place: &DocumentId) -> &[PendingChange] {
        self.by_document.get(place).map_or(&[], Vec::as_slice)
    }

    /// The documents with pending changes.
    pub(super) fn documents(&self) -> impl Iterator<Item = &DocumentId> {
        self.by_document.keys()
    }

    /// All changes in a phase, ordered by document.
    pub(super) fn all(&self, phase: PendingPhase) -> impl Iterator<Item = (&DocumentId, PendingChange)> {
        let all = self.by_document.iter().flat_map(|(place, list)| list.iter().map(move |pending| (place, *pending)));
        all.filter(move |(_, pending)| pending.phase == phase)
    }

    pub(super) fn documents_with_accepted(&self, shard: ShardId) -> BTreeSet<DocumentId> {
        self.by_shard.get(&shard).into_iter().flat_map(|changes| changes.accepted.values().cloned()).collect()
    }

    pub(super) fn waiting_count(&self, shard: ShardId) -> u64 {
        self.by_shard.get(&shard).map_or(0, |changes| changes.waiting.len() as u64)
    }

    /// The size of the waiting changes of all shards.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// The first waiting changes of a shard.
    pub(super) fn waiting(
        &self,
        table: &Table,
        shard: ShardId,
        limit: Limit,
    ) -> Result<Vec<(OutboxSlot, OutboxEntry)>, Error> {
        let first = self.by_shard.get(&shard).and_then(|changes| changes.waiting.keys().next());
        let Some(first) = first else { return Ok(Vec::new()) };
        let rows = keys::outbox::ROWS;
        let mut range = rows.within(&shard);
        // A database is slow to skip deleted rows.
        if let Some(position) = first.checked_sub(1) {
            range = range.behind(rows.key(OutboxSlot { shard, position }), Direction::Forward);
        }
        table.scan(&range, limit)?.iter().map(|(key, row)| Ok((rows.decode_key(key)?, rows.decode(row)?))).collect()
    }

    /// The same changes, in the form that the channel sends.
    pub(super) fn unsent(&self, table: &Table, shard: ShardId, limit: Limit) -> Result<Vec<UnsentChange>, Error> {
        self.waiting(table, shard, limit)?.iter().map(|(_, entry)| Ok(entry.waiting()?)).collect()
    }

    /// Returns the change that had the slot before.
    fn index(&mut self, place: &DocumentId, pending: PendingChange, row_bytes: usize) -> Option<PendingChange> {
        let PendingChange { slot, phase } = pending;
        self.uncount(slot);
        let changes = self.by_shard.entry(slot.shard).or_default();
        match phase {
            PendingPhase::Accepted => drop(changes.accepted.insert(slot.position, place.clone())),
            PendingPhase::Waiting => {
                changes.waiting.insert(slot.position, row_bytes);
                self.waiting_bytes += row_bytes;
            }
        }
        let list = self.by_document.entry(place.clone()).or_default();
        match find(list, slot) {
            Ok(at) => Some(std::mem::replace(&mut list[at], pending)),
            Err(at) => {
                list.insert(at, pending);
                None
            }
        }
    }

    fn uncount(&mut self, slot: OutboxSlot) {
        if let Some(changes) = self.by_shard.get_mut(&slot.shard) {
            changes.accepted.remove(&slot.position);
            self.waiting_bytes -= changes.waiting.remove(&slot.position).unwrap_or(0);
        }
    }
}

fn find(list: &[PendingChange], slot: OutboxSlot) -> Result<usize, usize> {
    list.binary_search_by_key(&slot.position, |pending| pending.slot.position)
}
