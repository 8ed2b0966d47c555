//! Starts a node on its data folder: reads or creates its identity, joins or creates the cluster, opens the shards and
//! the node port.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use skerry_api::access::Access;
use skerry_api::guard::Allowed;
use skerry_api::listen::cannot_listen;
use skerry_api::memory::Memory;
use skerry_api::serve::Server;
use skerry_console::CoreOptions;
use skerry_model::causes::with_causes;
use skerry_model::env::{Clock, Random};
use skerry_model::ids::Nonce;
use skerry_model::memory::Share;
use skerry_model::{ClusterId, NodeId, Secret, ShardId, Timeline};
use skerry_runtime::{Plugins, Runtime, RuntimeProfile};
use skerry_store::disk::{DiskMonitor, DiskProbe};
use skerry_store::{LogDb, LogWriter, StateWriter};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::diverged;
use super::duties::{self, Duties};
use super::peers::{HttpServers, PeerServer};
use super::rebuild::Recovery;
use crate::api::{self, Services};
use crate::archive;
use crate::consensus::divergence::Diverged;
use crate::consensus::group;
use crate::consensus::identity::{self, Identities, Identity};
use crate::consensus::limits::ELECTION_TIMEOUT_MAX;
use crate::consensus::log_store::{self, LogStore, OLDER_FOLDERS};
use crate::consensus::network::adapter::Factory;
use crate::consensus::network::hello::{Founding, Welcome};
use crate::consensus::network::peers::{Caller, Peers, ask_to_join};
use crate::consensus::network::server::Handler;
use crate::consensus::network::server::serve;
use crate::consensus::promises::Promises;
use crate::consensus::snapshot::{Fetches, Generations, Receiver, Thresholds};
use crate::consensus::state_machine::{Parts, StateMachine};
use crate::documents::DocumentService;
use crate::documents::sweep::Retention;
use crate::env::executor::{Executor, compute};
use crate::env::network::Network;
use crate::env::uptime::Uptime;
use crate::evaluator::{Evaluator, NodePlugins};
use crate::links::LinkOptions;
use crate::node::grants::Grants;
use crate::node::group::Submission;
use crate::node::{self, Node, Reads, Shard, fitness};
use crate::plugins::audit::AuditOptions;
use crate::server::limits::{CACHE_CONNECTIONS_SHARE, CLUSTER_SIZES, JOIN_PAUSE, PROMISE_PAUSE, STOP_TIMEOUT};
use crate::shard::format::Format;
use crate::shard::live::LiveDocuments;
use crate::shard::raft::NodeAddress;
use crate::telemetry::maintenance::MaintenanceMetrics;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::transactions::TransactionMetrics;

