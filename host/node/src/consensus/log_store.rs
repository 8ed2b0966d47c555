//! The log of one shard. All shards of a node share one log database. An entry of the log is a record, a change of the
//! group's membership, or empty.
//!
//! Invariants:
//!
//! - Votes, appends, truncations and purges reach the disk in the order of the calls.
//! - A vote or a truncation is on the disk when the call returns, an append when its callback is called.
//! - Entries can be read as soon as `append` returns.
//! - Purges and `committed` reach the disk with the next sync. If a crash loses them, the node only has to repeat work.
//! - A purge writes one row. The database may still have any of the purged entries, so no read begins below that row.
//! - After a crash the log is as it was at the last callback or at some moment after it.
//!
//! The log is generic over openraft's type config only for openraft's test suite, which needs numbers as node ids.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt as _};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{OptionalSend, RaftLogReader, RaftTypeConfig};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use skerry_model::ids::ShardId;
use skerry_store::{Batch, Direction, Durability, KeyRange, Limit, LogDb, LogWriter};
use tokio::sync::watch;

use self::recent::Recent;
use self::rows::LogRow;
use self::sizes::Sizes;
use crate::shard::raft::{Entry, LogId, TypeConfig, Vote};

pub(crate) use deferred::DeferredRecords;
pub use inspect::{LogContents, LoggedEntry, follow, inspect};

mod deferred;
mod inspect;
mod recent;
mod rows;
mod sizes;
#[cfg(test)]
mod tests;

/// Limit for the encoded entries in one append to a peer. A larger entry is sent alone.
pub const APPEND_BYTES_MAX: usize = 1 << 20;
/// Limit for the encoded entries that are read at once to be applied.
pub const APPLY_STEP_BYTES: usize = 4 << 20;
/// Default limit for the encoded entries of one shard that are kept in memory, for replication and apply.
pub const RECENT_BYTES_MAX: usize = 16 << 20;

/// Tells the operator what to do when nodes contradict each other.
pub const OLDER_FOLDERS: &str = "some nodes run on older copies of their data folders. To keep the data of this node, \
                                 stop the others and see skerry recover; to discard it, replace this node";

/// Why a log cannot be read or written. The node must stop. Keys are in hexadecimal.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error("key {key} is not a key of the log")]
    Key { key: String },
    #[error("cannot read row {key} of the log: {source}")]
    Value { key: String, source: skerry_store::value::Error },
    #[error("the log of shard {shard} holds {first} to {last}, but entry {missing} is missing")]
    Missing { shard: ShardId, first: u64, last: u64, missing: u64 },
    /// The leader wants to replace an entry that was applied here. Acknowledged entries are never replaced, so other
    /// nodes must have lost this one.
    #[error(
        "entry {index} of shard {shard} was applied here, but the leader has a different entry there: {}",
        OLDER_FOLDERS
    )]
    Applied { shard: ShardId, index: u64 },
    /// An append would leave a hole in the log, or overwrite an entry without a truncation.
    #[error("entry {index} cannot follow entry {last} in the log of shard {shard}")]
    Order { shard: ShardId, last: u64, index: u64 },
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

/// The log of one shard. Only this handle can write to it.
pub struct LogStore<C: RaftTypeConfig = TypeConfig> {
    log: Arc<Log<C>>,
}

/// Reads the log of one shard, to replicate and to apply entries. Entries that are not in memory are read from the disk,
/// while the caller's task waits.
pub struct LogReader<C: RaftTypeConfig = TypeConfig> {
    log: Arc<Log<C>>,
}

impl<C: RaftTypeConfig> Clone for LogReader<C> {
    fn clone(&self) -> Self {
        Self { log: Arc::clone(&self.log) }
    }
}

struct Log<C: RaftTypeConfig> {
    shard: ShardId,
    database: Arc<dyn LogDb>,
    writer: Arc<LogWriter>,
    state: Mutex<State<C>>,
    /// Every entry below this index is on the disk.
    durable_end: watch::Sender<u64>,
}

struct State<C: RaftTypeConfig> {
    vote: Option<VoteOf<C>>,
    committed: Option<LogIdOf<C>>,
    purged: Option<LogIdOf<C>>,
    /// Id of the last entry, or `purged` if the log has no entries.
    last: Option<LogIdOf<C>>,
    /// Index of the first entry.
    first: u64,
    recent: Recent<EntryOf<C>>,
    sizes: Sizes,
    /// Number of truncations. A read starts again if there was one meanwhile.
    truncations: u64,
    /// Whether `entries_stream` leaves out the records.
    defers_records: bool,
}

