//! A core node as a process: opens the databases, starts the node and serves HTTP until a signal or a fatal error.

mod diverged;
mod duties;
pub mod folder;
pub mod limits;
mod peers;
mod rebuild;
pub mod start;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sd_notify::NotifyState;
use skerry_api::access::Access;
use skerry_api::guard::Allowed;
use skerry_api::listen::{Exposure, HttpOptions, ListenError, Listener};
use skerry_api::memory::ANSWERS;
use skerry_api::metrics::{MemoryMetrics, QueryMetrics, ServerMetrics};
use skerry_api::open_files;
use skerry_api::queries::Queries as _;
use skerry_api::serve::{Capacity, serve};
use skerry_console::CoreOptions;
use skerry_model::NodeId;
use skerry_model::env::{SystemClock, SystemRandom};
use skerry_model::memory::{MemoryBudget, Share};
use skerry_model::request::Address;
use skerry_store::disk::FolderDisk;
use skerry_store::{LogDb, LogWriter, Mode, StateWriter};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::archive;
use crate::archive::encryption::Key;
use crate::archive::limits::ARCHIVE_FINISH_TIMEOUT;
use crate::archive::store::{NodeStores, SystemStores};
use crate::consensus::snapshot::Thresholds;
use crate::documents::sweep::Retention;
use crate::env::executor::Threads;
use crate::env::network::{Network, Tcp};
use crate::env::tls::{Tls, TlsFiles};
use crate::env::uptime::SystemUptime;
use crate::evaluator::limits::EVALUATION_THREADS;
use crate::links::LinkOptions;
use crate::membership::limits::HAND_OVER_TIMEOUT;
use crate::node::Reads;
use crate::plugins::audit::AuditOptions;
use crate::server::limits::{NODE_OVERLAY_BYTES_MAX, READER_THREADS, REQUESTS_FINISHED_WITHIN, STOP_TIMEOUT};
use crate::shard::raft::NodeAddress;
use crate::telemetry::fleet::FleetMetrics;
use folder::{core_folder, make_folder, open_log, open_state};
use start::{Running, StartError};

/// The socket in the data folder through which the operator of the machine can do everything.
const ADMIN_SOCKET: &str = "admin.sock";

/// The options of `skerry serve`.
#[derive(Debug, Clone)]
pub struct ServeOptions {
    pub node: NodeId,
    pub http: HttpOptions,
    /// Address on which other nodes connect: `host:port`.
    pub node_address: String,
    /// Whether only this machine can reach that address.
    pub node_is_local: bool,
    pub data: PathBuf,
    /// Whether this node creates the cluster if its folder belongs to none.
    pub bootstrap: bool,
    /// The nodes named by the operator, always including this one.
    pub members: Vec<(NodeId, NodeAddress)>,
    pub reads: Reads,
    /// Number of shards of a new cluster; `None` for one per eight processor cores, 1 to 8.
    pub shards: Option<u16>,
    /// Followers recompute one of this many versions that a plugin decided.
    pub audit_one_in: u32,
    /// How long old versions and entries of the change feed are kept.
    pub retention: Retention,
    /// Web origins whose pages may call this node, in addition to its own.
    pub origins: Vec<String>,
    /// Certificates of the node port. `None` for plain TCP, which is allowed on loopback only.
    pub tls: Option<TlsFiles>,
    /// How long the node serves as before after it was told to stop, while it already says that it is not ready.
    pub drain: Duration,
    /// Encrypts the archive. All nodes must have the same key, or none.
    pub archive_key: Option<Arc<Key>>,
    /// The document whose conflict the console explains to a newcomer. Only `skerry dev` has one.
    pub example: Option<Address>,
}

impl ServeOptions {
    /// The addresses at which others reach this node.
    #[must_use]
    pub fn own_address(&self) -> Option<&NodeAddress> {
        self.members.iter().find(|(id, _)| *id == self.node).map(|(_, address)| address)
    }

    /// The `host:port` at which nodes on other machines reach this one. `None` if the node port is on loopback.
    fn remote_node_address(&self) -> Option<String> {
        self.own_address().filter(|_| !self.node_is_local).map(|own| own.node.clone())
    }

    fn console(&self) -> CoreOptions {
        let serves_http = |tls: &&TlsFiles| self.http.exposure == Exposure::Secured(tls.own.clone());
        let authority = self.tls.as_ref().filter(serves_http).map(|tls| tls.authority.clone());
        CoreOptions { example: self.example.clone(), authority }
    }

