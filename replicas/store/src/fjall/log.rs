//! A database with one set of keys, whose commits can be synced one by one.

use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use ::fjall::compaction::Leveled;
use ::fjall::config::CompressionPolicy;
use ::fjall::{Database, KeyspaceCreateOptions, PersistMode};
use bytes::Bytes;
use parking_lot::Mutex;

use super::keyspace::FjallKeyspace;
use super::open_database;
use super::repair::{OnDamage, repair};
use crate::disk::{DiskProbe as _, FolderDisk};
use crate::journal::BEHIND_UNSYNCED;
use crate::{Batch, Direction, Durability, Error, KeyRange, Limit, LogDb, OrderedStore, Row, limits};

const LOG_KEYSPACE: &str = "log";

pub struct FjallLog {
    database: Database,
    pub(super) log: FjallKeyspace,
    /// Whether the journal ends with an unsynced batch. Locked during a commit. fjall syncs a journal when it opens it.
    has_unsynced: Mutex<bool>,
    pub(super) compaction: Option<Mutex<Compaction>>,
}

/// Frees the space of deleted rows. By itself, fjall merges a file only when its level is full. Deleted log entries could
/// then take several times the space of the others.
pub(super) struct Compaction {
    disk: FolderDisk,
    /// How much more space the files may take before they are merged.
    garbage: u64,
    /// All files are merged once they take more bytes than this.
    above: u64,
    pub(super) running: Option<JoinHandle<()>>,
}

impl Compaction {
    /// `space` is what the files take now.
    pub(super) fn next(&mut self, space: u64) {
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

    pub(super) fn open_with(
        path: &Path,
        (memtable_bytes, table_bytes): (u64, u64),
        workers: usize,
    ) -> Result<Self, Error> {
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