/// The options of a node, and its environment: databases, disk, network, clock, randomness and threads. A simulation
/// replaces the environment.
pub struct Options {
    pub node: NodeId,
    /// The nodes named by the operator, usually including this one.
    pub members: Vec<(NodeId, NodeAddress)>,
    /// Address on which the node port listens. Peers connect to the address in `members`, which may differ.
    pub listen: String,
    /// Whether this node creates the cluster if its folder belongs to none.
    pub bootstrap: bool,
    /// Whether cache nodes may connect. They have all rights without a token.
    pub serves_caches: bool,
    pub links: LinkOptions,
    /// Number of shards of a new cluster.
    pub shards: u16,
    pub thresholds: Thresholds,
    pub reads: Reads,
    pub audit: AuditOptions,
    /// How long old versions and entries of the change feed are kept.
    pub retention: Retention,
    pub log: Arc<dyn LogDb>,
    pub log_writer: Arc<LogWriter>,
    pub state: Arc<StateWriter>,
    pub archive: archive::Options,
    /// The memory for large answers to edges. All nodes of a process can share it.
    pub answers: &'static Memory,
    /// Measures the free disk space of the data folder.
    pub space: Arc<dyn DiskProbe>,
    pub network: Arc<dyn Network>,
    pub clock: Arc<dyn Clock>,
    /// Measures how long this node may read without asking a leader.
    pub uptime: Arc<dyn Uptime>,
    pub random: Arc<dyn Random>,
    /// Runs evaluations.
    pub executor: Arc<dyn Executor>,
    /// Reads pages of documents and batches of the change feed, so that writes do not wait for readers.
    pub readers: Arc<dyn Executor>,
}

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error("cannot use the data folder {path}: {source}")]
    Folder { path: PathBuf, source: std::io::Error },
    #[error("the data folder {path} belongs to an edge: choose another folder for this node")]
    EdgeFolder { path: PathBuf },
    #[error("the data folder {path} belongs to skerry dev: choose another folder for this node")]
    DevFolder { path: PathBuf },
    #[error(transparent)]
    Identity(#[from] identity::Error),
    #[error(transparent)]
    Log(#[from] log_store::Error),
    #[error(transparent)]
    State(#[from] crate::consensus::state_machine::Error),
    #[error(
        "{}: a damaged log cannot be repaired, since this node may have acknowledged the lost entries; replace the \
         node by a new one with an empty data folder, see skerry cluster replace; without other nodes, see skerry recover",
        with_causes(source)
    )]
    LogDamaged { source: skerry_store::Error },
    #[error(
        "the log of shard {shard} ends at entry {last}, but this node has applied entry {applied}: the log was rolled \
         back or damaged, and this node may have acknowledged the lost entries; replace the node by a new one with an \
         empty data folder, see skerry cluster replace; without other nodes, see skerry recover --older-copy"
    )]
    LogShort { shard: ShardId, last: u64, applied: u64 },
    #[error(
        "the state of shard {shard} lacks entries up to {purged}, which its log no longer holds, and there is no other \
         node to copy them from: restore a copy of the whole data folder"
    )]
    StateLost { shard: ShardId, purged: u64 },
    #[error("cannot move the damaged state database {path} aside: {source}")]
    Aside { path: PathBuf, source: std::io::Error },
    #[error(
        "the cluster writes format {format}, but this release reads only up to format {}: start a newer release",
        Format::newest()
    )]
    NewerFormat { format: Format },
    #[error("the data folder of release 0.1.0 was not migrated, and still has all its data: {0}")]
    Migration(crate::consensus::migration::Error),
    #[error(transparent)]
    Runtime(#[from] skerry_runtime::Error),
    #[error("{}", cannot_listen(.address, "--node-addr", .source))]
    Listen { address: String, source: std::io::Error },
    #[error(
        "the data folder belongs to node {found}, but the node was started as {asked}: correct --node-id or --data"
    )]
    OtherNode { found: NodeId, asked: NodeId },
    #[error(transparent)]
    Diverged(#[from] Diverged),
    /// Some shards are recovered, others may not be.
    #[error("a recovery of the data folder was interrupted: run the same skerry recover command again")]
    HalfRecovered,
    /// `--member` or `--shards` has invalid values.
    #[error("{0}")]
    Members(String),
    #[error(
        "the data folder is empty, but the cluster already knows node {node}: a node that lost its data cannot use its \
         old id again, since it may have voted and acknowledged writes; restore the folder, or start a new node with a \
         new id and an empty folder and put it in the place of this one with skerry cluster replace"
    )]
    Emptied { node: NodeId },
    #[error(
        "the data folder belongs to no cluster yet: create one with --bootstrap, or name the nodes of an existing one \
         with --member"
    )]
    Alone,
    #[error("node {peer} refuses this node: {reason}")]
    Refused { peer: NodeId, reason: String },
    #[error("shard {shard} cannot start: {reason}")]
    Raft { shard: ShardId, reason: String },
    #[error("stopped while waiting for the cluster")]
    Stopped,
}

pub struct Running {
    pub services: Services,
    pub(super) metrics: Metrics,
    tasks: JoinSet<()>,
    identities: Identities,
    log: Arc<LogWriter>,
    state: Arc<StateWriter>,
}

/// Starts a node. If its folder belongs to no cluster yet, joins or creates one first, and waits as long as that takes.
///
/// # Errors
/// See [`StartError`].
pub async fn start(options: Options, stop: &CancellationToken) -> Result<Running, StartError> {
    start_with(options, Arc::new(Plugins::new(Runtime::pooled(RuntimeProfile::newest())?)), stop).await
}

