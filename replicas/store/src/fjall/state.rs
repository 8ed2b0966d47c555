//! The state database: a keyspace for each shard. It uses neither fjall's journal nor its memtables, because the Raft log
//! and the overlay already hold the new rows. Each commit becomes a synced table, so commits should be large.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Instant;

use ::fjall::Database;
use bytes::Bytes;
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, ValueType};
use parking_lot::Mutex;

use super::blobs::{self, BlobFolders};
use super::keyspace::FjallKeyspace;
use super::open_without_workers;
use super::options::{self, Compression};
use super::repair::{self, OnDamage};
use super::workers::{Stop, Workers};
use crate::range::first_out_of_order;
use crate::{Batch, Direction, Error, KeyRange, Keyspace, Limit, OrderedStore, Row, StateDb, folder, limits};

/// An empty file. It says that no release without compression needs to open the database.
const COMPRESSED: &str = "compressed";

pub struct FjallState {
    path: PathBuf,
    database: Database,
    compression: Compression,
    blobs: BlobFolders,
    pub(super) keyspaces: Arc<Mutex<BTreeMap<String, Arc<FjallKeyspace>>>>,
    workers: Arc<Workers>,
}

impl FjallState {
    /// Like [`Self::open_within`], with [`limits::STATE_MEMORY_BYTES`].
    ///
    /// # Errors
    /// As [`Self::open_within`].
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::open_within(path, limits::STATE_MEMORY_BYTES)
    }

    /// Opens the database in `path`, and creates it if it does not exist. Holds the folder's lock until the database
    /// and all its keyspaces are dropped. All keyspaces share one cache of `memory_bytes` for rows, filters and indexes.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process still holds the folder after 300 ms. [`Error::Open`] if the files cannot be
    /// read: the node then rebuilds the state from a peer.
    pub fn open_within(path: &Path, memory_bytes: usize) -> Result<Self, Error> {
        repair::repair(path, OnDamage::Replay)?;
        let is_new = !path.join("version").exists();
        let is_compressed = is_new || path.join(COMPRESSED).exists();
        let compression = if is_compressed { Compression::LargeLevels } else { Compression::Off };
        let (stop, blobs) = (Stop::default(), BlobFolders::default());
        let database =
            open_without_workers(path, compression, memory_bytes, limits::STATE_FILES_CACHED, &stop, &blobs)?;
        let keyspaces = Arc::<Mutex<BTreeMap<String, Arc<FjallKeyspace>>>>::default();
        let of_workers = Arc::clone(&keyspaces);
        // At least two, so that a full compaction of one shard does not stop the others.
        let threads = thread::available_parallelism().map_or(1, usize::from).div_ceil(2).clamp(2, 4);
        let workers = Workers::start(threads, stop, move || {
            let keyspaces: Vec<_> = of_workers.lock().values().cloned().collect();
            keyspaces.iter().try_fold(false, |has_more, keyspace| Ok(keyspace.compact(Instant::now())? || has_more))
        })?;
        let state = Self { path: path.to_owned(), database, compression, blobs, keyspaces, workers: Arc::new(workers) };
        // Earlier releases have used the journal.
        for name in state.keyspaces() {
            let keyspace = state.open_keyspace(&name)?;
            keyspace.flush().map_err(|source| keyspace.error("flush", source))?;
            blobs::sync_names(&keyspace.handle).map_err(|source| state.sync_error(source))?;
        }
        repair::empty_journals(path).map_err(|source| state.sync_error(source))?;
        if is_new {
            state.allow_compression()?;
        }
        Ok(state)
    }

    fn open_keyspace(&self, name: &str) -> Result<Arc<FjallKeyspace>, Error> {
        let mut keyspaces = self.keyspaces.lock();
        if let Some(keyspace) = keyspaces.get(name) {
            return Ok(Arc::clone(keyspace));
        }
        let options = options::of_state(self.compression);
        let keyspace = Arc::new(FjallKeyspace::open(&self.database, name, limits::STATE_TABLE_BYTES, options)?);
        // fjall does not sync the name of a new keyspace's folder.
        folder::sync(&self.path.join("keyspaces")).map_err(|source| keyspace.error("open", source))?;
        self.blobs.add(&keyspace.handle);
        keyspaces.insert(name.to_owned(), Arc::clone(&keyspace));
        Ok(keyspace)
    }

    fn sync_error(&self, source: std::io::Error) -> Error {
        Error::Sync { path: self.path.clone(), source: Arc::new(source.into()) }
    }
}

