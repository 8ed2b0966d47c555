//! The core's side of sync: answers to edges, the change feed and its retention, and documents for Automerge clients.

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
use users::DemotedUsers;
use watchers::Watchers;

use crate::documents::DocumentService;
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
    pipelines: Arc<Pipelines>,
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
            pipelines: Arc::default(),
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
