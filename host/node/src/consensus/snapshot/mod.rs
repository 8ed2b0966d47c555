//! Snapshots: all rows of a shard at one log id, for a node that the log alone cannot bring up to date.
//!
//! # When a node needs one
//!
//! Every node purges old entries from its log. A follower that was down for long, or is new, may need an entry that its
//! leader has purged. openraft on the leader then sends the follower a snapshot ([`send`]), and after it the newer
//! entries.
//!
//! Building a snapshot copies no rows. It flushes the shard's keyspace to the disk, so that openraft may purge the log
//! up to the last entry applied there. A transfer reads the keyspace as it was when the transfer began.
//!
//! # Name and chunks
//!
//! A snapshot is named by the id (term and index) of the last log entry that it contains. The sender reads the rows in
//! the order of their keys and cuts them into chunks of about 1 MiB. Rows that are local to a node are left out and do
//! not change where a chunk ends, so every node cuts the same snapshot into the same chunks.
//!
//! [`Part::Begin`] names the snapshot, each [`Part::Chunk`] has a number and a digest of its rows, and [`Part::End`]
//! has the header row and a digest over all chunks and the header. The receiver answers with the number of the chunk
//! that it wants next. It does not write a chunk that is damaged, repeated or out of order.
//!
//! # Generations and the header row
//!
//! The rows of a shard are in one keyspace per generation: `shard-00003-7` is generation 7 of shard 3. The receiver
//! writes chunks to the next generation while the node still reads the current one. After [`Part::End`] it checks the
//! digest, and openraft checks the sender's vote and whether the node still needs the snapshot. Then the state machine
//! writes the header row, which names the last log entry applied, and flushes it. The header row completes the
//! generation: readers change over to it, and the old generation is deleted.
//!
//! # Interrupted transfers
//!
//! - The connection is lost: the sender sends `Begin` again and continues with the chunk that the receiver wants. If
//!   the receiver accepts no new chunk for a minute, the sender gives up, and the leader begins another transfer.
//! - The receiver crashes: at its next start it keeps the highest generation with a header row and deletes all others.
//!   An unfinished transfer starts again at chunk 0.
//! - The sender crashes, or another node becomes leader: the new leader sends a snapshot of its own. If that has the
//!   same name, the receiver continues at the next chunk. Otherwise it discards the unfinished generation. A former
//!   leader that still sends learns of the higher vote from the answer to its next `Begin` or `End`.
//!
//! # Fetching a snapshot
//!
//! A node may have lost its state database, while the entries to rebuild it are purged from its log. The shard's Raft
//! group cannot start then. So the node first asks its peers, one after the other, for a snapshot that contains the
//! purged entries, and installs it without openraft. Any replica can answer ([`Fetches`]), not only the leader, since
//! applied entries are committed.
//!
//! # Invariants
//!
//! - At one log id all nodes have the same rows, except for those that are local to a node.
//! - A generation is complete exactly if it has its header row, which is written after all other rows.
//! - The old generation is deleted only after the new header row is on the disk.
//! - A shard receives at most one snapshot at a time, the one begun last, and writes its chunks once and in order.

mod chunk;
mod fetches;
mod generations;
mod outgoing;
mod receiver;
#[cfg(test)]
mod script;
mod sender;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use openraft::type_config::alias::SnapshotOf;
use serde::{Deserialize, Serialize};
use skerry_store::Row;

pub use fetches::Fetches;
pub(super) use generations::current_and_next;
pub use generations::{Generations, current_rows};
pub use outgoing::Outgoing;
pub use outgoing::stored;
pub use receiver::Receiver;
pub use sender::{Failure, send};

use crate::consensus::limits::{
    ARCHIVE_WAITING_BYTES_MAX, LOG_BYTES_KEPT, LOG_BYTES_MAX, LOG_ENTRIES_BETWEEN_SNAPSHOTS, LOG_ENTRIES_KEPT,
    LOG_PURGE_ENTRIES_MIN, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_STALL_TIMEOUT,
};
use crate::shard::keys::{self, header};
use crate::shard::raft::{LogId, TypeConfig, Vote};

/// A snapshot in the form that openraft passes around.
pub type Snapshot = SnapshotOf<TypeConfig, SnapshotHandle>;