impl StateDb for FjallState {
    fn keyspace(&self, name: &str) -> Result<Arc<dyn Keyspace>, Error> {
        Ok(Arc::new(StateKeyspace { keyspace: self.open_keyspace(name)?, workers: Arc::clone(&self.workers) }))
    }

    fn keyspaces(&self) -> Vec<String> {
        let mut names: Vec<String> =
            self.database.list_keyspace_names().iter().map(|name| (**name).to_owned()).collect();
        names.sort_unstable();
        names
    }

    fn delete_keyspace(&self, name: &str) -> Result<(), Error> {
        let mut keyspaces = self.keyspaces.lock();
        let Some(keyspace) = keyspaces.get(name).cloned() else { return Ok(()) };
        self.database.delete_keyspace(keyspace.handle.clone()).map_err(|source| keyspace.error("delete", source))?;
        keyspace.is_deleted.store(true, Ordering::Relaxed);
        keyspaces.remove(name);
        self.blobs.remove(name);
        drop(keyspaces);
        Ok(())
    }

    /// Each commit is synced already. Reports a failed compaction.
    fn sync(&self) -> Result<(), Error> {
        self.workers.check()
    }

    fn allow_compression(&self) -> Result<(), Error> {
        File::create(self.path.join(COMPRESSED)).map(drop).map_err(|source| self.sync_error(source))
    }
}

struct StateKeyspace {
    keyspace: Arc<FjallKeyspace>,
    workers: Arc<Workers>,
}

impl StateKeyspace {
    fn add_run(&self, rows: usize, bytes: usize, write: impl FnOnce() -> lsm_tree::Result<()>) -> Result<(), Error> {
        if rows == 0 {
            return Ok(());
        }
        self.keyspace.await_compaction(&self.workers)?;
        self.keyspace.note_written(bytes);
        write().map_err(|source| self.keyspace.write_error(rows, bytes, source))?;
        self.workers.wake();
        Ok(())
    }

    fn write_tables(&self, batch: Batch) -> lsm_tree::Result<()> {
        let sizes = batch.rows().filter_map(|(_, value)| value.map(Bytes::len));
        let blob_bytes: usize = sizes.filter(|bytes| *bytes >= limits::BLOB_BYTES_MIN as usize).sum();
        let tree = self.keyspace.tree();
        // Runs must be added in the order of their sequence numbers.
        let _flushing = tree.get_flush_lock();
        let seqno = self.keyspace.database.supervisor.seqno.next();
        let rows = batch.into_sorted_rows().into_iter().map(|(key, value)| match value {
            Some(value) => Ok(InternalValue::from_components(key, value, seqno, ValueType::Value)),
            None => Ok(InternalValue::new_tombstone(key, seqno)),
        });
        let files = match tree {
            AnyTree::Blob(tree) if blob_bytes < limits::BLOB_FILE_BYTES_MIN => tree.index.flush_to_tables(rows)?,
            tree => tree.flush_to_tables(rows)?,
        };
        let (tables, blobs) = files.unwrap_or_default();
        if blobs.is_some() {
            blobs::sync_names(&self.keyspace.handle)?;
        }
        tree.register_tables(&tables, blobs.as_deref(), None, &[], self.keyspace.oldest_snapshot())
    }
}

impl OrderedStore for StateKeyspace {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.keyspace.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.keyspace.scan(range, limit, direction)
    }
}

impl Keyspace for StateKeyspace {
    fn commit(&self, batch: Batch) -> Result<(), Error> {
        self.add_run(batch.len(), batch.bytes(), || self.write_tables(batch))
    }

    /// These tables move to the last level unchanged. So they must not keep their filters in memory, as those of a commit do.
    fn ingest(&self, rows: Vec<Row>) -> Result<(), Error> {
        let last = self.last(&KeyRange::all())?;
        // fjall panics if the keys are not sorted.
        if let Some(row) = first_out_of_order(last.as_ref().map(|(key, _)| key), &rows) {
            return Err(Error::Order { keyspace: self.keyspace.name().to_owned(), row, rows: rows.len() });
        }
        self.add_run(rows.len(), rows.iter().map(|(key, value)| key.len() + value.len()).sum(), || {
            let mut ingestion = self.keyspace.tree().ingestion()?;
            rows.into_iter().try_for_each(|(key, value)| ingestion.write(key, value))?;
            blobs::sync_names(&self.keyspace.handle)?;
            ingestion.finish()
        })
    }

    fn snapshot(&self) -> Box<dyn OrderedStore> {
        Box::new(self.keyspace.snapshot())
    }

    fn scrub(&self) -> Result<bool, Error> {
        self.keyspace.scrub()
    }

    fn disk_bytes(&self) -> u64 {
        self.keyspace.tree().disk_space()
    }
}
