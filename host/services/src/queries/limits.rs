//! Limits of queries at a core node. The limits that clients meet are in `skerry_query::limits`.

/// How often a query runs, if its index or its versions are deleted meanwhile.
pub const QUERY_ATTEMPTS_MAX: usize = 3;
/// Changes of one shard that are matched against the live queries at once. If more are waiting, all queries run again.
pub const LIVE_CHANGES_MAX: usize = 16_384;
/// Bytes of the views in the changes of one shard that are matched against the live queries at once.
pub const LIVE_CHANGES_BYTES_MAX: usize = 64 << 20;
