//! The databases on disk, with fjall. Log and state have a fjall database each, because fjall locks a database's
//! journal during a sync, and all other writes to this database wait.
//!
//! Invariants:
//! - A log commit is one fjall batch, synced with fdatasync if requested.
//! - A state commit stays within one keyspace. fjall batches over several keyspaces are not atomic after a crash.
//!
//! After a write or sync error, fjall fails all later writes to the database, and the process must stop.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use ::fjall::compaction::Leveled;
use ::fjall::config::CompressionPolicy;
use ::fjall::{
    AbstractTree as _, CompressionType, Database, KeyspaceCreateOptions, KvSeparationOptions, PersistMode, Readable,
};
use bytes::Bytes;
use parking_lot::Mutex;

use self::repair::{OnDamage, repair};
use crate::disk::{DiskProbe as _, FolderDisk};
use crate::journal::BEHIND_UNSYNCED;
use crate::range::first_out_of_order;
use crate::{
    Batch, Direction, Durability, Error, KeyRange, Keyspace, Limit, LogDb, OrderedStore, Row, StateDb, limits,
};

#[cfg(test)]
mod crashes;
mod repair;

const LOG_KEYSPACE: &str = "log";

pub struct FjallLog {
    database: Database,
    log: FjallKeyspace,
    /// Whether the journal ends with an unsynced batch. Locked during a commit. fjall syncs a journal when it opens it.
    has_unsynced: Mutex<bool>,
    compaction: Option<Mutex<Compaction>>,
}

/// Frees the space of deleted rows. By itself, fjall merges a file only when its level is full. Deleted log entries could
/// then take several times the space of the others.
struct Compaction {
    disk: FolderDisk,
    /// How much more space the files may take before they are merged.
    garbage: u64,
    /// All files are merged once they take more bytes than this.
    above: u64,
    running: Option<JoinHandle<()>>,
}

impl Compaction {
    /// `space` is what the files take now.
    fn next(&mut self, space: u64) {
        self.above = space + (space / 2).max(self.garbage);
        self.running = None;
    }

    /// A merge writes all rows again before it deletes the old files.
    fn is_due(&self, space: u64) -> bool {
        let has_room = || self.disk.space().is_ok_and(|disk| disk.free > space + limits::DISK_FREE_BYTES_MIN);
        (self.above..limits::LOG_MERGED_BYTES_MAX).contains(&space) && has_room()
    }
}

impl FjallLog {
    /// Opens the database in `path`, and creates it if it does not exist. Holds the folder's lock until dropped. Drops
    /// the batches that a power cut has torn.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process still holds the folder after 300 ms. [`Error::Open`] if the files cannot be
    /// read, and [`Error::Journal`] if a synced batch is damaged.
    pub fn open(path: &Path) -> Result<Self, Error> {
        // With two workers, one can always flush. The log must not wait for a compaction.
        Self::open_with(path, (limits::LOG_MEMTABLE_BYTES, limits::LOG_TABLE_BYTES), 2)
    }

    /// Like [`Self::open`], for a database whose rows are not soon deleted. Uses one worker of fjall, because a second one
    /// would busy-wait during long compactions.
    ///
    /// # Errors
    /// The same as [`Self::open`].
    pub fn open_lasting(path: &Path) -> Result<Self, Error> {
        Self::open_with(path, (limits::LOG_MEMTABLE_BYTES, limits::LOG_TABLE_BYTES), 1)
    }

    /// Lets a closed database open after [`Error::Journal`]. It loses the damaged batch and all later ones, so it is then like
    /// an older copy of itself. The journal is kept under another name.
    ///
    /// # Errors
    /// [`Error::Locked`], or [`Error::Repair`] if the journal cannot be copied.
    pub fn cut_damaged_journal(path: &Path) -> Result<(), Error> {
        repair(path, OnDamage::Cut)
    }

