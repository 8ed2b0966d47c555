//! One shard on this node: its Raft group and its replica.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use openraft::async_runtime::WatchReceiver;
use openraft::raft::SnapshotResponse;
use skerry_model::{NodeId, Scn, ShardId, Term};
use tokio::sync::{Semaphore, mpsc};

use super::grants::Grants;
use super::group::Submission;
use super::intents::WaitCounts;
use super::leadership::ServiceState;
use super::propose::ProposalCounts;
use crate::consensus::log_store::LogReader;
use crate::consensus::quorum;
use crate::consensus::snapshot::{self, Fetches, Receiver, Snapshot};
use crate::consensus::state_machine::{ShardState, StateMachine};
use crate::node::limits::{GROUP_QUEUE_MAX, IN_FLIGHT_BYTES_MAX, IN_FLIGHT_BYTES_MIN};
use crate::shard::raft::{Raft, TypeConfig, Vote};

pub struct Shard {
    pub id: ShardId,
    pub raft: Raft<StateMachine>,
    pub state: Arc<ShardState>,
    pub log: LogReader,
    /// Entries up to this index are being purged although some node still needs them.
    pub(crate) cut: Arc<AtomicU64>,
    /// Entries up to this index may have erased content, and are purged as soon as nobody needs them.
    pub(crate) unwanted: AtomicU64,
    /// Whether clients of this node can use the shard.
    pub(crate) service: ServiceState,
    /// Receives snapshots from the leader.
    pub snapshots: Receiver,
    /// Set while this node copies the shard anew (`host/node/src/membership/recopy.rs`).
    pub refuses_entries: AtomicBool,
    /// Sends snapshots to nodes that cannot start without one.
    pub fetches: Fetches,
    /// One permit for each byte that may be in flight: proposed, but not applied yet.
    pub(crate) room: Arc<Semaphore>,
    /// All permits of `room`.
    pub(crate) room_bytes: usize,
    /// Evaluated changes that wait for the next record.
    pub(crate) submissions: mpsc::Sender<Submission>,
    /// The last SCN that was proposed here, so that the SCNs that one leader proposes always rise.
    pub(crate) last_proposed: AtomicU64,
    /// Which nodes may read documents without asking the leader.
    pub grants: Arc<Grants>,
    pub proposals: ProposalCounts,
    pub intent_waits: WaitCounts,
}

impl Shard {
    /// Returns the shard and the queue of the changes that are submitted to it.
    pub fn new(
        raft: Raft<StateMachine>,
        state: Arc<ShardState>,
        log: LogReader,
        cut: Arc<AtomicU64>,
        snapshots: Receiver,
        fetches: Fetches,
        grants: Arc<Grants>,
    ) -> (Self, mpsc::Receiver<Submission>) {
        let (submissions, submitted) = mpsc::channel(GROUP_QUEUE_MAX);
        let shard = Self {
            id: state.id,
            raft,
            state,
            log,
            cut,
            unwanted: AtomicU64::new(0),
            service: ServiceState::default(),
            snapshots,
            refuses_entries: AtomicBool::new(false),
            fetches,
            room: Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX)),
            room_bytes: IN_FLIGHT_BYTES_MAX,
            last_proposed: AtomicU64::new(0),
            grants,
            proposals: ProposalCounts::default(),
            intent_waits: WaitCounts::default(),
            submissions,
        };
        (shard, submitted)
    }

    /// Limits the bytes of the records in flight.
    #[must_use]
    pub fn within(self, bytes: usize) -> Self {
        let room_bytes = bytes.clamp(IN_FLIGHT_BYTES_MIN, IN_FLIGHT_BYTES_MAX);
        Self { room: Arc::new(Semaphore::new(room_bytes)), room_bytes, ..self }
    }

    /// All records that this node proposes from now on get a higher SCN than this one, which may be of another shard.
    pub fn propose_after(&self, scn: Scn) {
        self.last_proposed.fetch_max(scn.bits().saturating_add(1), Ordering::Relaxed);
    }

    /// Passes a complete snapshot of the leader with this vote to openraft.
    pub async fn install_snapshot(
        &self,
        vote: Vote,
        whole: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, snapshot::Error> {
        let installed = self.raft.install_full_snapshot(vote, whole).await;
        installed.map_err(|fatal| snapshot::Error::Stopped(fatal.to_string()))
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.metrics().borrow_watched().current_leader
    }

    /// Whether these nodes are a quorum of the group, as far as this node knows its members.
    #[must_use]
    pub fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        quorum::is_quorum(self.membership().get_joint_config(), nodes)
    }

    #[must_use]
    pub fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    #[must_use]
    pub fn term(&self) -> Term {
        Term::new(self.raft.metrics().borrow_watched().current_term)
    }
}
