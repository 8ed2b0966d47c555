//! Recovers a cluster that has lost its quorum for good. Shows what the data folder of a stopped survivor contains, and
//! makes that node the only member of the cluster.
//!
//! A recovery writes only the log and the node's identity. At the end of each shard's log it adds, in a higher term,
//! that this node is the whole group and that a new timeline begins. Then the whole log counts as committed, and the
//! node applies it when it starts.
//!
//! Only one kind of entry is dropped. A leader of shard 0 that was cut off may have logged a catalog step that another shard contradicts.
//! That step was never committed, and neither was any entry after it.
//!
//! Invariants: the new timeline is on the disk before any shard is written, and the node does not start on the folder
//! until every shard is done. So the next recovery finishes one that was interrupted.

mod credentials;
mod partial;
mod plan;
mod reached;
mod report;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use skerry_model::env::{Clock, Random};
use skerry_model::ids::ScnExhausted;
use skerry_model::{CatalogVersion, ClusterId, NodeId, Nonce, Scn, Secret, ShardId, Timeline};
use skerry_store::fjall::{FjallRaftLog, FjallState};
use skerry_store::{LogDb, LogWriter, Mode, StateDb};

pub use self::credentials::AccessList;
#[doc(hidden)]
pub use self::credentials::{Credentials, LaterAccess};
use self::partial::TornTransactions;
use self::plan::{Ending, Given};
use self::reached::LogEnd;
use crate::consensus::identity::{self, Identities, Identity};
use crate::consensus::log_store::{self, LogStore};
use crate::consensus::migration;
use crate::consensus::snapshot;
use crate::consensus::state_machine::{self, OwnRows};
use crate::shard::catalog::attachments::FileStore;
use crate::shard::keys::{self, catalog};
use crate::shard::raft::Entry;
use crate::shard::raft::{LogId, NodeAddress, Vote};
use crate::shard::record;
#[doc(hidden)]
pub use report::Recovery;
pub use report::{LastVote, LogPosition, Recovered, Report, ShardReport};

