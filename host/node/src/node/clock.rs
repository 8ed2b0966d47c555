//! The clock of a node, checked against its own past and against its peers. A single wrong reading must not decide
//! anything. Otherwise every later write would get a system change number (SCN) in the future, feed entries would be
//! deleted a year too early, and a value written at that moment would win over every later one.
//!
//! So the node compares its wall clock with two others, all measured on the monotonic clock:
//! - **Its own earlier readings.** The node believes a jump ahead only after the clock has stayed ahead for
//!   [`CLOCK_JUMP_DOUBTED`], or if it undoes a jump back within that time.
//! - **Its peers' clocks.** Each node sends its time when it connects, and every
//!   [`CLOCK_TOLD_EVERY`](crate::node::limits::CLOCK_TOLD_EVERY). If a node's clock differs from the median of all clocks by
//!   more than [`CLOCKS_APART_MS_MAX`], the node uses the median.
//!
//! If the number of clocks is even, the median is the lower of the two middle ones. A time that is too early does no
//! harm, since SCNs continue from the last one.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use skerry_model::NodeId;
use skerry_model::env::Clock;
use tokio::time::Instant;

use crate::node::limits::{CLOCK_JUMP_DOUBTED, CLOCKS_APART_MS_MAX};

/// A node's wall clock, corrected as the module header describes.
pub struct CheckedClock {
    own: Arc<dyn Clock>,
    began: Instant,
    witnesses: Mutex<Witnesses>,
}

/// The latest reading of each clock, in milliseconds ahead of this node's monotonic clock. In this form a reading stays
/// valid while time passes.
#[derive(Debug, Default)]
struct Witnesses {
    /// The node's own clock, without a jump ahead that the node does not believe yet.
    own: Option<i64>,
    /// When the clock jumped ahead, in milliseconds on the monotonic clock. `None` if there is no jump in doubt.
    ahead_since: Option<i64>,
    /// When the clock last jumped back, and its reading before that.
    jumped_back: Option<(i64, i64)>,
    peers: BTreeMap<NodeId, i64>,
}

impl Witnesses {
    /// Records a reading of the node's own clock.
    fn note(&mut self, now: i64, shown: i64) {
        let jump = self.own.map_or(0, |known| shown.saturating_sub(known));
        let doubted = i64::try_from(CLOCK_JUMP_DOUBTED.as_millis()).expect("limits.rs keeps it small");
        if jump < -CLOCKS_APART_MS_MAX {
            self.jumped_back = self.own.map(|before| (now, before));
        }
        let is_undone =
            |(at, before): (i64, i64)| now - at < doubted && shown.saturating_sub(before) <= CLOCKS_APART_MS_MAX;
        if jump > CLOCKS_APART_MS_MAX
            && !self.jumped_back.is_some_and(is_undone)
            && now - *self.ahead_since.get_or_insert(now) < doubted
        {
            return;
        }
        (self.own, self.ahead_since) = (Some(shown), None);
    }

    /// The lower median of all clocks.
    fn median(&self) -> i64 {
        let mut all: Vec<i64> = self.own.into_iter().chain(self.peers.values().copied()).collect();
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// By how much the node's own clock is ahead of the median. `None` while the difference is small enough.
    fn deviation(&self) -> Option<i64> {
        let ahead = self.own?.saturating_sub(self.median());
        (ahead.abs() > CLOCKS_APART_MS_MAX).then_some(ahead)
    }

    /// The reading that the node uses.
    fn believed(&self) -> i64 {
        let own = self.own.unwrap_or_default();
        own.saturating_sub(self.deviation().unwrap_or_default())
    }
}

impl CheckedClock {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self { own, began: Instant::now(), witnesses: Mutex::default() }
    }

    /// Records the time of a peer's clock, in milliseconds since 1970.
    pub fn heard(&self, peer: NodeId, shown_ms: u64) {
        let shown = signed(shown_ms).saturating_sub(self.monotonic_ms());
        self.witnesses.lock().peers.insert(peer, shown);
    }

