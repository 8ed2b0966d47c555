//! The storage layer: ordered keys and values in two databases, [`LogDb`] for the Raft logs and [`StateDb`] for the
//! state of the shards.
//!
//! - [`fjall`] has both databases on disk. [`simulated`] has them in memory, and loses unsynced writes in a crash.
//! - [`LogWriter`] and [`StateWriter`] write to the databases from threads of their own, so that no tokio worker waits
//!   for the disk.
//!
//! Invariants:
//!
//! - A batch is stored completely or not at all, also after a crash.
//! - After a crash a keyspace holds a prefix of the batches committed to it, with at least everything that was synced.
//!
//! The crate knows nothing of Raft, documents or key layouts. For WebAssembly it has only the traits and their types.

#![allow(missing_docs, reason = "nobody else builds on this crate, and most names speak for themselves")]

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

mod batch;
pub mod conformance;
#[cfg(not(target_family = "wasm"))]
mod deprecated;
pub mod disk;
mod error;
#[cfg(not(target_family = "wasm"))]
mod failure;
#[cfg(not(target_family = "wasm"))]
pub mod fjall;
#[cfg(not(target_family = "wasm"))]
pub mod folder;
#[cfg(not(target_family = "wasm"))]
mod journal;
pub mod limits;
#[cfg(not(target_family = "wasm"))]
mod log_writer;
#[cfg(test)]
mod measure;
#[cfg(not(target_family = "wasm"))]
mod member_cache;
#[cfg(not(target_family = "wasm"))]
mod overlay;
#[cfg_attr(target_family = "wasm", expect(dead_code, reason = "some helpers are for the native databases"))]
mod range;
#[cfg(not(target_family = "wasm"))]
mod readers;
#[cfg(not(target_family = "wasm"))]
pub mod simulated;
#[cfg(not(target_family = "wasm"))]
mod state_writer;
#[cfg(test)]
mod testing;
pub mod value;

pub use batch::Batch;
pub use error::Error;
#[cfg(not(target_family = "wasm"))]
pub use log_writer::{LATENCY_BUCKETS, LogWriter, LogWriterCounters};
pub use range::{Direction, KeyRange, Limit};
#[cfg(not(target_family = "wasm"))]
pub use readers::{Readers, blocking};
#[cfg(not(target_family = "wasm"))]
pub use state_writer::{ShardStore, StateWriter, StateWriterCounters};

pub type Row = (Bytes, Bytes);

/// Which thread does a writer's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A thread of the writer's own.
    Thread,
    /// The caller's thread, before the call returns. Simulations use this to be deterministic.
    Inline,
    /// The thread that calls `step` or `tick`. A crash loses everything since the last call. Simulations use this for a
    /// disk that takes time.
    Stepped,
}

/// How safe a commit must be before it returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// The operating system has the data. It survives a crash of the process, but not of the machine.
    Buffered,
    /// The data is on the disk, with everything that was committed to the database before.
    Synced,
}

/// Reads an ordered set of keys, compared as bytes.
///
/// Reads may block on the disk. On a tokio worker, use [`ShardStore`], [`Readers`] or [`blocking`].
pub trait OrderedStore: Send + Sync {
    /// # Errors
    /// [`Error::Read`] if the store cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// The rows of `range` in order of `direction`, all from one moment between two commits. The row that reaches
    /// `limit` is the last one. [`Limit::is_reached_by`] tells whether there may be more.
    ///
    /// # Errors
    /// [`Error::Read`] if the store cannot be read.
    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error>;

    /// The first `limit` keys of a range that has only [members](Batch::add_member). A member that is added or removed during
    /// the call may be among them or not.
    ///
    /// # Errors
    /// [`Error::Read`] if the store cannot be read.
    fn scan_members(&self, range: Range<Bytes>, limit: usize, direction: Direction) -> Result<Vec<Bytes>, Error> {
        Ok(self.scan(&KeyRange::new(range), Limit::rows(limit), direction)?.into_iter().map(|(key, _)| key).collect())
    }

    /// Like [`Self::get`], for a small row that many requests read.
    #[doc(hidden)]
    fn get_hot(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get(key)
    }

    /// A store in which these ranges stay as they are now. It must not be read elsewhere. `None` if there are no snapshots.
    #[doc(hidden)]
    fn freeze(&self, _ranges: &[KeyRange]) -> Option<Box<dyn OrderedStore>> {
        None
    }

    /// The row with the highest key in `range`.
    ///
    /// # Errors
    /// [`Error::Read`] if the store cannot be read.
    fn last(&self, range: &KeyRange) -> Result<Option<Row>, Error> {
        Ok(self.scan(range, Limit::rows(1), Direction::Backward)?.pop())
    }
}