/// Like [`start`], with compiled plugins that several nodes of one process can share.
///
/// # Errors
/// See [`StartError`].
pub async fn start_with(
    options: Options,
    plugins: Arc<Plugins>,
    stop: &CancellationToken,
) -> Result<Running, StartError> {
    let (log, state) = (Arc::clone(&options.log_writer), Arc::clone(&options.state));
    let identities = Identities::new(Arc::clone(&options.log), Arc::clone(&log));
    let (identity, is_restart) = own_identity(&options, &identities).await?;
    let identity = match &identity.founding {
        Some(_) => identity,
        None => join_or_found(&options, &identities, identity, stop).await?,
    };
    let founding = identity.founding.clone().expect("the node has founded or joined a cluster");
    let caller = Caller { node: identity.node, folder: identity.folder };
    let (network, clock) = (&options.network, &options.clock);
    let own_address = options.members.iter().find(|(id, _)| *id == options.node).map(|(_, address)| address.clone());
    let run = Nonce::from_bytes(options.random.id());
    let promises = Arc::new(Promises::open(run, own_address.clone(), identities.clone())?);
    let peers = Arc::new(Peers::new(caller, founding, promises, Arc::clone(network), Arc::clone(clock)));
    identity.members.iter().for_each(|(node, address)| peers.learn(*node, address));
    // Addresses from the operator replace those that the folder remembers.
    options.members.iter().for_each(|(node, address)| peers.moved(*node, address));
    let live = Arc::<LiveDocuments>::default();
    let disk = Arc::new(DiskMonitor::new(Arc::clone(&options.space)));
    fitness::look(&*options.executor, &disk).await;
    let opened = tokio::select! {
        biased;
        () = stop.cancelled() => return Err(StartError::Stopped),
        opened = open_shards(&options, &peers, &log, &state, &live, !is_restart) => opened?,
    };
    let (shards, submitted): (Vec<_>, Vec<_>) = opened.into_iter().unzip();
    let formats = shards.iter().map(|shard| shard.state.catalog().format);
    if let Some(format) = formats.into_iter().find(|format| !format.is_readable()) {
        return Err(StartError::NewerFormat { format });
    }
    // Listens only now: until the node is ready, its peers get a refused connection at once instead of waiting.
    let listening = options.network.listen(&options.listen).await;
    let listener = listening.map_err(|source| StartError::Listen { address: options.listen.clone(), source })?;
    let wait = if is_restart { ELECTION_TIMEOUT_MAX } else { Duration::ZERO };
    let plugins = NodePlugins::new(plugins, Arc::clone(&shards[0].state));
    let evaluator = Evaluator::new(Arc::clone(&options.executor), plugins);
    let node = Node::new(node::Parts {
        id: identity.node,
        peers,
        log: Arc::clone(&log),
        shards,
        executor: options.executor,
        readers: options.readers,
        clock: options.clock,
        disk,
        reads: options.reads,
        thresholds: options.thresholds,
        votes_from: Instant::now() + wait,
    });
    let metrics = Metrics::new(node.log_counters());
    let documents = DocumentService::new(node, evaluator, live, options.retention.renewal).retaining(options.retention);
    let random = Arc::clone(&options.random);
    let services = Services::new(documents, options.audit, options.archive, options.links, options.answers, random);
    metrics.include(MaintenanceMetrics(services.node.clone()));
    metrics.include(TransactionMetrics {
        documents: services.documents.clone(),
        transactions: services.transactions.clone(),
    });
    // Cache nodes listen on loopback only.
    let clients = api::dispatcher(&services, &metrics, CoreOptions::default(), Allowed::default(), Access::Open);
    let http = HttpServers {
        are_open: options.serves_caches,
        clients: Server::of_share(clients, CACHE_CONNECTIONS_SHARE),
        copies: Server::of_share(api::caches::routes(services.documents.clone()), CACHE_CONNECTIONS_SHARE),
    };
    let handler = PeerServer::new(services.clone(), options.random, identities.clone(), http)?;
    let mut tasks = JoinSet::new();
    tasks.spawn(serve(listener, Arc::new(handler) as Arc<dyn Handler>));
    for shard in services.node.shards() {
        found_shard(&services.node, &identity, shard).await?;
    }
    let retention = options.retention;
    let duties = Duties { identities: identities.clone(), identity, own_address, submitted, wait, retention };
    duties::begin(&mut tasks, &services, duties);
    Ok(Running { services, metrics, tasks, identities, log, state })
}

