//! The grant of a cache node: which of its copies of documents are current.
//!
//! A cache node gives each copy the [`Stamp`] that the document's slot had before the node asked for the copy. When the
//! leader closes the slot, the slot gets another stamp. So the node deletes nothing: a copy with an old stamp is not
//! found any more, and a copy that arrives too late is not found either.

use std::collections::BTreeMap;
use std::time::Duration;

use super::reader::Reader;
use super::slots::{Slot, SlotChange};
use super::{Asked, Grantee, Session, Timing, Update};

/// Names the time from one closing of a slot to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    session: Session,
    closings: u64,
}

/// What a cache node knows about one shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Copies {
    reader: Reader,
    /// How often the leader has closed all slots in this session.
    closings_of_all: u64,
    /// How often each slot was closed otherwise.
    closings: BTreeMap<Slot, u64>,
}

impl Copies {
    pub const fn new(timing: Timing) -> Self {
        Self { reader: Reader::new(timing), closings_of_all: 0, closings: BTreeMap::new() }
    }

    /// All copies of the slot are outdated from now on.
    pub fn close(&mut self, slot: Slot) {
        *self.closings.entry(slot).or_default() += 1;
    }

    /// The stamp of the current copies in a slot. `None` while the node has no grant.
    pub fn stamp(&self, slot: Slot, now: Duration) -> Option<Stamp> {
        let session = self.reader.session(now)?;
        let closings = self.closings_of_all + self.closings.get(&slot).copied().unwrap_or_default();
        Some(Stamp { session, closings })
    }

    /// The session of a stamp.
    pub const fn session(stamp: Stamp) -> Session {
        stamp.session
    }
}

impl Grantee for Copies {
    fn begin(&mut self, session: Session, now: Duration) -> Asked {
        (self.closings_of_all, self.closings) = (0, BTreeMap::new());
        self.reader.begin(session, now)
    }

    fn update(&mut self, update: &Update, now: Duration) -> Option<Asked> {
        let asked = self.reader.update(update, now)?;
        match &update.slots {
            SlotChange::CloseAll | SlotChange::OpenAllBut(_) => self.closings_of_all += 1,
            SlotChange::Change { close, .. } => close.iter().for_each(|slot| self.close(*slot)),
        }
        Some(asked)
    }

    fn release(&mut self) -> Option<Session> {
        self.reader.release()
    }
}

#[cfg(test)]
impl Copies {
    /// For an exploration, in which the present is always the same moment and the past moves away.
    pub(super) fn age(&mut self, by: Duration, now: Duration) {
        self.reader.age(by, now);
    }

    /// Also for an exploration: counts the updates of the session from the last one on. Returns how many are left out.
    pub(super) fn renumber(&mut self) -> u64 {
        self.reader.renumber()
    }
}
