//! Reads and writes one keyspace of fjall.

use std::sync::Arc;
use std::time::Instant;

use ::fjall::{AbstractTree as _, Database, KeyspaceCreateOptions, PersistMode};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::range::first_out_of_order;
use crate::{Batch, Direction, Error, KeyRange, Limit, Row, limits};

/// `name` is for error messages.
#[derive(Clone)]
pub(super) struct FjallKeyspace {
    name: Arc<str>,
    pub(super) keyspace: ::fjall::Keyspace,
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
    pub(super) fn open(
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

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.keyspace.get(key).map_err(|source| self.read_error(source))?.map(Bytes::from))
    }

    pub(super) fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        self.collect(self.keyspace.range::<&[u8], _>(range.bounds()), limit, direction)
    }

    pub(super) fn collect(&self, rows: ::fjall::Iter, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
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

    pub(super) fn commit_with(&self, database: &Database, batch: Batch, mode: PersistMode) -> Result<(), Error> {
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
    pub(super) fn flush_if_due(&self, bytes: usize, now: Instant) -> Result<(), ::fjall::Error> {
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
    pub(super) fn ingest(&self, rows: Vec<Row>) -> Result<(), Error> {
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

    pub(super) fn read_error(&self, source: ::fjall::Error) -> Error {
        Error::Read { keyspace: self.name.to_string(), source: Arc::new(source) }
    }

    pub(super) fn write_error(&self, rows: usize, bytes: usize, source: ::fjall::Error) -> Error {
        Error::Write { keyspace: self.name.to_string(), rows, bytes, source: Arc::new(source) }
    }
}
