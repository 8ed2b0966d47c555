//! A core node: its shards, and how each request reaches the leader that can answer it.

mod clock;
pub mod conditions;
pub mod fitness;
pub mod grants;
pub mod group;
pub mod intents;
mod leader;
pub(crate) mod leadership;
pub mod limits;
#[doc(hidden)]
pub mod maintenance;
pub mod members;
mod moment;
pub mod propose;
mod purge;
pub mod refused;
mod retention;
pub mod session;
pub mod shard;
pub mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use skerry_model::env::Clock;
use skerry_model::ids::shard_of;
use skerry_model::{CollectionName, DocumentKey, NodeId, ShardId, Timeline};
use skerry_store::disk::DiskMonitor;
use skerry_store::{LogWriter, LogWriterCounters};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::consensus::network::peers::Peers;
use crate::consensus::network::refusals::Refusals;
use crate::consensus::snapshot::Thresholds;
use crate::env::executor::Executor;
use crate::fusion::hot::HotDocuments;
use crate::shard::format::Release;
use clock::CheckedClock;

pub use propose::Reads;
pub use shard::Shard;

/// A core node, as all its services use it. Cheap to clone.
#[derive(Clone)]
pub struct Node(Arc<Inner>);

/// Everything that [`Node::new`] needs.
pub struct Parts {
    pub id: NodeId,
    pub peers: Arc<Peers>,
    pub log: Arc<LogWriter>,
    pub shards: Vec<Arc<Shard>>,
    pub executor: Arc<dyn Executor>,
    pub readers: Arc<dyn Executor>,
    pub clock: Arc<dyn Clock>,
    pub disk: Arc<DiskMonitor>,
    pub reads: Reads,
    pub thresholds: Thresholds,
    /// The node grants no vote before this time, since it may have acknowledged a leader's lease before it restarted.
    pub votes_from: Instant,
}

struct Inner {
    id: NodeId,
    peers: Arc<Peers>,
    refusals: Refusals,
    log: Arc<LogWriter>,
    shards: Vec<Arc<Shard>>,
    catalog_turn: Semaphore,
    executor: Arc<dyn Executor>,
    readers: Arc<dyn Executor>,
    clock: CheckedClock,
    disk: Arc<DiskMonitor>,
    reads: Reads,
    thresholds: Thresholds,
    votes_from: Instant,
    hot: HotDocuments,
    maintenance: Mutex<maintenance::Board>,
    /// Whether this node has been asked to copy its shards anew, and has not finished.
    recopying: watch::Sender<bool>,
    /// What the other nodes ran when they last connected.
    releases: Mutex<BTreeMap<NodeId, Release>>,
    /// Whether this node was told to stop. It still serves then, but is not ready for new clients.
    is_leaving: AtomicBool,
    /// Cancelled once this node finishes its last requests.
    ending: CancellationToken,
}

impl Node {
    pub fn new(parts: Parts) -> Self {
        let Parts { id, peers, log, shards, executor, readers, clock, disk, reads, thresholds, votes_from } = parts;
        Self(Arc::new(Inner {
            id,
            peers,
            refusals: Refusals::default(),
            maintenance: Mutex::default(),
            log,
            shards,
            catalog_turn: Semaphore::new(1),
            executor,
            readers,
            clock: CheckedClock::new(clock),
            disk,
            reads,
            thresholds,
            votes_from,
            hot: HotDocuments::default(),
            recopying: watch::Sender::default(),
            releases: Mutex::default(),
            is_leaving: AtomicBool::new(false),
            ending: CancellationToken::new(),
        }))
    }

    #[must_use]
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// This node will stop soon. It answers everything as before, but is not ready for new clients.
    pub fn leave(&self) {
        self.0.is_leaving.store(true, Ordering::Relaxed);
    }

    pub fn is_leaving(&self) -> bool {
        self.0.is_leaving.load(Ordering::Relaxed)
    }

    /// Cancelled once this node finishes its last requests. Nothing may wait for news then.
    #[must_use]
    pub fn ending(&self) -> &CancellationToken {
        &self.0.ending
    }

    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }

    #[must_use]
    pub fn timeline(&self) -> Timeline {
        self.0.peers.founding().timeline
    }

    /// The node's clock, checked against the clocks of its peers.
    #[must_use]
    pub fn clock(&self) -> &dyn Clock {
        &self.0.clock
    }

    /// Counts what the node has written to its log since it started.
    #[must_use]
    pub fn log_counters(&self) -> &LogWriterCounters {
        self.0.log.counters()
    }

    /// Counts the connections from peers that the node has refused.
    #[must_use]
    pub fn refusals(&self) -> &Refusals {
        &self.0.refusals
    }

    /// The peers whose replica of a shard differs from this node's.
    #[must_use]
    pub fn differing(&self, shard: &Shard) -> BTreeSet<NodeId> {
        let mut differing = self.0.peers.promises().differing(shard.id);
        let findings = self.0.peers.histories().watch().borrow().clone();
        let diverged = findings.peers.into_iter().filter(|(peer, id)| *id == shard.id && !self.has_left(*peer));
        differing.extend(diverged.map(|(peer, _)| peer));
        differing
    }

    /// All shards, in the order of their ids.
    #[must_use]
    pub fn shards(&self) -> &[Arc<Shard>] {
        &self.0.shards
    }

    #[must_use]
    pub fn shard(&self, id: ShardId) -> Option<&Arc<Shard>> {
        self.0.shards.get(usize::from(id.get()))
    }

    /// The shard that holds a document.
    #[must_use]
    pub fn shard_of(&self, collection: &CollectionName, key: &DocumentKey) -> &Arc<Shard> {
        let shards = u16::try_from(self.0.shards.len()).expect("a cluster has at most a few shards");
        self.shard(shard_of(collection, key, shards)).expect("the remainder is below the count")
    }

    /// Runs evaluations.
    #[must_use]
    pub fn executor(&self) -> &dyn Executor {
        &*self.0.executor
    }

    /// Reads pages of documents and batches of the change feed.
    #[must_use]
    pub fn readers(&self) -> &dyn Executor {
        &*self.0.readers
    }

    /// The same clock, with the functions that compare it with the clocks of the peers.
    pub fn checked_clock(&self) -> &CheckedClock {
        &self.0.clock
    }

    /// Whether the node may vote and campaign. After a restart it waits until no lease that it acknowledged can still
    /// be valid.
    pub fn may_vote(&self) -> bool {
        Instant::now() >= self.0.votes_from
    }

    /// Whether the node may campaign in a shard. A node on an older copy of its data folder must not win an election. If
    /// there are other voters, this is checked before each vote request (`consensus/network/adapter.rs`). A node that is
    /// the only voter according to its folder sends no vote request, so its promises are checked here.
    pub fn may_campaign(&self, shard: &Shard) -> bool {
        let asks_others = shard.voters().len() > 1;
        self.may_vote() && (asks_others || self.peers().promises().may_campaign(shard.id))
    }

    /// Shard 0, which logs the catalog.
    pub fn catalog_shard(&self) -> &Arc<Shard> {
        &self.0.shards[0]
    }
}
