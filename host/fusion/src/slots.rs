//! Slots: sets of documents that are closed and reopened together. So the memory for them is bounded, and documents
//! that do not exist need no entry.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};

use fixedbitset::FixedBitSet;
use serde::{Deserialize, Serialize};
use skerry_model::ids::document_hash;
use skerry_model::{CollectionName, DocumentKey};

/// The documents of a shard that have the same 16 bits of their hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Slot(pub(super) u16);

impl Slot {
    pub fn of(collection: &CollectionName, key: &DocumentKey) -> Self {
        // The low bits decide the shard.
        Self(u16::try_from(document_hash(collection, key) >> 48).expect("16 bits are left"))
    }

    pub(super) fn bit(self) -> usize {
        usize::from(self.0)
    }

    /// The slot of a bit in a set of slots.
    pub(super) fn at(bit: usize) -> Self {
        Self(u16::try_from(bit).expect("a slot has 16 bits"))
    }
}

/// Counts the changes of the documents in each slot, so that a node notices when an answer in its memory is outdated.
pub struct ChangeCounts(Box<[AtomicU32]>);

impl Default for ChangeCounts {
    fn default() -> Self {
        Self((0..=u16::MAX).map(|_| AtomicU32::new(0)).collect())
    }
}

impl ChangeCounts {
    pub fn of(&self, slot: Slot) -> u32 {
        self.0[slot.bit()].load(Ordering::Acquire)
    }

    /// Call this once readers see the change.
    pub fn add(&self, slot: Slot) {
        self.0[slot.bit()].fetch_add(1, Ordering::Release);
    }

    pub fn add_to_all(&self) {
        for count in &self.0 {
            count.fetch_add(1, Ordering::Release);
        }
    }
}

/// What a read or a record touches in a shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Touched {
    Slots(BTreeSet<Slot>),
    /// Every document: a page of a collection, or a step of the catalog.
    All,
}

impl Touched {
    pub fn document(collection: &CollectionName, key: &DocumentKey) -> Self {
        Self::Slots(BTreeSet::from([Slot::of(collection, key)]))
    }
}

/// The closed slots of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct ClosedSlots {
    /// Every slot is closed, whatever `slots` has.
    all: bool,
    slots: FixedBitSet,
}

/// How the closed slots differ from those that the receiver knows.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SlotChange {
    /// Every slot is closed.
    CloseAll,
    /// Exactly these slots are closed.
    OpenAllBut(Vec<Slot>),
    Change {
        close: Vec<Slot>,
        reopen: Vec<Slot>,
    },
}

impl ClosedSlots {
    pub(super) fn all() -> Self {
        Self { all: true, slots: FixedBitSet::new() }
    }

    pub(super) fn close_all(&mut self, all: bool) {
        self.all = all;
    }

    pub(super) fn close(&mut self, slot: Slot) {
        self.slots.grow_and_insert(slot.bit());
    }

    pub(super) fn reopen(&mut self, slot: Slot) {
        if self.slots.contains(slot.bit()) {
            self.slots.remove(slot.bit());
        }
    }

    pub(super) fn count(&self) -> usize {
        if self.all { usize::from(u16::MAX) + 1 } else { self.slots.count_ones(..) }
    }

    /// Whether any slot of a set is closed.
    pub(super) fn meets_set(&self, slots: &FixedBitSet) -> bool {
        if self.all { !slots.is_clear() } else { !self.slots.is_disjoint(slots) }
    }

    /// The closed slots of a set.
    pub(super) fn common(&self, slots: &FixedBitSet) -> FixedBitSet {
        let mut common = slots.clone();
        if !self.all {
            common.intersect_with(&self.slots);
        }
        common
    }

    /// Whether all of these slots are closed.
    pub(super) fn covers(&self, touched: &Touched) -> bool {
        self.all
            || match touched {
                Touched::Slots(slots) => slots.iter().all(|slot| self.slots.contains(slot.bit())),
                Touched::All => false,
            }
    }

    /// Whether any of these slots is closed.
    pub(super) fn meets(&self, touched: &Touched) -> bool {
        self.all
            || match touched {
                Touched::Slots(slots) => slots.iter().any(|slot| self.slots.contains(slot.bit())),
                Touched::All => !self.slots.is_clear(),
            }
    }

    /// Whether every slot that is closed here is closed in `other` too.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        other.all || (!self.all && self.slots.is_subset(&other.slots))
    }

    /// Reopens the slots that are open in `other`.
    pub(super) fn keep_only(&mut self, other: &Self) {
        match (self.all, other.all) {
            (_, true) => {}
            (true, false) => self.clone_from(other),
            (false, false) => self.slots.intersect_with(&other.slots),
        }
    }

    /// The change that leads from `known` to these slots.
    pub(super) fn change_from(&self, known: &Self) -> SlotChange {
        let list = |slots: &mut dyn Iterator<Item = usize>| slots.map(Slot::at).collect();
        match (self.all, known.all) {
            (true, _) => SlotChange::CloseAll,
            (false, true) => SlotChange::OpenAllBut(list(&mut self.slots.ones())),
            (false, false) => SlotChange::Change {
                close: list(&mut self.slots.difference(&known.slots)),
                reopen: list(&mut known.slots.difference(&self.slots)),
            },
        }
    }

    pub(super) fn apply(&mut self, change: &SlotChange) {
        match change {
            SlotChange::CloseAll => self.all = true,
            SlotChange::OpenAllBut(closed) => {
                *self = Self::default();
                closed.iter().for_each(|slot| self.close(*slot));
            }
            SlotChange::Change { close, reopen } => {
                close.iter().for_each(|slot| self.close(*slot));
                reopen.iter().for_each(|slot| self.reopen(*slot));
            }
        }
    }
}
