//! Restores a cluster from an archive into a new data folder.
//!
//! 1. [`route::find`] chooses the newest base backup before the moment, and the segments after it.
//! 2. The rows of each shard are copied into its state database, and the entries of the segments are applied to them, up
//!    to the moment. This is the same [`apply`](crate::shard::apply) as in a running node. The hashes over all changes must
//!    be the same as in the cluster that wrote the archive.
//! 3. [`StoppedNode::make_sole_member`] makes the folder a cluster of one node, on a new timeline.
//!
//! Access that the archive knows to have ended after the moment stays ended (`restore/access.rs`), and erased
//! documents stay erased (`restore/erasures.rs`). The attached files come from the archive too (`restore/files.rs`).
//!
//! All this happens in an [`UnfinishedFolder`].

mod access;
mod erasures;
mod files;
mod pruning;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use openraft::storage::RaftStateMachine as _;
use skerry_model::env::{Clock, Random};
use skerry_model::{ClusterId, NodeId, Nonce, RestorePointName, Scn, Secret, ShardId, Timeline};
use skerry_store::fjall::{FjallRaftLog, FjallState};
use skerry_store::{LogDb, LogWriter, Mode, StateDb, StateWriter};
use tokio::sync::watch;

use self::erasures::Unrepeated;
#[doc(hidden)]
pub use self::erasures::{IncompleteErasures, SkippedErasures};
use self::files::FileRestore;
#[doc(hidden)]
pub use self::files::{FileOptions, FileUse, RestoredFiles};
#[doc(hidden)]
pub use self::pruning::{PruneMode, PruneScope, Pruned};
use super::base::{self, Manifest, ShardBase};
use super::folder::{self, UnfinishedFolder};
use super::names::{Line, SegmentName};
use super::route::{self, Route};
use super::store::{self, Store};
use super::{Proof, RestorePoint, restore_points, segment, segments};
use crate::archive::limits::RESTORE_READS;
use crate::consensus::identity::{self, Identities, Identity};
use crate::consensus::limits::SNAPSHOT_CHUNK_BYTES;
use crate::consensus::network::hello::Founding;
use crate::consensus::snapshot::{self, Generations};
use crate::consensus::state_machine::{self, Parts, ShardState, StateMachine};
use crate::env::executor::{Executor, Threads};
use crate::lost_quorum::{self, Choices, Inheritance, Recovered, StoppedNode};
use crate::shard::keys::clock::is_ahead;
use crate::shard::keys::header;
use crate::shard::live::LiveDocuments;
use crate::shard::raft::{Command, Entry, LogId, NodeAddress};

