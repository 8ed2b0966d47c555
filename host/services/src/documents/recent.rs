//! Documents that clients have read lately, as answers. So a document that is read often needs no rows.

use std::sync::Arc;

use quick_cache::Weighter;
use quick_cache::sync::Cache;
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
pub(super) struct RecentReads(Cache<DocumentState, Arc<Read>, ByBytes>);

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
        Self(Cache::with_weighter(expected, bytes, ByBytes))
    }
}

impl RecentReads {
    pub(super) fn get(&self, state: &DocumentState) -> Option<Read> {
        self.0.get(state).map(|read| (*read).clone())
    }

    pub(super) fn insert(&self, state: DocumentState, read: &Read) {
        self.0.insert(state, Arc::new(read.clone()));
    }
}
