//! One keyspace of fjall: its reads and snapshots, and the facts that its compaction needs.
//!
//! Each flush or compaction makes a new version of the tree, which is a list of files and memtables. A snapshot reads
//! the version of its moment. fjall would keep old versions until further writes arrive, so snapshots are counted here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use ::fjall::{Database, KeyspaceCreateOptions, OwnedWriteBatch};
use bytes::Bytes;
use lsm_tree::{AbstractTree as _, AnyTree, Guard as _, SeqNo};
use parking_lot::{Mutex, MutexGuard};

use super::compaction::{Compaction, merge_level_0};
use super::workers::Workers;
use crate::disk::{DiskProbe as _, FolderDisk};
use crate::{Direction, Error, KeyRange, Limit, OrderedStore, Row, limits};

pub(super) struct FjallKeyspace {
    pub(super) handle: ::fjall::Keyspace,
    pub(super) database: Database,
    /// The compaction is busy below level 0, maybe for minutes.
    pub(super) is_compacting_fully: AtomicBool,
    pub(super) is_deleted: AtomicBool,
    snapshots: Mutex<Snapshots>,
    /// When the writes last added up to [`limits::QUIET_BYTES_MAX`], and the bytes since then.
    written: Mutex<(Instant, usize)>,
    /// The number of slow scans, and the keys that the last one has passed.
    slow_scans: Mutex<Option<(u64, KeyRange)>>,
    pub(super) compaction: Mutex<Compaction>,
}

#[derive(Default)]
struct Snapshots {
    /// How many are open at each sequence number.
    open: BTreeMap<SeqNo, usize>,
    /// The moment before the commit that is filling the memtable.
    before_commit: Option<SeqNo>,
}

impl FjallKeyspace {
    pub(super) fn open(
        database: &Database,
        name: &str,
        table_bytes: u64,
        options: KeyspaceCreateOptions,
    ) -> Result<Self, Error> {
        if name.is_empty() || name.len() > usize::from(u8::MAX) {
            return Err(Error::KeyspaceName { name: name.to_owned() });
        }
        let failed = |source| Error::Keyspace { action: "open", keyspace: name.to_owned(), source: Arc::new(source) };
        Ok(Self {
            handle: database.keyspace(name, || options).map_err(failed)?,
            database: database.clone(),
            is_compacting_fully: AtomicBool::new(false),
            is_deleted: AtomicBool::new(false),
            snapshots: Mutex::default(),
            written: Mutex::new((Instant::now(), 0)),
            slow_scans: Mutex::default(),
            compaction: Mutex::new(Compaction::new(table_bytes)),
        })
    }

    pub(super) fn name(&self) -> &str {
        self.handle.name()
    }

    pub(super) fn tree(&self) -> &AnyTree {
        &self.handle.tree
    }

    pub(super) fn snapshot(self: &Arc<Self>) -> Snapshot {
        let mut snapshots = self.snapshots.lock();
        let seqno = snapshots.before_commit.unwrap_or_else(|| self.database.visible_seqno());
        *snapshots.open.entry(seqno).or_default() += 1;
        Snapshot { keyspace: Arc::clone(self), seqno }
    }

    /// Hides the batch from snapshots until it is whole. With fjall alone, a compaction that ends meanwhile would make its
    /// first rows visible. The caller allows one commit at a time.
    pub(super) fn commit(&self, batch: OwnedWriteBatch) -> ::fjall::Result<()> {
        let mut snapshots = self.snapshots.lock();
        snapshots.before_commit = Some(self.database.visible_seqno());
        let committed = MutexGuard::unlocked(&mut snapshots, || batch.commit());
        snapshots.before_commit = None;
        committed
    }

    /// No present or future snapshot has a lower sequence number.
    pub(super) fn oldest_snapshot(&self) -> SeqNo {
        let snapshots = self.snapshots.lock();
        snapshots
            .open
            .keys()
            .next()
            .copied()
            .or(snapshots.before_commit)
            .unwrap_or_else(|| self.database.visible_seqno())
    }

    /// Frees the memtables and files that no snapshot needs.
    pub(super) fn drop_old_versions(&self) -> lsm_tree::Result<()> {
        let oldest = self.oldest_snapshot();
        self.tree().get_version_history_lock().maintenance(self.handle.path(), oldest)
    }

    /// Writes all memtables to a synced table.
    pub(super) fn flush(&self) -> lsm_tree::Result<()> {
        // Freeing the rows takes long, and must not happen under a lock that readers need.
        let _rows = self.tree().active_memtable();
        self.tree().flush_active_memtable(self.oldest_snapshot())?;
        self.drop_old_versions()
    }

    /// Does the next step of compaction, unless another thread does. Returns whether there may be more to do.
    pub(super) fn compact(&self, now: Instant) -> Result<bool, Error> {
        let Some(mut compaction) = self.compaction.try_lock() else { return Ok(false) };
        compaction.step(self, now).map_err(|source| self.error("compact", source))
    }

