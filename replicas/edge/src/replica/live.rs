//! A cache of merge documents as readers see them: the published state with the pending changes. It only saves loading
//! documents. Every answer is the same without it.

use std::collections::BTreeSet;

use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use skerry_model::engine::MergeDocument;
use skerry_model::limits::LIVE_DOCUMENT_OVERHEAD_BYTES;

use super::Replica;
use crate::keys::DocumentId;
use crate::limits;

pub(crate) struct LiveDocuments {
    cache: Cache<DocumentId, Live, ByMemory>,
    /// Whether a document was kept since the last [`Replica::drop_unused_documents`].
    is_used: bool,
}

struct Live {
    document: Box<dyn MergeDocument>,
    memory_bytes: u64,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<DocumentId, Live> for ByMemory {
    fn weight(&self, _place: &DocumentId, live: &Live) -> u64 {
        live.memory_bytes
    }
}

impl Replica {
    /// Sets the size of the cache of merge documents, in bytes, until the replica is opened again.
    pub fn limit_live_documents(&mut self, bytes: u64) {
        self.live.cache.set_capacity(bytes);
    }

    /// Empties that cache if no document was put into it since the last call.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn drop_unused_documents(&mut self) {
        if !std::mem::take(&mut self.live.is_used) {
            self.live.clear();
        }
    }
}

impl LiveDocuments {
    pub(crate) fn new() -> Self {
        let cache = Cache::with_weighter(limits::LIVE_DOCUMENTS_BYTES_MAX, ByMemory);
        Self { cache, is_used: false }
    }

    pub(crate) fn copy_for(&self, places: &BTreeSet<DocumentId>) -> Self {
        let cache = Cache::with_weighter(self.cache.capacity(), ByMemory);
        let mut copy = Self { cache, is_used: false };
        for place in places {
            if let Some(Live { document, .. }) = self.cache.get(place) {
                copy.keep(
                    place.clone(),
                    document.json().map_or_else(|| document.scratch(), |json| Box::new(json.detached())),
                );
            }
        }
        copy
    }

    /// A copy of the document, to evaluate a write on.
    pub(crate) fn scratch(&self, place: &DocumentId) -> Option<Box<dyn MergeDocument>> {
        self.cache.get(place).map(|live| live.document.scratch())
    }

    pub(crate) fn keep(&mut self, place: DocumentId, document: Box<dyn MergeDocument>) {
        self.is_used = true;
        self.insert(place, document);
    }

    fn insert(&mut self, place: DocumentId, document: Box<dyn MergeDocument>) {
        let memory_bytes = document.memory_bytes() as u64 + LIVE_DOCUMENT_OVERHEAD_BYTES;
        // Two documents of any size fit. Otherwise each write of a large one would load its history again.
        let memory_bytes = memory_bytes.min(self.cache.capacity() / 5 * 2).max(1);
        self.cache.insert(place, Live { document, memory_bytes });
    }

    /// Updates a document if it is in the cache. The writes of others alone do not keep it there.
    pub(crate) fn refresh(&mut self, place: &DocumentId, document: Box<dyn MergeDocument>) {
        if self.cache.contains_key(place) {
            self.insert(place.clone(), document);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.cache.clear();
    }

    pub(crate) fn forget(&mut self, place: &DocumentId) {
        self.cache.remove(place);
    }
}