impl Running {
    /// Waits for a fatal error, after which the node must stop, and returns its description.
    pub async fn failed(&mut self) -> String {
        let node = self.services.node.clone();
        let tasks = &mut self.tasks;
        let stopped = node.shards().iter().map(|shard| {
            // The vote changes seldom, and its channel closes when the Raft group ends. The metrics change with every record.
            let mut ended = shard.raft.watch_vote_progress();
            Box::pin(async move {
                while ended.changed().await.is_ok() {}
                match &shard.raft.metrics().borrow_watched().running_state {
                    Err(fatal) => format!("shard {} has stopped: {fatal}", shard.id),
                    Ok(()) => format!("shard {} has stopped", shard.id),
                }
            })
        });
        tokio::select! {
            biased;
            error = self.log.failed() => format!("the log database failed: {}", with_causes(&error)),
            panicked = panicked(tasks) => panicked,
            error = self.state.failed() => format!("the state database failed: {}", with_causes(&error)),
            diverged = diverged::wait(&node, &self.identities) => diverged.to_string(),
            (stopped, _, _) = futures::future::select_all(stopped) => stopped,
            shard = outvoted(&node) => format!(
                "most nodes hold other data in shard {shard} than this one: {OLDER_FOLDERS}"
            ),
        }
    }

    /// Stops the background tasks and the shards, then writes the state database to the disk.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
        let shards = self.services.node.shards().iter().map(|shard| shard.raft.shutdown());
        if tokio::time::timeout(STOP_TIMEOUT, futures::future::join_all(shards)).await.is_err() {
            tracing::warn!("a shard did not stop in time; stopping without it");
        }
        if let Err(error) = self.state.flush().await {
            tracing::error!(%error, "the state database was not written to the disk; the next start replays the log");
        }
        // From this format on, the node cannot go back to a release without compression.
        if self.services.node.catalog_shard().state.catalog().format >= Format::LIGHT
            && let Err(error) = self.state.database().allow_compression()
        {
            tracing::warn!(%error, "the state database stays uncompressed");
        }
    }
}

/// Waits until a background task has panicked. The node must stop then, since it cannot work without the task.
async fn panicked(tasks: &mut JoinSet<()>) -> String {
    loop {
        match tasks.join_next().await {
            Some(Err(error)) => return format!("a background task of the node failed, which is a bug: {error}"),
            Some(Ok(())) => {}
            None => std::future::pending().await,
        }
    }
}

/// Returns the identity in the folder, or creates one. Also returns whether the node already was part of a cluster, and
/// so is restarting.
async fn own_identity(options: &Options, identities: &Identities) -> Result<(Identity, bool), StartError> {
    if let Some(identity) = identities.own()? {
        if identity.node != options.node {
            return Err(StartError::OtherNode { found: identity.node, asked: options.node });
        }
        if identity.recovering.is_some() {
            return Err(StartError::HalfRecovered);
        }
        if let Some(founding) = &identity.founding
            && let Some(shard) = identities.diverged(founding.timeline)?
        {
            return Err(Diverged { shard }.into());
        }
        let is_restart = identity.founding.is_some();
        return Ok((identity, is_restart));
    }
    let folder = Nonce::from_bytes(options.random.id());
    let (founding, members) = (None, BTreeMap::new());
    let identity = Identity { node: options.node, folder, founding, members, founder: false, recovering: None };
    // Stored before any peer hears of this folder: after a crash the node must still have the same folder id, or its
    // peers would take the folder for a lost one.
    identities.set_own(&identity).await?;
    Ok((identity, false))
}