/// Why a folder was not read, or not recovered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("there is no data of a core node in {}: name the folder that skerry serve had as --data", path.display())]
    NoNode { path: PathBuf },
    #[error("the data folder belongs to no cluster yet, so there is nothing to recover: name another one")]
    NoCluster,
    #[error(
        "the data folder is of release 0.1.0: run skerry serve on it once, which migrates it even without a quorum"
    )]
    NotMigrated,
    #[error("the data folder belongs to cluster {found}, not to {confirmed}: confirm the cluster that you mean")]
    OtherCluster { found: ClusterId, confirmed: ClusterId },
    #[error("the data folder has nothing of shard {shard}, which would be lost completely: recover another survivor")]
    Empty { shard: ShardId },
    #[error("node {node} is no member of the cluster, according to its own folder: recover another survivor")]
    NoMember { node: NodeId },
    #[error(
        "shards 0 and {shard} of the data folder have committed different steps {version} of the catalog, so the cluster has \
         run on older copies of data folders: recover another survivor"
    )]
    Disagree { shard: ShardId, version: CatalogVersion },
    #[error("shard {shard} of the data folder has reached the highest possible term: recover another survivor")]
    LastTerm { shard: ShardId },
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error(transparent)]
    Identity(#[from] identity::Error),
    #[error(transparent)]
    Log(#[from] log_store::Error),
    #[error(transparent)]
    State(#[from] state_machine::Error),
    #[error(transparent)]
    Generation(#[from] snapshot::Error),
    #[error(transparent)]
    Row(#[from] keys::Unreadable),
    #[error(transparent)]
    Record(#[from] record::Unreadable),
    #[error(transparent)]
    Exhausted(#[from] ScnExhausted),
    #[error("the log of shard {shard} was not written, run the same command again: {reason}")]
    Write { shard: ShardId, reason: String },
}

/// The data folder of a node that does not run.
pub struct StoppedNode {
    log: Arc<dyn LogDb>,
    writer: Arc<LogWriter>,
    state: Arc<dyn StateDb>,
}

/// The operator's choices for a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Choices {
    /// Edges send again those of their changes that the lost nodes had acknowledged and that this folder lacks.
    pub replay_edges: bool,
    /// Begin a new timeline even if the node is already the only member, because the folder is an older copy.
    pub older_copy: bool,
    /// The new address of the node. `None` if it keeps its address.
    pub address: Option<NodeAddress>,
    /// Makes the folder another cluster with this id, which has no archive.
    pub new_cluster: Option<ClusterId>,
    /// The new timeline begins after this SCN, even if the clock is behind it.
    pub after: Scn,
    /// Revokes all tokens without the right `admin`, and blocks all edges. Also replaces the secret for receipts, so that
    /// edges unknown to this folder cannot return with an old receipt. Begins a new timeline each time.
    pub only_admins: bool,
}

/// What a restore knows beyond the folder that it has filled.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Inheritance {
    /// The revocations that the archive has from after the folder's last record.
    pub later_access: Vec<LaterAccess>,
    /// Replaces the store of attachments. A default store is that of the new node, so the new timeline owns it.
    pub file_store: Option<FileStore>,
    /// Whether all shards end at the same moment, so that no transaction is torn.
    pub is_cut: bool,
}

/// The contents of a data folder.
#[derive(Debug, Clone)]
struct Survivor {
    identity: Identity,
    cluster: ClusterId,
    timeline: Timeline,
    shards: Vec<Shard>,
}

/// The contents of a data folder for one shard.
#[derive(Debug, Clone)]
struct Shard {
    id: ShardId,
    vote: Option<Vote>,
    committed: Option<LogId>,
    applied: Option<LogId>,
    reached: LogEnd,
}

impl StoppedNode {
    /// Opens a data folder and locks it until this is dropped.
    ///
    /// # Errors
    /// [`Error::NoNode`], and [`skerry_store::Error::Locked`] while a node runs on it.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let (log, state) = (path.join("log"), path.join("state"));
        // Opening a missing database would create it.
        if !log.is_dir() || !state.is_dir() {
            return Err(Error::NoNode { path: path.to_owned() });
        }
        let (log, state) = (FjallRaftLog::open(&log)?, FjallState::open(&state)?);
        Self::on(Arc::new(log), Arc::new(state), Mode::Thread)
    }

    /// The same with databases that are already open.
    ///
    /// # Errors
    /// When the log writer cannot start its thread.
    pub fn on(log: Arc<dyn LogDb>, state: Arc<dyn StateDb>, mode: Mode) -> Result<Self, Error> {
        let writer = Arc::new(LogWriter::start(Arc::clone(&log), mode)?);
        Ok(Self { log, writer, state })
    }

    /// Reports what the folder contains, so that an operator can compare survivors. Changes nothing.
    ///
    /// # Errors
    /// [`Error`] when something cannot be read.
    pub fn report(&self) -> Result<Report, Error> {
        Ok(Report::of(&self.survivor()?))
    }

    /// Makes the node the only member of its cluster, on a new timeline. Everything in this folder is kept. Everything
    /// else is lost, unless edges send it again (see [`Choices::replay_edges`]). The ids of all former members are
    /// never used again. If the recovery is already done, this changes nothing. If it was interrupted, this finishes
    /// it.
    ///
    /// # Errors
    /// [`Error`]: nothing has changed unless it is [`Error::Write`], [`Error::Store`] or [`Error::Identity`].
    pub async fn make_sole_member(
        &self,
        confirmed: ClusterId,
        choices: Choices,
        clock: &dyn Clock,
        random: &dyn Random,
    ) -> Result<Recovered, Error> {
        Ok(self.recover(confirmed, choices, &Inheritance::default(), (clock, random)).await?.recovered)
    }

    /// Like [`Self::make_sole_member`], with all that a restore adds, and with the whole report.
    ///
    /// # Errors
    /// The errors of [`Self::make_sole_member`].
    #[doc(hidden)]
    pub async fn recover(
        &self,
        confirmed: ClusterId,
        choices: Choices,
        inheritance: &Inheritance,
        (clock, random): (&dyn Clock, &dyn Random),
    ) -> Result<Recovery, Error> {
        let survivor = self.survivor()?;
        if survivor.cluster != confirmed {
            return Err(Error::OtherCluster { found: survivor.cluster, confirmed });
        }
        // If this plan has nothing to write, the folder is already recovered.
        let resumed = survivor.identity.recovering;
        let secret = choices.only_admins.then(|| Secret::new(Nonce::from_bytes(random.id())));
        let ends = Vec::from_iter(survivor.shards.iter().map(|shard| shard.end_before(resumed)));
        let last = ends.iter().copied().max().unwrap_or(Scn::ZERO);
        // A restore is one cut through all shards, and has no log.
        let torn = match inheritance.is_cut {
            true => TornTransactions::default(),
            false => partial::torn_transactions(&*self.log, &*self.state, &survivor.shards, ends)?,
        };
        let given = Given { choices: &choices, inheritance, secret, torn: &torn.found, last, now_ms: clock.now_ms() };
        let current = plan::plan(&survivor, resumed.unwrap_or(survivor.timeline), &given)?;
        if resumed.is_none() && current.endings.is_empty() && !choices.older_copy {
            return Ok(Recovery::of(&survivor, &current, false, TornTransactions::default()));
        }
        let plan = match resumed {
            Some(_) => current,
            None => plan::plan(&survivor, Timeline::from_bytes(random.id()), &given)?,
        };
        let identities = Identities::new(Arc::clone(&self.log), Arc::clone(&self.writer));
        let begun = Identity { recovering: Some(plan.sole.timeline), ..survivor.identity.clone() };
        identities.set_own(&begun).await?;
        // What the lost nodes had is gone, so promises about it do not count on the new timeline.
        identities.forget_promises().await?;
        // The log continues after the applied records, so their effects must be on the disk too.
        self.state.sync()?;
        for shard in &survivor.shards {
            let written = self.end(shard, plan.endings.get(&shard.id)).await;
            written.map_err(|error| Error::Write { shard: shard.id, reason: error.to_string() })?;
        }
        identities.set_own(&plan.sole.identity(begun)).await?;
        Ok(Recovery::of(&survivor, &plan, true, torn))
    }

    /// Writes the end of one shard's log, and marks the whole log as committed. The mark is on the disk after the next
    /// sync.
    async fn end(&self, shard: &Shard, ending: Option<&Ending>) -> Result<(), io::Error> {
        let mut log: LogStore = LogStore::open(shard.id, Arc::clone(&self.log), Arc::clone(&self.writer))?;
        if let Some(applied) = shard.applied {
            log.reach(applied).await?;
        }
        log.cut_after(shard.reached.last).await?;
        if let Some(Ending { vote, entries }) = ending {
            log.save_vote(vote).await?;
            log.blocking_append(entries.iter().cloned()).await.map_err(io::Error::other)?;
        }
        let last = log.get_log_state().await?.last_log_id;
        log.save_committed(last).await
    }

    fn survivor(&self) -> Result<Survivor, Error> {
        if migration::is_needed(&*self.log)? {
            return Err(Error::NotMigrated);
        }
        let identities = Identities::new(Arc::clone(&self.log), Arc::clone(&self.writer));
        let identity = identities.own()?.ok_or(Error::NoCluster)?;
        let founding = identity.founding.as_ref().ok_or(Error::NoCluster)?;
        let (cluster, timeline) = (founding.cluster, founding.timeline);
        let others = (1..founding.shards).map(|number| self.shard(ShardId::new(number), &[]));
        let mut shards = others.collect::<Result<Vec<_>, _>>()?;
        shards.insert(0, self.shard(ShardId::new(0), &shards)?);
        Ok(Survivor { cluster, timeline, shards, identity })
    }

    /// Reads a shard up to its first uncommitted catalog step that the `others` contradict. They get only committed steps.
    fn shard(&self, id: ShardId, others: &[Shard]) -> Result<Shard, Error> {
        let (mut rows, mut steps, mut credentials) = (OwnRows::default(), Vec::new(), Credentials::default());
        if let Some(keyspace) = snapshot::current_rows(&*self.state, id)? {
            rows = OwnRows::read(&*keyspace)?;
            steps = catalog::changes::<Error>(&*keyspace)?;
            credentials = Credentials::read(&*keyspace)?;
        }
        let applied = rows.header.applied;
        let mut reached = LogEnd::of(rows, steps, credentials);
        let start = applied.map_or(0, |applied| applied.index + 1);
        let held = log_store::inspect(&*self.log, id, u64::MAX)?;
        let mut is_replaced = false;
        log_store::follow(&*self.log, id, start, |entry: Entry| {
            let is_committed = held.committed.is_some_and(|committed| entry.log_id.index <= committed.index);
            for other in others.iter().filter(|_| !is_committed) {
                is_replaced = is_replaced || reached.is_contradicted(&entry, &other.reached)?;
            }
            if is_replaced { Ok(()) } else { reached.take(entry) }
        })?;
        Ok(Shard { id, vote: held.vote, committed: held.committed, applied, reached })
    }
}

impl Shard {
    /// The SCN of the last record, without those of an interrupted recovery on this timeline.
    fn end_before(&self, recovery: Option<Timeline>) -> Scn {
        let is_written = recovery.is_some() && self.reached.line.map(|(_, timeline)| timeline) == recovery;
        self.reached.before_line.filter(|_| is_written).unwrap_or(self.reached.scn)
    }
}

impl Survivor {
    fn node(&self) -> NodeId {
        self.identity.node
    }

    /// Every other node that may consider itself a member of the cluster.
    fn others(&self) -> BTreeSet<NodeId> {
        let founders = self.identity.founding.iter().flat_map(|founding| &founding.members).map(|(node, _)| *node);
        let in_groups = self.shards.iter().flat_map(|shard| shard.reached.membership.nodes()).map(|(node, _)| *node);
        let added = self.shards.iter().flat_map(|shard| shard.reached.catalog.members.added.keys()).copied();
        founders.chain(in_groups).chain(added).filter(|node| *node != self.node()).collect()
    }
}