    /// The only node of its cluster, on loopback, with the default of every other option.
    #[must_use]
    pub fn of_one(data: PathBuf, http: SocketAddr, node_address: SocketAddr) -> Self {
        let node = NodeId::new(1);
        let address = NodeAddress { node: node_address.to_string(), http: format!("http://{http}") };
        Self {
            node,
            http: HttpOptions::local(http),
            node_address: node_address.to_string(),
            node_is_local: node_address.ip().is_loopback(),
            data,
            bootstrap: false,
            members: vec![(node, address)],
            reads: Reads::default(),
            shards: None,
            audit_one_in: AuditOptions::default().one_in,
            retention: Retention::default(),
            origins: Vec::new(),
            tls: None,
            drain: Duration::ZERO,
            archive_key: None,
            example: None,
        }
    }
}

/// Why a node did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the node port {0} is not on loopback, so it needs --node-ca, --node-cert and --node-key: create the files \
         with skerry cluster cert"
    )]
    NodePortWithoutTls(String),
    #[error(transparent)]
    Tls(#[from] skerry_tls::Error),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A fatal error of the running node.
    #[error("the node stopped: {0}")]
    Failed(String),
    #[error("the HTTP server failed: {0}")]
    Http(#[source] std::io::Error),
}

/// Checks whether a node could start with these options, without starting anything. It opens no database and takes no
/// port, because the node may be running with its old options.
///
/// # Errors
/// See [`Error`].
pub fn check(options: &ServeOptions) -> Result<(), Error> {
    if !options.node_is_local && options.tls.is_none() {
        return Err(Error::NodePortWithoutTls(options.node_address.clone()));
    }
    check_folder(&options.data)?;
    if let Some(files) = &options.tls {
        files.check(options.remote_node_address().as_deref())?;
    }
    options.http.check()?;
    if !options.bootstrap && options.members.len() == 1 && !options.data.join("log").exists() {
        return Err(StartError::Alone.into());
    }
    Ok(())
}

/// Runs a node until `stop` is cancelled or the node fails. Calls `ready` once the node serves requests.
///
/// # Errors
/// See [`Error`].
pub async fn run(options: ServeOptions, stop: CancellationToken, ready: impl FnOnce()) -> Result<(), Error> {
    check(&options)?;
    open_files::raise();
    let listener = Listener::open(&options.http).await?;
    let tls = options.tls.as_ref().map(|files| Tls::load(files, options.remote_node_address())).transpose()?;
    let certificates = tls.iter().map(Tls::expiries).chain(listener.expiries()).collect();
    let network: Arc<dyn Network> = match tls {
        Some(tls) => Arc::new(tls),
        None => Arc::new(Tcp),
    };
    let mut running = start(node_options(&options, network)?, &listener, &stop).await?;
    let services = running.services.clone();
    running.metrics.include(ServerMetrics { certificates });
    running.metrics.include(FleetMetrics(services.sync.clone()));
    running.metrics.include(MemoryMetrics(MemoryBudget::of_process()));
    running.metrics.include(QueryMetrics(services.queries.live_queries().clone()));
    let router = |access| {
        crate::api::dispatcher(
            &services,
            &running.metrics,
            options.console(),
            Allowed::new([], options.origins.clone()),
            access,
        )
    };
    let (open, guarded) = (router(Access::Open), router(options.http.access(Arc::new(services.access.clone()))));
    tracing::info!(node = %options.node, http = %options.http.address, edges_limit = Capacity::of_process().edges, "serving");
    ready();
    tell_systemd(&[NotifyState::Ready]);
    let failed = {
        let ends = services.node.ending().clone();
        // Without the socket, everything else still works.
        let socket = Listener::unix(&options.data.join(ADMIN_SOCKET));
        let socket = socket.inspect_err(|error| tracing::warn!(%error, "commands cannot use the admin socket")).ok();
        let socket = futures::future::OptionFuture::from(
            socket.map(|socket| serve(socket, open, ends.clone().cancelled_owned())),
        );
        let mut server = Box::pin(async { tokio::join!(serve(listener, guarded, ends.cancelled_owned()), socket) });
        let told = async {
            stop.cancelled().await;
            let needed =
                options.drain + ARCHIVE_FINISH_TIMEOUT + REQUESTS_FINISHED_WITHIN + STOP_TIMEOUT + HAND_OVER_TIMEOUT;
            tell_systemd(&[NotifyState::Stopping, NotifyState::ExtendTimeoutUsec(micros(needed))]);
            services.node.leave();
            tokio::time::sleep(options.drain).await;
            services.archive.finish_before_stop().await;
            services.membership.hand_over_all().await;
            services.node.leave_grants().await;
            services.node.ending().cancel();
        };
        tokio::select! {
            biased;
            () = told => {
                if timeout(REQUESTS_FINISHED_WITHIN, server).await.is_err() {
                    tracing::warn!("some requests were not answered before the node stopped");
                }
                // Another node may have handed over a shard meanwhile.
                services.membership.hand_over_all().await;
                services.node.leave_grants().await;
                None
            }
            reason = running.failed() => Some(Error::Failed(reason)),
            _ = &mut server => None,
        }
    };
    stop_running(running).await;
    failed.map_or(Ok(()), Err)
}

/// Tells systemd about the state of the node, if systemd has started it with `Type=notify`.
fn tell_systemd(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "systemd was not told about the state of this node");
    }
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