    pub(super) fn scrub(&self) -> Result<bool, Error> {
        self.compaction.lock().scrub(self).map_err(|source| self.error("compact", source))
    }

    /// Whether a new table must wait for compactions.
    pub(super) fn is_behind(&self) -> bool {
        self.tree().l0_run_count() >= limits::RUNS_MAX && !self.is_deleted.load(Ordering::Relaxed)
    }

    /// Blocks until level 0 can take another run.
    pub(super) fn await_compaction(&self, workers: &Workers) -> Result<(), Error> {
        workers.wait_while(|| self.is_behind() && !self.is_compacting_fully.load(Ordering::Relaxed))?;
        if self.is_behind() { merge_level_0(self).map_err(|source| self.error("compact", source)) } else { Ok(()) }
    }

    /// For work that can wait. A write to a full disk would stop the process.
    pub(super) fn has_room_for(&self, bytes: u64) -> bool {
        let disk = FolderDisk::new(self.handle.path().to_owned());
        disk.space().is_ok_and(|disk| disk.free > bytes + limits::COMPACTION_SPARE_BYTES)
    }

    pub(super) fn note_written(&self, bytes: usize) {
        let mut written = self.written.lock();
        written.1 += bytes;
        if written.1 >= limits::QUIET_BYTES_MAX {
            *written = (Instant::now(), 0);
        }
    }

    pub(super) fn is_quiet(&self, now: Instant) -> bool {
        now >= self.written.lock().0 + limits::QUIET_TIME
    }

    pub(super) fn take_slow_scans(&self) -> Option<(u64, KeyRange)> {
        self.slow_scans.lock().take()
    }

    fn get_at(&self, seqno: SeqNo, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.tree().get(key, seqno).map_err(|source| self.read_error(source))?.map(Bytes::from))
    }

    fn scan_at(&self, seqno: SeqNo, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        if range.is_empty() || limit.is_spent() {
            return Ok(Vec::new());
        }
        let (mut rows, started) = (self.tree().range::<&[u8], _>(range.bounds(), seqno, None), Instant::now());
        let (mut taken, mut left, mut time_allowed) = (Vec::new(), limit, limits::SLOW_SCAN);
        while !left.is_spent() {
            let next = if direction == Direction::Forward { rows.next() } else { rows.next_back() };
            let Some(guard) = next else { break };
            let (key, value) = guard.into_inner().map_err(|source| self.read_error(source))?;
            let row = (Bytes::from(key), Bytes::from(value));
            left = left.less(&row);
            time_allowed += limits::SLOW_SCAN_PER_ROW;
            taken.push(row);
        }
        // fjall does not tell how many tombstones it has skipped. The compaction counts them, but only for slow scans.
        if started.elapsed() > time_allowed {
            let passed = match taken.last() {
                Some((last, _)) if left.is_spent() => range.clone().up_to(last.clone(), direction),
                _ => range.clone(),
            };
            let mut slow = self.slow_scans.lock();
            *slow = Some((slow.as_ref().map_or(1, |(count, _)| count + 1), passed));
        }
        Ok(taken)
    }

    fn read_error(&self, source: lsm_tree::Error) -> Error {
        Error::Read { keyspace: self.name().to_owned(), source: Arc::new(source.into()) }
    }

    pub(super) fn write_error(&self, rows: usize, bytes: usize, source: impl Into<::fjall::Error>) -> Error {
        Error::Write { keyspace: self.name().to_owned(), rows, bytes, source: Arc::new(source.into()) }
    }

    pub(super) fn error(&self, action: &'static str, source: impl Into<::fjall::Error>) -> Error {
        Error::Keyspace { action, keyspace: self.name().to_owned(), source: Arc::new(source.into()) }
    }
}

/// Sees whole tables, but a memtable row by row. A keyspace with a memtable is read through snapshots.
impl OrderedStore for FjallKeyspace {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get_at(SeqNo::MAX, key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.scan_at(SeqNo::MAX, range, limit, direction)
    }
}

impl Drop for FjallKeyspace {
    /// fjall deletes the files with the last handle. But it keeps handles in the queue for its workers, which do not run.
    fn drop(&mut self) {
        if *self.is_deleted.get_mut()
            && let Err(error) = self.tree().drop_range::<&[u8], _>(..).and_then(|()| self.drop_old_versions())
        {
            tracing::warn!(keyspace = self.name(), %error, "the files of a deleted keyspace stay until the next start");
        }
    }
}

pub(super) struct Snapshot {
    keyspace: Arc<FjallKeyspace>,
    seqno: SeqNo,
}

impl OrderedStore for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.keyspace.get_at(self.seqno, key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.keyspace.scan_at(self.seqno, range, limit, direction)
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let mut snapshots = self.keyspace.snapshots.lock();
        match snapshots.open.get_mut(&self.seqno) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(snapshots.open.remove(&self.seqno)),
        }
    }
}
