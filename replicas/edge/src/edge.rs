//! A running edge: one handle for the replica, its readers and the sync with the core. Used by `skerry-edge` and by
//! applications that embed the library.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt as _};
use skerry_api::bodies::{Collection, CollectionSpec, Collections, SyncStatus};
use skerry_api::documents::Documents;
use skerry_api::queries::LiveQueries;
use skerry_api::tasks::{Instant, sleep, spawn, timeout};
use skerry_channel::message;
use skerry_channel::selection::Selection;
use skerry_channel::subscription::Subscription;
use skerry_model::memory::{MemoryBudget, ServerKind};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::ConflictReport;
use skerry_model::request::{Address, Conflicts, Consistency, Page, Read, Scan, WriteRequest, Written};
use skerry_model::{CollectionName, DocumentKey};
use skerry_store::disk::DiskMonitor;
use tokio::sync::{Semaphore, watch};

use crate::attachments::{FileOptions, Files, Surroundings};
use crate::changes::Changes;
use crate::core_client::{self, CoreClient};
use crate::limits;
use crate::owner::{Owner, RunsOn, Stopped};
use crate::pace::LineSpeed;
use crate::replica::{self, Answer, Counts, Progress, Reader, Replica, RequestError};
use crate::scheduler::{Memoized, Scheduler};
use crate::sync::{self, Exchange};
use crate::sync_loop::{LinkState, SyncLoop};
use crate::wire::Wire;

mod attachments;
mod bulk;
mod feed;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod folder;
#[cfg(not(target_family = "wasm"))]
mod memory;
mod queries;
mod stranded;
fn warn_of_mistakes(selection: &Selection) {
    selection.mistakes().for_each(|mistake| tracing::warn!("{mistake}"));
}

#[cfg(test)]
mod tests;
mod transactions;

pub use feed::Feed;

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
    #[cfg(not(target_family = "wasm"))]
    #[error(transparent)]
    Enrolment(#[from] crate::enrolment::Error),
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
    /// Whether the disk has damaged or lost the journal of the database. See [`crate::EdgeBuilder::cut_damaged_journal`].
    #[must_use]
    pub fn is_damaged_journal(&self) -> bool {
        matches!(self, Self::Store(error) if error.damaged_journal().is_some())
    }
}

/// The parts of an edge, for callers that provide clock, storage and network themselves, such as simulations.
pub struct Parts {
    /// How to open the replica.
    pub replica: replica::Options,
    /// The base URLs of core nodes, as in `EdgeOptions`.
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
    files: Arc<Files>,
}

