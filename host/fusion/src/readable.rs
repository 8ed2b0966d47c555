//! The slots that a reader may be reading, as the leader knows them.

use std::collections::BTreeMap;
use std::time::Duration;

use fixedbitset::FixedBitSet;

use super::ReaderId;
use super::slots::{ClosedSlots, Slot, SlotChange, Touched};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Readable {
    /// A core node has all documents. It reads every slot that is not closed.
    Replica {
        /// The closed slots according to the last update.
        told: ClosedSlots,
        /// The slots that the node surely does not read, whether it has the last update or not.
        closed: ClosedSlots,
    },
    /// A cache node reads the slots whose documents it has fetched.
    Copies {
        fetched: FixedBitSet,
        /// The slots that the last update closes, until the node has confirmed it.
        closing: FixedBitSet,
        /// Slots that the node was slow to close. It cannot fetch them before these times.
        resting: BTreeMap<Slot, Duration>,
    },
}

/// What the next update changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pending {
    Close,
    Reopen,
    Nothing,
}

impl Readable {
    pub(super) fn none(node: ReaderId) -> Self {
        match node {
            ReaderId::Node(_) => Self::Replica { told: ClosedSlots::all(), closed: ClosedSlots::all() },
            ReaderId::Cache(_) => {
                Self::Copies { fetched: FixedBitSet::new(), closing: FixedBitSet::new(), resting: BTreeMap::new() }
            }
        }
    }

    /// Whether the node may be reading any of these slots.
    pub(super) fn meets(&self, touched: &Touched) -> bool {
        match (self, touched) {
            (Self::Replica { closed, .. }, _) => !closed.covers(touched),
            (Self::Copies { fetched, .. }, Touched::Slots(slots)) => {
                slots.iter().any(|slot| fetched.contains(slot.bit()))
            }
            (Self::Copies { fetched, .. }, Touched::All) => !fetched.is_clear(),
        }
    }

    pub(super) fn pending(&self, now_closed: &ClosedSlots) -> Pending {
        match self {
            Self::Replica { told, .. } if !now_closed.is_within(told) => Pending::Close,
            Self::Replica { told, .. } if now_closed != told => Pending::Reopen,
            Self::Copies { fetched, .. } if now_closed.meets_set(fetched) => Pending::Close,
            Self::Replica { .. } | Self::Copies { .. } => Pending::Nothing,
        }
    }

    /// The content of the next update.
    pub(super) fn tell(&mut self, now_closed: &ClosedSlots) -> SlotChange {
        match self {
            Self::Replica { told, closed } => {
                let change = now_closed.change_from(told);
                closed.keep_only(now_closed);
                told.clone_from(now_closed);
                change
            }
            Self::Copies { fetched, closing, .. } => {
                *closing = now_closed.common(fetched);
                SlotChange::Change { close: closing.ones().map(Slot::at).collect(), reopen: Vec::new() }
            }
        }
    }

    /// The node has carried out the last update. A cache node may fetch the closed slots again from the time `slow_until`
    /// on. It lies in the future if the node was slow. So a far cache node delays the writes to a document only now and
    /// then.
    pub(super) fn confirm(&mut self, slow_until: Duration) {
        match self {
            Self::Replica { told, closed } => closed.clone_from(told),
            Self::Copies { fetched, closing, resting } => {
                fetched.difference_with(closing);
                if !slow_until.is_zero() {
                    resting.extend(closing.ones().map(|bit| (Slot::at(bit), slow_until)));
                }
                closing.clear();
            }
        }
    }

    /// Allows a cache node to read a slot. Returns `false` if an update that closes the slot may still be on its way:
    /// the node could carry it out before or after it gets the copy.
    pub(super) fn lend(&mut self, slot: Slot, now: Duration) -> bool {
        let Self::Copies { fetched, closing, resting } = self else { return false };
        let may_read = !closing.contains(slot.bit()) && resting.get(&slot).is_none_or(|until| *until <= now);
        if may_read {
            resting.remove(&slot);
            fetched.grow_and_insert(slot.bit());
        }
        may_read
    }
}

#[cfg(test)]
impl Readable {
    /// A mistake, see [`super::directory::Directory::lend_beside_closing`].
    pub(super) fn lend_beside_closing(&mut self, slot: Slot) {
        if let Self::Copies { fetched, .. } = self {
            fetched.grow_and_insert(slot.bit());
        }
    }
}
