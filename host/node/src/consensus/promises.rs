//! Promises protect acknowledged writes when a data folder is replaced by an older copy of itself.
//!
//! A node that acknowledged an entry or voted in a term must never forget that. But its folder can forget it: a virtual
//! machine is reverted, or the folder is restored from a backup. So once a second each node sends its peers a
//! [`Promise`] for each shard: the last entry that it has applied, and the latest term in which it may have voted. The
//! peers store the promises on their disks. Whenever two nodes connect, each tells the other which promises of the
//! other it remembers.
//!
//! A node that hears of a promise that its folder does not keep is **behind its promises**. It still follows a leader
//! and so catches up. Until then it does not campaign. It votes only for candidates that have all entries that the node
//! has lost, and only in terms in which it cannot have voted before.
//!
//! The peers may not know the promises of the last second yet. So they also tell which entry they know to be committed.
//! No node votes for a candidate that lacks that entry.
//!
//! [`PeerRuns`] makes sure that of two processes on copies of one folder only one takes part in the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftDataMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skerry_model::{NodeId, Nonce, ShardId};
use tokio::time::Instant;

use super::divergence::Tip;
use super::log_store::LogReader;
use super::state_machine::{ShardState, StateMachine};
use crate::consensus::identity::{self, Identities};
use crate::consensus::limits::NODE_CONTROL_SILENCE_MAX;
use crate::shard::effects::EffectHash;
use crate::shard::raft::{LogId, NodeAddress, Raft, TypeConfig, Vote};

/// How far a node has come in a shard. `applied` and `term` are on that node's disk, and it never takes them back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    pub shard: ShardId,
    /// The last entry that the node has applied.
    pub applied: Option<LogId>,
    /// The latest term in which the node may have voted.
    pub term: u64,
    /// The last entry that the sender of this message knows to be committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<LogId>,
    /// A log index, and the hash over all rows that the sender's log has changed up to that index. The receiver
    /// compares it with its own hash and does not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds: Option<(u64, EffectHash)>,
}

impl Promise {
    fn none(shard: ShardId) -> Self {
        Self { shard, applied: None, term: 0, committed: None, holds: None }
    }

    /// The higher values of two promises for the same shard.
    fn and(self, other: Self) -> Self {
        let (applied, term) = (self.applied.max(other.applied), self.term.max(other.term));
        Self { applied, term, committed: self.committed.max(other.committed), ..Self::none(self.shard) }
    }

    /// Whether a node that has come this far also keeps the promise `other`.
    fn covers(&self, other: &Self) -> bool {
        self.applied >= other.applied && self.term >= other.term
    }

    /// Whether a node with this promise can vote for a candidate. `voted` is the latest term in which the node has
    /// voted according to its folder; `last` is the last entry of the candidate's log.
    fn allows(&self, voted: u64, candidate: &Vote, last: Option<LogId>) -> bool {
        (voted >= self.term || candidate.leader_id.term > self.term) && last >= self.applied
    }
}

/// Sent by a node when it connects to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// Random id of the caller's process.
    pub run: Nonce,
    /// The present address of the caller.
    pub address: Option<NodeAddress>,
    /// The promises of the caller.
    pub own: Vec<Promise>,
    /// The promises of the called node that the caller remembers.
    pub remembered: Vec<Promise>,
    /// The histories of the caller, for a comparison. Empty if it has applied nothing, or its release does not compare them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tips: Vec<Tip>,
}

/// This node's replica of one shard.
struct Replica {
    log: LogReader,
    /// Only the metrics of the Raft group. A handle on the group would be a cycle, because its network client holds
    /// these promises.
    applied: Applied,
    state: Arc<ShardState>,
    /// Peers whose rows differed from this node's at the last comparison.
    differing: BTreeSet<NodeId>,
}

type Applied = WatchReceiverOf<TypeConfig, RaftDataMetrics<TypeConfig>>;

