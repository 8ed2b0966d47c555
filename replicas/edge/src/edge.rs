//! A running edge: one handle for the replica, its readers and the sync with the core. Used by `skerry-edge` and by
//! applications that embed the library.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skerry_api::bodies::{Collection, CollectionSpec, Collections, SyncStatus};
use skerry_api::documents::Documents;
use skerry_api::queries::LiveQueries;
use skerry_channel::message;
use skerry_channel::subscription::Subscription;
use skerry_model::env::{SystemClock, SystemRandom};
use skerry_model::memory::{MemoryBudget, ServerKind, Share};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, Conflicts, Consistency, Page, Read, Scan, WriteRequest, Written};
use skerry_model::{CollectionName, DocumentKey, Origin};
use skerry_store::disk::{DiskMonitor, DiskProbe, FolderDisk};
use skerry_store::fjall::FjallLog;
use skerry_store::limits::DISK_LOOK_INTERVAL;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::builder::EdgeBuilder;
use crate::changes::Changes;
use crate::core_client::{self, CoreClient};
use crate::core_token::CoreToken;
use crate::credential::Signer;
use crate::enrolment::{self, Enrolment};
use crate::owner::{Owner, RunsOn, Stopped};
use crate::pace::LineSpeed;
use crate::replica::{
    self, Answer, Counts, Progress, Reader, Replica, RequestError, Retried, StrandedChange, StrandedId,
};
use crate::scheduler::{Memoized, Scheduler};
use crate::sync::{self, Exchange};
use crate::sync_loop::{LinkState, SyncLoop};
use crate::wire::{Http, Wire};
use crate::{limits, plugins};

mod bulk;
mod feed;
mod memory;
mod queries;
#[cfg(test)]
mod tests;
mod transactions;

pub use feed::Feed;

/// How to open an edge. [`Edge::builder`] has further options.
#[derive(Debug, Clone)]
pub struct EdgeOptions {
    /// The name of this edge: unique in the cluster, and the same at every start on this folder.
    pub replica: Origin,
    /// The base URLs of core nodes. When one is down, the edge tries the next.
    pub cores: Vec<String>,
    /// The folder for the data of this edge. It is created if it does not exist.
    pub data: PathBuf,
    /// The documents to hold from now on. `None` keeps the subscription of the folder; a new folder holds everything.
    pub subscription: Option<Subscription>,
    /// How the edge and the core trust each other.
    pub trust: CoreTrust,
}

/// How an edge and its core trust each other. The default is for a core that trusts everybody who reaches it, and for an
/// edge that was enrolled: see [`Enrolment`].
#[derive(Debug, Clone, Default)]
pub struct CoreTrust {
    /// The edge's token, if the core asks for one.
    pub token: Option<String>,
    /// PEM file of the authority that signs the certificates of core nodes. `None` for the public ones that the system
    /// trusts.
    pub authority: Option<PathBuf>,
}

