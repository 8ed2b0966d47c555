//! Merge documents that stay in memory between evaluations, up to a number of bytes. An evaluation takes a document out
//! and puts it back with its new version, so that no two evaluations change the same document.

use std::sync::Arc;

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use skerry_model::engine::MergeDocument;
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

#[derive(Clone)]
struct ByBytes;

impl Weighter<DocumentId, CachedDocument> for ByBytes {
    fn weight(&self, place: &DocumentId, parked: &CachedDocument) -> u64 {
        parked.bytes + place.1.as_str().len() as u64 + 64
    }
}

impl Default for LiveDocuments {
    fn default() -> Self {
        const TYPICAL_BYTES: u64 = 16 << 10;
        let expected = usize::try_from(LIVE_BYTES_MAX / TYPICAL_BYTES).expect("a few thousand");
        Self(Cache::with_weighter(expected, LIVE_BYTES_MAX, ByBytes))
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
