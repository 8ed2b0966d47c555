//! Merge documents that stay in memory between evaluations, up to a number of bytes. An evaluation takes a document out
//! and puts it back with its new version, so that no two evaluations change the same document.

use std::sync::Arc;

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use quick_cache::{OptionsBuilder, Weighter};
use skerry_model::engine::MergeDocument;
use skerry_model::limits::LIVE_DOCUMENT_OVERHEAD_BYTES;
use skerry_model::memory::Share;
use skerry_model::{CollectionId, DocumentKey, ShardId, VersionId};

use super::DocumentId;
use crate::shard::limits::LIVE_BYTES_MAX;

/// The merge documents in a node's memory, by collection and key. These are unique over all shards.
pub struct LiveDocuments(Cache<DocumentId, CachedDocument, ByBytes>);

#[derive(Clone)]
struct CachedDocument {
    shard: ShardId,
    bytes: u64,
    document: Arc<Mutex<Option<Live>>>,
}

/// A merge document and its version.
pub type Live = (VersionId, Box<dyn MergeDocument>);

/// A document that is too large for the cache displaces most others. Otherwise each write would load its history again.
#[derive(Clone)]
struct ByBytes {
    weight_max: u64,
}

impl Weighter<DocumentId, CachedDocument> for ByBytes {
    fn weight(&self, place: &DocumentId, parked: &CachedDocument) -> u64 {
        (parked.bytes + place.1.as_str().len() as u64 + LIVE_DOCUMENT_OVERHEAD_BYTES).min(self.weight_max)
    }
}

impl Default for LiveDocuments {
    fn default() -> Self {
        const TYPICAL_BYTES: u64 = 16 << 10;
        let bytes = LIVE_BYTES_MAX.min(Share::LiveDocuments.bytes() as u64);
        let expected = usize::try_from(bytes / TYPICAL_BYTES).expect("a few thousand");
        // The cache divides its capacity among its own shards, and a document must fit into one.
        let options = OptionsBuilder::new().shards(1).estimated_items_capacity(expected).weight_capacity(bytes).build();
        let (options, weighter) = (options.expect("both capacities are set"), ByBytes { weight_max: bytes / 4 * 3 });
        Self(Cache::with_options(options, weighter, Default::default(), Default::default()))
    }
}

impl LiveDocuments {
    /// Takes a document out of memory. `None` if it is not there.
    #[must_use]
    pub fn take(&self, collection: CollectionId, key: &DocumentKey) -> Option<Live> {
        let (_, parked) = self.0.remove(&(collection, key.clone()))?;
        parked.document.lock().take()
    }

    /// Keeps a document in memory, with its version.
    pub fn put(
        &self,
        shard: ShardId,
        collection: CollectionId,
        key: DocumentKey,
        version: VersionId,
        document: Box<dyn MergeDocument>,
    ) {
        let bytes = document.memory_bytes() as u64;
        let document = Arc::new(Mutex::new(Some((version, document))));
        self.0.insert((collection, key), CachedDocument { shard, bytes, document });
    }

    /// Removes a shard's documents from memory.
    pub fn forget(&self, shard: ShardId) {
        self.0.retain(|_, parked| parked.shard != shard);
    }

    /// The memory that all documents use together, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.weight()
    }
}