/// Why an edge does not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The URLs of the core are not valid, or the HTTP client cannot start.
    #[error(transparent)]
    Core(#[from] core_client::Error),
    /// The data folder cannot be created.
    #[error("cannot create the data folder {}: {source}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The database cannot be opened.
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    /// The folder belongs to a core node.
    #[error("the data folder {path} belongs to a core node: choose another folder for the edge")]
    CoreFolder {
        /// The folder.
        path: PathBuf,
    },
    /// The folder holds no data of an edge.
    #[error("{} holds no data of an edge: name the --data folder of `skerry-edge serve`", path.display())]
    NoFolder {
        /// The folder.
        path: PathBuf,
    },
    /// The enrolment of the edge cannot be used.
    #[error(transparent)]
    Enrolment(#[from] enrolment::Error),
    /// The data in the database cannot be used.
    #[error(transparent)]
    Replica(#[from] replica::Error),
    /// Not returned: the plugin runtime starts with the first plugin.
    #[cfg(feature = "plugins")]
    #[error("cannot start the plugin runtime: {0}")]
    Runtime(#[source] skerry_runtime::Error),
    /// The thread of the edge cannot start.
    #[error("cannot start the edge's thread: {0}")]
    Thread(#[source] std::io::Error),
    /// The tokio runtime is shutting down.
    #[error("the program is stopping")]
    Stopping,
}

impl OpenError {
    /// Whether the disk has damaged or lost the journal of the database. See [`EdgeBuilder::cut_damaged_journal`].
    #[must_use]
    pub fn is_damaged_journal(&self) -> bool {
        matches!(self, Self::Store(error) if error.damaged_journal().is_some())
    }
}

/// The parts of an edge, for callers that provide clock, storage and network themselves, such as simulations.
pub struct Parts {
    /// How to open the replica.
    pub replica: replica::Options,
    /// The base URLs of core nodes, as in [`EdgeOptions`].
    pub cores: Vec<String>,
    /// Sends the requests to the core.
    pub wire: Arc<dyn Wire>,
    /// Where the owner of the replica runs.
    pub runs: RunsOn,
    /// The free disk space. The caller has to measure it again from time to time.
    pub disk: Arc<DiskMonitor>,
}

/// A running edge. Clones are handles to the same edge.
#[derive(Clone)]
pub struct Edge {
    owner: Owner,
    reader: Reader,
    exchange: Exchange,
    link: watch::Sender<LinkState>,
    online: watch::Sender<bool>,
    retry: watch::Sender<u64>,
    renewed: watch::Sender<()>,
    /// When this edge last asked the core for its collections, because it did not know one that was requested.
    looked: watch::Sender<Option<Instant>>,
    looking: Arc<Semaphore>,
    disk: Arc<DiskMonitor>,
    memory: MemoryBudget,
    live_queries: LiveQueries,
}

impl Edge {
    /// Opens the data folder and starts to sync. Call this within a tokio runtime. Every write that was answered before
    /// a crash is still there. The edge begins a new incarnation at each start.
    ///
    /// # Errors
    /// [`OpenError`].
    pub async fn open(options: EdgeOptions) -> Result<Self, OpenError> {
        Self::builder(options).open().await
    }

    pub(crate) async fn open_on(builder: EdgeBuilder, space: Arc<dyn DiskProbe>) -> Result<Self, OpenError> {
        let disk = Arc::new(DiskMonitor::new(space));
        let (looking, memory) = (Arc::clone(&disk), builder.memory);
        // This reads the database and compiles stored plugins, so it may block.
        let opening = tokio::task::spawn_blocking(move || {
            let parts = parts(builder, Arc::clone(&looking))?;
            looking.look();
            Self::assemble_within(parts, memory)
        });
        let edge = opening.await.map_err(|_| OpenError::Stopping)??;
        tokio::spawn(watch_disk(disk, edge.owner.clone()));
        tokio::spawn(memory::limit(edge.owner.clone(), memory));
        Ok(edge)
    }

    /// Like [`Edge::open`], with parts that the caller provides. Reads the database, so it may block.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn assemble(parts: Parts) -> Result<Self, OpenError> {
        Self::assemble_within(parts, MemoryBudget::standard(ServerKind::Edge))
    }

    fn assemble_within(parts: Parts, memory: MemoryBudget) -> Result<Self, OpenError> {
        let Parts { replica: options, cores, wire, runs, disk } = parts;
        let core = CoreClient::new(wire, &cores)?;
        let (clock, random) = (Arc::clone(&options.clock), Arc::clone(&options.random));
        let resolvers = Arc::clone(&options.resolvers);
        let memoized = Arc::new(Memoized::new(Arc::clone(&resolvers)));
        let replica = Replica::open(replica::Options { resolvers: memoized, ..options })?;
        let reader = replica.reader();
        let owner = Owner::start(replica, runs).map_err(OpenError::Thread)?;
        let (line, activity) = (Arc::new(LineSpeed::new(memory.bytes())), Arc::default());
        let scheduler = Scheduler::start(owner.clone(), reader.clone());
        let exchange = Exchange { owner: owner.clone(), scheduler, core, line, activity, clock, resolvers };
        let (link, online, retry) =
            (watch::Sender::new(LinkState::default()), watch::Sender::new(true), watch::Sender::new(0));
        let renewed = watch::Sender::new(());
        let sync_loop = SyncLoop {
            renewed: renewed.clone(),
            exchange: exchange.clone(),
            random,
            link: link.clone(),
            online: online.subscribe(),
            retry: retry.subscribe(),
        };
        tokio::spawn(sync_loop.run());
        let (looked, looking) = (watch::Sender::default(), Arc::new(Semaphore::new(1)));
        Ok(Self {
            owner,
            reader,
            exchange,
            link,
            online,
            retry,
            renewed,
            looked,
            looking,
            disk,
            memory,
            live_queries: LiveQueries::default(),
        })
    }

    /// Reads a document as this edge shows it: the version that the core has published, or a provisional one if the
    /// core has not decided about changes of this edge yet.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `document-not-found` when the document does not exist.
    pub async fn get(&self, at: Address) -> Answer<Read> {
        self.look_for(&at.collection).await;
        self.read(move |reader| reader.get(&at)).await
    }

    /// Asks the core for its collections if this edge does not know the given one. It may have been created a moment
    /// ago.
    async fn look_for(&self, collection: &CollectionName) {
        let is_known = self.reader.known().collection(collection).is_ok();
        if is_known || !self.link.borrow().connected {
            return;
        }
        let missed = Instant::now();
        let _turn = self.looking.acquire().await.expect("it is never closed");
        // Another request has asked while this one waited.
        if self.looked.borrow().is_some_and(|looked| looked >= missed) {
            return;
        }
        self.looked.send_replace(Some(Instant::now()));
        match tokio::time::timeout(limits::CATALOG_TIMEOUT, self.exchange.hello()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!(%error, %collection, "the core did not say whether this collection exists")
            }
            Err(_) => tracing::debug!(%collection, "the core did not say in time whether this collection exists"),
        }
    }

    /// Writes a document. When this returns, the write is fsynced at this edge. It is sent to the core as soon as the
    /// core can be reached.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `disk-full` while the disk is nearly full. Nothing was written, unless the problem
    /// says that the outcome is unknown.
    pub async fn write(&self, at: Address, request: impl Into<WriteRequest> + Send) -> Answer<Written> {
        let request = request.into();
        self.check_disk()?;
        self.look_for(&at.collection).await;
        self.exchange.scheduler.answer(at, move |replica, at| replica.write(at, &request)).await
    }

    fn check_disk(&self) -> Answer<()> {
        let full = |shortage| Problem::new(ProblemKind::DiskFull, format!("writes are refused, because {shortage}"));
        self.disk.check().map_err(full)
    }

    /// Lists one page of the documents in a collection, in the order of their keys.
    ///
    /// # Errors
    /// A [`Problem`].
    pub async fn scan(&self, collection: CollectionName, scan: Scan) -> Answer<Page> {
        self.look_for(&collection).await;
        self.read(move |reader| reader.scan(&collection, &scan)).await
    }

    /// Lists the open conflicts of a document.
    ///
    /// # Errors
    /// A [`Problem`].
    pub async fn conflicts(&self, at: Address) -> Answer<Conflicts> {
        self.exchange.scheduler.answer(at, |replica, at| replica.conflicts(at)).await
    }

    /// Lists the collections of the core, in the order of their names.
    ///
    /// # Errors
    /// A [`Problem`] if this edge has never reached the core.
    pub fn collections(&self) -> Answer<Collections> {
        let known = self.reader.known();
        known.home()?;
        let collections = known.collections().map(|collection| describe(collection)).collect::<Result<_, _>>()?;
        Ok(Collections { collections })
    }

    /// Reads the settings of a collection.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `collection-not-found` when this edge knows no such collection.
    pub fn collection(&self, name: &CollectionName) -> Answer<Collection> {
        describe(self.reader.known().collection(name)?)
    }

    /// See [`EdgeBuilder::memory`].
    #[must_use]
    pub fn memory(&self) -> MemoryBudget {
        self.memory
    }

    /// A synchronous reader, for callers that may block.
    #[must_use]
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The state of the sync with the core.
    #[must_use]
    pub fn status(&self) -> SyncStatus {
        let counts = *self.owner.counts().borrow();
        let is_offline = !*self.online.borrow();
        let link = if is_offline { LinkState::down(&sync::Error::Offline) } else { self.link.borrow().clone() };
        let Counts { incarnation, documents, unsent, stranded, copied, to_copy, divergences, withheld, .. } = counts;
        SyncStatus {
            replica: self.reader.known().replica.to_string(),
            incarnation,
            core: self.exchange.core.url(),
            connected: link.connected,
            error: link.error,
            documents,
            unsent,
            stranded,
            copied,
            to_copy,
            divergences,
            withheld,
        }
    }

    /// Notifies of every document that changes from now on, also when another node has written it.
    #[must_use]
    pub fn changes(&self) -> Changes {
        Changes::new(self.owner.changes(), self.owner.stopped().clone())
    }

    /// Tells where the changes are that this edge has made to a document: stored here, acknowledged by the core, or
    /// stranded.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `collection-not-found` when this edge knows no such collection.
    pub async fn progress(&self, at: Address) -> Answer<Progress> {
        self.owner.answer(move |replica| replica.progress(&at)).await
    }

    /// Whether reads and writes work: the edge has reached the core at least once, and has not stopped.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.owner.counts().borrow().enrolled && !self.owner.stopped().is_cancelled()
    }

    /// Lists stranded changes: changes that the core refused and that wait for a person. They are ordered by shard and
    /// position, and begin behind `after`. The list has at most `limit` changes and a few MiB. It is empty only at the
    /// end. A transaction is listed once: see [`Edge::stranded_transaction`].
    ///
    /// # Errors
    /// [`Stopped`].
    pub async fn stranded(&self, after: Option<StrandedId>, limit: usize) -> Result<Vec<StrandedChange>, Stopped> {
        self.owner.run(move |replica| replica.stranded(after, limit)).await
    }

    /// Reads one stranded change.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `stranded-not-found` when no stranded change has this id.
    pub async fn stranded_one(&self, id: StrandedId) -> Answer<StrandedChange> {
        self.owner.answer(move |replica| replica.stranded_one(id)).await
    }

    /// Reads all changes of the transaction to which a stranded change belongs. The list is empty for a single write.
    ///
    /// # Errors
    /// As for [`Edge::stranded_one`].
    pub async fn stranded_transaction(&self, id: StrandedId) -> Answer<Vec<StrandedChange>> {
        self.owner.answer(move |replica| replica.stranded_transaction(id)).await
    }

    /// Reapplies a stranded change, or its whole transaction, to the documents as this edge shows them now.
    ///
    /// # Errors
    /// A [`Problem`] that says why not. The change then stays stranded.
    pub async fn retry_stranded(&self, id: StrandedId) -> Answer<Retried> {
        self.check_disk()?;
        let (one, members) = (self.stranded_one(id).await?, self.stranded_transaction(id).await?);
        let address = |change: StrandedChange| Some(Address { collection: change.collection?, key: change.key });
        let documents = members.into_iter().chain([one]).filter_map(address).collect();
        self.exchange.scheduler.answer_for(documents, move |replica| replica.retry_stranded(id)).await
    }

    /// Deletes a stranded change, or its whole transaction, for good.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `stranded-not-found` when no stranded change has this id.
    pub async fn discard_stranded(&self, id: StrandedId) -> Answer<()> {
        self.owner.answer(move |replica| replica.discard_stranded(id)).await
    }

    /// The documents that this edge holds, or will hold once they are copied.
    #[must_use]
    pub fn subscription(&self) -> Subscription {
        self.reader.known().subscription.clone()
    }

    /// Changes which documents this edge holds, also after a restart. New ones are copied from the core. Documents
    /// outside the new subscription are deleted once none of their changes is unsent.
    ///
    /// # Errors
    /// [`Stopped`].
    pub async fn subscribe(&self, wanted: Subscription) -> Result<(), Stopped> {
        self.owner.run(move |replica| replica.subscribe(wanted)).await
    }

    /// Lowers the disk space for acknowledged changes, in bytes, until the edge is opened again. The edge keeps them for a
    /// day in case the core is restored. The default, [`limits::KEPT_BYTES_MAX`], is also the most.
    ///
    /// # Errors
    /// [`Stopped`].
    pub async fn limit_kept(&self, bytes: u64) -> Result<(), Stopped> {
        self.owner
            .run(move |replica| {
                replica.limit_kept(bytes);
                Ok(())
            })
            .await
    }

    /// Sends all unsent changes to the core and pulls to the end of the core's change feed. The background sync continues
    /// at the same time.
    ///
    /// # Errors
    /// [`sync::Error`]; everything that was synced before the error is kept.
    pub async fn sync_now(&self) -> Result<SyncStatus, sync::Error> {
        let mut online = self.online.subscribe();
        let after = limits::SYNC_NOW_TIMEOUT;
        let is_in_touch = self.link.borrow().connected;
        let outcome = tokio::select! {
            biased;
            _ = online.wait_for(|online| !*online) => Err(sync::Error::Offline),
            () = self.owner.stopped().cancelled() => Err(self.owner.stopped_error().into()),
            synced = self.exchange.everything(is_in_touch) => synced,
            () = tokio::time::sleep(after) => Err(sync::Error::TimedOut { after }),
        };
        match outcome {
            Ok(()) => {
                self.link.send_replace(LinkState::up());
                self.retry.send_modify(|attempts| *attempts += 1);
                Ok(self.status())
            }
            Err(error) => Err(error),
        }
    }

    /// Connects to the core (`true`, as after [`Edge::open`]) or stays offline (`false`). While offline, the edge reads
    /// and writes as if the core could not be reached.
    pub fn set_online(&self, wanted: bool) {
        if self.online.send_if_modified(|online| std::mem::replace(online, wanted) != wanted) {
            // The reason for the last interruption no longer applies.
            self.link.send_replace(LinkState::default());
        }
    }

    /// Replaces the token for the core. A sync that an expired token has paused continues at once.
    ///
    /// # Errors
    /// [`core_client::Error::OtherUser`] if the folder belongs to another user. The old token then stays in use.
    pub fn set_token(&self, token: &str) -> Result<(), core_client::Error> {
        self.exchange.core.set_token(token)?;
        self.renewed.send_replace(());
        Ok(())
    }

    /// Whether the edge has stopped. [`Edge::stopped`] waits for that.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.owner.stopped().is_cancelled()
    }

    /// Waits until the edge has stopped: after [`Edge::close`], or because its database failed.
    pub async fn stopped(&self) -> Stopped {
        self.owner.stopped().cancelled().await;
        self.owner.stopped_error()
    }

    /// Stores all queued writes and marks a clean stop. After that, every clone answers with a problem. The data folder
    /// is free once all clones are dropped.
    ///
    /// # Errors
    /// [`Stopped`] if the edge had failed before.
    pub async fn close(&self) -> Result<(), Stopped> {
        self.exchange.scheduler.close().await;
        self.owner.close().await
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Reader) -> Result<T, RequestError> + Send + 'static,
    ) -> Answer<T> {
        let reader = self.reader.clone();
        match self.owner.read(move || read(&reader)).await {
            Some(Ok(read)) => Ok(read),
            Some(Err(error)) => Err(error.refusal().unwrap_or_else(Problem::from)),
            None => Err(Problem::unavailable(Outcome::NotProposed, "the edge is stopping")),
        }
    }
}

