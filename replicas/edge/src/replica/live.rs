//! A cache of merge documents as readers see them: the published state with the pending changes. It only saves loading
//! documents. Every answer is the same without it.

use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use skerry_model::engine::MergeDocument;

use super::Replica;
use crate::keys::DocumentId;
use crate::limits;

pub(crate) struct LiveDocuments(Cache<DocumentId, Live, ByMemory>);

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
        self.live.0.set_capacity(bytes);
    }
}

impl LiveDocuments {
    pub(crate) fn new() -> Self {
        Self(Cache::with_weighter(limits::LIVE_DOCUMENTS_ESTIMATE, limits::LIVE_DOCUMENTS_BYTES_MAX, ByMemory))
    }

    /// A copy of the document, to evaluate a write on.
    pub(crate) fn scratch(&self, place: &DocumentId) -> Option<Box<dyn MergeDocument>> {
        self.0.get(place).map(|live| live.document.scratch())
    }

    pub(crate) fn keep(&mut self, place: DocumentId, document: Box<dyn MergeDocument>) {
        let memory_bytes = u64::try_from(document.memory_bytes()).unwrap_or(u64::MAX).max(1);
        self.0.insert(place, Live { document, memory_bytes });
    }

    /// Updates a document if it is in the cache.
    pub(crate) fn refresh(&mut self, place: &DocumentId, document: Box<dyn MergeDocument>) {
        if self.0.contains_key(place) {
            self.keep(place.clone(), document);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn forget(&mut self, place: &DocumentId) {
        self.0.remove(place);
    }
}