impl<C> LogStore<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    /// Opens the log of a shard. The log of a new shard is empty. `writer` must write to `database`. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// The database failed, this version cannot read a row, or there is a gap between the purged entries and the first
    /// one. A damaged log is never repaired.
    pub fn open(shard: ShardId, database: Arc<dyn LogDb>, writer: Arc<LogWriter>) -> Result<Self, Error> {
        Self::open_within(shard, database, writer, RECENT_BYTES_MAX)
    }

    /// Like [`Self::open`], and keeps at most `recent_bytes_max` of entries in memory, besides those in the writer's queue.
    ///
    /// # Errors
    /// The same as [`Self::open`].
    pub fn open_within(
        shard: ShardId,
        database: Arc<dyn LogDb>,
        writer: Arc<LogWriter>,
        recent_bytes_max: usize,
    ) -> Result<Self, Error> {
        let vote = read_one(&*database, shard, LogRow::Vote)?;
        let committed = read_one(&*database, shard, LogRow::Committed)?;
        let purged: Option<LogIdOf<C>> = read_one(&*database, shard, LogRow::Purged)?;
        let start = next_index::<C>(purged.as_ref());
        if purged.is_some() {
            database.discard(rows::entries_below(shard, start))?;
        }
        let range = rows::all_entries(shard).starting_at(rows::entry_key(shard, start));
        let first = match database.scan(&range, Limit::rows(1), Direction::Forward)?.pop() {
            Some((key, _)) => rows::index_of(&key)?,
            None => start,
        };
        let last = match database.last(&range)? {
            Some((key, value)) => Some(rows::decode::<EntryOf<C>>(&key, &value)?.log_id()),
            None => purged.clone(),
        };
        let end = next_index::<C>(last.as_ref());
        if purged.is_some() && first != start {
            return Err(Error::Missing { shard, first: start, last: end - 1, missing: start });
        }
        let (recent, sizes) = (Recent::new(end, recent_bytes_max), count(&*database, &range)?);
        let state = Mutex::new(State {
            vote,
            committed,
            purged,
            last,
            first,
            recent,
            sizes,
            truncations: 0,
            defers_records: false,
        });
        let durable_end = watch::Sender::new(end);
        Ok(Self { log: Arc::new(Log { shard, database, writer, state, durable_end }) })
    }

    /// If the log ends before `applied`, purges it up to `applied`, so that the next entry can follow. This happens
    /// when a snapshot was installed and a crash prevented the purge after it.
    ///
    /// openraft does the same at its start, but compares log ids: it takes a log that ends in a later term for a longer
    /// one, even if its last index is lower.
    ///
    /// # Errors
    /// See [`RaftLogStorage::purge`].
    pub async fn reach(&mut self, applied: LogIdOf<C>) -> Result<(), io::Error> {
        if next_index::<C>(self.log.log_state().last_log_id.as_ref()) <= applied.index {
            self.purge(applied).await?;
        }
        Ok(())
    }

    /// Deletes all entries after `last_log_id`, or all entries if it is `None`. Call this only for entries that were
    /// never committed, or that a snapshot has replaced.
    ///
    /// # Errors
    /// [`Error::Store`]
    pub async fn cut_after(&mut self, last_log_id: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        let mut batch = Batch::new();
        let start = {
            let mut state = self.log.state.lock();
            let start = next_index::<C>(last_log_id.as_ref()).max(state.first);
            let end = next_index::<C>(state.last.as_ref());
            if start >= end {
                return Ok(());
            }
            (start..end).for_each(|index| batch.delete(rows::entry_key(self.log.shard, index)));
            state.recent.truncate(start);
            state.sizes.truncate(start);
            state.last = last_log_id.max(state.purged.clone());
            state.truncations += 1;
            start
        };
        // No append follows until this write is done. By then the callbacks of the deleted entries have run and have
        // marked these entries as durable, so `recent` and `durable_end` are corrected here.
        self.log.writer.write(batch).await.map_err(Error::from)?;
        self.log.state.lock().recent.truncate(start);
        self.log.durable_end.send_modify(|known| *known = start.min(*known));
        Ok(())
    }

    /// A channel with an index below which all entries are on the disk.
    #[must_use]
    pub fn durable_end(&self) -> watch::Receiver<u64> {
        self.log.durable_end.subscribe()
    }

    #[must_use]
    pub fn reader(&self) -> LogReader<C> {
        LogReader { log: self.log.clone() }
    }
}

