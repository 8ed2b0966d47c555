//! Whether a node is fit to lead. It is not while its disk is nearly full or hangs, its clock differs from the clocks of
//! its peers, or most peers cannot reach it. With a nearly full disk it also takes no writes. It still follows: without
//! its vote the cluster could lose its quorum.
//!
//! An unfit node campaigns if no other node leads: when all disks are full, reads still need a leader. It also accepts
//! membership changes, so that it can be replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_model::NodeId;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_store::disk::DiskMonitor;
use skerry_store::limits::DISK_LOOK_INTERVAL;
use tokio::time::Instant;

use super::Node;
use super::refused::Refused;
use super::shard::Shard;
use crate::consensus::network::message::{HealthReport, Lane, Request, Response};
use crate::env::executor::{Executor, compute};
use crate::node::limits::{DISK_HANGS_AFTER, LOW_CAMPAIGN_AFTER, PING_TIMEOUT};
use crate::shard::format::Format;

/// Checks the disk space, outside the tokio workers.
pub async fn look(executor: &dyn Executor, disk: &Arc<DiskMonitor>) {
    let looking = Arc::clone(disk);
    if compute(executor, move || looking.look()).await.is_none() {
        tracing::error!("the check of the disk space panicked, which is a bug");
    }
}

impl Node {
    /// The disk space of this node, as last checked.
    #[must_use]
    pub fn disk(&self) -> &DiskMonitor {
        &self.0.disk
    }

    /// Whether this node copies its shards anew.
    pub(crate) fn recopying(&self) -> &tokio::sync::watch::Sender<bool> {
        &self.0.recopying
    }

    pub fn health(&self) -> HealthReport {
        HealthReport {
            applied: self.shards().iter().map(|shard| shard.state.progress().index).collect(),
            disk_free: self.0.disk.space().map(|space| space.free),
            disk_low: self.0.disk.is_low(),
            disk_hangs: self.disk_hangs(),
            clock_ahead_ms: self.0.clock.deviation_ms(),
            is_recopying: *self.0.recopying.borrow(),
        }
    }

    /// The health of this node and of all others that answer.
    pub async fn health_of_all(&self) -> BTreeMap<NodeId, HealthReport> {
        let mut all = BTreeMap::from([(self.0.id, self.health())]);
        if self.catalog_shard().state.catalog().format >= Format::CONSOLE {
            for (node, answer) in self.ask_others(Request::Health).await {
                if let Response::Health(report) = answer {
                    all.insert(node, report);
                }
            }
        }
        all
    }

    /// Whether this node should not lead while another one can: its disk is nearly full or hangs, or its clock is wrong.
    pub fn must_not_lead(&self) -> bool {
        self.0.disk.is_low() || self.disk_hangs() || self.0.clock.deviation_ms().is_some()
    }

    /// Whether the disk has not finished a write to the log for [`DISK_HANGS_AFTER`]. Heartbeats need no disk, so the
    /// other nodes do not notice it.
    pub(crate) fn disk_hangs(&self) -> bool {
        self.0.log.commits_for() >= DISK_HANGS_AFTER
    }

    /// Whether so many voters of a shard have stopped reaching this node that the rest is no quorum. As leader, this
    /// node would not get the requests of their clients.
    fn is_out_of_reach(&self, shard: &Shard) -> bool {
        let silent = self.0.peers.promises().silent();
        !silent.is_empty() && !shard.is_quorum(&shard.voters().difference(&silent).copied().collect())
    }

    /// Whether this node should not lead this shard while another one can.
    pub fn is_unfit_for(&self, shard: &Shard) -> bool {
        self.must_not_lead() || self.is_out_of_reach(shard) || self.ending().is_cancelled()
    }

    /// Checks disk, clock and peers until the node stops.
    pub async fn watch_fitness(self) {
        let (mut clock_was_wrong, mut was_out_of_reach, mut did_hang) = (false, false, false);
        loop {
            tokio::time::sleep(DISK_LOOK_INTERVAL).await;
            look(&*self.0.executor, &self.0.disk).await;
            let hangs = self.disk_hangs();
            if hangs && !did_hang {
                tracing::error!("the disk has not finished a write for {DISK_HANGS_AFTER:?}: check it");
            }
            did_hang = hangs;
            let deviation = self.0.clock.deviation_ms();
            if let Some(ahead_ms) = deviation.filter(|_| !clock_was_wrong) {
                tracing::error!(ahead_ms, "this node's clock differs from the clocks of the other nodes: set it");
            }
            clock_was_wrong = deviation.is_some();
            let is_out_of_reach = self.is_out_of_reach(self.catalog_shard());
            if is_out_of_reach && !was_out_of_reach {
                tracing::error!(
                    "most other nodes cannot reach this node: check its --node-addr and the network between them"
                );
            }
            was_out_of_reach = is_out_of_reach;
        }
    }

    /// Fails while this node takes no writes because its disk is nearly full.
    pub fn check_disk(&self, shard: &Shard) -> Result<(), Refused> {
        match self.0.disk.check() {
            Ok(()) => Ok(()),
            Err(_) if !shard.raft.is_leader() => Err(Refused::NotLeader(shard.leader())),
            Err(shortage) => {
                let detail = format!("node {} takes no writes, {shortage}", self.0.id);
                Err(Problem::new(ProblemKind::DiskFull, detail).into())
            }
        }
    }

    /// Asks the given nodes whether they should not lead the shard, and returns those that say so.
    pub(crate) async fn unfit_to_lead(&self, shard: &Shard, nodes: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let ask = |node: NodeId| async move {
            let is_unfit = if node == self.0.id {
                self.is_unfit_for(shard)
            } else {
                let asked = self.0.peers.call(node, Lane::Control, shard.id, Request::MustNotLead, PING_TIMEOUT).await;
                matches!(asked, Ok(Response::MustNotLead(true)))
            };
            is_unfit.then_some(node)
        };
        futures::future::join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Whether this node lets other nodes campaign for a shard. It does so while it should not lead, for
    /// [`LOW_CAMPAIGN_AFTER`] after the shard last had a leader (`led_at`). If no other node can lead by then, this
    /// node does, so that reads are still answered.
    pub(crate) async fn holds_back(&self, shard: &Shard, led_at: &mut Instant) -> bool {
        let must_not_lead = self.must_not_lead();
        if !must_not_lead || shard.raft.is_leader() || self.is_led(shard).await {
            *led_at = Instant::now();
        }
        must_not_lead && led_at.elapsed() < LOW_CAMPAIGN_AFTER
    }

    /// Whether the leader that this node knows still has a quorum.
    async fn is_led(&self, shard: &Shard) -> bool {
        let Some(leader) = shard.leader().filter(|leader| *leader != self.0.id) else { return false };
        let asked = self.0.peers.call(leader, Lane::Control, shard.id, Request::ReadIndex, PING_TIMEOUT);
        matches!(asked.await, Ok(Response::ReadIndex(_)))
    }
}