impl Edge {
    /// Like [`Edge::open`], with parts that the caller provides. Reads the database, so it may block.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn assemble(parts: Parts) -> Result<Self, OpenError> {
        Self::assemble_selecting(parts, None, None, FileOptions::default())
    }

    /// Like [`Edge::assemble`], with a selection in place of the subscription, the name of the application, and attachments.
    ///
    /// # Errors
    /// [`OpenError`].
    #[doc(hidden)]
    pub fn assemble_selecting(
        parts: Parts,
        selection: Option<Selection>,
        app: Option<String>,
        files: FileOptions,
    ) -> Result<Self, OpenError> {
        Self::assemble_within(parts, selection, app, files, MemoryBudget::standard(ServerKind::Edge), true)
    }

    fn assemble_within(
        parts: Parts,
        selection: Option<Selection>,
        app: Option<String>,
        files: FileOptions,
        memory: MemoryBudget,
        is_online: bool,
    ) -> Result<Self, OpenError> {
        let Parts { replica: options, cores, wire, runs, disk } = parts;
        let core = CoreClient::new(wire, &cores)?;
        let (clock, random) = (Arc::clone(&options.clock), Arc::clone(&options.random));
        let resolvers = Arc::clone(&options.resolvers);
        let memoized = Arc::new(Memoized::new(Arc::clone(&resolvers)));
        let subscription = options.subscription.filter(|_| selection.is_none());
        let mut replica = Replica::open(replica::Options { resolvers: memoized, subscription, ..options })?;
        if let Some(selection) = selection {
            replica.select(selection)?;
            replica.commit()?;
        }
        warn_of_mistakes(&replica.reader().known().selection());
        if let Some(known) = replica.known_nodes()? {
            core.recall(known);
        }
        let (reader, stored_files) = (replica.reader(), replica.stored_files()?);
        let activity = Arc::new(sync::Activity::default());
        activity.missing_plugin.send_replace(replica.describe_missing_plugin());
        let owner = Owner::start(replica, runs).map_err(OpenError::Thread)?;
        let line = Arc::new(LineSpeed::new(memory.bytes()));
        let scheduler = Scheduler::start(owner.clone(), reader.clone());
        let exchange = Exchange {
            owner: owner.clone(),
            scheduler,
            core,
            line,
            activity,
            clock,
            resolvers,
            app: app.map(Arc::from),
        };
        let (link, online, retry) =
            (watch::Sender::new(LinkState::default()), watch::Sender::new(is_online), watch::Sender::new(0));
        let renewed = watch::Sender::new(());
        let surroundings = Surroundings {
            owner: owner.clone(),
            reader: reader.clone(),
            core: exchange.core.apart(),
            exchange: exchange.clone(),
            clock: Arc::clone(&exchange.clock),
            random: Arc::clone(&random),
            disk: Arc::clone(&disk),
            online: online.subscribe(),
            link: link.subscribe(),
        };
        let sync_loop = SyncLoop {
            renewed: renewed.clone(),
            exchange: exchange.clone(),
            random,
            link: link.clone(),
            online: online.subscribe(),
            retry: retry.subscribe(),
            disk: Arc::clone(&disk),
        };
        spawn(sync_loop.run());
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
            files: Files::start(surroundings, files, stored_files),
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
        match timeout(limits::CATALOG_TIMEOUT, self.exchange.hello()).await {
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

    /// Like [`Self::conflicts`], with the resolver's questions. A deleted document is found while it has one.
    ///
    /// # Errors
    /// A [`Problem`].
    pub async fn conflict_report(&self, at: Address) -> Answer<ConflictReport> {
        self.exchange.scheduler.answer(at, |replica, at| replica.conflict_report(at)).await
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

    /// See [`crate::EdgeBuilder::memory`].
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
        let activity = &self.exchange.activity;
        let errors = [link.error.or_else(|| activity.delay.borrow().clone()), activity.missing_plugin.borrow().clone()];
        SyncStatus {
            replica: self.reader.known().replica.to_string(),
            incarnation,
            core: self.exchange.core.url(),
            connected: link.connected,
            error: errors.into_iter().flatten().reduce(|first, second| format!("{first}; {second}")),
            documents,
            unsent,
            stranded,
            copied,
            to_copy,
            divergences,
            withheld,
        }
    }

    /// Yields the state of the sync at once, and again whenever it has changed. Ends when the edge stops.
    pub fn watch_status(&self) -> BoxStream<'static, SyncStatus> {
        let sync::Activity { delay, missing_plugin, .. } = &*self.exchange.activity;
        let sources = (self.owner.counts(), self.link.subscribe(), delay.subscribe(), missing_plugin.subscribe());
        let statuses = stream::unfold((self.clone(), sources, None), |(edge, mut sources, last)| async move {
            loop {
                let status = edge.status();
                if last.as_ref() != Some(&status) {
                    return Some((status.clone(), (edge, sources, Some(status))));
                }
                let (counts, link, delay, missing_plugin) = &mut sources;
                tokio::select! {
                    biased;
                    () = edge.owner.stopped().cancelled() => return None,
                    _ = counts.changed() => {}
                    _ = link.changed() => {}
                    _ = delay.changed() => {}
                    _ = missing_plugin.changed() => {}
                }
            }
        });
        statuses.boxed()
    }

    /// Yields whenever the collections or their settings may have changed. Ends when the edge stops.
    pub fn watch_catalog(&self) -> BoxStream<'static, ()> {
        let watching = (self.clone(), self.owner.commits(), self.reader.known().catalog);
        let changes = stream::unfold(watching, |(edge, mut commits, last)| async move {
            let has_changed = commits.wait_for(|_| edge.reader.known().catalog != last);
            edge.owner.stopped().run_until_cancelled(has_changed).await?.ok()?;
            let catalog = edge.reader.known().catalog;
            Some(((), (edge, commits, catalog)))
        });
        changes.boxed()
    }

    /// Whether any collection has a JSON Schema.
    #[must_use]
    pub fn has_schemas(&self) -> bool {
        self.reader.known().collections().any(|collection| collection.schema.is_some())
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

    /// Like [`Self::subscription`], with the selectors of the subscription and of the rights.
    #[must_use]
    pub fn selection(&self) -> Selection {
        self.reader.known().selection()
    }

    /// Like [`Self::subscribe`], with selectors such as `orders:status=open`. The core decides which documents match, so they join
    /// and leave with the next sync. Prefer [`Self::try_select`]: this method only logs a mistake in a selector.
    ///
    /// # Errors
    /// [`Stopped`].
    pub async fn select(&self, wanted: Selection) -> Result<(), Stopped> {
        warn_of_mistakes(&wanted);
        self.owner.run(move |replica| replica.select(wanted)).await
    }

    /// Like [`Self::select`], but it refuses a new selector with an operator that selectors lack, such as `status!=closed`.
    ///
    /// # Errors
    /// A problem that names the selector, or says that the edge has stopped.
    pub async fn try_select(&self, wanted: Selection) -> Result<(), Problem> {
        let checked = wanted.check_after(Some(&self.selection()));
        checked.map_err(|error| Problem::new(ProblemKind::Malformed, error.to_string()))?;
        Ok(self.select(wanted).await?)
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
    /// at the same time. Changes that are written meanwhile may remain unsent. Then it uploads the attachments that the core names.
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
            () = sleep(after) => Err(sync::Error::TimedOut { after }),
        };
        match outcome {
            Ok(()) => {
                self.link.send_replace(LinkState::up());
                self.retry.send_modify(|attempts| *attempts += 1);
                let failed = |Problem { kind, detail, .. }| {
                    let detail = format!("the documents are synced, but not an attachment of {detail}");
                    sync::Error::Refused(message::Refusal { kind: kind.name().to_owned(), detail })
                };
                Box::pin(self.files.delete_erased()).await?;
                Box::pin(self.files.upload_all()).await.map_err(failed)?;
                Ok(self.status())
            }
            Err(error) => Err(error),
        }
    }

    /// Connects to the core (`true`, as after [`Edge::open`]) or stays offline (`false`). While offline, the edge reads
    /// and writes as if the core could not be reached. If it is online already, `true` ends the pause after a failed attempt.
    pub fn set_online(&self, wanted: bool) {
        if self.online.send_if_modified(|online| std::mem::replace(online, wanted) != wanted) {
            // The reason for the last interruption no longer applies.
            self.link.send_replace(LinkState::default());
            if wanted {
                // The sync loop can miss a short time offline, and would then never say that it is connected.
                self.renewed.send_replace(());
            }
        } else if wanted {
            self.retry.send_modify(|attempts| *attempts += 1);
        }
    }

    /// Replaces the token for the core. A sync that an expired token has paused continues at once.
    ///
    /// # Errors
    /// [`core_client::Error::OtherUser`] if the folder belongs to another user. The old token then stays in use.
    pub fn set_token(&self, token: &str) -> Result<(), core_client::Error> {
        self.exchange.core.set_token(token)?;
        // Otherwise an application would go on setting tokens, and each one would interrupt the hello on a slow line.
        if self.needs_token() {
            self.link.send_replace(LinkState::default());
        }
        self.renewed.send_replace(());
        Ok(())
    }

    /// Whether the sync pauses until [`Edge::set_token`] brings a token that the core accepts.
    #[must_use]
    pub fn needs_token(&self) -> bool {
        self.link.borrow().needs_token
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

    async fn conflict_report(&self, at: Address, consistency: Consistency) -> Answer<ConflictReport> {
        check_is_newest(&consistency)?;
        Self::conflict_report(self, at).await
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