    /// Forgets peers that have left the cluster.
    pub fn retain(&self, is_member: impl Fn(NodeId) -> bool) {
        self.witnesses.lock().peers.retain(|peer, _| is_member(*peer));
    }

    /// By how many milliseconds this node's clock is ahead of the median, if that is too much. `None` with fewer than
    /// three clocks, since nobody can tell which of two is wrong.
    pub(crate) fn deviation_ms(&self) -> Option<i64> {
        self.now_ms();
        let witnesses = self.witnesses.lock();
        witnesses.deviation().filter(|_| witnesses.peers.len() >= 2)
    }

    fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

impl Clock for CheckedClock {
    fn now_ms(&self) -> u64 {
        let (now, shown) = (self.monotonic_ms(), signed(self.own.now_ms()));
        let mut witnesses = self.witnesses.lock();
        witnesses.note(now, shown.saturating_sub(now));
        u64::try_from(witnesses.believed().saturating_add(now)).unwrap_or_default()
    }

    fn counted_ms(&self) -> u64 {
        self.own.counted_ms()
    }
}

fn signed(millis: u64) -> i64 {
    i64::try_from(millis).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use skerry_model::testing::ManualClock;

    use super::*;

    const START_MS: u64 = 1_800_000_000_000;
    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

    fn clock(peers: &[u64]) -> (ManualClock, CheckedClock) {
        let wall = ManualClock::new(START_MS);
        let clock = CheckedClock::new(Arc::new(wall.clone()));
        for (id, shown) in (2..).zip(peers) {
            clock.heard(NodeId::new(id), *shown);
        }
        (wall, clock)
    }

    #[track_caller]
    fn check(own: u64, peers: &[u64], expected: u64, deviates: bool) {
        let (wall, clock) = clock(peers);
        wall.set(own);
        assert_eq!((clock.now_ms(), clock.deviation_ms().is_some()), (expected, deviates), "{own} beside {peers:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_median_counts_where_a_clock_is_far_off() {
        let (now, future, past) = (START_MS, START_MS + YEAR_MS, 0);
        check(now, &[], now, false);
        check(now, &[now + 400, now - 100], now, false);
        check(now + 400, &[now, now], now + 400, false);
        check(future, &[now, now], now, true);
        check(past, &[now, now + 1], now, true);
        check(now, &[future, now], now, false);
        check(now, &[future, past], now, false);
        // With two clocks nobody knows which one is right. The earlier one does no harm.
        check(future, &[now], now, false);
        check(now, &[future], now, false);
        check(future, &[now, future, now, future], future, false);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_was_behind_for_a_moment_is_believed_again_at_once() {
        let (wall, clock) = clock(&[]);
        for (shown, believed) in [(START_MS, START_MS), (0, 0), (START_MS + YEAR_MS, 0), (START_MS, START_MS)] {
            wall.set(shown);
            assert_eq!(clock.now_ms(), believed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_ahead_is_believed_only_once_it_has_lasted() {
        let (wall, clock) = clock(&[]);
        assert_eq!(clock.now_ms(), START_MS);
        wall.set(START_MS + YEAR_MS);
        assert_eq!(clock.now_ms(), START_MS);
        tokio::time::advance(CLOCK_JUMP_DOUBTED / 2).await;
        let half = u64::try_from((CLOCK_JUMP_DOUBTED / 2).as_millis()).unwrap();
        wall.set(START_MS + half);
        assert_eq!(clock.now_ms(), START_MS + half);
        // The next jump is in doubt again.
        wall.set(START_MS + YEAR_MS);
        assert_eq!(clock.now_ms(), START_MS + half);
        tokio::time::advance(CLOCK_JUMP_DOUBTED).await;
        assert_eq!(clock.now_ms(), START_MS + YEAR_MS);
        wall.set(START_MS);
        assert_eq!(clock.now_ms(), START_MS);
    }
}
