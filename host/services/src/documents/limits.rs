//! Limits of reads, writes and the history of documents.

use std::time::Duration;

/// Writes that wait for one document. Above that, the answer is 429.
pub const DOCUMENT_QUEUE_MAX: usize = 256;
/// Bytes of the writes that wait for one document. Above that, the answer is 429. A single write may be larger.
pub const DOCUMENT_QUEUE_BYTES_MAX: usize = 1 << 20;
/// Writes to different documents that are evaluated as one batch.
pub const BATCHED_WRITES_MAX: usize = 128;
/// The largest write in such a batch, and the largest document that it may change.
pub const BATCHED_BYTES_MAX: usize = 4 << 10;
/// Up to this many bytes, writes to a strict document are evaluated on a reader thread. Larger ones need a permit.
pub const EVALUATED_INLINE_BYTES_MAX: usize = 64 << 10;
/// The leader sends a copy of at most this size itself. Another replica sends larger ones.
pub const COPY_BYTES_OF_LEADER_MAX: usize = 64 << 10;
/// Memory of a core node for documents that were read lately.
pub const RECENT_READS_BYTES_MAX: u64 = 32 << 20;
/// Documents that one step of a scan reads from one shard.
pub const SCAN_STEP: usize = 256;
/// Feed entries whose replaced versions one record deletes. Every node reads these versions when it applies the record.
pub const FORGET_STEP: usize = 128;
/// How often a leader looks for rows of deleted collections.
pub const DELETED_COLLECTIONS_EVERY: Duration = Duration::from_secs(60);
/// How long old versions can be read, unless an operator sets another time.
pub const HISTORY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long old versions can be read if the disk has less free space than [`HISTORY_FREE_PERCENT`].
pub const HISTORY_LOW_DISK: Duration = Duration::from_secs(60 * 60);
/// Share of the disk below which old versions are deleted sooner.
pub const HISTORY_FREE_PERCENT: u64 = 15;
/// How long a read of the oldest readable moment may take, for example all pages of a scan. Longer times cost disk space
/// where one document is written all the time: about 250 bytes for each write.
pub const HISTORY_READ: Duration = Duration::from_secs(10 * 60);
/// How long an edge can be offline and still catch up from the change feed, unless an operator sets another time: 90
/// days.
pub const REJOIN_WINDOW: Duration = Duration::from_secs(90 * 24 * 60 * 60);
/// How long a node begins new attempts of a transaction, and how long a request waits for a lock.
pub const TRANSACTION_PATIENCE: Duration = Duration::from_secs(20);
/// A write that has waited this long is refused if its user was blocked meanwhile.
pub(super) const BLOCK_RECHECK_AFTER: Duration = Duration::from_millis(5);
/// How long a leader lets a request wait for a lock before it answers. The node that sent the request then asks again.
pub const LOCK_WAIT_STEP: Duration = Duration::from_secs(2);

/// Entries of refused work that are examined for one page. A page may be empty if its reader may see none of them.
pub const EXAMINED_WORK_MAX: usize = 2_000;
/// Their bytes together.
pub const EXAMINED_WORK_BYTES_MAX: usize = 4 << 20;
