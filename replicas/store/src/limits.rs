//! Limits and settings of the storage layer.

use std::time::Duration;

#[cfg(not(target_family = "wasm"))]
pub use crate::deprecated::*;

/// Threads that read rows for requests at once.
pub const READER_THREADS_MAX: usize = 16;
/// Each time a batch of reads has taken this long, its threads are doubled and its finished reads are answered.
pub const READ_BATCH_SLOW: Duration = Duration::from_millis(1);

/// The memory of the Raft log's database, unless its user gives another size.
pub const RAFT_LOG_MEMORY_BYTES: usize = 16 << 20;
/// The least and the largest size of its memtable, which is also the size of a file of entries.
pub const RAFT_LOG_MEMTABLE_BYTES: (u64, u64) = (256 << 10, 16 << 20);
/// Its values of this size and more are stored in blob files. That includes all entries with a record.
pub const RAFT_LOG_BLOB_BYTES_MIN: u32 = 64;
/// If this share of a blob file is discarded, the other entries are moved. Otherwise a shard with few writes would keep
/// the files of all shards.
pub const RAFT_LOG_BLOB_GARBAGE_MAX: f32 = 0.75;
/// Discarded entries are deleted once they take this share of the log's files, since that rewrites all keys.
pub const RAFT_LOG_GARBAGE_PERCENT_MAX: u64 = 20;
/// The size of one file of its keys.
pub const RAFT_LOG_TABLE_BYTES: u64 = 16 << 20;
/// Its files that stay open between reads.
pub const RAFT_LOG_FILES_CACHED: usize = 32;
/// Bytes of rows that are read at once to be copied or deleted.
pub const RAFT_LOG_STEP_BYTES: usize = 1 << 20;
/// How long discarded entries wait for those of other shards before they are deleted.
pub const RAFT_LOG_RECLAIM_PAUSE: Duration = Duration::from_secs(5);
/// A log that gets fewer bytes during that pause is quiet.
pub const RAFT_LOG_QUIET_BYTES_MAX: u64 = 256 << 10;
/// A quiet log replaces a larger journal.
pub const RAFT_LOG_QUIET_JOURNAL_BYTES_MAX: u64 = 4 << 20;

/// The longest key that fjall takes.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// Bytes of all batches that [`crate::LogWriter`] has queued. When the queue is full, callers wait.
pub const LOG_QUEUE_BYTES_MAX: usize = 64 << 20;
/// How long a batch that needs no sync waits for one that does.
pub const LOG_BUFFERED_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes that all shards of one [`crate::StateWriter`] have installed and that are not written yet, unless its user gives
/// another size. Above this, installs wait.
pub const OVERLAY_BYTES_MAX: usize = 64 << 20;
/// The cache of members of one shard is this many times smaller than the overlay of all shards.
pub const MEMBER_CACHES_IN_OVERLAY: usize = 64;
/// The memory that a row takes besides its key and value: two handles of four words, their reference counts, and its
/// share of a tree node.
pub const ROW_OVERHEAD_BYTES: usize = 128;
/// How long installed rows wait for more rows, unless half of the overlay is full. Each write makes a table.
pub const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// Rows of the overlay that one step of a scan reads.
pub const SCAN_STEP_ROWS: usize = 1_024;
/// How often a process tries to lock a database, whose last user may be just ending.
pub const LOCK_ATTEMPTS: usize = 3;
/// The pause after each of these attempts.
pub const LOCK_PAUSE: Duration = Duration::from_millis(100);
/// The size of one read of a journal.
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

/// The memory of an edge's database, unless its user gives another size.
pub const EDGE_MEMORY_BYTES: usize = 12 << 20;
/// The size of one of its tables.
pub const EDGE_TABLE_BYTES: u64 = 2 << 20;
/// Bytes of its rows that are compressed and read together.
pub const EDGE_BLOCK_BYTES: u32 = 8 << 10;
/// Its files that stay open between reads.
pub const EDGE_FILES_CACHED: usize = 32;
/// Its largest memtable, however much memory it has. A commit waits while the memtable is written.
pub const MEMTABLE_BYTES_MAX: usize = 16 << 20;
/// A quiet database writes a larger memtable at once.
pub const QUIET_MEMTABLE_BYTES_MAX: usize = 1 << 20;
/// It writes a smaller one at this age.
pub const MEMTABLE_AGE_MAX: Duration = Duration::from_mins(5);

/// The cache of the state database, unless its user gives another size.
pub const STATE_MEMORY_BYTES: usize = 64 << 20;
/// The size of one of its tables.
pub const STATE_TABLE_BYTES: u64 = 16 << 20;
/// Its files that stay open between reads.
pub const STATE_FILES_CACHED: usize = 256;
/// Values of this size and more are stored in blob files outside the tree.
pub const BLOB_BYTES_MIN: u32 = 1_024;
/// A commit with fewer bytes of such values stores them in the tree, because small blob files would never be merged.
pub const BLOB_FILE_BYTES_MIN: usize = 512 << 10;
/// With this size of the Bloom filters, one in a hundred reads of a missing key reads a block.
pub const FILTER_BITS_PER_KEY: f32 = 10.0;

/// Sorted runs in level 0 at which they are merged. The next level has as many tables.
pub const RUNS_UNMERGED: u8 = 4;
/// Sorted runs in level 0 at which writers wait, because each run slows down all reads.
pub const RUNS_MAX: usize = 12;
/// How often an idle thread looks for something to compact.
pub const COMPACTION_PAUSE: Duration = Duration::from_secs(1);
/// Disk space that a full compaction must leave free.
pub const COMPACTION_SPARE_BYTES: u64 = 64 << 20;
/// Rows that a compaction may still merge after its database was closed.
pub const CLOSING_ROWS_MAX: u32 = 500_000;
/// A keyspace is quiet if it gets fewer bytes in [`QUIET_TIME`].
pub const QUIET_BYTES_MAX: usize = 256 << 10;
pub const QUIET_TIME: Duration = Duration::from_secs(3);
/// A quiet keyspace with more garbage gets a full compaction.
pub const GARBAGE_PERCENT_MAX: u64 = 20;
/// Less garbage is never worth a full compaction.
pub const GARBAGE_BYTES_MIN: u64 = 1 << 20;
/// How many tombstones of a table, and how many other rows, are looked up to estimate the garbage.
pub const GARBAGE_SAMPLE_ROWS: u64 = 256;
/// A scan that takes longer than this, and [`SLOW_SCAN_PER_ROW`] for each row that it returns, may have skipped tombstones.
pub const SLOW_SCAN: Duration = Duration::from_micros(100);
pub const SLOW_SCAN_PER_ROW: Duration = Duration::from_micros(1);
/// Fewer tombstones are not the reason for a slow scan.
pub const SLOW_SCAN_TOMBSTONES_MIN: u64 = 1_000;
/// The full compaction of a keyspace with the bytes of so many tables takes seconds, so writers can wait for it.
pub const SMALL_KEYSPACE_TABLES_MAX: u64 = 32;

// A tokio semaphore takes a `u32`.
const _: () = assert!(LOG_QUEUE_BYTES_MAX <= u32::MAX as usize);
// At 30 runs, a commit of fjall sleeps, also in the thread that compacts.
const _: () = assert!(RUNS_MAX < 29);
/// The overlay is this many times as large as the hot rows of all shards.
#[cfg(not(target_family = "wasm"))]
pub(crate) const HOT_CACHES_IN_OVERLAY: usize = 6;
