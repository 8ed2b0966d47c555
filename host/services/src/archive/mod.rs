//! The archive: the logs of all shards and base backups, in a store outside the cluster. Any moment since the oldest
//! base backup can be restored from it, because a restore only applies the log again.
//!
//! # Objects
//!
//! ```text
//! CLUSTER/about                                                    says what the folder is; about-encrypted with a key file
//! CLUSTER/TIMELINE/log/SHARD/FIRST-LAST-SCN-BEFORE-AFTER-BYTES    a segment: consecutive entries of a shard's log
//! CLUSTER/TIMELINE/base/JOB/SHARD/NUMBER-HASH                      a part of a base backup
//! CLUSTER/TIMELINE/base/JOB/manifest                               written last
//! CLUSTER/TIMELINE/restore-points/NAME                             a name for a moment
//! CLUSTER/TIMELINE/proven                                          when the archive was last restored for a test
//! CLUSTER/TIMELINE/refused                                         which object is damaged or lost; else missing
//! CLUSTER/files/…                                                  the attached files, see `files/mod.rs`
//! CLUSTER/erased/…                                                 the markers of erased documents, see `erasures/mod.rs`
//! CLUSTER/timelines/…                                              which timelines run, see `roll_call.rs`
//! ```
//!
//! # How the log gets there
//!
//! The leader of each shard makes a segment of the entries that the archive lacks: once they take [`SEGMENT_BYTES`], or
//! [`ARCHIVE_EVERY`] after the first write. It stores the segment, checks its size in the store, and then logs that the
//! archive has these entries ([`Effect::Archived`](crate::shard::record::Effect)). No node purges entries that the
//! archive lacks, unless the disk fills up ([`Node::cut_log`](crate::node::Node)).
//!
//! - All shards are archived up to the last write of the whole cluster, also idle ones. So every shard proves that it has
//!   no other writes before that moment. Records that the cluster writes for itself start nothing: an idle cluster
//!   archives nothing.
//! - If a crash comes between the upload and the log record, the next leader stores the same entries again, perhaps with
//!   another end. Segments may overlap, since only committed entries are archived.
//! - A leader whose log begins later asks the other nodes to store the segment. If no node has the entries, there is a
//!   gap: the archive begins anew, with another base backup.
//! - A cluster that runs on older folders stores nothing more (`fork.rs`).
//!
//! `log.rs` does this. `backups.rs` makes the base backups, `inventory.rs` notices lost objects, `encryption.rs` encrypts the
//! objects, and `restore.rs` reads the archive.
//!
//! # The path of a restore
//!
//! 1. `route.rs` chooses a base backup and the segments up to the wanted moment.
//! 2. `Archive::restore` applies them with the state machine of a running node, and checks their hashes. It erases again what the markers
//!    name (`restore/erasures.rs`), and copies the files (`restore/files.rs`).
//! 3. `StoppedNode::make_sole_member` (`host/node/src/lost_quorum/mod.rs`) makes the folder a cluster of one node. `skerry recover` begins
//!    here, with the folder of a surviving node.
//! 4. The folder may lack acknowledged writes. So the cluster begins a new timeline, which fences off the nodes, pushes, cursors and ETags
//!    of the old one.
//! 5. At each edge, `Replica::follow` (`replicas/edge/src/replica/rebase/timeline.rs`) finds the changes that the core lacks, and reapplies
//!    or strands them. An edge never returns to a timeline that it has left, so an old node cannot draw it back.
//!
//! The restore of collections is only a client: it reads old versions and writes the differences
//! (`host/src/cli/restore/collection/mod.rs`). Meanwhile a fence in the catalog keeps transactions out
//! (`host/shard/src/shard/catalog/restores.rs`).

pub mod backups;
pub mod base;
mod delegated;
pub mod encryption;
pub(crate) mod erasures;
pub(crate) mod files;
pub mod folder;
mod fork;
pub mod inventory;
pub mod limits;
mod log;
pub mod names;
pub mod prune;
pub mod restore;
mod roll_call;
pub mod route;
pub mod segment;
pub mod store;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skerry_model::archive::WhenFull;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{RestorePointName, Scn, ShardId};
use tokio::time::timeout;

