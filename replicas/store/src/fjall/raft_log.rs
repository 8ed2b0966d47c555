//! The database of the Raft logs. It deletes entries by deleting whole files, without a tombstone for each.
//!
//! All shards share one keyspace, so a commit is atomic, takes one sync, and needs one small memtable. A flush writes the
//! entries into a blob file, and only their keys into the tree (key-value separation, Lu et al. 2016, WiscKey). So
//! compactions move no entries. A compaction filter drops the discarded keys, and fjall deletes a blob file with its last key.
//!
//! There are no snapshots, so a scan may see a part of a running commit. The log reads only entries of finished commits.
//!
//! Nothing is compressed: release 0.2.0 must be able to open the folder during a rolling upgrade.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};

use self::discarded::Discarded;
use self::files::LogFiles;
use super::repair::{OnDamage, empty_journals, lock, repair};
use crate::journal::BEHIND_UNSYNCED;
use crate::{Batch, Direction, Durability, Error, KeyRange, Limit, LogDb, OrderedStore, Row, blocking, limits};

mod discarded;
mod files;
mod flush;
mod migration;
#[cfg(test)]
mod tests;

pub struct FjallRaftLog {
    shared: Arc<Shared>,
    reclaimer: Option<JoinHandle<()>>,
}

struct Shared {
    path: PathBuf,
    memory_bytes: usize,
    /// Locked exclusively while the journal is replaced. An error if the files did not open again after that.
    files: RwLock<Result<LogFiles, Error>>,
    requested: Discarded,
    /// The requested ranges whose earlier commits are flushed. So not even a damaged journal leaves deletions without them.
    discarded: Discarded,
    activity: Mutex<Activity>,
    /// Wakes the reclaimer.
    wake: Condvar,
}

/// What has happened since the reclaimer last looked.
#[derive(Default)]
struct Activity {
    committed_bytes: u64,
    has_discarded: bool,
    is_closed: bool,
}

impl FjallRaftLog {
    /// Opens the database in `path`, and creates it if it does not exist. Holds the folder's lock until dropped. Drops
    /// the batches that a power cut has torn.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process still holds the folder after 300 ms. [`Error::Open`] if the files cannot be
    /// read, and [`Error::Journal`] if a synced batch is damaged.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::open_within(path, limits::RAFT_LOG_MEMORY_BYTES)
    }

    /// Like [`Self::open`], with about this much memory for memtables and cache.
    ///
    /// # Errors
    /// The same as [`Self::open`].
    pub fn open_within(path: &Path, memory_bytes: usize) -> Result<Self, Error> {
        repair(path, OnDamage::Refuse)?;
        let discarded = Discarded::default();
        let shared = Arc::new(Shared {
            path: path.to_owned(),
            memory_bytes,
            files: RwLock::new(Ok(migration::open(path, memory_bytes, &discarded)?)),
            requested: Discarded::default(),
            discarded,
            activity: Mutex::default(),
            wake: Condvar::new(),
        });
        let of_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("skerry-purge".to_owned()).spawn(move || of_thread.run());
        let thread = thread.map_err(|source| Error::Thread { writer: "the log", source: Arc::new(source) })?;
        Ok(Self { shared, reclaimer: Some(thread) })
    }
}

impl Drop for FjallRaftLog {
    /// Waits for the reclaimer, because it holds the folder's lock.
    fn drop(&mut self) {
        self.shared.activity.lock().is_closed = true;
        self.shared.wake.notify_one();
        // A panic there has been printed.
        drop(self.reclaimer.take().map(JoinHandle::join));
    }
}

impl OrderedStore for FjallRaftLog {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        blocking(|| self.shared.with_files(|files| files.get(key)))
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        blocking(|| self.shared.with_files(|files| files.scan(range, limit, direction)))
    }
}

impl LogDb for FjallRaftLog {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), Error> {
        self.shared.activity.lock().committed_bytes += batch.bytes() as u64;
        self.shared.with_files(|files| files.commit(batch, durability))
    }

    fn scrub(&self) -> Result<bool, Error> {
        self.shared.delete_discarded()?;
        self.shared.with_files(|files| files.flush().and_then(|()| files.scrub()))?;
        self.shared.replace_any_journal().map(|()| true)
    }

    fn discard(&self, keys: Range<Bytes>) -> Result<(), Error> {
        self.shared.requested.add(keys);
        self.shared.activity.lock().has_discarded = true;
        self.shared.wake.notify_one();
        Ok(())
    }
}

impl Shared {
    fn with_files<T>(&self, work: impl FnOnce(&LogFiles) -> Result<T, Error>) -> Result<T, Error> {
        work(self.files.read().as_ref().map_err(Error::clone)?)
    }

    /// Deletes files after each discard, and replaces the journal once the log has become quiet.
    fn run(&self) {
        let mut is_quiet = true;
        loop {
            let mut activity = self.activity.lock();
            self.wake.wait_while(&mut activity, |now| is_quiet && !now.has_discarded && !now.is_closed);
            activity.committed_bytes = 0;
            self.wake.wait_while_for(&mut activity, |now| !now.is_closed, limits::RAFT_LOG_RECLAIM_PAUSE);
            if activity.is_closed {
                return;
            }
            is_quiet = activity.committed_bytes < limits::RAFT_LOG_QUIET_BYTES_MAX;
            let has_discarded = std::mem::take(&mut activity.has_discarded);
            drop(activity);
            let deleted = if has_discarded { self.delete_discarded() } else { Ok(()) };
            if let Err(error) = deleted.and_then(|()| if is_quiet { self.replace_journal() } else { Ok(()) }) {
                tracing::warn!(?error, "the space of purged log entries was not freed");
            }
        }
    }

    fn delete_discarded(&self) -> Result<(), Error> {
        let requested = self.requested.ranges();
        if requested != self.discarded.ranges() {
            self.with_files(LogFiles::flush)?;
            requested.into_iter().for_each(|(start, end)| self.discarded.add(start..end));
        }
        self.with_files(|files| files.delete(&self.discarded))
    }

    /// fjall replaces a journal only at 64 MB, or while the database is closed. Commits and reads wait meanwhile.
    fn replace_journal(&self) -> Result<(), Error> {
        if self.with_files(LogFiles::journal_bytes)? <= limits::RAFT_LOG_QUIET_JOURNAL_BYTES_MAX {
            return Ok(());
        }
        self.replace_any_journal()
    }

    fn replace_any_journal(&self) -> Result<(), Error> {
        let mut files = self.files.write();
        files.as_ref().map_err(Error::clone)?.flush()?;
        *files = Err(Error::Closed { writer: "the log".to_owned() });
        let failed = |source| Error::Repair { path: self.path.clone(), source: Arc::new(source) };
        let emptied = lock(&self.path).and_then(|_lock| empty_journals(&self.path).map_err(failed));
        *files = LogFiles::open(&self.path, self.memory_bytes, &self.discarded);
        drop(files);
        emptied?;
        // A start would take a journal without any batch for one that has lost its batches.
        let mut nothing = Batch::new();
        nothing.delete(BEHIND_UNSYNCED);
        self.with_files(|files| files.commit(nothing, Durability::Synced))
    }
}
