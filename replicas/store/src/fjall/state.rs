//! The state database: a keyspace for each shard.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use ::fjall::compaction::Leveled;
use ::fjall::config::CompressionPolicy;
use ::fjall::{CompressionType, Database, KeyspaceCreateOptions, KvSeparationOptions, PersistMode, Readable};
use bytes::Bytes;

use super::keyspace::FjallKeyspace;
use super::open_database;
use super::repair::{OnDamage, repair};
use crate::{Batch, Direction, Error, KeyRange, Keyspace, Limit, OrderedStore, Row, StateDb, limits};

pub struct FjallState {
    path: PathBuf,
    pub(super) database: Database,
}

impl FjallState {
    /// Opens the database in `path`, and creates it if it does not exist. Holds the folder's lock until the database
    /// and all its keyspaces are dropped.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process still holds the folder after 300 ms. [`Error::Open`] if the files cannot be
    /// read: the node then rebuilds the state from a peer.
    pub fn open(path: &Path) -> Result<Self, Error> {
        repair(path, OnDamage::Replay)?;
        // With several workers, the first one spins while another one compacts, so a small machine gets only one. The
        // memtables and the overlay take the writes that wait for it.
        let workers = thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(4).min(4));
        let database = open_database(path, |builder| {
            builder
                .cache_size(limits::STATE_CACHE_BYTES)
                .max_journaling_size(limits::STATE_JOURNAL_BYTES_MAX)
                .max_cached_files(Some(limits::STATE_FILES_CACHED))
                .worker_threads(workers)
        })?;
        Ok(Self { path: path.to_owned(), database })
    }

    /// Values of 1 KiB and more are stored in blob files, so that a compaction moves keys and not documents.
    pub(super) fn keyspace_options() -> KeyspaceCreateOptions {
        let blobs = KvSeparationOptions::default()
            .separation_threshold(limits::BLOB_BYTES_MIN)
            // Every blob file may be rewritten once enough of it is deleted. By default only the oldest fifth may, and then
            // deleted versions of documents take three times as much space.
            .age_cutoff(1.0)
            .compression(CompressionType::None);
        let levels = Leveled::default()
            .with_table_target_size(limits::STATE_TABLE_BYTES)
            .with_l0_threshold(limits::STATE_TABLES_UNMERGED);
        KeyspaceCreateOptions::default()
            .compaction_strategy(Arc::new(levels))
            .data_block_compression_policy(CompressionPolicy::disabled())
            .with_kv_separation(Some(blobs))
    }
}

impl StateDb for FjallState {
    fn keyspace(&self, name: &str) -> Result<Arc<dyn Keyspace>, Error> {
        let keyspace = FjallKeyspace::open(&self.database, name, limits::STATE_MEMTABLE_BYTES, Self::keyspace_options)?;
        Ok(Arc::new(FjallStateKeyspace { database: self.database.clone(), keyspace }))
    }

    fn keyspaces(&self) -> Vec<String> {
        let mut names: Vec<String> =
            self.database.list_keyspace_names().iter().map(|name| (**name).to_owned()).collect();
        names.sort_unstable();
        names
    }

    fn delete_keyspace(&self, name: &str) -> Result<(), Error> {
        if !self.database.keyspace_exists(name) {
            return Ok(());
        }
        let failed = |source| Error::Keyspace { action: "delete", keyspace: name.to_owned(), source: Arc::new(source) };
        let keyspace = self.database.keyspace(name, Self::keyspace_options).map_err(failed)?;
        self.database.delete_keyspace(keyspace).map_err(failed)
    }

    fn sync(&self) -> Result<(), Error> {
        let failed = |source| Error::Sync { path: self.path.clone(), source: Arc::new(source) };
        self.database.persist(PersistMode::SyncData).map_err(failed)
    }
}

struct FjallStateKeyspace {
    database: Database,
    keyspace: FjallKeyspace,
}

impl OrderedStore for FjallStateKeyspace {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.keyspace.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.keyspace.scan(range, limit, direction)
    }
}

impl Keyspace for FjallStateKeyspace {
    fn commit(&self, batch: Batch) -> Result<(), Error> {
        self.keyspace.commit_with(&self.database, batch, PersistMode::Buffer)
    }

    fn ingest(&self, rows: Vec<Row>) -> Result<(), Error> {
        self.keyspace.ingest(rows)
    }

    fn snapshot(&self) -> Box<dyn OrderedStore> {
        Box::new(FjallSnapshot { snapshot: self.database.snapshot(), keyspace: self.keyspace.clone() })
    }

    fn disk_bytes(&self) -> u64 {
        self.keyspace.keyspace.disk_space()
    }
}

struct FjallSnapshot {
    snapshot: ::fjall::Snapshot,
    keyspace: FjallKeyspace,
}

impl OrderedStore for FjallSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let value = self.snapshot.get(&self.keyspace.keyspace, key);
        Ok(value.map_err(|source| self.keyspace.read_error(source))?.map(Bytes::from))
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        self.keyspace.collect(
            self.snapshot.range::<&[u8], _>(&self.keyspace.keyspace, range.bounds()),
            limit,
            direction,
        )
    }
}
