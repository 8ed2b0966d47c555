//! Opens an edge on a real machine: a data folder, a thread, and HTTP.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use skerry_channel::subscription::Subscription;
use skerry_model::Origin;
use skerry_model::env::{SystemClock, SystemRandom};
use skerry_model::memory::Share;
use skerry_store::disk::{DiskMonitor, DiskProbe, FolderDisk};
use skerry_store::fjall::FjallLog;
use skerry_store::limits::DISK_LOOK_INTERVAL;

use super::{Edge, OpenError, Parts, memory};
use crate::attachments::FileOptions;
use crate::attachments::blobs::Folder;
use crate::builder::EdgeBuilder;
use crate::core_client::CoreClient;
use crate::core_token::CoreToken;
use crate::credential::Signer;
use crate::enrolment::{self, Enrolment};
use crate::owner::{Owner, RunsOn};
use crate::plugins;
use crate::replica::{self, Replica};
use crate::wire::{HttpWire, NativeClient};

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
        let (app, is_online) = (builder.app.clone(), builder.is_online);
        let files = FileOptions {
            blobs: Some(Arc::new(Folder(builder.options.data.join("attachments")))),
            ..builder.files.clone()
        };
        let (looking, selection, memory) = (Arc::clone(&disk), builder.selection.clone(), builder.memory);
        // This reads the database and compiles stored plugins, so it may block.
        let opening = tokio::task::spawn_blocking(move || {
            let parts = parts(builder, Arc::clone(&looking))?;
            looking.look();
            Self::assemble_within(parts, selection, app, files, memory, is_online)
        });
        let edge = opening.await.map_err(|_| OpenError::Stopping)??;
        tokio::spawn(watch_disk(disk, edge.owner.clone()));
        tokio::spawn(memory::limit(edge.owner.clone(), memory));
        Ok(edge)
    }
}

/// Measures the free disk space periodically until the edge stops.
async fn watch_disk(disk: Arc<DiskMonitor>, owner: Owner) {
    let every = async {
        loop {
            tokio::time::sleep(DISK_LOOK_INTERVAL).await;
            let looking = Arc::clone(&disk);
            if owner.blocking(move || looking.look()).await.is_none() {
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
    let EdgeBuilder { options, plugin_backend, cut_damaged_journal, memory, token_file, keeps_name, .. } = builder;
    let EdgeOptions { replica, cores, data, subscription, trust } = options;
    skerry_store::folder::create(&data).map_err(|source| OpenError::Folder { path: data.clone(), source })?;
    if cut_damaged_journal {
        FjallLog::cut_damaged_journal(&data.join("edge"))?;
    }
    check_folder(&data)?;
    let database = Arc::new(FjallLog::open_within(&data.join("edge"), memory.share(Share::Database))?);
    let token = Arc::new(CoreToken::open(&data, trust.token.as_deref(), token_file)?);
    let (stored_name, heard_ms) = replica::stored_name_and_time(Arc::clone(&database) as _)?;
    let wire = Arc::new(HttpWire::new(client(&data, &cores, trust, heard_ms)?.with_token(token)));
    let core = CoreClient::new(Arc::clone(&wire) as _, &cores)?.url();
    let replica = replica::Options {
        replica: stored_name.filter(|_| keeps_name).unwrap_or(replica),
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
fn client(data: &Path, cores: &[String], mut trust: CoreTrust, heard_ms: u64) -> Result<NativeClient, OpenError> {
    trust.authority = trust.authority.or_else(|| Enrolment::authority(data));
    let enrolment = Enrolment::of(data)?.filter(|_| trust.token.is_none());
    let Some((enrolment, accepted)) = enrolment.and_then(|known| Some((known.clone(), known.accepted?))) else {
        return Ok(NativeClient::new(cores, &trust, heard_ms)?);
    };
    let key = enrolment.key().map_err(enrolment::Error::from)?;
    let signer = Signer::new(enrolment.replica, key, accepted.cluster, accepted.receipt);
    Ok(NativeClient::new(cores, &trust, heard_ms.max(enrolment.heard_ms))?.signed_by(signer))
}