use crate::archive::limits::{
    ARCHIVE_ASKED_EVERY, ARCHIVE_EVERY, ARCHIVE_FAILURES_MAX, ARCHIVE_FINISH_TIMEOUT, ARCHIVE_PATIENCE, SEGMENT_BYTES,
    STORE_TIMEOUT,
};
use crate::consensus::log_store;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::env::executor::compute_apart;
use crate::evaluate::storage_problem;
use crate::node::refused::Refused;
use crate::node::{Node, Shard};
use crate::shard::catalog::CatalogStep;
use crate::shard::catalog::custody::Standing;
use crate::shard::keys::archived::{self, ArchivedLog};
use crate::shard::read;
use log::ShardArchive;
use names::{Line, SegmentName};
use store::{Listed, Store, Stores, SystemStores};

/// Why something was not archived. It is tried again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Base(#[from] base::Error),
    #[error(transparent)]
    Log(#[from] log_store::Error),
    #[error(transparent)]
    Row(#[from] read::Error),
    #[error(transparent)]
    Segment(#[from] segment::WriteError),
    #[error("cannot compress a segment: {0}")]
    Compression(#[from] std::io::Error),
    #[error("a task panicked; see the log")]
    Aborted,
    #[error("the segment is still being uploaded")]
    Uploading,
    #[error("{0}")]
    Cluster(String),
}

impl From<Refused> for Error {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotLeader(_) => Self::Cluster("this node no longer leads the shard".to_owned()),
            Refused::Problem(problem) => Self::Cluster(problem.detail),
        }
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::Cluster(problem.detail)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        Self::unavailable(Outcome::NotProposed, error.to_string())
    }
}

/// How a node archives.
#[derive(Clone)]
pub struct Options {
    /// Opens the store.
    pub stores: Arc<dyn Stores>,
    /// How long a write waits at most until it is archived, if the store works.
    pub every: Duration,
    /// Bytes of log entries in one segment. The last entry may exceed the limit.
    pub segment_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self { stores: Arc::new(SystemStores::default()), every: ARCHIVE_EVERY, segment_bytes: SEGMENT_BYTES }
    }
}

/// A name for a moment that can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    pub name: RestorePointName,
    pub scn: Scn,
    /// When it was created, in milliseconds since 1970.
    pub made_ms: u64,
}

/// A test restore of the whole archive has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// Everything up to this SCN was restored.
    pub scn: Scn,
    /// When that was, in milliseconds since 1970.
    pub made_ms: u64,
}

/// The note that an object of this timeline is damaged or lost. `None` if there is no such note.
async fn refusal(store: &Store, line: Line) -> Result<Option<Bytes>, store::Error> {
    match store.get(&line.refusal()).await {
        Ok(note) => Ok(Some(note)),
        Err(store::Error::Missing { .. }) => Ok(None),
        Err(store::Error::Encryption(_) | store::Error::TooLarge { .. }) => Ok(Some(Bytes::new())),
        Err(error) => Err(error),
    }
}

