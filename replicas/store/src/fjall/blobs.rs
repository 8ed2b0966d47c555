//! Makes the names of blob files durable. fjall syncs a new blob file, but not its folder (see fsync(2)). After a power cut, the
//! tree could then list a file that does not exist, and would not open. So the folder is synced before the tree lists the file.

use std::collections::BTreeMap;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use ::fjall::Keyspace;
use ::fjall::compaction::filter::{CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor};
use parking_lot::Mutex;

use crate::folder;

fn folder_of(keyspace: &Keyspace) -> Option<PathBuf> {
    keyspace.is_kv_separated().then(|| keyspace.path().join("blobs"))
}

pub(super) fn sync_names(keyspace: &Keyspace) -> io::Result<()> {
    folder_of(keyspace).map_or(Ok(()), |blobs| folder::sync(&blobs))
}

/// The folders that compactions must sync, by the name of their keyspace. Clones share them.
#[derive(Clone, Default)]
pub(super) struct BlobFolders(Arc<AssertUnwindSafe<Mutex<BTreeMap<String, PathBuf>>>>);

impl BlobFolders {
    pub(super) fn add(&self, keyspace: &Keyspace) {
        self.0.lock().extend(folder_of(keyspace).map(|blobs| (keyspace.name().to_string(), blobs)));
    }

    pub(super) fn remove(&self, keyspace: &str) {
        self.0.lock().remove(keyspace);
    }

    /// Adds the sync to the compaction filters of a keyspace. The end of a filter is the only call between the last new file of a
    /// compaction and the new version of the tree.
    pub(super) fn syncing(&self, keyspace: &str, filters: Arc<dyn Factory>) -> Arc<dyn Factory> {
        Arc::new(SyncingFactory { folders: self.clone(), keyspace: keyspace.to_owned(), filters })
    }
}

struct SyncingFactory {
    folders: BlobFolders,
    keyspace: String,
    filters: Arc<dyn Factory>,
}

impl Factory for SyncingFactory {
    fn name(&self) -> &str {
        self.filters.name()
    }

    fn make_filter(&self, context: &Context) -> Box<dyn CompactionFilter> {
        let filter = self.filters.make_filter(context);
        let blobs = self.folders.0.lock().get(&self.keyspace).cloned();
        match blobs {
            Some(blobs) => Box::new(SyncingFilter { filter, blobs }),
            None => filter,
        }
    }
}

struct SyncingFilter {
    filter: Box<dyn CompactionFilter>,
    blobs: PathBuf,
}

impl CompactionFilter for SyncingFilter {
    fn filter_item(&mut self, item: ItemAccessor<'_>, context: &Context) -> CompactionFilterResult {
        self.filter.filter_item(item, context)
    }

    fn finish(self: Box<Self>) {
        self.filter.finish();
        // fjall takes no error here.
        if let Err(error) = folder::sync(&self.blobs) {
            tracing::error!(%error, folder = %self.blobs.display(), "new blob files may not survive a power cut");
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use bytes::Bytes;

    use super::*;
    use crate::fjall::tests::noise;
    use crate::fjall::{FjallRaftLog, FjallState};
    use crate::{Batch, Durability, LogDb as _, Row, StateDb as _};

    /// The files that were in a folder of blobs when it was synced.
    static DURABLE: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

    fn files_in(folder: &Path) -> BTreeSet<PathBuf> {
        fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path()).collect()
    }

    pub(crate) fn note_sync(folder: &Path) {
        if folder.ends_with("blobs") {
            DURABLE.lock().extend(files_in(folder));
        }
    }

    /// All blob files have durable names, and some are not in `earlier`.
    #[track_caller]
    fn check_new_files(database: &Path, earlier: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        let keyspaces = files_in(&database.canonicalize().unwrap().join("keyspaces"));
        let files: BTreeSet<_> = keyspaces.iter().flat_map(|keyspace| files_in(&keyspace.join("blobs"))).collect();
        let unsynced: Vec<_> = files.difference(&DURABLE.lock()).cloned().collect();
        assert!(unsynced.is_empty() && !files.is_subset(earlier), "{unsynced:?} of {files:?}");
        files
    }

    fn row(number: u16) -> Row {
        (Bytes::copy_from_slice(&number.to_be_bytes()), noise(number.into(), 64 << 10))
    }

    #[test]
    fn the_log_syncs_the_names_of_flushed_files() {
        let folder = tempfile::tempdir().unwrap();
        let log = FjallRaftLog::open_within(&folder.path().canonicalize().unwrap(), 1 << 20).unwrap();
        for (key, value) in (0..20).map(row) {
            let mut batch = Batch::new();
            batch.put(key, value);
            log.commit(batch, Durability::Synced).unwrap();
        }
        drop(log);
        check_new_files(folder.path(), &BTreeSet::new());
    }

    #[test]
    fn the_state_syncs_the_names_of_ingested_and_compacted_files() {
        let folder = tempfile::tempdir().unwrap();
        let state = FjallState::open(&folder.path().canonicalize().unwrap()).unwrap();
        let shard = state.keyspace("shard").unwrap();
        shard.ingest((0..40).map(row).collect()).unwrap();
        let ingested = check_new_files(folder.path(), &BTreeSet::new());

        let mut batch = Batch::new();
        (0..30).map(row).for_each(|(key, _)| batch.delete(key));
        shard.commit(batch).unwrap();
        let keyspace = Arc::clone(&state.keyspaces.lock()["shard"]);
        let _no_worker = keyspace.compaction.lock();
        // The first pass only finds the deleted blobs.
        for _ in 0..2 {
            lsm_tree::AbstractTree::major_compact(keyspace.tree(), u64::MAX, lsm_tree::SeqNo::MAX).unwrap();
        }
        check_new_files(folder.path(), &ingested);
    }
}
