//! Limits of a shard's records, rows and catalog.

use std::time::Duration;

/// Bytes of a plugin's component in one log record, so that no plugin makes a record large.
pub const PLUGIN_CHUNK_BYTES: usize = 256 << 10;
/// Views of up to this many bytes are always stored whole: splices would save nothing.
pub const VIEW_WHOLE_BYTES: usize = 1 << 10;
/// The longest version that a head row contains. The next write copies it to a row of its own, and each scan of heads reads
/// it. Apply uses this number, so it is part of the format.
pub const INLINE_VERSION_BYTES_MAX: usize = 2 << 10;
/// Heads of deleted documents that a scan reads at once.
pub const TOMBSTONES_STEP: usize = 64;
/// Bytes of rows that are hashed at once.
pub const HASHED_STEP_BYTES: usize = 64 << 10;
/// Splices between a version and the last version that is stored whole. This bounds the cost of a read.
pub const SPLICES_MAX: u16 = 64;
/// States of up to this many bytes are always stored whole: patches would save nothing.
pub const STATE_WHOLE_BYTES: usize = 128;
/// Patches between a state and the last state that is stored whole.
pub const PATCHES_MAX: usize = skerry_channel::limits::STATE_PATCHES_MAX;
/// To load a state, the whole state is built again for each patch. This bounds the bytes that are built.
pub const PATCHED_BYTES_MAX: usize = 256 << 20;
/// A node that merged at least this many deltas to load a document saves it whole, so that the next load is short.
pub const FOLD_DELTAS_MIN: usize = 128;
/// Bytes of one document's deltas that are read at once: all of them together may not fit into memory.
pub const DELTAS_STEP_BYTES: usize = 16 << 20;
/// Rows that a migration reads or writes at once, in bytes.
pub const MIGRATION_STEP_BYTES: usize = 1 << 20;
/// Bytes of merge documents that one node keeps in memory between evaluations.
pub const LIVE_BYTES_MAX: u64 = 256 << 20;
/// How many documents one record looks at while the index of conflicts is built after an upgrade. Apply uses this
/// number, so it is part of the format.
pub const INDEXED_HEADS_STEP: usize = 1_024;
/// Documents that one record adds to a new secondary index. This number and the next two are part of the format.
pub const BACKFILL_STEP_DOCUMENTS: usize = 512;
/// Entries of a dropped index that one record deletes.
pub const INDEX_ROWS_DROPPED: usize = 2_048;
/// The bytes of views and entries after which such a record stops.
pub const INDEX_STEP_BYTES: usize = 1 << 20;
/// Bytes of views that a query reads from one shard at once.
pub const QUERY_STEP_BYTES: usize = 1 << 20;
/// The length to which the version of an edge is cut.
pub const VERSION_CHARS_MAX: usize = 40;
/// The bytes of changes from which a deleted document is the last one that a record deletes.
pub const DOCUMENT_BYTES_FORGOTTEN: usize = 1 << 20;
/// The same in rows. Also the number of rows of deleted documents after which a record deletes no more.
pub const DOCUMENT_ROWS_FORGOTTEN: usize = 1_024;
/// Feed entries that one step of a pull reads, and that one record deletes.
pub const FEED_STEP: usize = 1_024;
/// How long after its deadline a decision is kept at least. Apply uses this time, so it is part of the format.
pub const DECISION_KEPT: Duration = Duration::from_secs(10);
/// Old answers that one record deletes. Apply uses this number, so it is part of the format.
pub const ANSWERS_FORGOTTEN: usize = 1_024;
/// Rows that a search for copies of erased content reads at once.
pub(crate) const COPIES_STEP: usize = 256;
/// The bytes of these rows, apart from the last one.
pub(crate) const COPIES_STEP_BYTES: usize = 1 << 20;
/// Idempotency keys that one shard keeps. Above that, a request with a new key is answered with 429.
pub const KEYS_MAX: u64 = 1_000_000;
/// A key with a longer answer counts as several keys. It is part of the format, because `apply` uses it.
pub const KEY_ANSWER_BYTES: usize = 1 << 10;
/// Clusters that are linked with each other.
pub const LINKED_CLUSTERS_MAX: usize = 16;
/// Clusters that a catalog lists, including those that were removed.
pub const LISTED_CLUSTERS_MAX: usize = 256;
/// Shared collections that have ever existed. The catalog remembers each deleted one.
pub const ENDED_COLLECTIONS_MAX: usize = 50_000;
/// The latest deletions of shared collections for which the catalog remembers which writes the home had.
pub const DELETION_RECEIPTS_MAX: usize = 256;
/// Writers that the ancestry of a shared strict document names.
pub const ANCESTORS_MAX: usize = 32;
/// Changes to one document that are noted because their edges write them again.
pub const REISSUED_CHANGES_MAX: usize = 100_000;
/// Writers that a claim on one document names. With more, the claimant reads all its rows at each linked merge.
pub const CLAIMED_WRITERS_MAX: usize = 256;
/// URLs of one linked cluster.
pub const LINK_URLS_MAX: usize = 16;
/// Bytes of one such URL.
pub const LINK_URL_BYTES_MAX: usize = 256;
/// Bytes of the PEM text of a linked cluster's authority.
pub const AUTHORITY_BYTES_MAX: usize = 16 << 10;
/// Edges that wait at the same time to move here from one linked cluster.
pub const ARRIVING_EDGES_MAX: usize = 64;
/// Edges with the same name whose moves to a linked cluster are remembered.
pub const MOVED_NAMESAKES_MAX: usize = 8;

/// Shards of one cluster. The sync protocol has the same limit.
pub const SHARDS_MAX: u16 = 64;

const _: () = assert!(SHARDS_MAX as usize == skerry_channel::limits::SHARDS_MAX);

/// Entries of refused work that a shard lists for one writer. Further work stays on its device.
pub const LISTED_WORK_MAX: usize = 1_000;
/// Their bytes together.
pub const LISTED_WORK_BYTES_MAX: usize = 16 << 20;
/// Rows that are read at once to count the size of a collection.
pub(super) const SIZES_STEP_ROWS: usize = 1_024;
/// Earlier timelines that the catalog remembers.
pub(super) const EARLIER_TIMELINES_MAX: usize = 100;
/// Single backups, former archives and former stores of attachments that the catalog lists.
pub(super) const PLACES_MAX: usize = 1_000;
/// A jump of the clock up to this length counts at once, so that a weekend delays nothing.
#[doc(hidden)]
pub const CLOCK_GAP_TRUSTED: Duration = Duration::from_secs(3 * 24 * 60 * 60);
/// A longer gap up to this length counts once the cluster has run for [`CLOCK_GAP_PROBATION`].
pub(super) const CLOCK_GAP_UNATTENDED_MAX: Duration = Duration::from_secs(60 * 24 * 60 * 60);
pub(super) const CLOCK_GAP_PROBATION: Duration = Duration::from_secs(24 * 60 * 60);

/// The writers whom the row of an attachment remembers as its suppliers.
pub(crate) const FILE_SUPPLIERS_MAX: usize = 8;
/// The names of files that writers have added to one shared document without a proof. Each takes about 50 bytes in every version.
pub(crate) const UNPROVEN_NAMES_MAX: usize = 2_000;
/// While the last SCN is further ahead of the clock than this, a recent time names no moment.
pub(crate) const SCN_AHEAD_TOLERATED: Duration = Duration::from_secs(60);
