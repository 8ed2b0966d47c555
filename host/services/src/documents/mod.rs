//! Reads and writes documents for clients: requests, one queue of writes for each document, and pages of a collection.

mod batches;
pub(crate) mod blocked;
pub mod changes;
mod compat;
pub mod conflicts;
pub mod copies;
pub(crate) mod erased;
pub(crate) mod held;
pub mod history;
pub(crate) mod latches;
pub mod limits;
pub(crate) mod locks;
pub(crate) mod moment;
mod pages;
mod queues;
mod recent;
#[doc(hidden)]
pub mod refused;
pub mod requests;
mod rewrite;
mod roster;
mod schemas;
pub mod sweep;
mod undelete;
mod worker;
pub(crate) mod write_path;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skerry_channel::authority::Authority;
use skerry_model::engine::{Author, MergeDocument};
use skerry_model::{ClusterId, CollectionId, DocumentKey, Incarnation, Nonce, ShardId, Timeline, VersionId, Writer};
use skerry_store::Batch;

use crate::env::slots::{HeldSlot, Slots};
use crate::evaluate::{Context, RenewalRule};
use crate::evaluator::Evaluator;
use crate::node::{Node, Shard};
use crate::shard::DocumentId;
use crate::shard::format::Format;
use crate::shard::keys::fold::{self, Fold};
use crate::shard::live::{Live, LiveDocuments};
use crate::shard::mistake::Mistake;
use batches::NextBatch;
use latches::ShardLocks;
use queues::Queues;
use recent::RecentReads;
use roster::ContactedEdges;

/// Reads and writes documents for the clients of a node. Cheap to clone.
#[derive(Clone)]
pub struct DocumentService {
    node: Node,
    evaluator: Evaluator,
    core: Author,
    /// The author in a linked cluster. It is another one after each start, because the node may have started on an older copy of its
    /// folder. It would then use the numbers of changes that other clusters have.
    linked_core: Author,
    /// See [`Context::has_current_links`].
    pub(crate) has_current_links: Arc<AtomicBool>,
    queues: Arc<Queues>,
    /// In the order of the shards.
    batches: Arc<[NextBatch]>,
    /// One latch for each document. Its holder has the only proposal for the document in flight.
    slots: Slots<DocumentId>,
    /// In the order of the shards.
    locks: Arc<[Arc<ShardLocks>]>,
    live: Arc<LiveDocuments>,
    recent: Arc<RecentReads>,
    contacted: Arc<ContactedEdges>,
    pub(crate) retention: sweep::Retention,
}

impl DocumentService {
    pub fn new(node: Node, evaluator: Evaluator, live: Arc<LiveDocuments>, renewal: RenewalRule) -> Self {
        let founding = node.peers().founding();
        let core = core_author(founding.cluster, founding.timeline);
        let start = blake3::hash(format!("{} {} {}", founding.timeline, node.id(), node.clock().now_ms()).as_bytes());
        let start = Timeline::from_bytes(*start.as_bytes().first_chunk().expect("a hash has 32 bytes"));
        let linked_core =
            core_author(founding.cluster, if Mistake::RevertsUnnoticed.is_made() { founding.timeline } else { start });
        let (queues, recent) = (Arc::default(), Arc::default());
        let locks = node.shards().iter().map(|_| Arc::default()).collect();
        let batches = node.shards().iter().map(|_| NextBatch::default()).collect();
        Self {
            node,
            evaluator,
            core,
            linked_core,
            has_current_links: Arc::default(),
            queues,
            batches,
            slots: Slots::new(1),
            locks,
            live,
            recent,
            contacted: Arc::default(),
            retention: sweep::Retention { renewal, ..sweep::Retention::default() },
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn retaining(self, retention: sweep::Retention) -> Self {
        Self { retention, ..self }
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Runs the evaluations of this node.
    pub fn evaluator(&self) -> &Evaluator {
        &self.evaluator
    }

    /// The memory that merge documents use together, in bytes.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.live.bytes()
    }

    /// The authority with which a write travels, as far as all nodes know it.
    pub(crate) fn forwarded(&self, authority: Authority) -> Authority {
        match self.node.catalog_shard().state.catalog().format {
            format if format >= Format::CUSTODY => authority,
            format if format >= Format::SELECTORS => authority.without_restore(),
            _ => authority.without_signature(),
        }
    }

    /// The context for an evaluation on a shard's leader.
    pub(crate) fn context(&self, shard: &Shard) -> Context {
        let founding = self.node.peers().founding();
        let catalog = shard.state.catalog();
        let core = if catalog.links_transactions() { &self.linked_core } else { &self.core };
        Context {
            catalog,
            has_current_links: self.has_current_links.load(Ordering::Relaxed),
            cluster: founding.cluster,
            shards: founding.shards,
            timeline: founding.timeline,
            core: core.clone(),
            now_ms: self.node.clock().now_ms(),
            resolvers: Arc::clone(self.evaluator.plugins()) as _,
            health: Arc::clone(self.evaluator.health()),
            renewal: self.retention.renewal,
        }
    }

    /// Waits for the latch of a document. While the caller holds it, nobody else evaluates or changes the document.
    pub(crate) async fn hold(&self, place: DocumentId) -> HeldSlot<DocumentId> {
        self.slots.hold(place).await
    }

    /// Waits for the latches of several documents.
    pub(crate) async fn hold_all(&self, places: &BTreeSet<DocumentId>) -> Vec<HeldSlot<DocumentId>> {
        self.slots.hold_all(places).await
    }

    /// Takes a merge document out of memory, if it is there. The caller must hold the document's latch.
    pub(crate) fn take_live(&self, collection: CollectionId, key: &DocumentKey) -> Option<Live> {
        self.live.take(collection, key)
    }

    /// Keeps a merge document in memory, with its version. The caller must hold the document's latch.
    pub(crate) fn keep_live(
        &self,
        shard: ShardId,
        place: DocumentId,
        version: VersionId,
        document: Box<dyn MergeDocument>,
    ) {
        self.live.put(shard, place.0, place.1, version, document);
    }

    /// Saves a fold on this node, so that the next load of the document is short. Nothing is lost if this fails.
    pub(crate) async fn save_fold(&self, shard: &Shard, (collection, key): &DocumentId, fold: Option<Fold>) {
        let Some(fold) = fold else { return };
        let mut batch = Batch::new();
        batch.put(fold::key(*collection, key), fold::encode(&fold));
        if let Err(error) = shard.state.store().install(batch).await {
            tracing::warn!(%error, %key, "a fold was not saved");
        }
    }
}

/// The core, as the author of changes. It has another actor on each timeline. So a sequence number that is used again
/// after a restore never means a change from before the restore.
fn core_author(cluster: ClusterId, timeline: Timeline) -> Author {
    let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes(*timeline.as_bytes()) };
    let (is_one_name, is_name_kept) = (Mistake::OneCoreName.is_made(), Mistake::CoreNameKept.is_made());
    let cluster = if is_one_name { ClusterId::from_bytes([0; 16]) } else { cluster };
    let timeline = if is_one_name || is_name_kept { Timeline::from_bytes([0; 16]) } else { timeline };
    Author::new(Writer::core(cluster, timeline), &incarnation)
}