impl<C: RaftTypeConfig> LogReader<C> {
    /// The ids of the last purged entry and of the last entry, even if that is not on the disk yet.
    #[must_use]
    pub fn log_state(&self) -> LogState<C> {
        self.log.log_state()
    }

    /// Size of all entries in bytes, including those that are not on the disk yet.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.log.state.lock().sizes.bytes()
    }

    /// About how many bytes the entries after an index have.
    #[must_use]
    pub fn bytes_after(&self, index: u64) -> u64 {
        self.log.state.lock().sizes.bytes_after(index)
    }

    /// Index of the last entry to purge so that the others take at most `kept` bytes. `None` if the log is small
    /// enough.
    #[must_use]
    pub fn excess(&self, kept: u64) -> Option<u64> {
        self.log.state.lock().sizes.excess(kept).and_then(|end| end.checked_sub(1))
    }
}

impl LogReader {
    /// Reads entries from `start` up to, but not including, `end`: at most `bytes_max`, or one larger entry. The first
    /// one has a higher index if earlier entries are purged. May read from the disk on the caller's thread.
    ///
    /// # Errors
    /// An entry is missing or cannot be read.
    pub fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        self.log.read_some(start, end, bytes_max)
    }

    /// All entries below this index are purged.
    pub(crate) fn first_index(&self) -> u64 {
        self.log.state.lock().first
    }

    /// The database of all logs, once it has the writes and purges that were submitted before this call.
    pub(crate) async fn written_database(&self) -> Arc<dyn LogDb> {
        let (written, is_written) = tokio::sync::oneshot::channel::<()>();
        self.log.writer.submit(Batch::new(), Durability::Synced, move |_| drop(written)).await;
        is_written.await.expect_err("the sender is only dropped");
        Arc::clone(&self.log.database)
    }

    /// This node's vote, and the last entry that it knew to be committed at the same moment.
    pub(super) fn vote_and_committed(&self) -> Option<(Vote, LogId)> {
        let state = self.log.state.lock();
        state.vote.zip(state.committed)
    }

    /// The latest term in which this node has voted or followed a leader. It is on the disk.
    #[must_use]
    pub fn voted_term(&self) -> u64 {
        self.log.state.lock().vote.as_ref().map_or(0, |vote| vote.leader_id.term)
    }
}

/// Reads the row of a kind that has only one row per shard.
fn read_one<T: DeserializeOwned>(database: &dyn LogDb, shard: ShardId, kind: LogRow) -> Result<Option<T>, Error> {
    let key = rows::key(shard, kind);
    database.get(&key)?.map(|value| rows::decode(&key, &value)).transpose()
}

/// The sizes of all stored entries. Reads them in steps, so an unreadable one is found when the node starts.
fn count(database: &dyn LogDb, entries: &KeyRange) -> Result<Sizes, Error> {
    let mut sizes = Sizes::default();
    let mut left = entries.clone();
    loop {
        let rows = database.scan(&left, Limit::bytes(APPLY_STEP_BYTES), Direction::Forward)?;
        let Some((last, _)) = rows.last() else { return Ok(sizes) };
        left = left.behind(last.clone(), Direction::Forward);
        for (key, value) in &rows {
            sizes.push(rows::index_of(key)?, value.len());
        }
    }
}

fn next_index<C: RaftTypeConfig>(log_id: Option<&LogIdOf<C>>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index + 1)
}

impl<C: RaftTypeConfig> Log<C> {
    fn log_state(&self) -> LogState<C> {
        let state = self.state.lock();
        LogState { last_purged_log_id: state.purged.clone(), last_log_id: state.last.clone() }
    }
}

