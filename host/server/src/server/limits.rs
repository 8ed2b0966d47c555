//! Limits of a node's start and stop.

use std::time::Duration;

/// Pages of documents and batches of the change feed that are read at once. They have their own threads, so that writes
/// do not wait for readers.
pub const READER_THREADS: usize = 2;
/// How often a node tells its peers how far it has come in each shard's log.
pub const PROMISE_PAUSE: Duration = Duration::from_secs(1);
/// How far the term of a message may be ahead of the shard's term. Each election adds one, at most a few times a
/// second, so even a node that was offline for a century is less far behind.
pub const TERMS_AHEAD_MAX: u64 = 1 << 34;
/// The HTTP connections of cache nodes, as one part in this many of those of clients. The requests of clients that cache
/// nodes pass on have that many, and the requests for copies too. Each request in progress needs a connection.
pub const CACHE_CONNECTIONS_SHARE: usize = 8;
/// The largest overlay, however much memory a node has. After a crash, its rows are replayed from the log.
pub const NODE_OVERLAY_BYTES_MAX: usize = 128 << 20;
/// How long a node without a cluster waits before it asks its peers again.
pub const JOIN_PAUSE: Duration = Duration::from_millis(300);
/// How long a node that stops waits for requests in progress.
pub const REQUESTS_FINISHED_WITHIN: Duration = Duration::from_secs(30);
/// How long a node that stops waits for its shards.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The node port is the HTTP port plus this number, unless an option says otherwise.
pub const NODE_PORT_OFFSET: u16 = 1_000;
/// Numbers of nodes with which a cluster can be founded.
pub const CLUSTER_SIZES: [usize; 4] = [1, 3, 5, 7];
