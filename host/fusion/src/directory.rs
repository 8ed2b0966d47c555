//! The directory of a shard's leader: which nodes may read which slots under a grant.
//!
//! **Invariants.** A node that may read a slot has the newest committed version of its documents once it has applied the
//! floor. While a record that changes a slot is in flight, no node may read the slot.
//!
//! A directory lives as long as a term. It is created once the leader has applied the first entry of its term. The
//! grants of earlier terms have ended by then, see [`super`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skerry_model::Term;

use super::readable::{Pending, Readable};
use super::slots::{ClosedSlots, Slot, Touched};
use super::{Asked, ReaderId, Session, Timing, Update};
use crate::limits::READERS_MAX;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Directory {
    timing: Timing,
    term: Term,
    /// The log index that a reader must have applied. It only rises.
    floor: u64,
    /// The slots that are written, and those that were written a short time ago.
    busy: BTreeMap<Slot, Busy>,
    /// Writes in progress that touch all slots.
    writes_to_all: u32,
    /// The leadership is being handed over, so nothing opens again.
    is_final: bool,
    closed: ClosedSlots,
    /// When `busy` was last searched for slots to reopen.
    searched: Duration,
    readers: BTreeMap<ReaderId, Reader>,
    sessions: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Busy {
    Written {
        writes: u32,
        /// The slot is written often, so it stays closed for some time after the last write.
        is_hot: bool,
    },
    /// No write is in progress. The slot is closed until this time and open afterwards.
    Rests(Duration),
}

/// A node with a session.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Reader {
    session: Session,
    /// The number of the last update.
    number: u64,
    phase: Phase,
    readable: Readable,
    /// The node's grant has ended by this time.
    ends: Duration,
    /// Until this time the grant is not extended.
    slow_until: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// The node has asked for the next update at this time.
    Asks(Duration),
    /// The node has not confirmed the last update, which was sent at this time.
    Owes { since: Duration, closes: bool },
}

/// What to answer to a reader that asks for an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Update(Update),
    /// Nothing before this time, unless the directory changes.
    Later(Duration),
    /// The session has ended.
    Over,
}

impl Directory {
    /// `floor` is the index of the first entry of the term, or a later one. This node must have applied it.
    pub fn new(term: Term, floor: u64, timing: Timing) -> Self {
        Self {
            timing,
            term,
            floor,
            busy: BTreeMap::new(),
            writes_to_all: 0,
            is_final: false,
            closed: ClosedSlots::default(),
            searched: Duration::ZERO,
            readers: BTreeMap::new(),
            sessions: 0,
        }
    }

    pub const fn term(&self) -> Term {
        self.term
    }

    /// Closes slots for a write that has arrived.
    pub fn close(&mut self, touched: &Touched, now: Duration) {
        let Touched::Slots(slots) = touched else {
            self.writes_to_all += 1;
            return self.close_all();
        };
        for slot in slots {
            let (writes, is_hot) = match self.busy.get(slot) {
                None => (0, false),
                Some(Busy::Written { writes, is_hot }) => (*writes, *is_hot),
                Some(Busy::Rests(until)) => (0, now < *until + self.timing.hot_within),
            };
            self.busy.insert(*slot, Busy::Written { writes: writes + 1, is_hot });
            self.closed.close(*slot);
        }
    }

    /// Whether no other node reads these slots under a grant.
    ///
    /// # Errors
    /// The node that may read one of the slots for the longest time, and when its grant ends.
    pub fn is_free(&self, touched: &Touched, now: Duration) -> Result<(), (Duration, ReaderId)> {
        let may_read = |(_, reader): &(&ReaderId, &Reader)| now < reader.ends && reader.readable.meets(touched);
        let last = self.readers.iter().filter(may_read).map(|(node, reader)| (reader.ends, *node)).max();
        last.map_or(Ok(()), Err)
    }

    /// Ends a write. `applied` is the index of its record, which this node has applied; `None` if no record was
    /// proposed. If the outcome of a record is unknown, its slots must stay closed.
    pub fn reopen(&mut self, touched: &Touched, applied: Option<u64>, now: Duration) {
        self.floor = self.floor.max(applied.unwrap_or_default());
        let Touched::Slots(slots) = touched else {
            self.writes_to_all = self.writes_to_all.checked_sub(1).expect("only a write that has begun can end");
            return self.close_all();
        };
        for slot in slots {
            let Some(Busy::Written { writes, is_hot }) = self.busy.get_mut(slot) else {
                unreachable!("only a write that has closed {slot:?} can reopen it");
            };
            *writes -= 1;
            if *writes > 0 {
                continue;
            }
            let is_hot = *is_hot;
            self.busy.insert(*slot, Busy::Rests(if is_hot { now + self.timing.hot_rest } else { now }));
            if !is_hot {
                self.closed.reopen(*slot);
            }
        }
    }