    fn open_with(path: &Path, (memtable_bytes, table_bytes): (u64, u64), workers: usize) -> Result<Self, Error> {
        repair(path, OnDamage::Refuse)?;
        let database = open_database(path, |builder| {
            builder
                .cache_size(limits::LOG_CACHE_BYTES)
                .max_journaling_size(limits::LOG_JOURNAL_BYTES_MAX)
                .max_cached_files(Some(limits::LOG_FILES_CACHED))
                .worker_threads(workers)
        })?;
        let options = || {
            // Almost every row is deleted soon. Small levels are merged often, and only then the space becomes free.
            let levels =
                Leveled::default().with_table_target_size(table_bytes).with_l0_threshold(limits::LOG_TABLES_UNMERGED);
            KeyspaceCreateOptions::default()
                .compaction_strategy(Arc::new(levels))
                .data_block_compression_policy(CompressionPolicy::disabled())
        };
        let log = FjallKeyspace::open(&database, LOG_KEYSPACE, memtable_bytes, options)?;
        Ok(Self { database, log, has_unsynced: Mutex::new(false), compaction: None })
    }

    /// Merges all files when deleted rows take `garbage` bytes. Only for databases whose rows are soon deleted, because a
    /// merge writes all others again.
    #[must_use]
    pub fn with_compaction(mut self, path: &Path, garbage: u64) -> Self {
        let mut compaction = Compaction { disk: FolderDisk::new(path.to_owned()), garbage, above: 0, running: None };
        compaction.next(self.log.keyspace.disk_space());
        self.compaction = Some(Mutex::new(compaction));
        self
    }

    fn compact(&self) {
        let Some(compaction) = &self.compaction else { return };
        let (mut compaction, space) = (compaction.lock(), self.log.keyspace.disk_space());
        match &compaction.running {
            Some(running) if !running.is_finished() => {}
            Some(_) => compaction.next(space),
            None if compaction.is_due(space) => {
                let log = self.log.keyspace.clone();
                let merge = move || {
                    if let Err(error) = log.major_compact() {
                        tracing::warn!(%error, "the files of the log were not merged");
                    }
                };
                // Without a thread, the next commit tries again.
                compaction.running = thread::Builder::new().name("skerry-compact".to_owned()).spawn(merge).ok();
            }
            None => {}
        }
    }
}

impl Drop for FjallLog {
    /// Waits for the compaction, because its thread holds the folder's lock.
    fn drop(&mut self) {
        let compaction = self.compaction.as_mut().map(Mutex::get_mut);
        if let Some(running) = compaction.and_then(|compaction| compaction.running.take()) {
            // A panic there has been printed.
            drop(running.join());
        }
    }
}

impl OrderedStore for FjallLog {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.log.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.log.scan(range, limit, direction)
    }
}

impl LogDb for FjallLog {
    fn commit(&self, mut batch: Batch, durability: Durability) -> Result<(), Error> {
        let mode = match durability {
            Durability::Buffered => PersistMode::Buffer,
            Durability::Synced => PersistMode::SyncData,
        };
        let deletes = batch.rows().any(|(_, value)| value.is_none());
        let mut has_unsynced = self.has_unsynced.lock();
        if batch.is_empty() {
            self.database.persist(mode).map_err(|source| self.log.write_error(0, 0, source))?;
        } else {
            if *has_unsynced {
                batch.delete(BEHIND_UNSYNCED);
            }
            self.log.commit_with(&self.database, batch, mode)?;
        }
        *has_unsynced = durability == Durability::Buffered;
        drop(has_unsynced);
        if deletes {
            self.compact();
        }
        Ok(())
    }
}

