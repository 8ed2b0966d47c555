//! Limits of evaluations.

/// Bytes of one log record. It must fit into a frame between nodes.
pub const RECORD_BYTES_MAX: usize = 20 << 20;
/// Bytes of all changes that share one log record. A single change may be larger.
pub const GROUP_BYTES_MAX: usize = 1 << 20;
/// Percentage of its documents on which a plugin version may fail. Above that, the version is rolled back.
pub const FAILING_SHARE_MAX: usize = 10;
/// A version that fails on fewer documents than this is never rolled back, whatever their share.
pub const FAILING_DOCUMENTS_MIN: usize = 10;
/// A version that has run on fewer documents than this is never rolled back.
pub const TRIED_DOCUMENTS_MIN: usize = 50;
/// Documents that a node remembers for each plugin version, to compute the share of failures.
pub const HEALTH_DOCUMENTS_MAX: usize = 10_000;
/// Plugin versions for which a node remembers documents.
pub const HEALTH_VERSIONS_MAX: usize = 64;
/// The number of replicas that have written to a document of the state engine from which the core leaves out those that are
/// gone.
pub const GONE_WRITERS_MIN: usize = 64;
/// A shared counter begins a new epoch at so many times that number, whether its writers are gone or not.
pub const SHARED_WRITERS_GROWTH: usize = 16;
/// Such a document begins a new epoch once this many transient edges have written to it.
pub const TRANSIENT_WRITERS_MAX: usize = 1_000;
/// Bytes of the new versions of a transaction in one shard. They can be longer than the writes that make them.
pub const PART_BYTES_MAX: usize = 14 << 20;
/// Bytes of one version that comes from a linked cluster. The other documents of its record need room too.
pub const LINKED_VERSION_BYTES_MAX: usize = RECORD_BYTES_MAX - 2 * GROUP_BYTES_MAX;
/// The highest epoch in which a document of a linked cluster can be. Deleting a document takes time for each epoch.
pub const LINKED_EPOCH_MAX: u32 = 1 << 22;
/// A write of a linked cluster that is older than this, in milliseconds, is taken for the start of a backlog.
pub const BACKLOG_AGE_MS: i64 = 10_000;
/// Late changes that a cluster copies one by one, if its history is too long for the home to merge them.
pub const UNAIDED_LATE_CHANGES_MAX: usize = 8_192;
/// Bytes of a history that a linked cluster can get in one piece.
pub const LINKED_HISTORY_BYTES_MAX: usize = LINKED_VERSION_BYTES_MAX / 2;
/// Versions of a deleted document that are read to find its last content.
pub(super) const DELETIONS_PASSED_MAX: usize = 16;

const _: () = assert!(PART_BYTES_MAX + skerry_model::limits::TRANSACTION_BYTES_MAX < RECORD_BYTES_MAX);
const _: () = assert!(RECORD_BYTES_MAX > skerry_model::limits::STATE_BYTES_MAX);

/// Versions of a document in which the users of its candidates are looked up, and their length in bytes.
pub(super) const USER_SEARCH_VERSIONS_MAX: usize = 1_000;
pub(super) const USER_SEARCH_BYTES_MAX: usize = 4 << 20;
/// The earlier versions of a document in which the name of a file is searched.
pub(crate) const NAMING_VERSIONS_MAX: usize = 256;
/// The bytes of the versions in which the name of a file is searched.
pub(crate) const NAMING_BYTES_MAX: usize = 16 << 20;
/// The earlier versions that are searched before a write is refused for the name of a file.
pub(crate) const PROOF_VERSIONS_MAX: usize = 16_384;
/// The bytes of the versions that are searched before such a refusal.
pub(crate) const PROOF_BYTES_MAX: usize = 128 << 20;