    /// Closes all slots for the rest of the term, before the leadership is handed over.
    pub fn close_for_good(&mut self) {
        self.is_final = true;
        self.close_all();
    }

    fn close_all(&mut self) {
        self.closed.close_all(self.is_final || self.writes_to_all > 0);
    }

    /// Reopens hot slots that have rested.
    fn search(&mut self, now: Duration) {
        if now < self.searched + self.timing.reopen_within {
            return;
        }
        self.searched = now;
        let (closed, hot_within) = (&mut self.closed, self.timing.hot_within);
        self.busy.retain(|slot, busy| match busy {
            Busy::Written { .. } => true,
            Busy::Rests(until) => {
                if *until <= now {
                    closed.reopen(*slot);
                }
                now < *until + hot_within
            }
        });
    }

    /// The log index that the leader itself must have applied before it reads these documents from its own rows. `None`
    /// if it must ask a quorum. `lease` is when the grants that it may give now end.
    pub fn may_read(&mut self, touched: &Touched, now: Duration, lease: Duration) -> Option<u64> {
        // Without other readers, nothing else reopens hot slots.
        self.search(now);
        if now >= lease || self.closed.meets(touched) {
            return None;
        }
        assert!(!self.is_written(touched), "no node may read a slot while a record that changes it is in flight");
        Some(self.floor)
    }

    fn is_written(&self, touched: &Touched) -> bool {
        let is_written = |busy: &Busy| matches!(busy, Busy::Written { .. });
        self.writes_to_all > 0
            || match touched {
                Touched::Slots(slots) => slots.iter().filter_map(|slot| self.busy.get(slot)).any(is_written),
                Touched::All => self.busy.values().any(is_written),
            }
    }

    /// The number of a new session. The reader must ask for its first update only after it has given up all older
    /// grants.
    pub fn new_session(&mut self) -> Session {
        self.sessions += 1;
        Session { term: self.term, number: self.sessions }
    }

    /// Handles the request of a reader. Returns whether it may wait for an answer: its session is the newest one, and
    /// the request is not a late one.
    pub fn asked(&mut self, node: ReaderId, asked: Asked, now: Duration) -> bool {
        let known = self.readers.get_mut(&node);
        if asked.session.term != self.term {
            return false;
        }
        let slow_until = known.as_ref().map_or(Duration::ZERO, |reader| reader.slow_until(&self.timing, now));
        match known {
            Some(reader) if reader.session == asked.session => {
                if reader.number != asked.number || matches!(reader.phase, Phase::Asks(_)) {
                    return false;
                }
                if reader.has_missed_writes(now) {
                    reader.slow_until = slow_until;
                    return false;
                }
                reader.phase = Phase::Asks(now);
                match reader.readable {
                    Readable::Replica { .. } => reader.slow_until = slow_until,
                    Readable::Copies { .. } => {}
                }
                reader.readable.confirm(slow_until);
            }
            known if asked.number == 0 && known.as_ref().is_none_or(|known| known.session < asked.session) => {
                let (phase, readable) = (Phase::Asks(now), Readable::none(node));
                let reader =
                    Reader { session: asked.session, number: 0, phase, readable, ends: Duration::ZERO, slow_until };
                self.readers.retain(|_, reader| !reader.is_gone(&self.timing, now));
                if self.readers.len() >= READERS_MAX && !self.readers.contains_key(&node) {
                    return false;
                }
                self.readers.insert(node, reader);
            }
            _ => return false,
        }
        true
    }

    /// The answer to the last request of a reader. `lease` is when the grants that the leader may give now end.
    pub fn answer(&mut self, node: ReaderId, session: Session, now: Duration, lease: Duration) -> Answer {
        self.search(now);
        let Some(reader) = self.readers.get_mut(&node).filter(|reader| reader.session == session) else {
            return Answer::Over;
        };
        let Phase::Asks(since) = reader.phase else { return Answer::Over };
        if reader.has_missed_writes(now) {
            return Answer::Over;
        }
        let pending = reader.readable.pending(&self.closed);
        let due = match pending {
            _ if reader.number == 0 => since,
            Pending::Close => since,
            Pending::Reopen => since + self.timing.reopen_within,
            Pending::Nothing => since + self.timing.update_every,
        };
        if now < due {
            return Answer::Later(due);
        }
        let lease = if now < reader.slow_until { now } else { lease };
        let slots = reader.readable.tell(&self.closed);
        assert!(self.writes_to_all == 0 || self.closed.covers(&Touched::All), "a write to all slots closes them all");
        reader.number += 1;
        reader.phase = Phase::Owes { since: now, closes: pending == Pending::Close };
        reader.ends = reader.ends.max(lease);
        Answer::Update(Update {
            session,
            number: reader.number,
            left: lease.saturating_sub(now),
            floor: self.floor,
            slots,
        })
    }

