//! The time at an edge, whose own clock may be wrong and may jump. Three things are known:
//!
//! - how much the core's clock differed from the edge's at the last hello;
//! - the latest time that the edge has heard of;
//! - how long ago that was, by a clock that only counts up.
//!
//! The edge's time follows its own clock, corrected by the first value. But it is never earlier than the other two
//! allow, so a later write never looks older than an earlier one.

use super::Replica;
use crate::keys;
use crate::limits::{FEED_AHEAD_MS_MAX, TIME_STORED_EVERY_MS, WELCOME_BEHIND_MS_MAX};

/// The latest time that is certain.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LatestTime {
    /// In milliseconds since 1970, by the core's clock.
    known_ms: i64,
    /// The value of the counting clock at that time, in milliseconds.
    counted_ms: u64,
    /// The time that was last stored.
    stored_ms: i64,
    /// Set during [`Replica::at_time`].
    pinned_ms: Option<i64>,
}

impl LatestTime {
    /// Continues from the stored time.
    pub(super) fn stored(known_ms: i64, counted_ms: u64) -> Self {
        Self { known_ms, counted_ms, stored_ms: known_ms, pinned_ms: None }
    }

    fn at(self, counted_ms: u64) -> i64 {
        self.known_ms.saturating_add(i64::try_from(counted_ms.saturating_sub(self.counted_ms)).unwrap_or(i64::MAX))
    }
}

impl Replica {
    /// The edge's time, in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> i64 {
        if let Some(pinned_ms) = self.latest.pinned_ms {
            return pinned_ms;
        }
        let own = i64::try_from(self.clock.now_ms()).unwrap_or(i64::MAX);
        own.saturating_add(self.identity.clock_offset_ms).max(self.latest.at(self.clock.counted_ms()))
    }

    /// The latest time that is certain, whatever the edge's own clock says.
    pub(super) fn certain_ms(&self) -> u64 {
        u64::try_from(self.latest.at(self.clock.counted_ms())).unwrap_or_default()
    }

    /// Runs a step while the edge's time stands still. Plugins see the time of a write, so it must be that of the dry run.
    pub(crate) fn at_time<T>(&mut self, time_ms: i64, step: impl FnOnce(&mut Self) -> T) -> T {
        self.latest.pinned_ms = Some(time_ms);
        let outcome = step(self);
        self.latest.pinned_ms = None;
        outcome
    }

    /// The feed has reached a change that was made at this time. If that is far ahead, it is ignored: a single wrong
    /// clock in the core must not make the edge believe that a year has passed.
    pub(super) fn note_change_time(&mut self, change_ms: u64) {
        let change_ms = i64::try_from(change_ms).unwrap_or(i64::MAX);
        if change_ms <= self.latest.at(self.clock.counted_ms()).saturating_add(FEED_AHEAD_MS_MAX) {
            self.note_time(change_ms);
        }
    }

    /// Takes the core's time from its welcome. If that is much earlier than the latest known time, some clock was wrong
    /// before, and the edge sets its time back.
    pub(super) fn set_time(&mut self, core_ms: i64) {
        let counted_ms = self.clock.counted_ms();
        if core_ms < self.latest.at(counted_ms).saturating_sub(WELCOME_BEHIND_MS_MAX) {
            self.latest = LatestTime { known_ms: core_ms, counted_ms, ..self.latest };
            self.store_time(true);
        } else {
            self.note_time(core_ms);
        }
    }

    /// Advances the latest known time to `core_ms`, the core's time.
    pub(super) fn note_time(&mut self, core_ms: i64) {
        let counted_ms = self.clock.counted_ms();
        if core_ms > self.latest.at(counted_ms) {
            self.latest = LatestTime { known_ms: core_ms, counted_ms, ..self.latest };
        }
    }

    /// Stores the time. Unless `always`, this is done only now and then, and only when other rows are written too.
    pub(super) fn store_time(&mut self, always: bool) {
        // Before the first hello nothing is known about the core's time.
        let now = self.latest.at(self.clock.counted_ms());
        let is_due = now.saturating_sub(self.latest.stored_ms) >= TIME_STORED_EVERY_MS;
        if self.latest.known_ms > 0 && (always || is_due && self.table.staged_bytes() > 0) {
            self.latest.stored_ms = now;
            self.table.put(keys::time::ROWS.key(()), keys::time::ROWS.encode(&now));
        }
    }
}