impl Replica {
    /// The promise that peers get. An entry is applied only when it is committed and on this node's disk, so the
    /// promise can be kept.
    fn promise(&self, shard: ShardId) -> Promise {
        let applied = self.applied.borrow_watched().last_applied;
        let index = self.state.progress().index;
        let holds = self.state.effects_at(index).map(|effects| (index, effects));
        Promise { applied, term: self.log.voted_term(), holds, ..Promise::none(shard) }
    }

    /// The promise that this node's folder can keep. It counts the whole log, because after a crash the last entries
    /// are in the log but not applied yet.
    fn reaches(&self, shard: ShardId) -> Promise {
        Promise { applied: self.log.log_state().last_log_id, term: self.log.voted_term(), ..Promise::none(shard) }
    }
}

/// The promises of this node and of its peers.
pub struct Promises {
    run: Nonce,
    address: Option<NodeAddress>,
    identities: Identities,
    replicas: Mutex<BTreeMap<ShardId, Replica>>,
    /// The promises of this node that its peers remember. The folder of this node may not keep them all.
    heard: Mutex<BTreeMap<ShardId, Promise>>,
    /// The promises of the peers.
    peers: Mutex<BTreeMap<NodeId, BTreeMap<ShardId, Promise>>>,
    /// The latest term in which a peer has answered a vote request of this node. The peer's own promise may still have
    /// a lower term.
    voted: Mutex<BTreeMap<(NodeId, ShardId), u64>>,
    /// When each peer last sent its promises.
    reached: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Promises {
    /// Reads the stored promises of the peers. `run` is the random id of this process.
    ///
    /// # Errors
    /// The data folder cannot be read.
    pub fn open(run: Nonce, address: Option<NodeAddress>, identities: Identities) -> Result<Self, identity::Error> {
        let by_shard = |promises: Vec<Promise>| promises.into_iter().map(|promise| (promise.shard, promise)).collect();
        let peers = identities.promises()?.into_iter().map(|(peer, promises)| (peer, by_shard(promises))).collect();
        let (replicas, heard, voted, reached) = Default::default();
        Ok(Self { run, address, identities, replicas, heard, peers: Mutex::new(peers), voted, reached })
    }

    /// Call this when this node has started its replica of a shard.
    pub fn add(&self, shard: ShardId, group: &Raft<StateMachine>, state: Arc<ShardState>, log: LogReader) {
        let replica = Replica { log, applied: group.data_metrics(), state, differing: BTreeSet::new() };
        self.replicas.lock().insert(shard, replica);
    }

    /// The promises of this node.
    #[must_use]
    pub fn own(&self) -> Vec<Promise> {
        self.replicas.lock().iter().map(|(shard, replica)| replica.promise(*shard)).collect()
    }

    /// The introduction of this node to a peer, without tips.
    #[must_use]
    pub fn introduction(&self, to: NodeId) -> Introduction {
        Introduction {
            run: self.run,
            address: self.address.clone(),
            own: self.own(),
            remembered: self.of(to),
            tips: Vec::new(),
        }
    }

    /// Whether a peer has sent its promises to this node.
    #[must_use]
    pub fn knows(&self, peer: NodeId) -> bool {
        self.peers.lock().contains_key(&peer)
    }

    /// The remembered promises of a peer, with the last entries that this node knows to be committed.
    fn of(&self, peer: NodeId) -> Vec<Promise> {
        let promises = self.peers.lock().get(&peer).cloned().unwrap_or_default();
        let complete = |promise: Promise| {
            let voted = self.voted.lock().get(&(peer, promise.shard)).copied().unwrap_or_default();
            Promise { term: promise.term.max(voted), committed: self.committed(promise.shard), ..promise }
        };
        promises.into_values().map(complete).collect()
    }

    /// The last entry of a shard that this node knows to be committed. The node itself may lack it.
    fn committed(&self, shard: ShardId) -> Option<LogId> {
        let applied =
            self.replicas.lock().get(&shard).and_then(|replica| replica.applied.borrow_watched().last_applied);
        let heard = self.heard.lock().get(&shard).and_then(|heard| heard.applied.max(heard.committed));
        let peers = self.peers.lock();
        peers.values().filter_map(|promises| promises.get(&shard)?.applied).chain(applied).chain(heard).max()
    }

    /// Remembers the term in which a peer answered a vote request of this node.
    pub fn has_voted(&self, peer: NodeId, shard: ShardId, term: u64) {
        let mut voted = self.voted.lock();
        let known = voted.entry((peer, shard)).or_default();
        *known = term.max(*known);
    }

    /// Remembers the promises that a peer has sent. They are on the disk when this returns. Returns all remembered
    /// promises of the peer, each with this node's [`Promise::holds`] at the index that the peer has named.
    ///
    /// # Errors
    /// The data folder cannot be written.
    pub async fn remember(&self, peer: NodeId, said: &[Promise]) -> Result<Vec<Promise>, identity::Error> {
        self.reached.lock().insert(peer, Instant::now());
        let is_news = {
            let mut peers = self.peers.lock();
            let known = peers.entry(peer).or_default();
            said.iter().fold(false, |is_news, promise| {
                let known = known.entry(promise.shard).or_insert(Promise::none(promise.shard));
                let before = std::mem::replace(known, known.and(*promise));
                is_news || *known != before
            })
        };
        let mut all = self.of(peer);
        if is_news {
            self.identities.set_promises(peer, &all).await?;
        }
        let replicas = self.replicas.lock();
        for promise in &mut all {
            let said = said.iter().find(|said| said.shard == promise.shard).and_then(|said| said.holds);
            promise.holds = said.and_then(|(index, _)| {
                let replica = replicas.get(&promise.shard)?;
                Some((index, replica.state.effects_at(index)?))
            });
        }
        Ok(all)
    }

    /// Compares the hashes that this node has sent in `own` with those in the peer's answer, and remembers whether the
    /// peer has different rows.
    pub fn compare(&self, peer: NodeId, own: &[Promise], answered: &[Promise]) {
        let mut replicas = self.replicas.lock();
        for own in own {
            let theirs = answered.iter().find(|other| other.shard == own.shard).and_then(|other| other.holds);
            let (Some(replica), Some(theirs)) = (replicas.get_mut(&own.shard), theirs) else { continue };
            if own.holds == Some(theirs) {
                replica.differing.remove(&peer);
            } else if replica.differing.insert(peer) {
                tracing::error!(shard = %own.shard, %peer, index = theirs.0, "the peer has other rows than this node");
            }
        }
    }

    /// The peers whose rows of a shard differ from this node's.
    #[must_use]
    pub fn differing(&self, shard: ShardId) -> BTreeSet<NodeId> {
        self.replicas.lock().get(&shard).map(|replica| replica.differing.clone()).unwrap_or_default()
    }

    /// Peers that sent promises after this node started, but none within the last [`NODE_CONTROL_SILENCE_MAX`].
    #[must_use]
    pub fn silent(&self) -> BTreeSet<NodeId> {
        let reached = self.reached.lock();
        let silent = reached.iter().filter(|(_, at)| at.elapsed() > NODE_CONTROL_SILENCE_MAX);
        silent.map(|(peer, _)| *peer).collect()
    }

    /// Handles the promises of this node that a peer remembers.
    pub fn hear(&self, from: NodeId, remembered: &[Promise]) {
        for promise in remembered {
            let mut heard = self.heard.lock();
            let known = heard.entry(promise.shard).or_insert(Promise::none(promise.shard));
            let is_news = !known.covers(promise);
            *known = known.and(*promise);
            drop(heard);
            if is_news && self.lost(promise.shard).is_some() {
                let (shard, index) = (promise.shard, promise.applied.map_or(0, |applied| applied.index));
                tracing::error!(
                    %shard, peer = %from, index,
                    "this data folder is an older copy: it lacks entries or votes that the node has acknowledged. The \
                     node votes again once it has caught up with its peers: start the peers that are down. If most of \
                     them are lost for good, see skerry recover"
                );
            }
        }
    }

    /// The promise of this node for a shard, if its folder cannot keep it.
    fn lost(&self, shard: ShardId) -> Option<Promise> {
        let heard = self.heard.lock().get(&shard).copied()?;
        (!self.held(shard).covers(&heard)).then_some(heard)
    }

    /// The promise that every vote of this node must respect.
    fn binding(&self, shard: ShardId) -> Promise {
        let term = self.heard.lock().get(&shard).map_or(0, |heard| heard.term);
        Promise { applied: self.committed(shard), term, ..Promise::none(shard) }
    }

    /// The promise that this node's folder can keep.
    fn held(&self, shard: ShardId) -> Promise {
        self.replicas.lock().get(&shard).map_or(Promise::none(shard), |replica| replica.reaches(shard))
    }

    #[must_use]
    pub fn may_campaign(&self, shard: ShardId) -> bool {
        self.held(shard).covers(&self.binding(shard))
    }

    /// Whether this node may vote for a candidate whose log ends with `last`.
    #[must_use]
    pub fn may_vote(&self, shard: ShardId, candidate: &Vote, last: Option<LogId>) -> bool {
        self.binding(shard).allows(self.held(shard).term, candidate, last)
    }
}

/// Counts the connections of each peer, and knows which process of the peer they belong to.
#[derive(Debug, Default)]
pub struct PeerRuns(Mutex<BTreeMap<NodeId, (Nonce, usize)>>);

/// A counted connection. Dropping this ends the count.
#[derive(Debug)]
pub struct CountedConnection {
    runs: Arc<PeerRuns>,
    peer: NodeId,
}

impl PeerRuns {
    /// Counts a connection. Returns `None` while another process of the same node is connected.
    #[must_use]
    pub fn visit(self: &Arc<Self>, peer: NodeId, run: Nonce) -> Option<CountedConnection> {
        let mut runs = self.0.lock();
        let (present, connections) = runs.entry(peer).or_insert((run, 0));
        if *present != run && *connections > 0 {
            return None;
        }
        (*present, *connections) = (run, *connections + 1);
        Some(CountedConnection { runs: Arc::clone(self), peer })
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        if let Some((_, connections)) = self.runs.0.lock().get_mut(&self.peer) {
            *connections -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId::new(0);

    fn at(term: u64, index: u64) -> Option<LogId> {
        Some(openraft::testing::log_id::<TypeConfig>(term, NodeId::new(1), index))
    }

    #[test]
    fn a_restored_folder_votes_only_for_candidates_with_the_lost_entries() {
        let lost = Promise { applied: at(3, 70), term: 4, ..Promise::none(SHARD) };
        let check = |term: u64, last: Option<LogId>, expected: bool| {
            assert_eq!(lost.allows(2, &Vote::new(term, NodeId::new(2)), last), expected, "{term} {last:?}");
        };
        check(5, at(3, 70), true);
        check(5, at(4, 2), true);
        check(5, at(3, 69), false);
        check(5, None, false);
        // The node may have voted for another candidate in that term.
        check(4, at(3, 70), false);
        // If the folder knows that vote, Raft's own rule decides.
        assert!(lost.allows(4, &Vote::new(4, NodeId::new(2)), at(3, 70)));
    }

    #[test]
    fn promises_only_grow() {
        let known = Promise { applied: at(2, 9), term: 5, ..Promise::none(SHARD) };
        let older = Promise { applied: at(2, 8), term: 2, ..Promise::none(SHARD) };
        assert_eq!(known.and(older), known);
        assert!(known.covers(&older) && !older.covers(&known));
        let other = Promise { applied: at(2, 10), ..older };
        assert_eq!(known.and(other), Promise { applied: at(2, 10), ..known });
    }

    #[test]
    fn the_second_of_two_processes_is_refused() {
        let (runs, node) = (Arc::<PeerRuns>::default(), NodeId::new(3));
        let (one, other) = (Nonce::from_bytes([1; 16]), Nonce::from_bytes([2; 16]));
        let first = [runs.visit(node, one), runs.visit(node, one)];
        assert!(first.iter().all(Option::is_some) && runs.visit(node, other).is_none());
        drop(first);
        assert!(runs.visit(node, other).is_some());
        assert!(runs.visit(NodeId::new(4), other).is_some());
    }
}
