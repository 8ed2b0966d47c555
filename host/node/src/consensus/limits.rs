//! Limits of Raft, its log, snapshots and the network between nodes.

use std::time::Duration;

use crate::evaluate::limits::RECORD_BYTES_MAX;
use crate::fusion::limits::{GRANT_LIFETIME, GRANT_UPDATED_EVERY};

/// How often a Raft leader sends heartbeats.
pub const HEARTBEAT: Duration = Duration::from_millis(100);
/// The longest time after which a follower that hears from no leader starts an election. For as long, the node votes for
/// no other candidate.
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(1_000);
/// Bytes of one frame between nodes. The largest log record fits, and so does a snapshot chunk with a last row of that
/// size.
pub const NODE_FRAME_BYTES_MAX: usize = 24 << 20;
/// Frames that wait to be sent on one connection between nodes. Above that, senders wait.
pub const NODE_QUEUE_MAX: usize = 4_096;
/// How long a node tries to connect to a peer, including the TCP handshake and the hello.
pub const NODE_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an append waits for a peer's disk. After that the leader starts its pipeline to the peer again.
pub const NODE_APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a busy leader waits for new entries before it sends the commit index alone. The timer may add a millisecond.
/// It must cover the time to apply a record, because only then the leader proposes the next one.
pub const COMMIT_NOTICE_DELAY_MAX: Duration = Duration::from_millis(5);
/// A leader is busy once this many commit notices in a row were each followed by entries within
/// [`COMMIT_NOTICE_DELAY_MAX`].
pub const COMMIT_NOTICES_BEFORE_DELAY: u32 = 16;
/// Bytes of the first frame on a connection. The limit is small because anybody can send this frame.
pub const NODE_HELLO_BYTES_MAX: usize = 64 << 10;
/// Bytes that wait to be sent on one connection between nodes. Above that, senders wait. The largest frame must fit.
pub const NODE_QUEUE_BYTES_MAX: usize = 32 << 20;
/// The memory budget expects this many queues to be full at once. They share no memory, so a stalled peer delays no other.
pub const NODE_BUSY_QUEUES: usize = 4;
/// Bytes of requests from one connection that a node works on at once. Above that, it stops reading from the
/// connection.
pub const NODE_WORK_BYTES_MAX: usize = 64 << 20;
/// Bytes that even the smallest request counts for, so that the number of requests is bounded too.
pub const NODE_WORK_BYTES_MIN: usize = 16 << 10;
/// Appends of one shard and connection that wait for the disk. Above that, the node stops reading from the connection.
pub const NODE_APPENDS_MAX: usize = 16;
/// How long a peer may send nothing on a connection with long requests. It may have to install a snapshot or compile a plugin.
pub const NODE_BULK_SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a peer may send nothing on the connection for votes and heartbeats. Each node reports its progress there
/// every `PROMISE_PAUSE`.
pub const NODE_CONTROL_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Addresses that a node remembers for each peer.
pub const NODE_PLACES_MAX: usize = 4;
/// How often a node checks each connection: whether the peer still answers, and whether it is still a member.
pub const NODE_CONNECTION_CHECK: Duration = Duration::from_secs(1);
/// Refused callers that the log tells apart. Further ones are only counted.
pub const REFUSALS_LOGGED_MAX: usize = 256;
/// Connections from peers that a node accepts at once.
pub const NODE_CONNECTIONS_MAX: usize = 256;
/// Log entries of a shard after which the node flushes its state and purges the log again.
pub const LOG_ENTRIES_BETWEEN_SNAPSHOTS: u64 = 5_000;
/// Log entries that a purge keeps, so that a node that was offline for a short time can catch up from the log.
pub const LOG_ENTRIES_KEPT: u64 = 10_000;
/// A purge waits until it can delete at least this many log entries.
pub const LOG_PURGE_ENTRIES_MIN: u64 = 1_000;
/// Bytes of a shard's log after which the node flushes the state and purges the log, however few entries they are.
pub const LOG_BYTES_MAX: u64 = 1 << 30;
/// Bytes of the log that such a purge keeps.
pub const LOG_BYTES_KEPT: u64 = 512 << 20;
/// Bytes of keys and values in one chunk of a snapshot. The last row of a chunk may exceed the limit.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// A migration logs its progress each time it has written this many bytes.
pub const MIGRATION_REPORT_BYTES: u64 = 32 << 20;
/// Bytes per second that one snapshot transfer takes of the network and of the receiver's disk.
pub const SNAPSHOT_BYTES_PER_SECOND_MAX: u64 = 64 << 20;
/// How long it may take until a chunk of a snapshot is on the receiver's disk.
pub const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a receiver may take to install a complete snapshot. It flushes and deletes a keyspace.
pub const SNAPSHOT_INSTALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a snapshot transfer may make no progress before the leader starts another one.
pub const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a receiver may discard the chunks that it has before the leader starts another transfer.
pub const SNAPSHOT_RESTARTS_MAX: u32 = 3;
/// How long the sender waits before it continues after a part of a snapshot was lost.
pub const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Bytes of log entries that wait for the archive. If a node has more, it purges entries that are not archived, or
/// refuses writes, as the operator chose.
pub const ARCHIVE_WAITING_BYTES_MAX: u64 = 10 << 30;

// A grant is extended before it ends, even if a round trip takes 200 ms.
const _: () = assert!(GRANT_UPDATED_EVERY.as_millis() + HEARTBEAT.as_millis() + 200 < GRANT_LIFETIME.as_millis());
// No grant outlives the votes behind it, even if the clocks of two nodes differ in speed by 0.1 %.
const _: () = assert!(GRANT_LIFETIME.as_millis() * 1_002 / 1_000 < ELECTION_TIMEOUT_MAX.as_millis());
// Followers vote for their own leader at any time. Its grants must end within the shortest election timeout.
const _: () = assert!(GRANT_LIFETIME.as_millis() <= ELECTION_TIMEOUT_MAX.as_millis() / 2);
const _: () = assert!(NODE_FRAME_BYTES_MAX > RECORD_BYTES_MAX);
const _: () = assert!(NODE_QUEUE_BYTES_MAX >= NODE_FRAME_BYTES_MAX);
const _: () = assert!(NODE_WORK_BYTES_MAX >= NODE_FRAME_BYTES_MAX);
const _: () = assert!(NODE_BULK_SILENCE_MAX.as_secs() > SNAPSHOT_INSTALL_TIMEOUT.as_secs());
// No row is larger than the record that made it.
const _: () = assert!(NODE_FRAME_BYTES_MAX > SNAPSHOT_CHUNK_BYTES + RECORD_BYTES_MAX);
const _: () = assert!(SNAPSHOT_STALL_TIMEOUT.as_secs() > SNAPSHOT_INSTALL_TIMEOUT.as_secs());