async fn join_or_found(
    options: &Options,
    identities: &Identities,
    mut identity: Identity,
    stop: &CancellationToken,
) -> Result<Identity, StartError> {
    check_members(options)?;
    let caller = Caller { node: identity.node, folder: identity.folder };
    let others = || options.members.iter().filter(|(id, _)| *id != options.node);
    if !options.bootstrap && others().next().is_none() {
        return Err(StartError::Alone);
    }
    let mut told = None;
    let mut silent = UnheardPeers::default();
    loop {
        let (mut joined, mut unknown) = (None, false);
        for (peer, address) in others() {
            match ask_to_join(&*options.network, &*options.clock, &caller, *peer, &address.node).await {
                Ok(Welcome::Cluster { known_by_another_folder: true, .. }) => {
                    return Err(StartError::Emptied { node: options.node });
                }
                Ok(Welcome::Cluster { founding, members, .. }) => joined = Some((founding, members)),
                Ok(Welcome::Refused(reason)) => return Err(StartError::Refused { peer: *peer, reason }),
                Ok(Welcome::NotYet) => unknown = true,
                Ok(Welcome::Prove(_) | Welcome::Compare { .. } | Welcome::Come | Welcome::Known(_)) => {}
                Err(error) => silent.say(*peer, &error),
            }
        }
        let founder = joined.is_none() && !unknown && options.bootstrap;
        if let Some((founding, members)) = joined.or_else(|| founder.then(|| found(options))) {
            (identity.founding, identity.members) = (Some(founding), members);
            identity.founder = founder;
            identities.set_own(&identity).await?;
            return Ok(identity);
        }
        if told.replace(unknown) != Some(unknown) {
            match unknown {
                true => tracing::info!(node = %options.node, "waiting to be added: run skerry cluster add"),
                false => tracing::info!(
                    asked = ?others().map(|(_, address)| &address.node).collect::<Vec<_>>(),
                    "waiting for an answer from the cluster: start its node with --bootstrap, or correct --member"
                ),
            }
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return Err(StartError::Stopped),
            () = tokio::time::sleep(JOIN_PAUSE) => {}
        }
    }
}

/// The last error of each peer that did not answer a node without a cluster. A peer that is not running yet is normal;
/// any other error, for example a refused certificate, is logged once.
#[derive(Default)]
struct UnheardPeers(BTreeMap<NodeId, String>);

impl UnheardPeers {
    fn say(&mut self, peer: NodeId, error: &std::io::Error) {
        if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::TimedOut) {
            return tracing::debug!(%peer, %error, "a peer did not answer");
        }
        let reason = error.to_string();
        if self.0.get(&peer) != Some(&reason) {
            tracing::warn!(%peer, reason, "cannot ask a peer about the cluster");
            self.0.insert(peer, reason);
        }
    }
}

fn found(options: &Options) -> (Founding, BTreeMap<NodeId, NodeAddress>) {
    let founding = Founding {
        cluster: ClusterId::from_bytes(options.random.id()),
        timeline: Timeline::from_bytes(options.random.id()),
        shards: options.shards,
        members: options.members.clone(),
        replay_edges: false,
        secret: Some(Secret::new(Nonce::from_bytes(options.random.id()))),
    };
    (founding, options.members.iter().cloned().collect())
}

fn check_members(options: &Options) -> Result<(), StartError> {
    let members = |text: String| Err(StartError::Members(text));
    let count = options.members.len();
    if options.bootstrap && !CLUSTER_SIZES.contains(&count) {
        return members(format!("a new cluster must have 1, 3, 5 or 7 nodes, but --member names {count}"));
    }
    let by_id: BTreeMap<_, _> = options.members.iter().map(|(id, address)| (*id, address)).collect();
    if by_id.len() != count {
        return members("two --member options have the same id".to_owned());
    }
    if !by_id.contains_key(&options.node) {
        return members(format!("--member must also name this node, {}", options.node));
    }
    if !(1..=crate::shard::limits::SHARDS_MAX).contains(&options.shards) {
        return members(format!(
            "--shards is {}, but must be from 1 to {}",
            options.shards,
            crate::shard::limits::SHARDS_MAX
        ));
    }
    Ok(())
}