impl Documents for Edge {
    async fn get(&self, at: Address, consistency: Consistency) -> Answer<Read> {
        check_is_newest(&consistency)?;
        Self::get(self, at).await
    }

    fn write(&self, at: Address, request: WriteRequest) -> impl Future<Output = Answer<Written>> + Send {
        Self::write(self, at, request)
    }

    async fn write_bulk(
        &self,
        collection: CollectionName,
        writes: Vec<(DocumentKey, WriteRequest)>,
    ) -> Vec<Answer<Written>> {
        Self::write_bulk(self, collection, writes).await
    }

    async fn scan(&self, collection: CollectionName, scan: Scan) -> Answer<Page> {
        check_is_newest(&scan.consistency)?;
        Self::scan(self, collection, scan).await
    }

    fn conflicts(&self, at: Address, _: Consistency) -> impl Future<Output = Answer<Conflicts>> + Send {
        Self::conflicts(self, at)
    }
}

/// An edge keeps no old versions.
fn check_is_newest(consistency: &Consistency) -> Result<(), Problem> {
    match consistency {
        Consistency::Linearizable | Consistency::Local => Ok(()),
        Consistency::AsOf(_) => {
            Err(Problem::new(ProblemKind::PastHorizon, "edges keep only the newest versions: ask a core node"))
        }
        Consistency::AtLeast(_) | Consistency::MaxStaleness(_) => {
            let detail = "edges answer from their own copy, without min_scn and max_staleness: ask a core node";
            Err(Problem::new(ProblemKind::Malformed, detail))
        }
    }
}

