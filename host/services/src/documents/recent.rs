//! Documents that clients have read lately, as answers. So a document that is read often needs no rows.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quick_cache::sync::Cache;
use quick_cache::{DefaultHashBuilder, Weighter};
use skerry_model::memory::Share;
use skerry_model::request::Read;
use skerry_model::{CatalogVersion, CollectionId, DocumentKey};

use crate::documents::limits::RECENT_READS_BYTES_MAX;

/// Names one state of a document. After a change of the document or the catalog it has another name, so that an outdated
/// answer is not found any more.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct DocumentState {
    pub(super) collection: CollectionId,
    pub(super) key: DocumentKey,
    /// How often documents of its slot have changed. Must be taken before the rows are read.
    pub(super) changes: u32,
    pub(super) catalog: CatalogVersion,
}

/// The answers in a node's memory.
pub(super) struct RecentReads {
    answers: Cache<DocumentState, Arc<Read>, ByBytes>,
    /// Hashes of the documents that were missed lately (the doorkeeper of TinyLFU, Einziger et al. 2017).
    missed: Box<[AtomicU64]>,
    hasher: DefaultHashBuilder,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<DocumentState, Arc<Read>> for ByBytes {
    fn weight(&self, state: &DocumentState, read: &Arc<Read>) -> u64 {
        const OVERHEAD: usize = 512;
        (state.key.as_str().len() + read.view.bytes().len() + OVERHEAD) as u64
    }
}

impl Default for RecentReads {
    fn default() -> Self {
        const TYPICAL_BYTES: u64 = 1 << 10;
        let bytes = RECENT_READS_BYTES_MAX.min(Share::RecentReads.bytes() as u64);
        let expected = usize::try_from(bytes / TYPICAL_BYTES).expect("some thousands");
        let missed = (0..=expected).map(|_| AtomicU64::new(0)).collect();
        Self { answers: Cache::with_weighter(expected, bytes, ByBytes), missed, hasher: DefaultHashBuilder::default() }
    }
}

impl RecentReads {
    pub(super) fn get(&self, state: &DocumentState) -> Option<Read> {
        self.answers.get(state).map(|read| (*read).clone())
    }

    /// Once half full, the cache takes a document only at its second miss. Otherwise random reads of many documents would each copy and
    /// evict an answer.
    pub(super) fn insert(&self, state: DocumentState, read: &Read) {
        let hash = self.hasher.hash_one((state.collection, &state.key));
        let at = usize::try_from(hash % self.missed.len() as u64).expect("it is below the length");
        let has_room = || self.answers.weight() < self.answers.capacity() / 2;
        if self.missed[at].swap(hash, Ordering::Relaxed) == hash || has_room() {
            self.answers.insert(state, Arc::new(read.clone()));
        }
    }
}