async fn open_shards(
    options: &Options,
    peers: &Arc<Peers>,
    log: &Arc<LogWriter>,
    state: &Arc<StateWriter>,
    live: &Arc<LiveDocuments>,
    may_campaign: bool,
) -> Result<Vec<(Arc<Shard>, mpsc::Receiver<Submission>)>, StartError> {
    let thresholds = options.thresholds;
    // openraft takes applied entries for durable, but a killed process may have left state that is not synced yet.
    state.flush().await?;
    let of_shard = |share: Share| share.bytes() / usize::from(peers.founding().shards);
    let recent_bytes = of_shard(Share::RecentEntries).min(log_store::RECENT_BYTES_MAX);
    let mut shards = Vec::new();
    for number in 0..peers.founding().shards {
        let shard = ShardId::new(number);
        let raft = |reason: String| StartError::Raft { shard, reason };
        let (database, writer) = (Arc::clone(&options.log), Arc::clone(log));
        let opened =
            compute(&*options.executor, move || LogStore::open_within(shard, database, writer, recent_bytes)).await;
        let mut store: LogStore = opened.ok_or_else(|| raft("opening its log panicked".to_owned()))??;
        let generations = Generations::new(shard, Arc::clone(state), Arc::clone(&options.executor));
        let (mut machine, replica) = StateMachine::open(Parts {
            generations: generations.clone(),
            durable_end: store.durable_end(),
            live: Arc::clone(live),
            chunk_bytes: thresholds.chunk_bytes,
        })?;
        let snapshots = Receiver::new(generations, Arc::clone(&replica));
        let (log, machine_of, receiver) = (&mut store, &mut machine, &snapshots);
        Recovery { node: options.node, shard, log, machine: machine_of, receiver, peers }.run().await?;
        let (log, promised) = (store.reader(), store.reader());
        let cut = Arc::<AtomicU64>::default();
        let promises = Arc::clone(peers);
        let (peers, executor) = (Arc::clone(peers), Arc::clone(&options.executor));
        let grants = Arc::new(Grants::new(Arc::clone(&options.uptime)));
        let factory = Factory { shard, peers, executor, cut: Arc::clone(&cut), lease: Arc::clone(&grants) as _ };
        let group =
            group::start(options.node, factory, store, machine, thresholds, may_campaign).await.map_err(raft)?;
        promises.promises().add(shard, &group, Arc::clone(&replica), promised);
        promises.histories().add(Arc::clone(&replica), log.clone());
        let fetches = Fetches::new(Arc::clone(&replica), thresholds.chunk_bytes, Arc::clone(&options.executor));
        let (shard, submitted) = Shard::new(group, replica, log, cut, snapshots, fetches, grants);
        shards.push((Arc::new(shard.within(of_shard(Share::Proposals))), submitted));
    }
    // The same for the entries that openraft has just applied again from the log.
    state.flush().await?;
    Ok(shards)
}

/// Initializes the Raft group of a new shard with its first members. Only the node that created the cluster does this;
/// after a crash it does it at the next start.
async fn found_shard(node: &Node, identity: &Identity, shard: &Shard) -> Result<(), StartError> {
    let raft = |reason: String| StartError::Raft { shard: shard.id, reason };
    let initialized = shard.raft.is_initialized().await.map_err(|error| raft(error.to_string()))?;
    if !identity.founder || initialized {
        return Ok(());
    }
    let members: BTreeMap<NodeId, NodeAddress> = node.peers().founding().members.iter().cloned().collect();
    shard.raft.initialize(members).await.map_err(|error| raft(error.to_string()))
}

/// Waits until most voters of a shard hold other data than this node, and returns the shard.
async fn outvoted(node: &Node) -> ShardId {
    loop {
        tokio::time::sleep(PROMISE_PAUSE).await;
        let is_outvoted = |shard: &&Arc<Shard>| shard.is_quorum(&node.peers().promises().differing(shard.id));
        if let Some(shard) = node.shards().iter().find(is_outvoted) {
            return shard.id;
        }
    }
}