pub struct FjallState {
    path: PathBuf,
    database: Database,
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
    fn keyspace_options() -> KeyspaceCreateOptions {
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

/// `name` is for error messages.
#[derive(Clone)]
struct FjallKeyspace {
    name: Arc<str>,
    keyspace: ::fjall::Keyspace,
    /// The size at which fjall flushes the memtable, in bytes.
    memtable_bytes: u64,
    written: Arc<Mutex<Written>>,
}

/// What a keyspace has received since `flush_if_due` last flushed its memtable.
struct Written {
    since: Instant,
    bytes: usize,
    /// How many commits in a row found the memtable full.
    overfull: usize,
}

impl Written {
    fn nothing(since: Instant) -> Self {
        Self { since, bytes: 0, overfull: 0 }
    }
}

impl FjallKeyspace {
    fn open(
        database: &Database,
        name: &str,
        memtable_bytes: u64,
        options: impl FnOnce() -> KeyspaceCreateOptions,
    ) -> Result<Self, Error> {
        if name.is_empty() || name.len() > usize::from(u8::MAX) {
            return Err(Error::KeyspaceName { name: name.to_owned() });
        }
        let failed = |source| Error::Keyspace { action: "open", keyspace: name.to_owned(), source: Arc::new(source) };
        let keyspace = database.keyspace(name, || options().max_memtable_size(memtable_bytes)).map_err(failed)?;
        let written = Arc::new(Mutex::new(Written::nothing(Instant::now())));
        Ok(Self { name: name.into(), keyspace, memtable_bytes, written })
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.keyspace.get(key).map_err(|source| self.read_error(source))?.map(Bytes::from))
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        self.collect(self.keyspace.range::<&[u8], _>(range.bounds()), limit, direction)
    }

    fn collect(&self, rows: ::fjall::Iter, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        match direction {
            Direction::Forward => self.take(rows, limit),
            Direction::Backward => self.take(rows.rev(), limit),
        }
    }

    fn take(&self, rows: impl Iterator<Item = ::fjall::Guard>, limit: Limit) -> Result<Vec<Row>, Error> {
        let mut taken = Vec::new();
        let mut left = limit;
        let mut rows = rows;
        while !left.is_spent() {
            let Some(guard) = rows.next() else { break };
            let (key, value) = guard.into_inner().map_err(|source| self.read_error(source))?;
            let row = (Bytes::from(key), Bytes::from(value));
            left = left.less(&row);
            taken.push(row);
        }
        Ok(taken)
    }

    fn commit_with(&self, database: &Database, batch: Batch, mode: PersistMode) -> Result<(), Error> {
        let (rows, bytes) = (batch.len(), batch.bytes());
        let mut write = ::fjall::OwnedWriteBatch::with_capacity(database.clone(), rows).durability(Some(mode));
        // All rows of a fjall batch have the same sequence number, so fjall does not promise which value of a repeated
        // key counts.
        for (key, value) in batch.into_sorted_rows() {
            match value {
                Some(value) => write.insert(&self.keyspace, key, value),
                None => write.remove(&self.keyspace, key),
            }
        }
        write
            .commit()
            .and_then(|()| self.flush_if_due(bytes, Instant::now()))
            .map_err(|source| self.write_error(rows, bytes, source))
    }

    /// Counts the bytes of a commit, and starts to flush the memtable if it is old. fjall itself only flushes a full one.
    ///
    /// Also flushes a memtable that stays full. Otherwise each commit would queue a request for fjall's busy workers, and a
    /// single worker deadlocks when it adds a request of its own to the full queue.
    fn flush_if_due(&self, bytes: usize, now: Instant) -> Result<(), ::fjall::Error> {
        let mut written = self.written.lock();
        written.bytes += bytes;
        let is_full = self.keyspace.tree.active_memtable().size() > self.memtable_bytes;
        written.overfull = if is_full { written.overfull + 1 } else { 0 };
        let is_old =
            written.bytes >= limits::MEMTABLE_FLUSHED_BYTES_MIN && now >= written.since + limits::MEMTABLE_AGE_MAX;
        if is_old || written.overfull >= limits::OVERFULL_COMMITS_MAX {
            *written = Written::nothing(now);
            // fjall hides this method from its documentation, so the version of fjall is pinned.
            self.keyspace.rotate_memtable()?;
        }
        Ok(())
    }

    /// fjall syncs the ingested files before it adds them to the keyspace.
    fn ingest(&self, rows: Vec<Row>) -> Result<(), Error> {
        let last = self.scan(&KeyRange::all(), Limit::rows(1), Direction::Backward)?.pop();
        // fjall panics if the keys are not sorted. If they are lower than existing keys, it treats the rows as newer
        // ones.
        if let Some(row) = first_out_of_order(last.as_ref().map(|(key, _)| key), &rows) {
            return Err(Error::Order { keyspace: self.name.to_string(), row, rows: rows.len() });
        }
        if rows.is_empty() {
            return Ok(());
        }
        let count = rows.len();
        let bytes = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        let ingest = || {
            let mut ingestion = self.keyspace.start_ingestion()?;
            for (key, value) in rows {
                ingestion.write(key, value)?;
            }
            ingestion.finish()
        };
        ingest().map_err(|source| self.write_error(count, bytes, source))
    }

    fn read_error(&self, source: ::fjall::Error) -> Error {
        Error::Read { keyspace: self.name.to_string(), source: Arc::new(source) }
    }

    fn write_error(&self, rows: usize, bytes: usize, source: ::fjall::Error) -> Error {
        Error::Write { keyspace: self.name.to_string(), rows, bytes, source: Arc::new(source) }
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

fn open_database(
    path: &Path,
    configure: impl FnOnce(::fjall::DatabaseBuilder<Database>) -> ::fjall::DatabaseBuilder<Database>,
) -> Result<Database, Error> {
    configure(Database::builder(path)).open().map_err(|error| match error {
        ::fjall::Error::Locked => Error::Locked { path: path.to_owned() },
        source => Error::Open { path: path.to_owned(), source: Arc::new(source) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance;

    #[test]
    fn the_log_conforms() {
        let folder = tempfile::tempdir().unwrap();
        conformance::check_log(&FjallLog::open(folder.path()).unwrap());
    }

    #[test]
    fn the_state_conforms() {
        let folder = tempfile::tempdir().unwrap();
        conformance::check_state(&FjallState::open(folder.path()).unwrap());
    }

    /// Like a log from which entries are purged: the last mebibyte is always needed.
    #[test]
    fn deleted_rows_free_their_space() {
        const KEPT: u64 = 64;
        let folder = tempfile::tempdir().unwrap();
        let log = FjallLog::open_with(folder.path(), (1 << 20, 1 << 18), 2).unwrap();
        let log = log.with_compaction(folder.path(), 1 << 20);
        let mut most = 0;
        for row in 0..40 * KEPT {
            let mut batch = Batch::new();
            batch.put(row.to_be_bytes().to_vec(), vec![7; 1 << 14]);
            if let Some(old) = row.checked_sub(KEPT) {
                batch.delete(old.to_be_bytes().to_vec());
            }
            log.commit(batch, Durability::Buffered).unwrap();
            // Waits for each merge, so that the result does not depend on the speed of the machine.
            let mut compaction = log.compaction.as_ref().unwrap().lock();
            if let Some(running) = compaction.running.take() {
                running.join().unwrap();
                compaction.next(log.log.keyspace.disk_space());
            }
            most = most.max(log.log.keyspace.disk_space());
        }
        assert!(most < 8 << 20, "{most}");
    }

    #[test]
    fn an_old_memtable_is_flushed_unless_it_is_small() {
        let folder = tempfile::tempdir().unwrap();
        let log = FjallLog::open(folder.path()).unwrap();
        let write = |bytes| {
            let mut batch = Batch::new();
            batch.put("key", vec![7; bytes]);
            log.commit(batch, Durability::Buffered).unwrap();
        };
        // Rotating tells whether the memtable still had rows.
        let is_flushed_at = |now| {
            log.log.flush_if_due(0, now).unwrap();
            !log.log.keyspace.rotate_memtable().unwrap()
        };
        let later = Instant::now() + limits::MEMTABLE_AGE_MAX;
        write(1);
        assert!(!is_flushed_at(later));
        write(limits::MEMTABLE_FLUSHED_BYTES_MIN);
        assert!(!is_flushed_at(Instant::now()));
        write(1);
        assert!(is_flushed_at(later));
    }

    /// A database without workers stands for one whose worker is in a long compaction.
    #[test]
    fn a_full_memtable_is_replaced_although_no_worker_is_free() {
        let folder = tempfile::tempdir().unwrap();
        let database = open_database(folder.path(), |builder| builder.worker_threads_unchecked(0)).unwrap();
        let rows = FjallKeyspace::open(&database, "rows", 1 << 10, KeyspaceCreateOptions::default).unwrap();
        for _ in 0..limits::OVERFULL_COMMITS_MAX {
            assert_eq!(rows.keyspace.sealed_memtable_count(), 0);
            let mut batch = Batch::new();
            batch.put("key", vec![7; 2 << 10]);
            rows.commit_with(&database, batch, PersistMode::Buffer).unwrap();
        }
        assert_eq!(rows.keyspace.sealed_memtable_count(), 1);
    }

    /// The process stopped but not the machine, so both databases still have unsynced commits.
    #[test]
    fn a_restart_keeps_everything() {
        let folder = tempfile::tempdir().unwrap();
        let mut batch = Batch::new();
        batch.put("key", "value");
        let log = FjallLog::open(&folder.path().join("log")).unwrap();
        log.commit(batch.clone(), Durability::Buffered).unwrap();
        let state = FjallState::open(&folder.path().join("state")).unwrap();
        state.keyspace("shard").unwrap().commit(batch).unwrap();
        drop((log, state));
        let log = FjallLog::open(&folder.path().join("log")).unwrap();
        assert_eq!(log.get(b"key").unwrap().as_deref(), Some(&b"value"[..]));
        let state = FjallState::open(&folder.path().join("state")).unwrap();
        assert_eq!(state.keyspaces(), ["shard"]);
        assert_eq!(state.keyspace("shard").unwrap().get(b"key").unwrap().as_deref(), Some(&b"value"[..]));
    }

    /// Ingested rows are still there after a restart, in tables and in blob files, with later commits on top of them.
    #[test]
    fn a_restart_keeps_ingested_rows() {
        let folder = tempfile::tempdir().unwrap();
        let row = |key: u8, length: usize| (Bytes::from(vec![key; 3]), Bytes::from(vec![key; length]));
        let state = FjallState::open(folder.path()).unwrap();
        let keyspace = state.keyspace("shard").unwrap();
        keyspace.ingest(vec![row(1, 10), row(2, 100_000)]).unwrap();
        keyspace.ingest((3..=200).map(|key| row(key, 2_000)).collect()).unwrap();
        let mut batch = Batch::new();
        batch.put(vec![0], "header");
        batch.put(vec![3; 3], "newer");
        keyspace.commit(batch).unwrap();
        drop((keyspace, state));
        let state = FjallState::open(folder.path()).unwrap();
        let keyspace = state.keyspace("shard").unwrap();
        let rows = keyspace.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).unwrap();
        assert_eq!(rows.len(), 201);
        assert_eq!(rows[0], (Bytes::from(vec![0]), Bytes::from("header")));
        assert_eq!(rows[3].1, "newer");
        assert!(rows[4..].iter().all(|(key, value)| *value == vec![key[0]; 2_000]));
        assert_eq!(rows[2], row(2, 100_000));
    }

    #[test]
    fn a_second_open_names_the_folder_and_says_what_to_do() {
        let folder = tempfile::tempdir().unwrap();
        let first = FjallLog::open(folder.path()).unwrap();
        let error = FjallLog::open(folder.path()).err().unwrap();
        assert!(matches!(error, Error::Locked { .. }), "{error}");
        let expected = format!(
            "the database in {} is in use by another process: stop that process or name another data folder",
            folder.path().display()
        );
        assert_eq!(error.to_string(), expected);
        drop(first);
        FjallLog::open(folder.path()).unwrap();
    }

    #[test]
    fn a_folder_with_other_files_does_not_open() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("version"), b"not a database").unwrap();
        let error = FjallState::open(folder.path()).err().unwrap();
        assert!(matches!(error, Error::Open { .. }), "{error}");
    }

    #[test]
    fn large_values_are_stored_in_blob_files() {
        let folder = tempfile::tempdir().unwrap();
        let state = FjallState::open(folder.path()).unwrap();
        let keyspace = state.keyspace("shard").unwrap();
        let mut batch = Batch::new();
        batch.put("large", vec![7; 1 << 20]);
        batch.put("small", vec![7; 100]);
        keyspace.commit(batch).unwrap();
        let inner = state.database.keyspace("shard", FjallState::keyspace_options).unwrap();
        inner.rotate_memtable_and_wait().unwrap();
        assert_eq!(inner.blob_file_count(), 1);
        assert_eq!(keyspace.get(b"large").unwrap().unwrap().len(), 1 << 20);
    }
}