async fn start(options: start::Options, listener: &Listener, stop: &CancellationToken) -> Result<Running, Error> {
    let _starting = answer_while_starting(listener)?;
    folder::migrate(&options, stop).await?;
    Ok(start::start(options, stop).await?)
}

/// Answers HTTP requests with the problem that the node is not ready, until the result is dropped.
pub(crate) fn answer_while_starting(listener: &Listener) -> Result<DropGuard, Error> {
    let meanwhile = listener.try_clone().map_err(Error::Http)?;
    let started = CancellationToken::new();
    let ends = started.clone();
    // On its own task, so that a client that never finishes its request cannot delay the node's start.
    tokio::spawn(serve(meanwhile, crate::api::waiting_router(), ends.cancelled_owned()));
    Ok(started.drop_guard())
}

async fn stop_running(running: Running) {
    running.stop().await;
    tracing::info!("stopped");
}

/// Whether a data folder is new or that of a core node.
fn check_folder(data: &Path) -> Result<(), StartError> {
    if data.join("edge").exists() {
        return Err(StartError::EdgeFolder { path: data.to_owned() });
    }
    if data.join(core_folder(NodeId::new(1))).exists() {
        return Err(StartError::DevFolder { path: data.to_owned() });
    }
    skerry_store::folder::check(data).map_err(|source| StartError::Folder { path: data.to_owned(), source })
}

fn node_options(options: &ServeOptions, network: Arc<dyn Network>) -> Result<start::Options, StartError> {
    let folder = |name: &str| make_folder(&options.data.join(name));
    let stores = NodeStores { system: SystemStores { key: options.archive_key.clone() }, data: options.data.clone() };
    let log: Arc<dyn LogDb> = Arc::new(open_log(&folder("log")?)?);
    let state = open_state(&folder("state")?)?;
    let overlay_bytes = Share::Overlay.bytes().min(NODE_OVERLAY_BYTES_MAX);
    Ok(start::Options {
        node: options.node,
        members: options.members.clone(),
        listen: options.node_address.clone(),
        bootstrap: options.bootstrap,
        serves_caches: options.tls.is_some() || options.http.exposure == Exposure::Local,
        links: LinkOptions {
            authority: options.tls.as_ref().map(|tls| tls.authority.clone()),
            ..LinkOptions::default()
        },
        shards: options.shards.unwrap_or_else(default_shards),
        thresholds: Thresholds::default(),
        reads: options.reads,
        audit: AuditOptions { one_in: options.audit_one_in, inputs: Some(options.data.join("divergence")) },
        retention: options.retention,
        log_writer: Arc::new(LogWriter::start_within(Arc::clone(&log), Mode::Thread, Share::LogQueue.bytes())?),
        log,
        state: Arc::new(StateWriter::start_within(Arc::new(state), Mode::Thread, overlay_bytes)?),
        archive: archive::Options { stores: Arc::new(stores), ..archive::Options::default() },
        answers: &ANSWERS,
        space: Arc::new(FolderDisk::new(options.data.clone())),
        network,
        clock: Arc::new(SystemClock),
        uptime: Arc::new(SystemUptime),
        random: Arc::new(SystemRandom),
        executor: Arc::new(Threads::new(EVALUATION_THREADS)),
        readers: Arc::new(Threads::new(READER_THREADS)),
    })
}

/// One shard per eight processor cores, 1 to 8.
fn default_shards() -> u16 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u16::try_from((cores / 8).clamp(1, 8)).expect("at most 8")
}
