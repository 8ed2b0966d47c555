//! Limits of a cache node.

use std::time::Duration;

/// Idle connections that a cache node keeps to each core node.
pub const CACHE_IDLE_CONNECTIONS_MAX: usize = 64;
/// Memory for copies of documents in a cache node, unless the operator chooses another size.
pub const CACHE_BYTES: u64 = 1 << 30;
/// The smallest size that the operator can choose. The copies must have room for documents of 1 MiB.
pub const CACHE_BYTES_MIN: u64 = 64 << 20;
/// A cache node that has served no read for this long gives up its copies.
pub const CACHE_UNUSED_MAX: Duration = Duration::from_secs(60);
/// How long a cache node waits for a copy before another node answers the read.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a cache node checks that its core node still answers, and how long it waits for the answer.
pub const CORE_WATCHED_EVERY: Duration = Duration::from_secs(1);
/// How often a cache node asks for the addresses of the core nodes.
pub const CORE_LEARNED_EVERY: Duration = Duration::from_secs(3);
/// When a cache node closes an idle connection to a core node. The core node would do it after 60 s, perhaps just as the
/// next request arrives.
pub const CACHE_CONNECTION_IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a cache node that stops waits for requests in progress. Streams would never end.
pub const CACHE_STOP_PATIENCE: Duration = Duration::from_secs(2);
/// The longest answer about a copy. A document has at most 1 MiB, and its headers are short.
pub const COPY_ANSWER_BYTES_MAX: usize = skerry_model::limits::DOCUMENT_BYTES_MAX + (64 << 10);