/// Measures the free disk space periodically until the edge stops.
async fn watch_disk(disk: Arc<DiskMonitor>, owner: Owner) {
    let every = async {
        loop {
            tokio::time::sleep(DISK_LOOK_INTERVAL).await;
            let looking = Arc::clone(&disk);
            if owner.blocking(move || looking.look()).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = owner.stopped().cancelled() => {}
        () = every => {}
    }
}

/// Gives the folder of a stopped edge another name. Use this for a copy of a folder. Unsent changes are then sent under
/// the new name. Blocks.
///
/// # Errors
/// [`OpenError`].
pub fn enrol(options: EdgeOptions) -> Result<(), OpenError> {
    let path = options.data.join("edge");
    if !path.exists() {
        return Err(OpenError::NoFolder { path: options.data });
    }
    let disk = Arc::new(DiskMonitor::new(Arc::new(FolderDisk::new(options.data.clone()))));
    Ok(Replica::enrol(parts(Edge::builder(options), disk)?.replica)?.close()?)
}

/// Checks that an edge can use a data folder, or create it.
pub(crate) fn check_folder(data: &Path) -> Result<(), OpenError> {
    if data.join("state").exists() {
        return Err(OpenError::CoreFolder { path: data.to_owned() });
    }
    skerry_store::folder::check(data).map_err(|source| OpenError::Folder { path: data.to_owned(), source })
}

/// The parts of an edge on a real machine.
fn parts(builder: EdgeBuilder, disk: Arc<DiskMonitor>) -> Result<Parts, OpenError> {
    let EdgeBuilder { options, plugin_backend, cut_damaged_journal, memory, token_file } = builder;
    let EdgeOptions { replica, cores, data, subscription, trust } = options;
    skerry_store::folder::create(&data).map_err(|source| OpenError::Folder { path: data.clone(), source })?;
    if cut_damaged_journal {
        FjallLog::cut_damaged_journal(&data.join("edge"))?;
    }
    check_folder(&data)?;
    let database = Arc::new(FjallLog::open_within(&data.join("edge"), memory.share(Share::Database))?);
    let token = Arc::new(CoreToken::open(&data, trust.token.as_deref(), token_file)?);
    let wire = Arc::new(wire(&data, &cores, trust, replica::stored_time(&database)?)?.with_token(token));
    let core = CoreClient::new(Arc::clone(&wire) as _, &cores)?.url();
    let replica = replica::Options {
        replica,
        core,
        subscription,
        database,
        clock: Arc::new(SystemClock),
        random: Arc::new(SystemRandom),
        resolvers: plugins::start(plugin_backend),
    };
    Ok(Parts { replica, cores, wire, runs: RunsOn::InThread, disk })
}

/// The connection to the core. An enrolled edge uses its own key, unless it is given a token.
fn wire(data: &Path, cores: &[String], mut trust: CoreTrust, heard_ms: u64) -> Result<Http, OpenError> {
    trust.authority = trust.authority.or_else(|| Enrolment::authority(data));
    let enrolment = Enrolment::of(data)?.filter(|_| trust.token.is_none());
    let Some((enrolment, accepted)) = enrolment.and_then(|known| Some((known.clone(), known.accepted?))) else {
        return Ok(Http::new(cores, &trust, heard_ms)?);
    };
    let key = enrolment.key().map_err(enrolment::Error::from)?;
    let signer = Signer::new(enrolment.replica, key, accepted.cluster, accepted.receipt);
    Ok(Http::new(cores, &trust, heard_ms.max(enrolment.heard_ms))?.signed_by(signer))
}

fn describe(collection: &message::Collection) -> Answer<Collection> {
    let message::Collection { name, policy, plugin, world, template, text, settle, inbox, .. } = collection.clone();
    let template = template.map(|template| template.object()).transpose()?;
    Ok(Collection {
        name,
        spec: CollectionSpec { policy, template, text, settle, inbox, local: false },
        plugin,
        world,
        home: None,
    })
}
