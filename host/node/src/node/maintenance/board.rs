//! Records how the steps of the maintenance jobs have ended, for metrics and the status. It reads no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use skerry_model::ShardId;
use tokio::time::Instant;

use super::Duty;
use crate::messages::maintenance::StalledJob;
use crate::node::limits::UNAVAILABLE_JOB_PATIENCE;

/// One job of a node: its duty, and its shard if it has one.
pub(super) type JobId = (Duty, Option<ShardId>);

/// How one turn of a job has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Turn {
    Succeeded,
    /// Another node leads the shard, and does the work.
    Idle,
    Waits(String),
    Failed(String),
    /// A failure that usually ends by itself, such as an election.
    Unavailable(String),
}

#[derive(Debug, Default)]
pub(in crate::node) struct Board(BTreeMap<JobId, Entry>);

#[derive(Debug, Default)]
struct Entry {
    failures: u64,
    last_success_ms: Option<u64>,
    stall: Option<Stall>,
}

#[derive(Debug)]
struct Stall {
    since: Instant,
    reason: String,
    /// Whether operators hear of it.
    is_reported: bool,
}

/// The jobs of one duty on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DutyCounts {
    pub failures: u64,
    /// In milliseconds since 1970. `None` if no job has succeeded since the start.
    pub last_success_ms: Option<u64>,
    /// For how long a job has been waiting or failing.
    pub stalled: Duration,
}

impl Board {
    /// Returns the reason if a stall is reported for the first time. `now_ms` counts from 1970.
    pub(super) fn note(&mut self, job: JobId, turn: Turn, now: Instant, now_ms: u64) -> Option<String> {
        let entry = self.0.entry(job).or_default();
        let before = entry.stall.take();
        let since = before.as_ref().map_or(now, |stall| stall.since);
        entry.failures += u64::from(matches!(turn, Turn::Failed(_) | Turn::Unavailable(_)));
        let (reason, is_due) = match turn {
            Turn::Succeeded => {
                entry.last_success_ms = Some(now_ms);
                return None;
            }
            Turn::Idle => return None,
            Turn::Waits(reason) | Turn::Failed(reason) => (reason, true),
            Turn::Unavailable(reason) => (reason, now - since >= UNAVAILABLE_JOB_PATIENCE),
        };
        let was_reported = before.is_some_and(|stall| stall.is_reported);
        entry.stall = Some(Stall { since, reason: reason.clone(), is_reported: was_reported || is_due });
        (is_due && !was_reported).then_some(reason)
    }

    pub(super) fn counts(&self, now: Instant) -> BTreeMap<Duty, DutyCounts> {
        let mut all = BTreeMap::<_, DutyCounts>::new();
        for ((duty, _), entry) in &self.0 {
            let counts = all.entry(*duty).or_default();
            counts.failures += entry.failures;
            counts.last_success_ms = counts.last_success_ms.max(entry.last_success_ms);
            counts.stalled = counts.stalled.max(entry.stall.as_ref().map_or(Duration::ZERO, |stall| now - stall.since));
        }
        all
    }

    pub(super) fn stalled(&self, now: Instant) -> Vec<StalledJob> {
        let stalled = self.0.iter().filter_map(|((duty, shard), entry)| {
            let stall = entry.stall.as_ref().filter(|stall| stall.is_reported)?;
            let stalled_ms = u64::try_from((now - stall.since).as_millis()).unwrap_or(u64::MAX);
            Some(StalledJob { name: duty.name().to_owned(), shard: *shard, reason: stall.reason.clone(), stalled_ms })
        });
        stalled.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: JobId = (Duty::Expire, Some(ShardId::new(1)));

    #[test]
    fn a_stall_lasts_from_its_first_turn_until_a_success() {
        let mut board = Board::default();
        let start = Instant::now();
        let later = start + Duration::from_secs(5);
        assert_eq!(board.note(JOB, Turn::Waits("disk".to_owned()), start, 0).as_deref(), Some("disk"));
        assert_eq!(board.note(JOB, Turn::Failed("store".to_owned()), later, 0), None);
        let job = StalledJob { name: "expire".to_owned(), shard: JOB.1, reason: "store".to_owned(), stalled_ms: 5_000 };
        assert_eq!(board.stalled(later), [job]);
        board.note(JOB, Turn::Succeeded, later, 7);
        assert_eq!(board.stalled(later), []);
        let counts = DutyCounts { failures: 1, last_success_ms: Some(7), stalled: Duration::ZERO };
        assert_eq!(board.counts(later), [(Duty::Expire, counts)].into());
    }

    #[test]
    fn an_unavailable_cluster_is_reported_only_if_it_lasts() {
        let mut board = Board::default();
        let start = Instant::now();
        let unavailable = || Turn::Unavailable("no quorum".to_owned());
        assert_eq!(board.note(JOB, unavailable(), start, 0), None);
        assert_eq!(board.stalled(start), []);
        let later = start + UNAVAILABLE_JOB_PATIENCE;
        assert_eq!(board.note(JOB, unavailable(), later, 0).as_deref(), Some("no quorum"));
        assert_eq!(board.counts(later)[&Duty::Expire].stalled, UNAVAILABLE_JOB_PATIENCE);
        board.note(JOB, Turn::Idle, later, 0);
        assert_eq!(board.stalled(later), []);
    }
}