/// When a shard's log is purged, and how large the chunks of a snapshot are. The same on all nodes of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    /// After this many new entries the state is flushed to the disk, and the log is purged.
    pub entries_between: u64,
    /// Entries that a purge keeps, although the flushed state contains their effects.
    pub entries_kept: u64,
    /// A purge waits until it can delete this many entries.
    pub purge_entries_min: u64,
    /// A log with more bytes is flushed and purged, however few entries it has.
    pub log_bytes_max: u64,
    /// Bytes of entries that such a purge keeps.
    pub log_bytes_kept: u64,
    /// How long a leader keeps the entries that a follower needs after it last heard from that follower.
    pub kept_for: Duration,
    /// Bytes of entries that may wait for the archive. See [`WhenFull`](skerry_model::archive::WhenFull).
    pub waiting_bytes_max: u64,
    /// Size of a chunk in bytes of keys and values. Its last row may exceed the limit.
    pub chunk_bytes: usize,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            entries_between: LOG_ENTRIES_BETWEEN_SNAPSHOTS,
            entries_kept: LOG_ENTRIES_KEPT,
            purge_entries_min: LOG_PURGE_ENTRIES_MIN,
            log_bytes_max: LOG_BYTES_MAX,
            log_bytes_kept: LOG_BYTES_KEPT,
            kept_for: SNAPSHOT_STALL_TIMEOUT,
            waiting_bytes_max: ARCHIVE_WAITING_BYTES_MAX,
            chunk_bytes: SNAPSHOT_CHUNK_BYTES,
        }
    }
}

/// The rows behind a [`Snapshot`].
pub enum SnapshotHandle {
    /// This node's own rows at one moment, to be sent.
    Outgoing(Outgoing),
    /// A received generation that only lacks its header row.
    Received(Received),
}

/// A generation that holds all rows of a snapshot except the header row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Received {
    pub generation: u64,
    /// Value of the header row.
    pub header: Bytes,
}

/// A message from the sender of a snapshot to its receiver. `id` is the name of the snapshot, `vote` is the sender's
/// vote.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Part {
    /// Starts a transfer, or continues one after a lost connection.
    Begin { vote: Vote, id: LogId },
    /// Some rows of the snapshot.
    Chunk {
        id: LogId,
        /// Chunks count from 0.
        number: u64,
        /// BLAKE3 of `rows`.
        digest: [u8; 32],
        /// Encoded by `chunk::encode`.
        rows: Bytes,
    },
    /// Follows the last chunk.
    End {
        vote: Vote,
        id: LogId,
        /// `chunk::Chain` over all chunks and the header row.
        digest: [u8; 32],
        /// Value of the header row.
        header: Bytes,
    },
}

/// The receiver's answer to a [`Part`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// The number of the chunk to send next. If the snapshot has no such chunk, send [`Part::End`].
    Wanted(u64),
    /// The receiver has no chunks of this snapshot, or has discarded them: send [`Part::Begin`].
    Unknown,
    /// The snapshot is installed, or the receiver does not need it. Contains the receiver's vote, which may be higher
    /// than the sender's.
    Installed(Vote),
}

/// Why a snapshot cannot be sent, received or installed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error(transparent)]
    Row(#[from] keys::Unreadable),
    #[error("chunk {number} of a snapshot is malformed: {source}")]
    Chunk { number: u64, source: chunk::Malformed },
    #[error("the header row of snapshot {id} belongs to another log id: {found:?}")]
    OtherHeader { id: LogId, found: Option<LogId> },
    #[error("a task that reads or writes a snapshot panicked; see the log")]
    Aborted,
    #[error("the shard has stopped: {0}")]
    Stopped(String),
}

/// Decodes the rows of a chunk that [`Outgoing::next_chunk`] returned.
///
/// # Errors
/// [`Error::Chunk`].
pub fn rows_of(number: u64, chunk: Bytes) -> Result<Vec<Row>, Error> {
    chunk::decode(chunk).map_err(|source| Error::Chunk { number, source })
}

/// Whether a row is left out of the chunks: rows that are local to a node, and the header row, which is sent at the
/// end.
fn stays_behind(key: &[u8]) -> bool {
    keys::is_local(key) || *key == *header::key()
}