/// Why nothing was restored. The data folder is empty or does not exist.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the archive has no cluster: check the URL")]
    Empty,
    #[error("the archive has several clusters, choose one with --cluster: {}", ids(.0))]
    Clusters(Vec<ClusterId>),
    #[error(
        "the cluster was on several timelines at once: see skerry backup list --from, and choose one with --timeline: {}",
        ids(.0)
    )]
    Timelines(Vec<Timeline>),
    #[error(
        "timeline {0} is damaged and was not pruned, since its older backups may be needed: run skerry backup verify"
    )]
    Damaged(Timeline),
    #[error("the archive has no timeline {0}")]
    NoTimeline(Timeline),
    #[error("the archive has no cluster {0}")]
    NoCluster(ClusterId),
    #[error("there is no restore point {0}: see skerry restore-point list")]
    NoPoint(RestorePointName),
    #[error(transparent)]
    Route(#[from] route::Error),
    #[error(transparent)]
    Folder(#[from] folder::Error),
    #[error("node {0} was removed from the cluster before that moment: choose another --node-id")]
    NodeGone(NodeId),
    #[error(transparent)]
    Archive(#[from] super::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Base(#[from] base::Error),
    #[error(transparent)]
    Segment(#[from] segment::Error),
    #[error(
        "shard {shard} has other rows after entry {index} than the cluster had: the archive or this program is wrong"
    )]
    Differs { shard: ShardId, index: u64 },
    #[error(transparent)]
    Database(#[from] skerry_store::Error),
    #[error(transparent)]
    Rows(#[from] snapshot::Error),
    #[error(transparent)]
    State(#[from] state_machine::Error),
    #[error("the entries of shard {shard} cannot be applied: {source}")]
    Apply { shard: ShardId, source: std::io::Error },
    #[error(transparent)]
    Identity(#[from] identity::Error),
    #[error(transparent)]
    Recovery(#[from] lost_quorum::Error),
}

impl Error {
    /// Whether an object of the archive is damaged or lost.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Segment(_) | Self::Differs { .. } | Self::Apply { .. } => true,
            Self::Store(store) | Self::Base(base::Error::Store(store)) => {
                matches!(
                    store,
                    store::Error::Missing { .. } | store::Error::TooLarge { .. } | store::Error::Encryption(_)
                )
            }
            Self::Base(base) => matches!(base, base::Error::Changed { .. } | base::Error::Compression { .. }),
            _ => false,
        }
    }
}

fn ids(ids: &[impl ToString]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The moment to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Moment {
    /// The last moment up to which all shards are archived.
    End,
    /// Everything up to this SCN.
    Scn(Scn),
    /// Everything up to the end of this millisecond since 1970.
    Time(u64),
    /// The moment of a restore point.
    Point(RestorePointName),
}

/// The node that gets the restored data.
#[derive(Debug, Clone)]
pub struct Target {
    pub node: NodeId,
    pub address: NodeAddress,
    /// Whether the result is a cluster of its own, without an archive. Otherwise it takes the place of the old one.
    pub is_copy: bool,
    /// See [`Choices::replay_edges`].
    pub replay_edges: bool,
    /// See [`Choices::only_admins`].
    pub only_admins: bool,
}

impl Target {
    /// A copy that only this machine uses, at these addresses for HTTP and for other nodes.
    #[must_use]
    pub fn copy([http, node]: [SocketAddr; 2]) -> Self {
        let address = NodeAddress { node: node.to_string(), http: format!("http://{http}") };
        Self { node: NodeId::new(1), address, is_copy: true, replay_edges: false, only_admins: false }
    }
}

/// All that an operator chooses for a restore.
#[doc(hidden)]
#[derive(Clone)]
pub struct Request {
    /// `None` for the end of the archive.
    pub to: Option<Scn>,
    pub target: Target,
    /// `None` leaves the cluster with the store of attachments that it had.
    pub files: Option<FileOptions>,
    /// Whether the restore goes on although markers of erased documents are lost.
    pub accepts_incomplete_erasures: bool,
}

/// The segments between `last` and a later restore point are missing. Also the source of an [`Error::Apply`].
#[doc(hidden)]
#[derive(Debug, Clone, thiserror::Error)]
#[error("the archive has lost the log of timeline {timeline} between SCN {last} and its restore point {}", point.name)]
pub struct LostEnd {
    pub timeline: Timeline,
    pub last: Scn,
    pub point: RestorePoint,
}

impl LostEnd {
    /// Whether a restore to this moment needs the lost part. `None` is the end of the archive.
    #[must_use]
    pub fn prevents(&self, to: Option<Scn>) -> bool {
        to.is_none_or(|to| to > self.last)
    }
}

/// The result of a restore.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Restoration {
    pub recovered: Recovered,
    pub files: RestoredFiles,
    pub incomplete_erasures: Vec<IncompleteErasures>,
    pub skipped_erasures: Vec<SkippedErasures>,
}

/// Where the data is restored. A simulation uses databases in memory.
pub struct Databases {
    pub log: Arc<dyn LogDb>,
    pub state: Arc<dyn StateDb>,
    /// Runs the work that blocks on the disk.
    pub executor: Arc<dyn Executor>,
    pub mode: Mode,
}

/// How far a restore is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Bytes of the archive that were read.
    pub done: u64,
    /// Bytes of the archive that must be read.
    pub total: u64,
}

/// Everything that an archive has of one timeline.
#[derive(Debug, Clone)]
pub struct Archive {
    store: Store,
    line: Line,
    bases: Vec<Manifest>,
    logs: Vec<Vec<SegmentName>>,
    log_bytes: u64,
    points: Vec<RestorePoint>,
}

impl Archive {
    /// Lists the timelines of a cluster in a store, the newest last. `cluster` can be `None` if there is only one.
    ///
    /// # Errors
    /// [`Error::Empty`], [`Error::Clusters`], [`Error::NoCluster`] and [`Error::Store`].
    pub async fn all(store: &Store, cluster: Option<ClusterId>) -> Result<Vec<Self>, Error> {
        let clusters: Vec<ClusterId> = store.folders("").await?.iter().filter_map(|name| name.parse().ok()).collect();
        let cluster = match (cluster, &clusters[..]) {
            (Some(cluster), all) if all.contains(&cluster) => cluster,
            (Some(cluster), _) => return Err(Error::NoCluster(cluster)),
            (None, []) => return Err(Error::Empty),
            (None, [only]) => *only,
            (None, _) => return Err(Error::Clusters(clusters)),
        };
        let mut found = Vec::new();
        for timeline in store.folders(&cluster.to_string()).await?.iter().filter_map(|name| name.parse().ok()) {
            found.push(Self::open(store, Line { cluster, timeline }).await?);
        }
        found.sort_by_key(|archive| archive.bases.first().map(|base| base.scn));
        Ok(found)
    }

    async fn open(store: &Store, line: Line) -> Result<Self, Error> {
        // A restore point is stored after its log, so it is listed before.
        let points = restore_points(store, line).await?;
        let bases = base::all(store, line).await?;
        let shards = bases.first().map_or(0, |base| base.shards.len());
        let (mut logs, mut log_bytes) = (Vec::new(), 0);
        for number in 0..u16::try_from(shards).expect("a cluster has at most a few shards") {
            let (log, bytes) = segments(store, line, ShardId::new(number)).await?;
            logs.push(log);
            log_bytes += bytes;
        }
        Ok(Self { store: store.clone(), line, bases, logs, log_bytes, points })
    }

    #[must_use]
    pub fn timeline(&self) -> Timeline {
        self.line.timeline
    }

    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.line.cluster
    }

    /// All restore points, oldest first.
    #[must_use]
    pub fn points(&self) -> &[RestorePoint] {
        &self.points
    }

    /// All base backups, oldest first.
    #[must_use]
    pub fn bases(&self) -> &[Manifest] {
        &self.bases
    }

    /// Notes that everything up to an SCN was restored for a test, at `made_ms` since 1970.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn prove(&self, scn: Scn, made_ms: u64) -> Result<(), Error> {
        let proof = serde_json::to_vec(&Proof { scn, made_ms }).expect("it has no maps");
        self.store.put(&self.line.proof(), proof.into()).await?;
        Ok(self.store.delete(&self.line.refusal()).await?)
    }

    /// Notes why a restore refused an object, so that the nodes of the cluster can report it.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn note_refusal(&self, why: String) -> Result<(), Error> {
        Ok(self.store.put(&self.line.refusal(), why.into()).await?)
    }

    pub(super) const fn store(&self) -> &Store {
        &self.store
    }

    /// The last moment that all shards reach. `None` without a base backup.
    #[must_use]
    pub fn last(&self) -> Option<Scn> {
        match route::find(&self.bases, &self.logs, Some(Scn::from_bits(u64::MAX))) {
            Err(route::Error::TooLate { last } | route::Error::Gap { last, .. }) => Some(last),
            _ => None,
        }
    }

    /// The end of the log, if a restore point behind the last segments proves that it is lost.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_end(&self) -> Option<LostEnd> {
        let last = route::find(&self.bases, &self.logs, None).ok()?.last;
        let point = self.points.iter().rfind(|point| point.scn > last)?;
        Some(LostEnd { timeline: self.timeline(), last, point: point.clone() })
    }

    /// The newest SCN, if a wrong clock keeps the SCN of a time from separating the earlier writes from the later ones.
    #[doc(hidden)]
    #[must_use]
    pub fn misdating(&self, asked: Scn, now_ms: u64) -> Option<Scn> {
        let last = self.last().filter(|last| is_ahead(*last, now_ms))?;
        let has_later_in_time =
            self.logs.iter().flatten().any(|segment| segment.scn >= asked && !is_ahead(segment.scn, now_ms));
        (!has_later_in_time).then_some(last)
    }

    /// Finds the timeline that the cluster was on at a moment, and the SCN of the moment; `None` for the end.
    ///
    /// # Errors
    /// [`Error::NoPoint`], [`Error::Route`] without any backup, and [`Error::Timelines`].
    pub fn at(all: Vec<Self>, moment: &Moment) -> Result<(Self, Option<Scn>), Error> {
        let first = |archive: &Self| archive.bases.first().map(|base| base.scn);
        let scn = match moment {
            Moment::End => None,
            Moment::Scn(scn) => Some(*scn),
            Moment::Time(millis) => Some(Scn::end_of_millis(*millis)),
            Moment::Point(name) => {
                let point =
                    |archive: &Self| archive.points.iter().find(|point| point.name == *name).map(|point| point.scn);
                let of_newest =
                    all.into_iter().rev().find_map(|archive| point(&archive).map(|scn| (archive, Some(scn))));
                return of_newest.ok_or_else(|| Error::NoPoint(name.clone()));
            }
        };
        let mut begun: Vec<Self> = all.into_iter().filter(|archive| first(archive).is_some()).collect();
        if begun.is_empty() {
            return Err(route::Error::NoBase.into());
        }
        let last = |at: &usize| begun[*at].last();
        let Some(to) = scn else {
            // A cluster that was restored for a test, and forgotten, ends before the real one.
            let at = (0..begun.len()).max_by_key(last).unwrap_or(0);
            // If an older timeline went on after this one began, this one may be such a test.
            let goes_on = |older: &usize| first(&begun[*older]) < first(&begun[at]) && first(&begun[at]) < last(older);
            let rivals: Vec<usize> = (0..begun.len()).filter(goes_on).collect();
            if !rivals.is_empty() {
                return Err(Error::Timelines(rivals.into_iter().chain([at]).map(|at| begun[at].timeline()).collect()));
            }
            return Ok((begun.swap_remove(at), None));
        };
        let begins_before = |at: &usize| first(&begun[*at]).is_some_and(|first| first <= to);
        // People read the end of an archive in milliseconds, so this millisecond counts as reached.
        let is_time = matches!(moment, Moment::Time(_));
        let reached = |last: Scn| if is_time { Scn::end_of_millis(last.millis()) } else { last };
        let covers = |at: &usize| begins_before(at) && last(at).is_some_and(|last| to <= reached(last));
        let covering: Vec<usize> = (0..begun.len()).filter(covers).collect();
        let at = match covering[..] {
            [only] => only,
            // Says then which moment is the nearest.
            [] => (0..begun.len()).rfind(begins_before).unwrap_or(0),
            _ => return Err(Error::Timelines(covering.into_iter().map(|at| begun[at].timeline()).collect())),
        };
        let to = last(&at).filter(|last| to <= reached(*last)).map_or(to, |last| to.min(last));
        Ok((begun.swap_remove(at), Some(to)))
    }

    /// Restores the cluster as it was at an SCN, or at the end of the archive, into a new or empty folder. Calls `tell`
    /// with the progress.
    ///
    /// # Errors
    /// [`Error`]. The folder has no data then.
    pub async fn restore(
        &self,
        to: Option<Scn>,
        (folder, target): (&Path, Target),
        environment: (&dyn Clock, &dyn Random),
        tell: impl Fn(Progress),
    ) -> Result<Recovered, Error> {
        let request = Request { to, target, files: None, accepts_incomplete_erasures: false };
        Ok(self.restore_folder(request, UnfinishedFolder::begin(folder)?, environment, tell).await?.recovered)
    }

    /// Like [`Self::restore`], with all choices, and with the whole report.
    #[doc(hidden)]
    pub async fn restore_folder(
        &self,
        request: Request,
        folder: UnfinishedFolder,
        environment: (&dyn Clock, &dyn Random),
        tell: impl Fn(Progress),
    ) -> Result<Restoration, Error> {
        let databases = Databases {
            log: Arc::new(FjallRaftLog::open(&folder.log())?),
            state: Arc::new(FjallState::open(&folder.state())?),
            executor: Arc::new(Threads::new(1)),
            mode: Mode::Thread,
        };
        let restoration = self.restore_databases(request, databases, environment, tell).await?;
        folder.finish()?;
        Ok(restoration)
    }

    /// This archive without the base backup that a restore of `to` begins with. `None` unless an older backup and the log
    /// after it lead at least as far as that one.
    #[must_use]
    pub fn without_base_for(&self, to: Option<Scn>) -> Option<Self> {
        let at = self.bases.iter().rposition(|base| to.is_none_or(|to| base.scn <= to))?;
        let older = Self { bases: self.bases[..at].to_vec(), ..self.clone() };
        route::find(&older.bases, &older.logs, Some(self.bases[at].scn)).is_ok().then_some(older)
    }

    /// The same, into empty databases.
    ///
    /// # Errors
    /// [`Error`]. The databases are of no use then.
    pub async fn restore_into(
        &self,
        to: Option<Scn>,
        target: Target,
        databases: Databases,
        environment: (&dyn Clock, &dyn Random),
        tell: impl Fn(Progress),
    ) -> Result<Recovered, Error> {
        let request = Request { to, target, files: None, accepts_incomplete_erasures: false };
        Ok(self.restore_databases(request, databases, environment, tell).await?.recovered)
    }

    /// Like [`Self::restore_into`], with all choices, and with the whole report.
    #[doc(hidden)]
    pub async fn restore_databases(
        &self,
        Request { to, target, files, accepts_incomplete_erasures }: Request,
        databases: Databases,
        environment: (&dyn Clock, &dyn Random),
        tell: impl Fn(Progress),
    ) -> Result<Restoration, Error> {
        if let Some(lost) = self.lost_end().filter(|lost| lost.prevents(to)) {
            return Err(Error::Apply { shard: ShardId::new(0), source: std::io::Error::other(lost) });
        }
        let route = route::find(&self.bases, &self.logs, to)?;
        // All shards end at the same SCN. Otherwise a transaction could be there in part.
        let to = to.or((route.logs.len() > 1).then_some(route.last));
        let writer = Arc::new(StateWriter::start(Arc::clone(&databases.state), databases.mode)?);
        let mut unrepeated = Unrepeated::default();
        let replicas = self.fill(&route, to, (&databases, &writer), &mut unrepeated, &tell).await?;
        writer.flush().await?;
        if let Some(lost) = unrepeated.incomplete.first().filter(|_| !accepts_incomplete_erasures) {
            return Err(Error::Apply { shard: lost.shard, source: std::io::Error::other(lost.clone()) });
        }
        let (file_store, files) = match &files {
            Some(options) => {
                let new_id = target.is_copy.then(|| Nonce::from_bytes(environment.1.id()));
                let restore = FileRestore { archive: self, base: route.base, replicas: &replicas, options, new_id };
                restore.run(tell).await.map_err(super::Error::from)?
            }
            None => Default::default(),
        };
        let last = replicas.iter().map(|replica| replica.progress().scn).fold(Scn::ZERO, Scn::max);
        drop((replicas, writer));
        let inheritance =
            Inheritance { later_access: self.later_access(to.unwrap_or(last)).await, file_store, is_cut: true };
        let recovered = self.found((route.base, &inheritance), last, target, databases, environment).await?;
        let Unrepeated { incomplete, skipped } = unrepeated;
        Ok(Restoration { recovered, files, incomplete_erasures: incomplete, skipped_erasures: skipped })
    }

    /// Writes the rows of all shards.
    async fn fill(
        &self,
        route: &Route<'_>,
        to: Option<Scn>,
        (databases, writer): (&Databases, &Arc<StateWriter>),
        unrepeated: &mut Unrepeated,
        tell: impl Fn(Progress),
    ) -> Result<Vec<Arc<ShardState>>, Error> {
        let segments = || self.logs.iter().map(Vec::len).sum::<usize>().max(1) as u64;
        // The listing has no sizes of single segments, so each counts for the average.
        let segment_bytes = self.log_bytes / segments();
        let needed = route.logs.iter().map(Vec::len).sum::<usize>() as u64;
        let mut progress = Progress { done: 0, total: route.base.bytes() + needed * segment_bytes };
        let mut replicas = Vec::new();
        for (shard, log) in route.base.shards.iter().zip(&route.logs) {
            let generations = Generations::new(shard.shard, Arc::clone(writer), Arc::clone(&databases.executor));
            let count = |bytes| {
                progress.done += bytes;
                tell(progress);
            };
            let (mut machine, replica) = self.copy_base(route.base, shard, generations, count).await?;
            let read = stream::iter(log).map(|name| self.read(shard.shard, *name)).buffered(RESTORE_READS);
            let mut read = std::pin::pin!(read);
            while let Some((name, segment)) = read.try_next().await? {
                apply(&mut machine, &replica, shard.shard, name, segment, to).await?;
                progress.done += segment_bytes;
                tell(progress);
            }
            self.repeat_erasures(&mut machine, &replica, unrepeated).await?;
            replicas.push(replica);
        }
        Ok(replicas)
    }

    /// Copies the rows of a shard from the base backup, and opens them.
    async fn copy_base(
        &self,
        base: &Manifest,
        shard: &ShardBase,
        generations: Generations,
        mut tell: impl FnMut(u64),
    ) -> Result<(StateMachine, Arc<ShardState>), Error> {
        /// The rows come like those of a snapshot, which always begin a new generation.
        const GENERATION: u64 = 1;
        let keyspace = generations.make(GENERATION).await?;
        let chunks = stream::iter(0..shard.chunks.len()).map(|number| async move {
            Ok::<_, Error>((number, base::read_chunk(&self.store, base, shard, number).await?))
        });
        let mut chunks = std::pin::pin!(chunks.buffered(RESTORE_READS));
        while let Some((number, chunk)) = chunks.try_next().await? {
            let mut rows = snapshot::rows_of(number as u64, chunk)?;
            // The restored cluster has other members.
            rows.retain(|(key, _)| *key != header::membership_key());
            generations.fill(Arc::clone(&keyspace), rows).await?;
            tell(shard.chunks[number].bytes);
        }
        generations.complete(GENERATION, shard.header.clone().into()).await?;
        let parts = Parts {
            generations,
            // There is no log whose entries could be ahead of the disk.
            durable_end: watch::Sender::new(u64::MAX).subscribe(),
            live: Arc::<LiveDocuments>::default(),
            chunk_bytes: SNAPSHOT_CHUNK_BYTES,
        };
        Ok(StateMachine::open(parts)?)
    }

    async fn read(&self, shard: ShardId, name: SegmentName) -> Result<(SegmentName, segment::Segment), Error> {
        let object = self.store.get(&format!("{}/{name}", self.line.log(shard))).await?;
        Ok((name, segment::decode(self.line, shard, name, &object)?))
    }

    /// Makes the restored rows a cluster of one node.
    async fn found(
        &self,
        (base, inheritance): (&Manifest, &Inheritance),
        last: Scn,
        target: Target,
        Databases { log, state, mode, .. }: Databases,
        (clock, random): (&dyn Clock, &dyn Random),
    ) -> Result<Recovered, Error> {
        let founding = Founding {
            cluster: self.line.cluster,
            timeline: self.line.timeline,
            shards: u16::try_from(base.shards.len()).expect("a cluster has at most a few shards"),
            members: base.members.clone().into_iter().collect(),
            replay_edges: false,
            secret: Some(Secret::new(Nonce::from_bytes(random.id()))),
        };
        let identity = Identity {
            node: target.node,
            folder: Nonce::from_bytes(random.id()),
            founding: Some(founding),
            members: BTreeMap::new(),
            founder: false,
            recovering: None,
        };
        let writer = Arc::new(LogWriter::start(Arc::clone(&log), mode)?);
        Identities::new(Arc::clone(&log), Arc::clone(&writer)).set_own(&identity).await?;
        drop(writer);
        let choices = Choices {
            replay_edges: target.replay_edges,
            older_copy: true,
            address: Some(target.address),
            new_cluster: target.is_copy.then(|| ClusterId::from_bytes(random.id())),
            after: last,
            only_admins: target.only_admins,
        };
        let stopped = StoppedNode::on(log, state, mode)?;
        match stopped.recover(self.line.cluster, choices, inheritance, (clock, random)).await {
            Err(lost_quorum::Error::NoMember { node }) => Err(Error::NodeGone(node)),
            recovery => Ok(recovery?.recovered),
        }
    }
}

/// Applies the entries of a segment up to an SCN, without those that were applied before.
async fn apply(
    machine: &mut StateMachine,
    replica: &ShardState,
    shard: ShardId,
    name: SegmentName,
    segment: segment::Segment,
    to: Option<Scn>,
) -> Result<(), Error> {
    let applied = replica.progress().index;
    let wanted = |entry: &segment::ArchivedEntry| entry.index > applied && to.is_none_or(|to| entry.scn <= to);
    let entries = segment.entries.into_iter().filter(wanted).map(|entry| {
        let payload = match entry.record {
            Some(record) => openraft::EntryPayload::Normal(Command::new(record)),
            None => openraft::EntryPayload::Blank,
        };
        Ok((Entry { log_id: LogId::new_term_index(entry.term, entry.index), payload }, None))
    });
    machine.apply(stream::iter(entries)).await.map_err(|source| Error::Apply { shard, source })?;
    let progress = replica.progress();
    if progress.index == name.last && segment.effects.is_some_and(|effects| effects != progress.effects) {
        return Err(Error::Differs { shard, index: name.last });
    }
    Ok(())
}
