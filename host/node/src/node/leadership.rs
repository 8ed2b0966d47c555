//! Log messages about who leads a shard, and about shards that clients of this node cannot use.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use skerry_model::{NodeId, ShardId, Term};

use super::shard::Shard;

/// How long a leader may have no answer from a quorum before the node logs it.
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(2);

/// Whether clients of this node can use a shard, as the node last logged it.
#[derive(Debug, Default)]
pub(crate) struct ServiceState {
    is_down: AtomicBool,
}

impl ServiceState {
    /// Logs that the shard is served again, if it was not.
    pub(crate) fn up(&self, shard: ShardId) {
        if self.is_down.load(Ordering::Relaxed) && self.is_down.swap(false, Ordering::Relaxed) {
            tracing::info!(%shard, "the shard is served again");
        }
    }

    /// Logs that the shard is not served, and why, if it was served until now.
    pub(crate) fn down(&self, shard: ShardId, reason: &str) {
        if !self.is_down.swap(true, Ordering::Relaxed) {
            tracing::warn!(%shard, reason, "the shard is not served");
        }
    }
}

/// The leader of a shard at the last check.
#[derive(Debug, Default)]
pub(crate) struct Leadership(Option<(Term, NodeId)>);

impl Leadership {
    /// Logs what has changed since the last check.
    pub(crate) fn look(&mut self, shard: &Shard) {
        let metrics = shard.raft.metrics().borrow_watched().clone();
        let term = Term::new(metrics.current_term);
        let leader = metrics.current_leader.map(|leader| (term, leader));
        if let Some((term, leader)) = leader.filter(|_| leader != self.0) {
            tracing::info!(shard = %shard.id, %term, %leader, "the shard has a leader");
            self.0 = Some((term, leader));
        }
        if shard.leads_a_quorum() {
            shard.service.up(shard.id);
        } else if shard.raft.is_leader() {
            shard.service.down(shard.id, "no quorum answers this leader");
        }
    }
}

impl Shard {
    /// Whether this node leads the shard and a quorum answers it. A leader that has lost its followers stays leader.
    pub fn leads_a_quorum(&self) -> bool {
        let acked = self.raft.metrics().borrow_watched().last_quorum_acked;
        let is_answered = acked.is_none_or(|at| at.into_inner().elapsed() < QUORUM_SILENCE_MAX);
        // In a group of one there is no follower that could answer.
        self.raft.is_leader() && (is_answered || self.majority() == 1)
    }
}
