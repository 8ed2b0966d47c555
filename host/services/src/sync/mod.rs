//! The core's side of sync: answers to edges, the change feed and its retention, and documents for Automerge clients.
//!
//! # A delivery to many edges
//!
//! 1. Each request takes a seat, and its work waits for a turn (`admission.rs`). The rows about its edge come from a cache
//!    (`replicas/store/src/state_writer/hot.rs`).
//! 2. While a pull waits, its connection hibernates without hyper's buffers (`replicas/api/src/serve/hibernation.rs`). The future of the
//!    pull is then most of the edge's memory, so it boxes every large step.
//! 3. A write wakes the pulls that it concerns (`watchers.rs`). Equal pulls share one read and one frame (`fan_out.rs`). A small
//!    subscription finds its entries in a long backlog through its heads (`narrowed.rs`).
//! 4. The answer says whether the node is crowded or full, and the edge chooses its next node (`replicas/edge/src/placement.rs`).
//!
//! A delivery is the response to a long poll, and not an event in a stream. So released edges share deliveries too, and a slow edge needs
//! no queue at the node.
//!
//! A transient edge is recognized by its name (`Origin::is_transient`), because the writers of a document are only names. Its watermarks
//! never expire: they recognize the repeated changes of a browser that returns after all.

mod admission;
pub mod automerge;
mod compat;
mod contacts;
mod control;
pub(crate) mod cut;
mod fan_out;
pub mod feed;
pub mod frames;
mod inquiry;
mod joint;
pub mod limits;
pub(crate) mod link_requests;
mod lookup;
#[doc(hidden)]
pub mod moment;
mod moves;
mod narrowed;
mod pipeline;
mod pull;
mod push;
pub(crate) mod read_ahead;
mod refused;
pub(crate) mod reissue;
pub mod retention;
mod selected;
mod service;
mod shared_frames;
mod users;
mod watchers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use skerry_api::memory::Memory;
use skerry_model::{ShardId, VersionId};
use tokio::sync::{OnceCell, Semaphore};

use admission::AdmissionControl;
use contacts::Contacts;
use fan_out::SharedReads;
#[doc(hidden)]
pub use fan_out::{EncodedAnswer, Reply};
use pipeline::Pipelines;
use push::ChainId;
use shared_frames::FramePools;
#[doc(hidden)]
pub use shared_frames::SharedFrames;
use users::DemotedUsers;
use watchers::Watchers;

use crate::documents::DocumentService;
use crate::env::slots::Slots;
use crate::node::Node;

/// A log index, and where the feed ended then. The first pull reads that for all.
type FeedEnd = (u64, Arc<OnceCell<VersionId>>);

/// Answers edges and Automerge clients. Cheap to clone.
#[derive(Clone)]
pub struct SyncService {
    node: Node,
    documents: DocumentService,
    /// Number of pulls so far. It decides with which shard the next pull begins.
    pulls: Arc<AtomicUsize>,
    /// The budget for large answers.
    answers: &'static Memory,
    contacts: Arc<Contacts>,
    demoted: Arc<DemotedUsers>,
    frames: Arc<FramePools>,
    pipelines: Arc<Pipelines>,
    /// Only the holder of a latch compares a batch with the watermark of that chain, or proposes a new watermark.
    chain_latches: Slots<ChainId>,
    watchers: Arc<Watchers>,
    admission: Arc<AdmissionControl>,
    shared: Arc<SharedReads>,
    feed_ends: Arc<Mutex<BTreeMap<ShardId, FeedEnd>>>,
    /// One pull at a time takes idle shards to a cut. The others then find it reached.
    cutting: Arc<Semaphore>,
}

#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct SyncLoad {
    /// About the number of requests in progress.
    pub seats: usize,
    /// How often the feeds were read for edges, and how often the result was encoded.
    pub reads: u64,
    pub encodings: u64,
}

impl SyncService {
    pub fn new(node: Node, documents: DocumentService, answers: &'static Memory) -> Self {
        Self {
            node,
            documents,
            pulls: Arc::default(),
            answers,
            contacts: Arc::default(),
            demoted: Arc::default(),
            frames: Arc::default(),
            pipelines: Arc::default(),
            chain_latches: Slots::new(1),
            watchers: Arc::default(),
            admission: Arc::default(),
            shared: Arc::default(),
            feed_ends: Arc::default(),
            cutting: Arc::new(Semaphore::new(1)),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn load(&self) -> SyncLoad {
        let [reads, encodings] =
            [&self.shared.reads, &self.shared.encodings].map(|count| count.load(Ordering::Relaxed));
        SyncLoad { seats: self.admission.seats(), reads, encodings }
    }
}
