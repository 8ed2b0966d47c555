//! The outbox: all waiting and accepted changes. Memory holds their states and an index by document, which takes about 50
//! bytes for each change. The changes themselves stay on the disk.
//!
//! Invariant: only this module changes the rows of pending changes, so the index and the counts always match them.

mod index;

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::push::sender::UnsentChange;
use skerry_model::{CollectionId, ShardId};
use skerry_store::Limit;

use self::index::{ChangeIndex, DocumentDigest, IndexedChange};
use super::{Error, stored_value};
use crate::keys::outbox::{OutboxEntry, Ties};
use crate::keys::pending::PendingBits;
use crate::keys::transaction::Positions;
use crate::keys::{self, DocumentId, OutboxSlot, SlotPage};
use crate::limits;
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

    /// Sets the bits of this change in its page.
    pub(super) fn mark(self, bits: &mut PendingBits, covered: bool) {
        match self.phase {
            PendingPhase::Waiting => bits.waiting |= self.slot.bit(),
            PendingPhase::Accepted => bits.accepted |= self.slot.bit(),
        }
        if covered {
            bits.covered |= self.slot.bit();
        }
    }
}

impl PendingPhase {
    pub(super) const ALL: [Self; 2] = [Self::Accepted, Self::Waiting];

    fn of(self, bits: &PendingBits) -> u64 {
        match self {
            Self::Waiting => bits.waiting,
            Self::Accepted => bits.accepted,
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Outbox {
    /// The rows of `keys/pending.rs`.
    pages: BTreeMap<SlotPage, PendingBits>,
    /// Only for pages with such changes.
    ties: BTreeMap<SlotPage, TieBits>,
    misfits: BTreeSet<OutboxSlot>,
    index: ChangeIndex,
    waiting_counts: BTreeMap<ShardId, u64>,
    waiting_bytes: usize,
    /// How often a change has left the phase `Waiting`, also to be written again.
    pub(super) ended_waits: u64,
    collections: BTreeSet<CollectionId>,
}

/// The [`Ties`] of the changes in a page, with one bit for each slot.
#[derive(Clone, Copy, Default)]
struct TieBits {
    members: u64,
    outdated: u64,
}

impl Outbox {
    pub(super) fn load(table: &Table) -> Result<Self, Error> {
        let (mut states, rows) = (Self::default(), keys::pending::ROWS);
        table.for_each(rows.all(), |key, row| {
            states.pages.insert(rows.decode_key(&key)?, rows.decode(&row)?);
            Ok::<_, Error>(())
        })?;
        let mut outbox = Self::default();
        for phase in PendingPhase::ALL {
            states.read(table, states.all_slots(phase), usize::MAX, |slot, entry, row_bytes| {
                let place = entry.place()?;
                outbox.collections.insert(place.collection);
                outbox.add(DocumentDigest::of(&place), PendingChange { slot, phase }, &entry, row_bytes);
                Ok(())
            })?;
        }
        Ok(outbox)
    }

    /// A copy that knows only the changes of these documents.
    pub(super) fn copy_for(&self, places: &BTreeSet<DocumentId>) -> Self {
        let (waiting_counts, waiting_bytes) = (self.waiting_counts.clone(), self.waiting_bytes);
        let mut copy = Self { waiting_counts, waiting_bytes, misfits: self.misfits.clone(), ..Self::default() };
        for (key, change) in places.iter().flat_map(|place| self.index.of(DocumentDigest::of(place))) {
            let page = OutboxSlot { shard: change.shard, position: key.1 }.page();
            copy.index.insert(*key, *change);
            copy.pages.entry(page).or_insert_with(|| self.bits(page));
            copy.ties.extend(self.ties.get_key_value(&page));
        }
        copy
    }

    /// The collections that have had pending changes since the outbox was last empty.
    pub(super) fn collections(&self) -> &BTreeSet<CollectionId> {
        &self.collections
    }

    /// Adds a change, or replaces the one in its slot.
    pub(super) fn put(&mut self, table: &mut Table, place: &DocumentId, pending: PendingChange, entry: &OutboxEntry) {
        let (document, row) = (DocumentDigest::of(place), keys::change::encode(entry));
        self.collections.insert(place.collection);
        self.take(document, pending.slot);
        assert!(!self.is_pending(pending.slot), "a slot has the change of one document");
        self.add(document, pending, entry, row.len());
        self.stage_page(table, pending.slot.page());
        table.put(keys::change::ROWS.key(pending.slot), row);
    }

    /// Changes the state of a pending change, and leaves its row as it is.
    pub(super) fn set_state(&mut self, table: &mut Table, place: &DocumentId, pending: PendingChange, covered: bool) {
        let Some(change) = self.index.get(&(DocumentDigest::of(place), pending.slot.position)) else { return };
        let row_bytes = change.row_bytes as usize;
        let is_waiting = self.bits(pending.slot.page()).waiting & pending.slot.bit() != 0;
        assert!(is_waiting || pending.phase == PendingPhase::Accepted, "a change waits again only with a new row");
        assert_eq!(change.shard, pending.slot.shard, "a change stays in its shard");
        self.clear_state(pending.slot, row_bytes);
        self.add_state(pending, covered, row_bytes);
        self.stage_page(table, pending.slot.page());
    }

    /// Takes a change out of the outbox, and leaves its row to the caller. Returns the size of the row, or `None` if the slot
    /// has no pending change.
    pub(super) fn release(&mut self, table: &mut Table, place: &DocumentId, slot: OutboxSlot) -> Option<usize> {
        let row_bytes = self.take(DocumentDigest::of(place), slot)?;
        self.stage_page(table, slot.page());
        if self.index.is_empty() {
            self.collections.clear();
        }
        Some(row_bytes)
    }

    /// Does nothing if the slot has no pending change.
    pub(super) fn remove(&mut self, table: &mut Table, place: &DocumentId, slot: OutboxSlot) {
        if self.release(table, place, slot).is_some() {
            table.delete(keys::change::ROWS.key(slot));
        }
    }

    /// The pending changes of a document, in order.
    pub(super) fn of(&self, place: &DocumentId) -> Vec<PendingChange> {
        if self.index.is_empty() { Vec::new() } else { self.indexed(DocumentDigest::of(place)).collect() }
    }

    pub(super) fn last_of(&self, place: &DocumentId) -> Option<PendingChange> {
        self.indexed(DocumentDigest::of(place)).next_back()
    }

    pub(super) fn entry(&self, table: &Table, slot: OutboxSlot) -> Result<OutboxEntry, Error> {
        let row = stored_value(table, &keys::change::ROWS, slot)?.ok_or_else(|| keys::change::missing(slot))?;
        Ok(self.with_state(slot, row.0))
    }

    /// The `wanted` documents that have pending changes. Reads all these changes.
    pub(super) fn documents(
        &self,
        table: &Table,
        wanted: impl Fn(&DocumentId) -> bool,
    ) -> Result<BTreeSet<DocumentId>, Error> {
        self.documents_in(table, PendingPhase::ALL.into_iter().flat_map(|phase| self.all_slots(phase)), wanted)
    }

    pub(super) fn documents_with_accepted(&self, table: &Table, shard: ShardId) -> Result<BTreeSet<DocumentId>, Error> {
        self.documents_in(table, self.slots(shard, PendingPhase::Accepted), |_| true)
    }

    /// The slots of all changes in a phase.
    pub(super) fn all_slots(&self, phase: PendingPhase) -> impl Iterator<Item = OutboxSlot> {
        self.pages.iter().flat_map(move |(page, bits)| page.slots(phase.of(bits)))
    }

    pub(super) fn waiting_count(&self, shard: ShardId) -> u64 {
        self.waiting_counts.get(&shard).copied().unwrap_or(0)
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
        let mut found = Vec::new();
        self.read(table, self.slots(shard, PendingPhase::Waiting).take(limit.rows), limit.bytes, |slot, entry, _| {
            found.push((slot, entry));
            Ok(())
        })?;
        Ok(found)
    }

    /// The same changes, in the form that the channel sends.
    pub(super) fn unsent(&self, table: &Table, shard: ShardId, limit: Limit) -> Result<Vec<UnsentChange>, Error> {
        self.unsent_in(table, self.slots(shard, PendingPhase::Waiting), limit)
    }

    /// The changes for a plain push: after the first `skip` ones, and up to the first one that is not plain.
    pub(super) fn plain_after(
        &self,
        table: &Table,
        shard: ShardId,
        skip: usize,
        limit: Limit,
    ) -> Result<Vec<UnsentChange>, Error> {
        let plain = self.slots(shard, PendingPhase::Waiting).take_while(|slot| self.is_plain(*slot));
        self.unsent_in(table, plain.skip(skip), limit)
    }

    /// Whether a change has no [`Ties`].
    pub(super) fn is_plain(&self, slot: OutboxSlot) -> bool {
        self.ties.get(&slot.page()).is_none_or(|ties| (ties.members | ties.outdated) & slot.bit() == 0)
    }

    pub(super) fn is_outdated(&self, slot: OutboxSlot) -> bool {
        self.ties.get(&slot.page()).is_some_and(|ties| ties.outdated & slot.bit() != 0)
    }

    /// Whether the next change to a document would build on operations that were applied for the view alone.
    pub(super) fn outdates_next(&self, place: &DocumentId) -> bool {
        (!self.ties.is_empty() && self.last_of(place).is_some_and(|last| self.is_outdated(last.slot)))
            || (!self.misfits.is_empty() && self.of(place).iter().any(|pending| self.misfits.contains(&pending.slot)))
    }

    pub(super) fn first_waiting(&self, shard: ShardId) -> Option<OutboxSlot> {
        self.slots(shard, PendingPhase::Waiting).next()
    }

    /// The waiting changes at these positions, ordered by shard.
    pub(super) fn waiting_at(&self, positions: Positions) -> Vec<OutboxSlot> {
        let pages = self.waiting_counts.keys().flat_map(|&shard| {
            let page = |position| OutboxSlot { shard, position }.page();
            self.pages.range(page(positions.first)..=page(positions.last))
        });
        pages.flat_map(|(page, bits)| page.slots(bits.waiting)).filter(|slot| positions.contains(*slot)).collect()
    }

    fn unsent_in(
        &self,
        table: &Table,
        slots: impl Iterator<Item = OutboxSlot>,
        limit: Limit,
    ) -> Result<Vec<UnsentChange>, Error> {
        let (mut found, slots) = (Vec::new(), slots.take(limit.rows));
        self.read(table, slots, limit.bytes, |_, entry, _| {
            found.push(entry.waiting()?);
            Ok(())
        })?;
        Ok(found)
    }

    pub(super) fn slots(&self, shard: ShardId, phase: PendingPhase) -> impl Iterator<Item = OutboxSlot> {
        let page = |position| OutboxSlot { shard, position }.page();
        let pages = self.pages.range(page(0)..=page(u64::MAX));
        pages.flat_map(move |(page, bits)| page.slots(phase.of(bits)))
    }

    fn indexed(&self, document: DocumentDigest) -> impl DoubleEndedIterator<Item = PendingChange> {
        self.index.of(document).map(|((_, position), change)| {
            let slot = OutboxSlot { shard: change.shard, position: *position };
            let is_waiting = self.bits(slot.page()).waiting & slot.bit() != 0;
            PendingChange { slot, phase: if is_waiting { PendingPhase::Waiting } else { PendingPhase::Accepted } }
        })
    }

    fn documents_in(
        &self,
        table: &Table,
        slots: impl Iterator<Item = OutboxSlot>,
        wanted: impl Fn(&DocumentId) -> bool,
    ) -> Result<BTreeSet<DocumentId>, Error> {
        let mut found = BTreeSet::new();
        self.read(table, slots, usize::MAX, |_, entry, _| {
            found.extend(Some(entry.place()?).filter(&wanted));
            Ok(())
        })?;
        Ok(found)
    }

    /// Calls `each` with the changes in these slots and the sizes of their rows, until these add up to `bytes`. Pending changes
    /// are mostly neighbours, so they are read with scans.
    fn read(
        &self,
        table: &Table,
        mut slots: impl Iterator<Item = OutboxSlot>,
        mut bytes: usize,
        mut each: impl FnMut(OutboxSlot, OutboxEntry, usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (rows, mut step) = (keys::change::ROWS, Vec::new());
        while bytes > 0 {
            step.extend(slots.by_ref().take(limits::SCAN_STEP_ROWS - step.len()));
            let Some(&first) = step.first() else { break };
            let limit = Limit { rows: step.len(), bytes: bytes.min(limits::SCAN_STEP_BYTES) };
            let mut done = 0;
            for (key, row) in table.scan(&rows.within(&first.shard).starting_at(rows.key(first)), limit)? {
                let slot = rows.decode_key(&key)?;
                if step.get(done) == Some(&slot) {
                    each(slot, self.with_state(slot, rows.decode(&row)?.0), row.len())?;
                    (done, bytes) = (done + 1, bytes.saturating_sub(key.len() + row.len()));
                }
            }
            if done == 0 {
                return Err(keys::change::missing(first).into());
            }
            step.drain(..done);
        }
        Ok(())
    }

    fn with_state(&self, slot: OutboxSlot, entry: OutboxEntry) -> OutboxEntry {
        OutboxEntry { covered: self.bits(slot.page()).covered & slot.bit() != 0, ..entry }
    }

    fn bits(&self, page: SlotPage) -> PendingBits {
        self.pages.get(&page).copied().unwrap_or_default()
    }

    fn is_pending(&self, slot: OutboxSlot) -> bool {
        let bits = self.bits(slot.page());
        (bits.waiting | bits.accepted) & slot.bit() != 0
    }

    fn add(&mut self, document: DocumentDigest, pending: PendingChange, entry: &OutboxEntry, row_bytes: usize) {
        let OutboxSlot { shard, position } = pending.slot;
        self.add_state(pending, entry.covered, row_bytes);
        self.set_ties(pending.slot, entry.ties);
        let row_bytes = u32::try_from(row_bytes).expect("a change has a few MiB at most");
        self.index.insert((document, position), IndexedChange { shard, row_bytes });
    }

    /// Undoes [`Self::add`], and returns the size of the row.
    fn take(&mut self, document: DocumentDigest, slot: OutboxSlot) -> Option<usize> {
        let row_bytes = self.index.remove(&(document, slot.position))?.row_bytes as usize;
        assert!(self.is_pending(slot), "the index names only pending changes");
        self.clear_state(slot, row_bytes);
        self.set_ties(slot, Ties::default());
        Some(row_bytes)
    }

    fn set_ties(&mut self, slot: OutboxSlot, ties: Ties) {
        if ties.is_misfit {
            self.misfits.insert(slot);
        } else {
            self.misfits.remove(&slot);
        }
        let TieBits { members, outdated } = self.ties.remove(&slot.page()).unwrap_or_default();
        let set = |bits: u64, is_set| if is_set { bits | slot.bit() } else { bits & !slot.bit() };
        let (members, outdated) = (set(members, ties.transaction.is_some()), set(outdated, ties.outdated.is_some()));
        if members | outdated != 0 {
            self.ties.insert(slot.page(), TieBits { members, outdated });
        }
    }

    fn add_state(&mut self, pending: PendingChange, covered: bool, row_bytes: usize) {
        pending.mark(self.pages.entry(pending.slot.page()).or_default(), covered);
        if pending.phase == PendingPhase::Waiting {
            *self.waiting_counts.entry(pending.slot.shard).or_default() += 1;
            self.waiting_bytes += row_bytes;
        }
    }

    fn clear_state(&mut self, slot: OutboxSlot, row_bytes: usize) {
        let PendingBits { waiting, accepted, covered } = self.pages.entry(slot.page()).or_default();
        if *waiting & slot.bit() != 0 {
            let count = self.waiting_counts.entry(slot.shard).or_default();
            assert!(*count > 0 && self.waiting_bytes >= row_bytes, "the counts include each waiting change");
            *count -= 1;
            self.waiting_bytes -= row_bytes;
            self.ended_waits += 1;
        }
        [waiting, accepted, covered].into_iter().for_each(|bits| *bits &= !slot.bit());
    }

    fn stage_page(&mut self, table: &mut Table, page: SlotPage) {
        let (key, bits) = (keys::pending::ROWS.key(page), self.bits(page));
        assert_eq!(bits.waiting & bits.accepted, 0, "a change has one phase");
        assert_eq!(bits.covered & !(bits.waiting | bits.accepted), 0, "only a pending change is covered");
        if bits == PendingBits::default() {
            self.pages.remove(&page);
            table.delete(key);
        } else {
            table.put(key, keys::pending::ROWS.encode(&bits));
        }
    }
}
