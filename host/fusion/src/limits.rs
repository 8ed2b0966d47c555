//! Limits of cache fusion.

use std::time::Duration;

/// How long a node may read documents without asking their leader, counted from the last heartbeat that a quorum
/// answered (`lib.rs`).
pub const GRANT_LIFETIME: Duration = Duration::from_millis(500);
/// How often the leader extends such a grant.
pub const GRANT_UPDATED_EVERY: Duration = Duration::from_millis(100);
/// Core nodes and cache nodes that can read a shard under grants at the same time.
pub const READERS_MAX: usize = 256;
/// Documents of which a node remembers that reads or writes have waited for them.
pub const HOT_DOCUMENTS_MAX: usize = 1_000;
/// How many of them each node lists.
pub const HOT_DOCUMENTS_LISTED: usize = 20;
/// How long after its last wait a document is listed.
pub const HOT_DOCUMENTS_MEMORY: Duration = Duration::from_secs(60);
