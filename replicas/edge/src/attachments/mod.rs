//! Attached files at an edge. Each is a *blob* beside the database, and a row in it. [`skerry_api::attachments`] explains the transfer.
//!
//! ```text
//! attached here:  arriving --> unsent <--> sent --+
//! read here:      partial  --> cached ------------+--> evicted, or deleted with its document
//! ```
//!
//! # Invariants
//!
//! - A blob is flushed before its row says that it is complete, and that row is committed before the application gets the name.
//! - Each part is verified when it is read. A missing or damaged one is fetched, so a blob needs no record of its parts.
//! - An unsent file is deleted only if its document is erased, if neither the core nor this edge names it for a day of running
//!   time, or if it is damaged and this edge no longer names it.

mod background;
pub mod blobs;
mod copying;
mod index;
mod limits;
mod local;
mod remote;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use skerry_api::attachments::bodies::AttachmentStatus;
use skerry_api::tasks::Instant;
use skerry_channel::pace::Pace;
use skerry_model::attachment::PART_BYTES;
use skerry_model::env::{Clock, Random};
use skerry_model::{CollectionName, Nonce};
use skerry_store::disk::DiskMonitor;
use tokio::sync::{OnceCell, Semaphore, watch};

use self::blobs::Blobs;
use self::index::{Index, Now};
pub use self::local::EdgeFile;
use crate::core_client::CoreClient;
use crate::keys::attachment::StoredFile;
use crate::owner::Owner;
use crate::replica::Reader;
use crate::sync::Exchange;
use crate::sync_loop::LinkState;

#[derive(Debug, Clone)]
pub struct FileOptions {
    /// `None` for an edge without attachments.
    pub blobs: Option<Arc<dyn Blobs>>,
    pub eager: BTreeSet<CollectionName>,
    pub cache_bytes: u64,
}

impl Default for FileOptions {
    fn default() -> Self {
        Self { blobs: None, eager: BTreeSet::new(), cache_bytes: limits::CACHE_BYTES_DEFAULT }
    }
}

/// What the files need of their edge.
pub(crate) struct Surroundings {
    pub(crate) owner: Owner,
    pub(crate) reader: Reader,
    /// Not that of the sync, which must not leave a node because of a file.
    pub(crate) core: CoreClient,
    pub(crate) exchange: Exchange,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) disk: Arc<DiskMonitor>,
    pub(crate) online: watch::Receiver<bool>,
    pub(crate) link: watch::Receiver<LinkState>,
}

pub(crate) struct Files {
    edge: Surroundings,
    options: FileOptions,
    index: watch::Sender<Index>,
    /// Set once the blobs without a row are deleted.
    is_tidy: OnceCell<()>,
    /// One small and one large file are uploaded at a time.
    uploads: [Semaphore; 2],
    /// Held while the requests for copies are served.
    copying: Semaphore,
    /// The running times of those requests are stored up to this reading of the monotonic clock.
    aged_until_ms: AtomicU64,
    downloads: Pace,
}

impl Files {
    pub(crate) fn start(edge: Surroundings, options: FileOptions, stored: Vec<(Nonce, StoredFile)>) -> Arc<Self> {
        let counted_ms = edge.clock.counted_ms();
        let index = watch::Sender::new(Index::of(stored, counted_ms));
        let files = Arc::new(Self {
            edge,
            options,
            index,
            is_tidy: OnceCell::new(),
            uploads: [1, 1].map(Semaphore::new),
            copying: Semaphore::new(1),
            aged_until_ms: counted_ms.into(),
            downloads: Pace::in_background(PART_BYTES),
        });
        files.edge.owner.spawn(Arc::clone(&files).follow_copy_requests());
        if files.options.blobs.is_some() {
            files.edge.owner.spawn(Arc::clone(&files).run());
        }
        files
    }

    fn now(&self) -> Now {
        Now {
            instant: Instant::now(),
            ms: self.edge.clock.now_ms(),
            counted_ms: self.edge.clock.counted_ms(),
            timeline: self.edge.reader.known().home.map(|home| home.timeline),
        }
    }

    pub(crate) fn status(&self) -> AttachmentStatus {
        let now = self.now();
        self.index.borrow().status(now)
    }

    /// Notified when the status may have changed.
    pub(crate) fn watch(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.index.subscribe()
    }
}
