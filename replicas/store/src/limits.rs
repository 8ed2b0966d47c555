//! Limits and settings of the storage layer.

use std::time::Duration;

/// Threads that read rows for requests at once.
pub const READER_THREADS_MAX: usize = 16;
/// Each time a batch of reads has taken this long, its threads are doubled and its finished reads are answered.
pub const READ_BATCH_SLOW: Duration = Duration::from_millis(1);

/// The longest key that fjall takes.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// Bytes of all batches that [`crate::LogWriter`] has queued. When the queue is full, callers wait.
pub const LOG_QUEUE_BYTES_MAX: usize = 64 << 20;
/// How long a batch that needs no sync waits for one that does.
pub const LOG_BUFFERED_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes that all shards of one [`crate::StateWriter`] have installed and that are not written yet. Above this,
/// installs wait.
pub const OVERLAY_BYTES_MAX: usize = 64 << 20;
/// When so many bytes were installed since the last round of writing, the next round begins at once.
pub const OVERLAY_URGENT_BYTES: usize = OVERLAY_BYTES_MAX / 2;
/// The memory that a row takes besides its key and value: two handles of four words, their reference counts, and its
/// share of a tree node.
pub const ROW_OVERHEAD_BYTES: usize = 128;
/// How long installed rows wait for more rows before they are written. A large sorted batch causes fewer cache misses
/// in the memtable: at 25,000 installs of six rows a second, 500 ms took a sixth less processor time than 50 ms.
pub const WRITE_INTERVAL: Duration = Duration::from_millis(500);
/// How long written rows wait for a sync.
pub const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Rows of the overlay that one step of a scan reads.
pub const SCAN_STEP_ROWS: usize = 1_024;
/// How often a process tries to lock a database, whose last user may be just ending.
pub const LOCK_ATTEMPTS: usize = 3;
/// The pause after each of these attempts.
pub const LOCK_PAUSE: Duration = Duration::from_millis(100);
/// The size of one read in the search for the end of a journal.
pub const JOURNAL_READ_BYTES: usize = 64 << 10;

/// The share of a disk that must be free. With less, writes are refused.
pub const DISK_FREE_PERCENT_MIN: u64 = 5;
/// With less free space writes are refused, however small the disk is.
pub const DISK_FREE_BYTES_MIN: u64 = 1 << 30;
/// With this much free space writes are taken, however large the disk is. It is several times what a node still writes
/// after it refuses new writes (records in progress, its overlay, journals and a compaction).
pub const DISK_FREE_BYTES_ENOUGH: u64 = 4 << 30;
/// How much more must be free before a disk that was nearly full takes writes again, in percent of the required free
/// space.
pub const DISK_SPARE_PERCENT: u64 = 10;
/// How often the free disk space is checked.
pub const DISK_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A keyspace's memtable is written to a file at this size. Small, because each shard has a keyspace.
pub const STATE_MEMTABLE_BYTES: u64 = 16 << 20;
/// A memtable that is not full is written to a file at the first commit after this age. Otherwise the memory of a process
/// with few writes would grow for hours.
pub const MEMTABLE_AGE_MAX: Duration = Duration::from_mins(5);
/// A memtable with fewer bytes is not written because of its age, since each file soon causes a merge of larger files.
pub const MEMTABLE_FLUSHED_BYTES_MIN: usize = 2 << 20;
/// Commits to a full memtable after which the committing thread replaces it. Each of them takes one of the 1,000 places in the
/// queue of fjall's workers.
pub const OVERFULL_COMMITS_MAX: usize = 4;
/// The size of one file of the state database.
pub const STATE_TABLE_BYTES: u64 = 16 << 20;
/// How many memtables are written to files before they are merged into the first level, which has as many files. The
/// merge rewrites all of both at once, while writes wait for the processor, so this is small.
pub const STATE_TABLES_UNMERGED: u8 = 2;
/// The log's memtable is written to a file at this size. Large, so that under load most entries are purged before.
pub const LOG_MEMTABLE_BYTES: u64 = 64 << 20;
/// The size of one file of the log database.
pub const LOG_TABLE_BYTES: u64 = 16 << 20;
/// How many memtables of the log are written to files before they are merged.
pub const LOG_TABLES_UNMERGED: u8 = 2;
/// How much space deleted log entries may take before all files of the log are merged. For a large log, the limit is
/// half the size of the remaining entries, if that is more.
pub const LOG_GARBAGE_BYTES_MIN: u64 = 64 << 20;
/// Larger logs are not merged as a whole: that would take too long, and too much disk space meanwhile.
pub const LOG_MERGED_BYTES_MAX: u64 = 1 << 30;
/// Values of this size and more are stored in blob files outside the tree.
pub const BLOB_BYTES_MIN: u32 = 1_024;
/// Smaller values are copied when they move from the overlay to the memtable. Otherwise a small value would keep its
/// whole log record in memory.
pub const COPIED_BYTES_MAX: usize = BLOB_BYTES_MIN as usize;
/// The size of the state database's journal files. Above this, the oldest keyspace is flushed.
pub const STATE_JOURNAL_BYTES_MAX: u64 = 512 << 20;
/// The size of the log database's journal files.
pub const LOG_JOURNAL_BYTES_MAX: u64 = 512 << 20;
/// The block cache of the state database.
pub const STATE_CACHE_BYTES: u64 = 128 << 20;
/// Files of the state database that stay open between reads.
pub const STATE_FILES_CACHED: usize = 256;
/// Files of the log database that stay open between reads.
pub const LOG_FILES_CACHED: usize = 32;
/// The block cache of the log database. Small, because recent entries are never read from it.
pub const LOG_CACHE_BYTES: u64 = 8 << 20;

const _: () = assert!(OVERLAY_URGENT_BYTES < OVERLAY_BYTES_MAX);
// A tokio semaphore takes a `u32`.
const _: () = assert!(LOG_QUEUE_BYTES_MAX <= u32::MAX as usize && OVERLAY_BYTES_MAX <= u32::MAX as usize);
// The least that fjall accepts.
const _: () = assert!(STATE_JOURNAL_BYTES_MAX >= 64 << 20 && LOG_JOURNAL_BYTES_MAX >= 64 << 20);