/// The log database: the log entries, votes and committed indexes of all shards, in one set of keys.
pub trait LogDb: OrderedStore {
    /// Writes the whole batch or nothing. Blocks on the disk, so use [`LogWriter`] instead of a call on a tokio worker.
    ///
    /// After a crash the database holds a prefix of the commits, at least up to the last `Synced` one.
    ///
    /// # Errors
    /// [`Error::Write`] or [`Error::Full`]. The database takes no more writes after that, and the process must stop.
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), Error>;

    /// The rows as they are now, between two commits. `None` if the database has no snapshots.
    fn snapshot(&self) -> Option<Box<dyn OrderedStore>> {
        None
    }

    /// Rewrites the files, so that they keep nothing of the rows that were deleted, replaced or discarded. Blocks on the disk, perhaps for long.
    /// Returns `false` if a snapshot or a lack of space prevents it for now. An edge's database on disk returns at once and
    /// finishes in the background, also after a crash.
    ///
    /// # Errors
    /// The files cannot be read or written.
    fn scrub(&self) -> Result<bool, Error> {
        Ok(true)
    }

    /// Declares that these keys will never be read or written again. The database deletes their rows at any time and in
    /// any order, but a crash never keeps a deletion without the commits before this call. Call it again after a start.
    ///
    /// # Errors
    /// The same as [`Self::commit`], and [`Error::Read`].
    fn discard(&self, keys: Range<Bytes>) -> Result<(), Error> {
        let keys = KeyRange::new(keys);
        loop {
            let rows = self.scan(&keys, Limit::bytes(limits::RAFT_LOG_STEP_BYTES), Direction::Forward)?;
            if rows.is_empty() {
                return Ok(());
            }
            let mut batch = Batch::with_capacity(rows.len());
            rows.into_iter().for_each(|(key, _)| batch.delete(key));
            self.commit(batch, Durability::Buffered)?;
        }
    }
}

/// The state database. It has named keyspaces, one for each shard replica and generation.
pub trait StateDb: Send + Sync {
    /// Opens a keyspace, and creates it if it does not exist. A new keyspace still exists after a crash, but is empty
    /// if nothing was synced since.
    ///
    /// # Errors
    /// [`Error::KeyspaceName`] unless the name has 1 to 255 bytes. [`Error::Keyspace`] if the keyspace cannot be
    /// created.
    fn keyspace(&self, name: &str) -> Result<Arc<dyn Keyspace>, Error>;

    /// In byte order.
    fn keyspaces(&self) -> Vec<String>;

    /// Deletes a keyspace with all its rows in one step, also if there is a crash. Open handles can still read the old
    /// rows, but their writes are lost. It is no error if the keyspace does not exist.
    ///
    /// # Errors
    /// [`Error::Keyspace`] if the keyspace cannot be deleted.
    fn delete_keyspace(&self, name: &str) -> Result<(), Error>;

    /// Writes everything that was committed to any keyspace to the disk. Blocks, so do not call it on a tokio worker.
    ///
    /// # Errors
    /// [`Error::Sync`]. The database takes no more writes after that, and the process must stop.
    fn sync(&self) -> Result<(), Error>;

    /// Lets a database of an earlier release compress its rows from the next start on. That release cannot read it then.
    ///
    /// # Errors
    /// [`Error::Sync`] if this cannot be stored.
    fn allow_compression(&self) -> Result<(), Error> {
        Ok(())
    }
}

pub trait Keyspace: OrderedStore {
    /// Writes the whole batch or nothing. Each one makes a file. Blocks on the disk, and sometimes until compactions catch up,
    /// so use [`StateWriter`] instead of a call on a tokio worker.
    ///
    /// After a crash the keyspace holds a prefix of the commits, with everything before the last [`StateDb::sync`].
    ///
    /// # Errors
    /// [`Error::Write`] or [`Error::Full`]. The database takes no more writes after that, and the process must stop.
    fn commit(&self, batch: Batch) -> Result<(), Error>;

    /// Adds sorted rows whose keys are all higher than every key in the keyspace. This is the cheap way to fill a
    /// keyspace. Blocks on the disk, so do not call it on a tokio worker.
    ///
    /// After a crash it counts as a commit: the keyspace has all of the rows or none. They are on the disk after the
    /// next [`StateDb::sync`] at the latest.
    ///
    /// # Errors
    /// [`Error::Order`]: nothing was added. [`Error::Write`] or [`Error::Full`]: the keyspace may hold some of the rows
    /// and must not be used any more.
    fn ingest(&self, rows: Vec<Row>) -> Result<(), Error>;

    /// The keyspace as it is now, between two commits. Takes no I/O. The store keeps all old rows that the snapshot can
    /// see until it is dropped, so do not hold it for long.
    fn snapshot(&self) -> Box<dyn OrderedStore>;

    /// How much disk space the rows take, in bytes. Rows that were written last may be missing.
    fn disk_bytes(&self) -> u64;

    /// Rewrites the files, so that they keep nothing of the rows that were deleted or replaced. Blocks on the disk, perhaps for long.
    /// Returns `false` if a snapshot or a lack of space prevents it for now.
    ///
    /// # Errors
    /// The files cannot be read or written.
    fn scrub(&self) -> Result<bool, Error> {
        Ok(true)
    }
}