impl<C> Log<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    /// Reads entries with indexes from `start` up to, but not including, `end`. They come either from the disk or from
    /// memory, never from both, and take at most `bytes_max`, unless the first one alone is larger. Returns no entries
    /// only if the log has none in this range.
    fn read_some(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<EntryOf<C>>, Error> {
        loop {
            let (start, stored_end, seen) = {
                let state = self.state.lock();
                let start = start.max(state.first);
                let end = end.min(next_index::<C>(state.last.as_ref()));
                if start >= end {
                    return Ok(Vec::new());
                }
                let stored_end = state.recent.first().map_or(end, |first| first.min(end));
                if start >= stored_end {
                    return Ok(state.recent.copy(start, end, bytes_max));
                }
                (start, stored_end, (state.first, state.truncations))
            };
            let entries = self.read_stored(start, stored_end, bytes_max)?;
            let state = self.state.lock();
            // A purge or truncation during the read may look like a missing entry, so read again.
            if (state.first, state.truncations) != seen {
                continue;
            }
            let gap = entries.iter().zip(start..).find(|(entry, index)| entry.index() != *index);
            let missing = gap.map(|(_, index)| index).or_else(|| entries.is_empty().then_some(start));
            if let Some(missing) = missing {
                let last = state.last.as_ref().map_or(missing, |last| last.index);
                return Err(Error::Missing { shard: self.shard, first: state.first, last, missing });
            }
            return Ok(entries);
        }
    }

    fn read_stored(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<EntryOf<C>>, Error> {
        let limit = Limit::bytes(bytes_max);
        let mut stored = self.database.scan(&rows::entry_range(self.shard, start, end), limit, Direction::Forward)?;
        let bytes: usize = stored.iter().map(|(key, value)| key.len() + value.len()).sum();
        if bytes > bytes_max && stored.len() > 1 {
            stored.pop();
        }
        stored.iter().map(|(key, value)| rows::decode(key, value)).collect()
    }

    /// Reads all entries with indexes from `start` up to, but not including, `end`. No truncation happens in between.
    fn read_all(&self, start: u64, end: u64) -> Result<Vec<EntryOf<C>>, Error> {
        loop {
            let truncations = self.state.lock().truncations;
            let mut entries = Vec::new();
            let mut next = start;
            while next < end {
                let some = self.read_some(next, end, APPLY_STEP_BYTES)?;
                let Some(last) = some.last() else { break };
                next = last.index() + 1;
                entries.extend(some);
            }
            if self.state.lock().truncations == truncations {
                return Ok(entries);
            }
        }
    }
}

impl<C> RaftLogReader<C> for LogReader<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<C::Entry>, io::Error>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = ends(&range);
        Ok(self.log.read_all(start, end)?)
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<C>>, io::Error> {
        Ok(self.log.state.lock().vote.clone())
    }

    /// Returns at most [`APPEND_BYTES_MAX`], or one larger entry.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<C::Entry>, io::Error> {
        Ok(self.log.read_some(start, end, APPEND_BYTES_MAX)?)
    }

    /// Reads at most [`APPLY_STEP_BYTES`] at once, or one larger entry. openraft collects the stream: see `deferred.rs`.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = Result<C::Entry, io::Error>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (next, end) = ends(&range);
        let defers_records = self.log.state.lock().defers_records;
        let entries = Entries { log: self.log.clone(), next, end, read: Vec::new().into_iter() };
        stream::iter(entries).then(move |entry| async move {
            // A long range must not keep other tasks from this thread.
            tokio::task::consume_budget().await;
            if defers_records { entry.map(deferred::without_record::<C>) } else { entry }
        })
    }
}

/// The entries of a range, read in steps.
struct Entries<C: RaftTypeConfig> {
    log: Arc<Log<C>>,
    /// Index of the next entry to read.
    next: u64,
    end: u64,
    /// Entries that were read and not returned yet.
    read: std::vec::IntoIter<EntryOf<C>>,
}

impl<C> Iterator for Entries<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    type Item = Result<C::Entry, io::Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(entry) = self.read.next() {
            return Some(Ok(entry));
        }
        match self.log.read_some(self.next, self.end, APPLY_STEP_BYTES) {
            Ok(entries) => {
                self.next = entries.last().map_or(self.end, |last| last.index() + 1);
                self.read = entries.into_iter();
                self.read.next().map(Ok)
            }
            Err(error) => {
                self.next = self.end;
                Some(Err(error.into()))
            }
        }
    }
}

