//! The core's side of sync: answers to edges, the change feed and its retention, and documents for Automerge clients.

pub mod automerge;
mod contacts;
mod control;
pub(crate) mod cut;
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
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use skerry_api::memory::Memory;
use skerry_model::{ShardId, VersionId};
use tokio::sync::Semaphore;

use contacts::Contacts;
use pipeline::Pipelines;
use users::DemotedUsers;
use watchers::Watchers;

use crate::documents::DocumentService;
use crate::node::Node;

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
    /// For each shard, a log index and a position. At that index, the feed had no complete entry after that position.
    feed_ends: Arc<Mutex<BTreeMap<ShardId, (u64, VersionId)>>>,
    /// One pull at a time takes idle shards to a cut. The others then find it reached.
    cutting: Arc<Semaphore>,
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
            feed_ends: Arc::default(),
            cutting: Arc::new(Semaphore::new(1)),
        }
    }
}