impl Proof {
    /// The last proof. `None` if there is none that can be read.
    pub(crate) async fn read(store: &Store, line: Line) -> Result<Option<Self>, store::Error> {
        match store.get(&line.proof()).await {
            Ok(content) => Ok(serde_json::from_slice(&content).ok()),
            Err(store::Error::Missing { .. } | store::Error::Encryption(_) | store::Error::TooLarge { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// How far the archive is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lag {
    /// How long the oldest write has been waiting.
    pub time: Duration,
    /// The size of all log entries that are waiting.
    pub bytes: u64,
}

/// Archives the logs of this node's shards. Cheap to clone.
#[derive(Clone)]
pub struct ArchiveService(Arc<Inner>);

struct Inner {
    node: Node,
    options: Options,
    /// The store that was opened last, with its URL.
    open: Mutex<Option<(String, Store)>>,
    /// The URL of the archive in which this node has found no later state of the cluster.
    checked: Mutex<Option<String>>,
    files: files::OpenFiles,
    /// In the order of the shards.
    shards: Vec<ShardArchive>,
    /// When the last base backup was complete, in milliseconds since 1970. Only known at the leader of shard 0.
    last_base: Mutex<Option<u64>>,
    /// When the archive was last proven, in milliseconds since 1970. Only known at the leader of shard 0.
    last_proof: Mutex<Option<u64>>,
    /// Whether the archive has a note about a damaged or lost object. Only known at the leader of shard 0.
    is_refused: AtomicBool,
    /// For each archive and shard, the last erasure whose marker is known to be stored.
    marked: Mutex<std::collections::BTreeMap<(String, ShardId), skerry_model::VersionId>>,
    /// Gaps that this node has logged.
    gaps: AtomicU64,
}

impl ArchiveService {
    pub fn new(node: Node, options: Options) -> Self {
        let shards = node.shards().iter().map(|_| ShardArchive::default()).collect();
        Self(Arc::new(Inner {
            node,
            options,
            open: Mutex::default(),
            checked: Mutex::default(),
            files: files::OpenFiles::default(),
            marked: Mutex::default(),
            shards,
            last_base: Mutex::default(),
            last_proof: Mutex::default(),
            is_refused: AtomicBool::new(false),
            gaps: AtomicU64::new(0),
        }))
    }

    /// The maintenance jobs of a node. They run until it stops.
    #[doc(hidden)]
    #[must_use]
    pub fn duties(&self) -> Vec<BoxFuture<'static, ()>> {
        let of_shards =
            self.0.node.shards().iter().flat_map(|shard| [self.archive_files(shard), self.erase_in_stores(shard)]);
        of_shards.chain([self.answer_calls()]).collect()
    }

    /// Archives the cluster in a store from now on. Checks first that this node can use the store. If the archive is there
    /// already, checks that the store has lost nothing.
    ///
    /// # Errors
    /// A problem that says why the store cannot be used, or why the cluster did not change.
    pub async fn begin(&self, url: String, when_full: Option<WhenFull>) -> Result<(), Problem> {
        if let Some(when_full) = when_full {
            self.0.node.change_catalog(CatalogStep::SetWhenFull(when_full)).await?;
        }
        if self.url().await?.as_ref() == Some(&url) {
            // The store is not claimed again: an empty folder may be the mount point of a disk that is missing.
            let store = self.open(&url).await?;
            store.check(&self.line().about(store.is_encrypted())).await.map_err(Error::from)?;
            self.repair_markers(&url, false).await?;
            return Ok(self.note_loss(&store).await?);
        }
        self.claim(&url).await?;
        // The folder may have been emptied since it was last used.
        self.0.marked.lock().retain(|(marked, _), _| *marked != url);
        self.set(Some(url)).await
    }

    /// Ends the archive. What is archived stays.
    ///
    /// # Errors
    /// A problem that says why the cluster did not change.
    pub async fn end(&self) -> Result<(), Problem> {
        self.set(None).await
    }

    async fn set(&self, url: Option<String>) -> Result<(), Problem> {
        if self.url().await?.is_some_and(|known| url.as_ref() != Some(&known)) {
            self.finish(self.0.node.present_scn()).await;
        }
        self.0.node.change_catalog(CatalogStep::SetArchive(url)).await
    }

    /// Opens a store in which this cluster may have nothing yet, and checks that this node can write to it. All objects of a
    /// cluster in one store are encrypted with the same key, or none.
    async fn claim(&self, url: &str) -> Result<Store, Problem> {
        let store = self.connect(url, true).await.map_err(refused)?;
        if let Some(detail) = self.other_encryption(&store, url).await.map_err(refused)? {
            return Err(refused(detail));
        }
        let about = self.line().about(store.is_encrypted());
        match store.get(&about).await {
            // Nobody has used the store yet, or only with the same key.
            Ok(_) | Err(store::Error::Missing { .. }) => {}
            Err(error) => return Err(refused(error)),
        }
        match store.put(&about, ABOUT.into()).await {
            Ok(()) => self.fork_in(&store).await?.map_or(Ok(store), |fork| Err(refused(fork))),
            Err(store::Error::Missing { .. }) => Err(refused(format!("there is no bucket for {url}: create it first"))),
            Err(error) => Err(refused(error)),
        }
    }

    /// If the cluster's archive at this URL is encrypted and this node has no key, or the other way round, says so.
    async fn other_encryption(&self, store: &Store, url: &str) -> Result<Option<String>, store::Error> {
        match store.get(&self.line().about(!store.is_encrypted())).await {
            Err(store::Error::Missing { .. }) => return Ok(None),
            Ok(_) | Err(store::Error::Encryption(_)) => {}
            Err(error) => return Err(error),
        }
        let (is, todo) = match store.is_encrypted() {
            true => ("not encrypted", "start the nodes without --key-file"),
            false => ("encrypted", "start all nodes with its --key-file"),
        };
        Ok(Some(format!("the archive of this cluster at {url} is {is}: {todo}, or begin a new one in another folder")))
    }

    /// Archives all shards up to an SCN, if that is possible soon.
    async fn finish(&self, scn: impl Future<Output = Result<Scn, Problem>>) {
        let finish = async { self.archive_all(scn.await?).await };
        let finished = timeout(ARCHIVE_FINISH_TIMEOUT, finish).await;
        if let Err(problem) =
            finished.unwrap_or_else(|_| Err(Problem::new(ProblemKind::Unavailable, "the store is slow")))
        {
            tracing::warn!(%problem, "the last writes are not archived");
        }
    }

    /// Archives the writes that this node has applied, before it stops. The other nodes may be stopping too. They all
    /// wait for the same SCN, so no node needs a quorum after the first one has finished.
    pub async fn finish_before_stop(&self) {
        let has_archive = self.0.node.catalog_shard().state.catalog().archive.is_some();
        let written = self.0.node.shards().iter().map(|shard| shard.state.progress().content).fold(Scn::ZERO, Scn::max);
        if has_archive && self.archived_to().ok().flatten().is_none_or(|archived| archived < written) {
            self.finish(std::future::ready(Ok(written))).await;
        }
    }

    /// The URL of the store. `None` if there is no archive.
    pub async fn url(&self) -> Result<Option<String>, Problem> {
        Ok(self.0.node.newest_catalog().await?.archive.clone())
    }

    /// When the archive was last proven. `None` if it never was.
    pub async fn proof(&self) -> Result<Option<Proof>, Problem> {
        let store = self.store().await?;
        Ok(Proof::read(&store, self.line()).await.map_err(Error::from)?)
    }

    /// Whether the archive has a note about a damaged or lost object. `false` at nodes that make no base backups.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.0.is_refused.load(Ordering::Relaxed)
    }

    /// How many gaps this node has logged since it started.
    #[must_use]
    pub fn gaps(&self) -> u64 {
        self.0.gaps.load(Ordering::Relaxed)
    }

    /// Everything up to this SCN is archived, in every shard. `None` if the archive of a shard has not begun.
    pub fn archived_to(&self) -> Result<Option<Scn>, Problem> {
        let archived = self.archived().map_err(|error| storage_problem(&error))?;
        Ok(archived.and_then(|archived| archived.iter().map(|archived| archived.scn).min()))
    }

    /// How far each shard is archived. `None` if the archive of a shard has not begun.
    fn archived(&self) -> Result<Option<Vec<ArchivedLog>>, read::Error> {
        self.0.node.shards().iter().map(|shard| archived::read::<read::Error>(&shard.state.store())).collect()
    }

    /// All restore points of this timeline, oldest first.
    ///
    /// # Errors
    /// A problem if there is no archive, or the store does not answer.
    pub async fn restore_points(&self) -> Result<Vec<RestorePoint>, Problem> {
        let store = self.store().await?;
        Ok(restore_points(&store, self.line()).await?)
    }

    /// Names the present moment, after everything up to it is archived and can be restored.
    ///
    /// # Errors
    /// A problem that says what is missing in the archive.
    pub async fn create_restore_point(&self, name: RestorePointName) -> Result<RestorePoint, Problem> {
        let store = self.store().await?;
        let known = restore_points(&store, self.line()).await?;
        if known.iter().any(|point| point.name == name) {
            let detail = format!("there is a restore point {name} already: choose another name");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        if let Some(url) = self.url().await?
            && let Some(fork) = self.fork_in_archive(&store, &url).await?
        {
            return Err(refused(fork));
        }
        let scn = self.0.node.present_scn().await?;
        self.archive_all(scn).await?;
        self.await_files(scn).await?;
        self.prove(&store, scn).await?;
        let point = RestorePoint { name, scn, made_ms: self.0.node.clock().now_ms() };
        let object = serde_json::to_vec(&point).expect("it has no maps");
        store.put(&format!("{}/{}", self.line().points(), point.name), object.into()).await.map_err(Error::from)?;
        Ok(point)
    }

    /// Deletes a restore point. Returns whether there was one. After a takeover, it may be one of an earlier timeline.
    pub async fn delete_restore_point(&self, name: &RestorePointName) -> Result<bool, Problem> {
        let store = self.store().await?;
        let catalog = self.0.node.catalog_shard().state.catalog();
        let own = self.line();
        let is_owner = self.standing() == Standing::Owner;
        let ancestors = catalog.custody().ancestors.iter().rev().filter(|it| is_owner && it.cluster == own.cluster);
        let lines = Vec::from_iter([own].into_iter().chain(ancestors.map(|it| Line { timeline: it.timeline, ..own })));
        for line in lines {
            if restore_points(&store, line).await?.iter().any(|point| point.name == *name) {
                store.delete(&format!("{}/{name}", line.points())).await.map_err(Error::from)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Checks that a base backup and the segments after it lead to this SCN.
    async fn prove(&self, store: &Store, scn: Scn) -> Result<(), Problem> {
        let inventory = self.inventory(store).await?;
        if inventory.bases.iter().any(|base| base.scn <= scn && inventory.leads_to(base, scn)) {
            return Ok(());
        }
        // If a segment is missing, this error names the gap.
        route::find(&inventory.bases, &inventory.logs, Some(scn)).map_err(refused)?;
        Err(refused("the store has lost a part of the last backup: make a new one with skerry backup archive URL"))
    }

    /// Waits until all shards are archived up to an SCN.
    pub(crate) async fn archive_all(&self, scn: Scn) -> Result<(), Problem> {
        let shards = self.0.node.shards().iter().map(|shard| self.await_archived(shard, scn));
        futures::future::try_join_all(shards).await.map(|_| ())
    }

    /// Asks the leader of a shard to archive it now, and waits until this node's replica says that it has.
    async fn await_archived(&self, shard: &Shard, scn: Scn) -> Result<(), Problem> {
        let mut progress = shard.state.watch();
        let is_archived = || {
            let archived = archived::read::<read::Error>(&shard.state.store());
            archived.map(|archived| archived.is_some_and(|archived| archived.scn >= scn))
        };
        let (mut reason, mut failures) = (String::new(), 0);
        let asked = async {
            loop {
                let here = || async { Ok(self.hurry(shard, scn)) };
                let answer = |response| match response {
                    Response::Archived(failed) => Some(Ok(failed)),
                    _ => None,
                };
                let way = (Lane::Control, ARCHIVE_ASKED_EVERY);
                let failed = self.0.node.at_leader(shard, way, here, || Request::Archive(scn), answer).await?;
                failures = if failed.is_some() { failures + 1 } else { 0 };
                reason = failed.map_or_else(String::new, |failed| format!(": {failed}"));
                let done = async {
                    while !is_archived().map_err(|error| storage_problem(&error))? {
                        // The channel closes only when the node stops, and then nobody waits.
                        progress.changed().await.unwrap_or_default();
                    }
                    Ok::<_, Problem>(())
                };
                match timeout(ARCHIVE_ASKED_EVERY, done).await {
                    Ok(done) => return done.map(Some),
                    Err(_) if failures >= ARCHIVE_FAILURES_MAX => return Ok(None),
                    Err(_) => {}
                }
            }
        };
        if timeout(ARCHIVE_PATIENCE, asked).await.unwrap_or(Ok(None))?.is_some() {
            return Ok(());
        }
        let detail = format!("shard {} is not archived yet{reason}", shard.id);
        Err(Problem::unavailable(Outcome::NotProposed, detail))
    }

    /// The timeline that is archived.
    #[must_use]
    pub fn line(&self) -> Line {
        let founding = self.0.node.peers().founding();
        Line { cluster: founding.cluster, timeline: founding.timeline }
    }

    async fn store(&self) -> Result<Store, Problem> {
        let none =
            || Problem::new(ProblemKind::Refused, "there is no archive: begin one with skerry backup archive URL");
        let url = self.url().await?.ok_or_else(none)?;
        Ok(self.open(&url).await?)
    }

    /// Opens a store that [`Self::claim`] has checked, maybe on another node.
    async fn open(&self, url: &str) -> Result<Store, Error> {
        if let Some((_, store)) = self.0.open.lock().as_ref().filter(|(known, _)| known == url) {
            return Ok(store.clone());
        }
        let store = self.connect(url, false).await?;
        let about = self.line().about(store.is_encrypted());
        match store.get(&about).await {
            Err(store::Error::Missing { object }) => {
                let other = self.other_encryption(&store, url).await?;
                return Err(other.map_or_else(|| store::Error::Lost { object }.into(), Error::Cluster));
            }
            // Also fails if this node has another key than the others.
            known => known.map(|_| ())?,
        }
        *self.0.open.lock() = Some((url.to_owned(), store.clone()));
        Ok(store)
    }

    async fn connect(&self, url: &str, is_new: bool) -> Result<Store, Error> {
        let (stores, at) = (Arc::clone(&self.0.options.stores), url.to_owned());
        // A folder on another machine may not answer.
        let opened =
            timeout(STORE_TIMEOUT, compute_apart(self.0.node.readers(), move || stores.open(&at, is_new))).await;
        let silent = |_| store::Error::Silent { object: url.to_owned() };
        Ok(opened.map_err(silent)?.ok_or(Error::Aborted)??)
    }
}

fn refused(error: impl ToString) -> Problem {
    Problem::new(ProblemKind::Refused, error.to_string())
}

/// Explains the folder to a person who finds it.
const ABOUT: &str = "An archive of a Skerry cluster. See skerry backup --help and skerry restore --help.\n";

/// The complete segments of a shard's log in their order, and the size of all of them.
///
/// # Errors
/// [`store::Error`].
pub async fn segments(store: &Store, line: Line, shard: ShardId) -> Result<(Vec<SegmentName>, u64), store::Error> {
    let listed = store.list(&line.log(shard)).await?;
    let name = |object: &Listed| {
        let name: Option<SegmentName> = object.name.rsplit('/').next().and_then(|name| name.parse().ok());
        // Another upload has stored the same entries again if this one is incomplete.
        name.filter(|name| name.bytes == object.bytes)
    };
    let bytes = listed.iter().map(|object| object.bytes).sum();
    Ok((listed.iter().filter_map(name).collect(), bytes))
}

/// All restore points of a timeline, oldest first.
///
/// # Errors
/// [`Error::Store`].
pub async fn restore_points(store: &Store, line: Line) -> Result<Vec<RestorePoint>, Error> {
    let mut points = Vec::new();
    for object in store.list(&line.points()).await? {
        // Other programs leave files such as .DS_Store, which cannot be decrypted.
        if object.name.rsplit('/').next().is_none_or(|name| name.parse::<RestorePointName>().is_err()) {
            continue;
        }
        let content = match store.get(&object.name).await {
            Err(error @ (store::Error::Encryption(_) | store::Error::TooLarge { .. })) => {
                tracing::warn!(%error, "a restore point is left out, since it is damaged");
                continue;
            }
            content => content?,
        };
        match serde_json::from_slice(&content) {
            Ok(point) => points.push(point),
            Err(error) => tracing::warn!(object = object.name, %error, "this is no restore point"),
        }
    }
    points.sort_by_key(|point: &RestorePoint| point.scn);
    Ok(points)
}