/// The first index of a range, and the first index after it.
fn ends(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl<C> RaftLogStorage<C> for LogStore<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    type LogReader = LogReader<C>;

    async fn get_log_state(&mut self) -> Result<LogState<C>, io::Error> {
        Ok(self.log.log_state())
    }

    async fn get_log_reader(&mut self) -> LogReader<C> {
        self.reader()
    }

    /// The vote and all earlier writes are on the disk when this returns.
    async fn save_vote(&mut self, vote: &VoteOf<C>) -> Result<(), io::Error> {
        let mut batch = Batch::new();
        batch.put(rows::key(self.log.shard, LogRow::Vote), rows::encode(vote));
        self.log.writer.write(batch).await.map_err(Error::from)?;
        self.log.state.lock().vote = Some(vote.clone());
        Ok(())
    }

    /// Reaches the disk with the next sync of any shard. After a crash the node learns it again from the cluster.
    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        let key = rows::key(self.log.shard, LogRow::Committed);
        let mut batch = Batch::new();
        match &committed {
            Some(committed) => batch.put(key, rows::encode(committed)),
            None => batch.delete(key),
        }
        self.log.state.lock().committed = committed;
        // After a failed write all later writes fail too, so the next append reports the error.
        self.log.writer.submit(batch, Durability::Buffered, |_result| {}).await;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<C>>, io::Error> {
        Ok(self.log.state.lock().committed.clone())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<C::Entry> = entries.into_iter().collect();
        let Some(last) = entries.last() else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let end = last.index() + 1;
        let batch = self.log.remember(entries)?;
        let log = self.log.clone();
        let completed = move |result: Result<(), skerry_store::Error>| {
            if result.is_ok() {
                log.state.lock().recent.mark_durable(end);
                log.durable_end.send_modify(|known| *known = end.max(*known));
            }
            callback.io_completed(result.map_err(io::Error::other));
        };
        self.log.writer.submit(batch, Durability::Synced, completed).await;
        Ok(())
    }

    /// The truncation is on the disk when this returns.
    async fn truncate_after(&mut self, last_log_id: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        let index = next_index::<C>(last_log_id.as_ref());
        if next_index::<C>(self.log.state.lock().committed.as_ref()) > index {
            return Err(Error::Applied { shard: self.log.shard, index }.into());
        }
        self.cut_after(last_log_id).await
    }

    /// Reaches the disk with the next sync of any shard.
    async fn purge(&mut self, log_id: LogIdOf<C>) -> Result<(), io::Error> {
        let shard = self.log.shard;
        let mut batch = Batch::new();
        batch.put(rows::key(shard, LogRow::Purged), rows::encode(&log_id));
        let behind = log_id.index + 1;
        {
            let mut state = self.log.state.lock();
            if behind <= state.first && state.purged.is_some() {
                return Ok(());
            }
            state.recent.purge(behind);
            let log_end = next_index::<C>(state.last.as_ref());
            state.sizes.purge(behind, log_end);
            state.first = behind;
            // Compares indexes, not log ids: a snapshot may replace a shorter log that ends in a later term.
            if next_index::<C>(state.last.as_ref()) <= behind {
                state.last = Some(log_id.clone());
            }
            state.purged = Some(log_id);
        }
        let database = Arc::clone(&self.log.database);
        let discard = move |written: Result<(), skerry_store::Error>| {
            if let Err(error) = written.and_then(|()| database.discard(rows::entries_below(shard, behind))) {
                tracing::warn!(%shard, %error, "purged entries were not deleted");
            }
        };
        self.log.writer.submit(batch, Durability::Buffered, discard).await;
        Ok(())
    }
}

impl<C> Log<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    /// Makes entries readable, and returns the rows to write for them.
    fn remember(&self, entries: Vec<C::Entry>) -> Result<Batch, Error> {
        let mut batch = Batch::with_capacity(entries.len());
        let mut buffer = Vec::new();
        let ends: Vec<usize> = entries
            .iter()
            .map(|entry| {
                rows::encode_into(&mut buffer, entry);
                buffer.len()
            })
            .collect();
        // The database keeps this buffer for long, so it must not have unused capacity.
        buffer.shrink_to_fit();
        let encoded = Bytes::from(buffer);
        let mut state = self.state.lock();
        let mut start = 0;
        for (entry, end) in entries.into_iter().zip(ends) {
            let (log_id, index) = (entry.log_id(), entry.index());
            match &state.last {
                Some(last) if last.index + 1 != index => {
                    return Err(Error::Order { shard: self.shard, last: last.index, index });
                }
                Some(_) => {}
                None => state.first = index,
            }
            batch.put(rows::entry_key(self.shard, index), encoded.slice(start..end));
            state.recent.push(index, entry, end - start);
            state.sizes.push(index, end - start);
            state.last = Some(log_id);
            start = end;
        }
        Ok(batch)
    }
}
