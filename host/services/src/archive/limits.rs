//! Limits of the archive and of restores.

use std::time::Duration;

use crate::consensus::limits::NODE_BULK_SILENCE_MAX;
use crate::evaluate::limits::RECORD_BYTES_MAX;

/// Bytes of log entries in one segment of the archive, before compression. The last entry may exceed the limit.
pub const SEGMENT_BYTES: usize = 16 << 20;
/// A small memory budget lowers [`SEGMENT_BYTES`], but not below this.
pub const SEGMENT_BYTES_MIN: usize = 256 << 10;
/// Bytes to which a segment can be decompressed.
pub const SEGMENT_CONTENT_BYTES_MAX: usize = 2 * SEGMENT_BYTES + RECORD_BYTES_MAX;
/// How long a write waits at most until a smaller segment with it is archived.
pub const ARCHIVE_EVERY: Duration = Duration::from_secs(10);
/// How often a leader checks whether there is something to archive.
pub const ARCHIVE_PAUSE: Duration = Duration::from_secs(1);
/// How long a leader waits before it tries to archive again after an error.
pub const ARCHIVE_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a request waits until all shards are archived up to a moment.
pub const ARCHIVE_PATIENCE: Duration = Duration::from_secs(150);
/// How long the last writes may take to be archived, before the archive ends or moves, or a node stops.
pub const ARCHIVE_FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the leader of a shard is asked again to archive it, since another node may lead it by then.
pub const ARCHIVE_ASKED_EVERY: Duration = Duration::from_secs(5);
/// After this many answers in a row that the store fails, a request for the archive gives up and says why.
pub const ARCHIVE_FAILURES_MAX: u32 = 4;
/// How long a leader waits for nodes that do not answer, before it gives up log entries that only they can have.
pub const ARCHIVE_GAP_AFTER: Duration = Duration::from_secs(60 * 60);
/// How long a request to the archive's store may make no progress.
pub const STORE_TIMEOUT: Duration = Duration::from_secs(50);
/// A transfer whose progress cannot be seen gets one more timeout for this many bytes.
pub const STORE_BYTES_PER_TIMEOUT: u64 = 1 << 20;
/// Bytes of an upload that sockets and proxies are assumed to buffer.
pub const UPLOAD_BUFFERED_BYTES_MAX: u64 = 8 << 20;
/// The progress of an upload is counted in pieces of this size.
pub const UPLOAD_PIECE_BYTES: usize = 64 << 10;
/// How long a node lets the leader wait for a segment, before it responds that the upload goes on.
pub const DELEGATED_UPLOAD_WAIT: Duration = Duration::from_secs(40);
/// After this time without traffic, a connection to S3 is closed if it is unused, or else probed with TCP keepalive.
pub const S3_IDLE: Duration = Duration::from_secs(15);
/// How often a single HTTP request is repeated at once, so that one failed page does not restart a long listing.
pub const S3_QUICK_RETRIES: usize = 2;
/// Only requests that fail within this time are repeated at once.
pub const S3_QUICK_RETRIES_WITHIN: Duration = Duration::from_secs(2);
/// Objects that one request deletes. S3 allows no more.
pub const STORE_DELETES_MAX: usize = 1_000;
/// Requests to the archive's store that a node has open.
pub const STORE_REQUESTS_MAX: usize = 16;
/// How often a request to the archive's store is repeated before the node reports the error.
pub const STORE_RETRIES: usize = 3;
/// How many of these repetitions may follow a timeout. With more, a client would give up before it learns the cause.
pub const STORE_TIMEOUT_RETRIES: usize = 1;
/// How long the archive repeats a chunk before it gives up the base backup, whose snapshot occupies disk space.
pub const BASE_CHUNK_PATIENCE: Duration = Duration::from_secs(15 * 60);
/// Bytes of rows in one object of a base backup, before compression. The last row may exceed the limit.
pub const BASE_CHUNK_BYTES: usize = 16 << 20;
/// Bytes of an object that is read from the archive, and of a chunk of a base backup after decompression.
pub const ARCHIVE_OBJECT_BYTES_MAX: usize = 64 << 20;
/// Another base backup is made after this time, if anything was written.
pub const BASE_EVERY: Duration = Duration::from_secs(24 * 60 * 60);
/// Another base backup is made when the archived log is larger than the last one, but not before it has this many bytes.
pub const BASE_LOG_BYTES_MIN: u64 = 64 << 20;
/// How often a node looks when the archive was last proven, and whether somebody has found damage.
pub const PROOF_LOOK_EVERY: Duration = Duration::from_secs(60);
/// How often a node lists the whole archive to find lost objects. A month of a busy shard has 260,000 segments, and stores
/// charge for listings.
pub const INVENTORY_EVERY: Duration = Duration::from_secs(60 * 60);
/// Objects of an archive that a restore reads at once.
pub const RESTORE_READS: usize = 4;

const _: () = assert!(ARCHIVE_OBJECT_BYTES_MAX > SEGMENT_CONTENT_BYTES_MAX);
// A chunk also has the lengths of its keys and values.
const _: () = assert!(ARCHIVE_OBJECT_BYTES_MAX > 2 * BASE_CHUNK_BYTES + RECORD_BYTES_MAX);
const _: () = assert!(ARCHIVE_PATIENCE.as_secs() > STORE_TIMEOUT.as_secs());
const _: () = assert!(STORE_TIMEOUT.as_secs() > DELEGATED_UPLOAD_WAIT.as_secs());
const _: () = assert!(NODE_BULK_SILENCE_MAX.as_secs() > STORE_TIMEOUT.as_secs());
/// Markers of erased documents in one object.
pub(super) const MARKERS_MAX: usize = 1_000;
/// Rows of files that are read at once. Each has at most 40 KiB.
pub(crate) const FILES_STEP: usize = 64;
/// Parts of files that a node copies at once. The rest of the requests to a store stay free for the log and for clients.
pub(crate) const COPIED_PARTS_MAX: usize = 12;
const _: () = assert!(COPIED_PARTS_MAX < STORE_REQUESTS_MAX);
/// How often the files of a shard are compared with the archive, and the whole ledger of erasures with all places.
pub(super) const FILE_PASS_EVERY: Duration = Duration::from_secs(24 * 60 * 60);
/// How often a long copy logs its progress.
pub(crate) const FILE_PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// Uploads in one list of a base backup, apart from its last page.
pub(super) const LISTED_UPLOADS_MAX: usize = 100_000;
/// Clients of further stores that a node keeps open.
pub(super) const OPEN_STORES_MAX: usize = 32;
/// How long the result of a probe of the store of attachments is kept.
pub(super) const PROBE_KEPT: Duration = Duration::from_secs(60);
/// How long a single backup or a former place may take to answer.
pub(super) const PLACE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before such a place is tried again.
pub(super) const PLACE_RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Such places that are visited at once.
pub(crate) const PLACES_AT_ONCE: usize = 8;
/// How often a timeline looks whether another one calls.
pub(super) const CALL_POLL: Duration = Duration::from_secs(5);
/// How long a call waits for replies.
pub(super) const CALL_WAIT: Duration = Duration::from_secs(15);
const _: () = assert!(CALL_WAIT.as_secs() >= 3 * CALL_POLL.as_secs());
/// The latest single backups in which a cluster without an archive looks for calls.
pub(super) const POLLED_BACKUPS_MAX: usize = 4;
/// The files that a backup or a restore names because they are lost. It counts the others.
pub(crate) const LOST_FILES_NAMED_MAX: usize = 1_000;