    /// Allows a cache node to read a slot, together with a copy of one of its documents. The copy must be read from this
    /// node's rows after this call, or from another replica that has applied the returned log index. `None` if the cache
    /// node must not keep the copy.
    pub fn lend(
        &mut self,
        cache: ReaderId,
        session: Session,
        slot: Slot,
        now: Duration,
        lease: Duration,
    ) -> Option<u64> {
        let floor = self.may_read(&Touched::Slots(BTreeSet::from([slot])), now, lease)?;
        let reader = self.readers.get_mut(&cache).filter(|reader| reader.session == session && now < reader.ends)?;
        reader.readable.lend(slot, now).then_some(floor)
    }

    /// The nodes whose grants have not ended.
    pub fn readers(&self, now: Duration) -> BTreeSet<ReaderId> {
        self.readers.iter().filter(|(_, reader)| now < reader.ends).map(|(node, _)| *node).collect()
    }

    /// The number of closed slots.
    pub fn closed_slots(&self) -> usize {
        self.closed.count()
    }

    /// A reader has given up its session.
    pub fn left(&mut self, node: ReaderId, session: Session, now: Duration) {
        match self.readers.get_mut(&node) {
            Some(reader) if reader.session == session => {
                (reader.ends, reader.readable) = (Duration::ZERO, Readable::none(node));
                // A slow reader must still rest when it comes back.
                if reader.slow_until <= now {
                    self.readers.remove(&node);
                }
            }
            _ => {}
        }
    }
}

impl Reader {
    /// Whether this is a cache node whose grant has ended. Its session is over then: documents may have been written
    /// without it, and the floor says nothing about its copies.
    fn has_missed_writes(&self, now: Duration) -> bool {
        matches!(self.readable, Readable::Copies { .. }) && self.number > 0 && now >= self.ends
    }

    /// Whether this is a cache node that has stopped. Cache nodes get a new id at each start, so they would collect here.
    fn is_gone(&self, timing: &Timing, now: Duration) -> bool {
        let (Phase::Asks(since) | Phase::Owes { since, .. }) = self.phase;
        matches!(self.readable, Readable::Copies { .. })
            && now >= self.ends.max(self.slow_until).max(since + timing.slow_rest)
    }

    /// Until when the grant must not be extended, now that the node has sent a request.
    fn slow_until(&self, timing: &Timing, now: Duration) -> Duration {
        match self.phase {
            Phase::Owes { since, closes: true } if now > since + timing.slow_after => now + timing.slow_rest,
            Phase::Owes { .. } | Phase::Asks(_) => self.slow_until,
        }
    }
}

#[cfg(test)]
impl Directory {
    /// For an exploration, in which the present is always the same moment and the past moves away. Also forgets what
    /// cannot matter there.
    pub(super) fn age(&mut self, by: Duration, now: Duration) {
        self.searched = Duration::ZERO;
        self.search(now);
        self.searched = Duration::ZERO;
        for reader in self.readers.values_mut() {
            reader.ends = reader.ends.saturating_sub(by).max(now);
            reader.slow_until = Duration::ZERO;
            match &mut reader.phase {
                Phase::Asks(since) | Phase::Owes { since, .. } => *since = Duration::ZERO,
            }
        }
    }

    /// Also for an exploration: counts the updates of a session from a later one on.
    pub(super) fn renumber(&mut self, node: ReaderId, session: Session, less: u64) {
        if let Some(reader) = self.readers.get_mut(&node) {
            reader.number = if reader.session == session { reader.number - less } else { 1 };
        }
    }

    /// A mistake: lends a copy although the cache node may not have carried out the last closing of the slot.
    pub(super) fn lend_beside_closing(&mut self, cache: ReaderId, slot: Slot, now: Duration, lease: Duration) -> bool {
        let may_read = self.may_read(&Touched::Slots(BTreeSet::from([slot])), now, lease).is_some();
        let reader = self.readers.get_mut(&cache).filter(|reader| may_read && now < reader.ends);
        reader.map(|reader| reader.readable.lend_beside_closing(slot)).is_some()
    }

    /// A mistake: extends a grant although the reader has not confirmed the last update.
    pub(super) fn extend_silent(&mut self, lease: Duration) {
        self.readers.values_mut().for_each(|reader| reader.ends = lease);
    }
}
