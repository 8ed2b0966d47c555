//! Reads the log of a shard that is not running: for operators who must decide which surviving node to recover, and for
//! the checkers of tests.

use bytes::Bytes;
use openraft::entry::RaftEntry;
use skerry_model::ShardId;
use skerry_store::{Direction, Limit, LogDb};

use super::rows::{self, LogRow};
use super::{APPLY_STEP_BYTES, Error, read_one};
use crate::shard::raft::{Entry, LogId, Vote};

/// One entry, without its contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoggedEntry {
    pub id: LogId,
    /// BLAKE3 of the stored entry.
    pub digest: [u8; 32],
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogContents {
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last entry that the node knew to be committed. After a crash it may be an earlier one.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// In the order of their indexes.
    pub entries: Vec<LoggedEntry>,
}

/// Reads the log of a shard, with all entries from `start` on.
///
/// # Errors
/// A row cannot be read.
pub fn inspect(database: &dyn LogDb, shard: ShardId, start: u64) -> Result<LogContents, Error> {
    let mut entries = Vec::new();
    each_stored(database, shard, start, |entry, stored| {
        entries.push(LoggedEntry { id: entry.log_id, digest: *blake3::hash(stored).as_bytes() });
        Ok::<(), Error>(())
    })?;
    Ok(LogContents {
        vote: read_one(database, shard, LogRow::Vote)?,
        committed: read_one(database, shard, LogRow::Committed)?,
        purged: read_one(database, shard, LogRow::Purged)?,
        entries,
    })
}

/// Calls `take` for every entry of a shard from `start` on, in order.
///
/// # Errors
/// An entry between `start` and the last one is missing, a row cannot be read, or `take` failed.
pub fn follow<E: From<Error>>(
    database: &dyn LogDb,
    shard: ShardId,
    start: u64,
    mut take: impl FnMut(Entry) -> Result<(), E>,
) -> Result<(), E> {
    let mut missing = start;
    each_stored(database, shard, start, |entry, _| {
        let last = entry.index();
        if last != missing {
            return Err(Error::Missing { shard, first: start, last, missing }.into());
        }
        missing += 1;
        take(entry)
    })
}

fn each_stored<E: From<Error>>(
    database: &dyn LogDb,
    shard: ShardId,
    start: u64,
    mut take: impl FnMut(Entry, &Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let purged: Option<LogId> = read_one(database, shard, LogRow::Purged)?;
    let mut next = start.max(purged.map_or(0, |purged| purged.index + 1));
    loop {
        let range = rows::entry_range(shard, next, u64::MAX);
        let found = database.scan(&range, Limit::bytes(APPLY_STEP_BYTES), Direction::Forward).map_err(Error::from)?;
        if found.is_empty() {
            return Ok(());
        }
        for (key, value) in found {
            let entry: Entry = rows::decode(&key, &value)?;
            next = entry.index() + 1;
            take(entry, &value)?;
        }
    }
}
