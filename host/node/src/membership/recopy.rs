//! `skerry replica recopy` of a node: it replaces the rows of each shard by a snapshot of the leader, one shard after the other.
//!
//! openraft installs only a snapshot that is newer than what the node has committed. So the node takes no log entries of a shard
//! while it copies it. It keeps its log and its vote, and is like a slow follower to all others.

use std::sync::atomic::{AtomicBool, Ordering};

use openraft::async_runtime::WatchReceiver as _;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{NodeId, Scn};
use tokio::time::sleep;

use super::MembershipService;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::snapshot;
use crate::membership::limits::{RECOPY_ATTEMPTS_MAX, STEER_PAUSE};
use crate::node::Shard;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::shard::format::Format;
use crate::shard::raft::{LogId, Vote};

/// Refuses the log entries of a shard until it is dropped.
struct NoEntries<'a>(&'a AtomicBool);

impl<'a> NoEntries<'a> {
    fn of(shard: &'a Shard) -> Self {
        shard.refuses_entries.store(true, Ordering::Relaxed);
        Self(&shard.refuses_entries)
    }
}

impl Drop for NoEntries<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl MembershipService {
    /// Asks a node to copy all shards anew, if the other nodes can decide without it.
    pub async fn ask_to_recopy(&self, node: NodeId) -> Result<(), Problem> {
        self.0.await_format(Format::LINKS, "new copies of nodes").await?;
        if !self.is_quorum_without(node).await {
            let detail =
                format!("the other nodes must form a quorum while node {node} copies: start or add nodes, or wait");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        if node == self.0.id() {
            self.begin_recopy();
            return Ok(());
        }
        match self.0.peers().call(node, Lane::Bulk, self.0.catalog_shard().id, Request::Recopy, PROPOSAL_TIMEOUT).await
        {
            Ok(Response::Health(_)) => Ok(()),
            _ => Err(Problem::unavailable(
                Outcome::Unknown,
                format!("node {node} does not answer: start it, and try again"),
            )),
        }
    }

    async fn is_quorum_without(&self, node: NodeId) -> bool {
        let healthy = self.0.health_of_all().await.into_iter();
        let others = healthy.filter(|(id, health)| *id != node && !health.is_recopying).map(|(id, _)| id).collect();
        self.0.shards().iter().all(|shard| shard.is_quorum(&others))
    }

    pub fn begin_recopy(&self) {
        self.0.recopying().send_replace(true);
    }

    /// Copies all shards whenever this node is asked to. Runs until the node stops.
    pub async fn recopy_when_asked(self) {
        let mut asked = self.0.recopying().subscribe();
        while asked.wait_for(|is_asked| *is_asked).await.is_ok() {
            for shard in self.0.shards() {
                if let Err(reason) = self.recopy(shard).await {
                    tracing::error!(shard = %shard.id, reason, "the shard was not copied anew: run the command again");
                }
            }
            self.0.recopying().send_replace(false);
        }
    }

    async fn recopy(&self, shard: &Shard) -> Result<(), String> {
        let generation = shard.state.generation();
        for _ in 0..RECOPY_ATTEMPTS_MAX {
            // This node takes no entries while it copies, so the other nodes must commit writes without it.
            if !self.is_quorum_without(self.0.id()).await {
                return Err("the other nodes no longer form a quorum".to_owned());
            }
            match shard.leader() {
                Some(leader) if leader != self.0.id() => {
                    self.fetch_from(leader, shard).await.map_err(|error| error.to_string())?
                }
                Some(_) => {
                    let healthy = self.0.health_of_all().await;
                    if let Some(to) =
                        shard.voters().into_iter().find(|id| *id != self.0.id() && healthy.contains_key(id))
                    {
                        shard.hand_over(to).await;
                    }
                }
                None => {}
            }
            if shard.state.generation() != generation {
                return Ok(());
            }
            sleep(STEER_PAUSE).await;
        }
        Err("no other node has led the shard for long enough".to_owned())
    }

    /// Lets the leader commit an entry that this node lacks, and installs a snapshot with that entry.
    async fn fetch_from(&self, leader: NodeId, shard: &Shard) -> Result<(), snapshot::Error> {
        let _refusing = NoEntries::of(shard);
        let later = Scn::at_millis(self.0.clock().now_ms().max(shard.state.progress().scn.millis()) + 1);
        let passed = self.0.peers().call(leader, Lane::Bulk, shard.id, Request::PassScn(later), PROPOSAL_TIMEOUT).await;
        if !matches!(passed, Ok(Response::ReadIndex(_))) {
            return Ok(());
        }
        let least = shard.raft.metrics().borrow_watched().last_log_index.map_or(0, |last| last + 1);
        let install = |vote, whole| shard.install_snapshot(vote, whole);
        // openraft takes a snapshot only with the vote of a leader.
        let wanted =
            |vote: &Vote, id: &LogId| vote.committed && vote.leader_id.term >= id.leader_id.term && id.index >= least;
        shard.snapshots.fetch(self.0.peers(), (self.0.id(), leader), wanted, install).await.map(drop)
    }
}
