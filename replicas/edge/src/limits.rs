//! All limits of an edge.

use std::time::Duration;

use skerry_channel::limits::{CHANGE_BYTES_MAX, PULL_WAIT_MS_MAX};

/// Length of a document that is stored with each patch of a list when its epoch ends, and with each stranded patch or splice, in bytes.
pub(crate) const WHOLE_BASE_BYTES_MAX: usize = 64 << 10;
/// The most unsent changes in the outbox, in bytes with their operations. Beyond that, writes are answered with 429.
pub const OUTBOX_BYTES_MAX: usize = 256 << 20;
/// The most commands that wait for the owner of the replica. Beyond that, requests are answered with 429.
pub const QUEUE_COMMANDS_MAX: usize = 1_024;
/// The documents that one transaction writes, in bytes. They are all in memory until the commit.
pub const TRANSACTION_VIEWS_BYTES_MAX: usize = 16 << 20;
/// The merge documents that a transaction holds for the cache, in bytes.
pub(crate) const TRANSACTION_CACHED_BYTES_MAX: usize = 8 << 20;
/// How long the response under an idempotency key is kept, in milliseconds: a day. Only time in which the edge runs counts.
pub const RESPONSE_KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// How long a request with `wait=core` waits for the verdict.
pub const VERDICT_TIMEOUT: Duration = Duration::from_secs(10);
/// The most writes in one dry run.
pub(crate) const DRY_RUN_STEPS_MAX: usize = 64;
/// After this many dry runs the owner runs a step, even if it has to call plugins itself.
pub(crate) const DRY_RUNS_MAX: usize = 8;
/// The results of plugins that one dry run keeps, in bytes. The owner repeats further calls.
pub(crate) const MEMOIZED_BYTES_MAX: usize = 16 << 20;
/// The most commands in one commit.
pub const GROUP_COMMANDS_MAX: usize = 256;
/// The size of a commit, in bytes, from which no further command joins it.
pub const GROUP_BYTES_TARGET: usize = 8 << 20;
/// The most merge documents in memory, in bytes, unless the replica gets another limit.
pub const LIVE_DOCUMENTS_BYTES_MAX: u64 = 8 << 20;
/// A rough number of live documents.
#[deprecated(since = "0.5.0", note = "the cache sizes its tables by itself")]
pub const LIVE_DOCUMENTS_ESTIMATE: usize = 4_096;
/// The live documents are dropped when none was written for this long.
pub const LIVE_DOCUMENTS_UNUSED_MAX: Duration = Duration::from_secs(10);
/// The most threads for requests in `skerry-edge`. The allocator keeps some memory for each thread.
pub const WORKER_THREADS_MAX: usize = 4;
/// How many rows a scan of a whole range reads at once.
pub const SCAN_STEP_ROWS: usize = 512;
/// How many bytes such a scan reads at once. The last row may exceed this.
pub const SCAN_STEP_BYTES: usize = 4 << 20;
/// The most views that one round of upkeep computes again, and the most rows of deleted collections that it removes.
pub const UPKEEP_STEPS_MAX: usize = 64;
/// An edge that is never idle does a round of upkeep after this many commits.
pub(crate) const GROUPS_BETWEEN_UPKEEP_MAX: usize = 16;
/// The documents that one round of upkeep adds to an index, and the entries that it deletes of a dropped one.
pub(crate) const INDEX_STEP_ROWS: usize = 1_000;
/// The bytes that such a round reads.
pub(crate) const INDEX_STEP_BYTES: usize = 512 << 10;
/// The bytes that a query without an index reads at once.
pub(crate) const QUERY_SCAN_BYTES: usize = 256 << 10;
/// The size of the change log, in bytes. A commit takes about 30 bytes and the keys of its documents.
pub const CHANGE_LOG_BYTES_MAX: u64 = 8 << 20;
/// The bytes of the change log that are read or deleted at once.
pub(crate) const CHANGE_LOG_STEP_BYTES: usize = 32 << 10;
/// The most documents on a page of the change feed.
pub const FEED_PAGE_DOCUMENTS_MAX: usize = 1_000;
/// The most change feeds that are open over HTTP. Beyond that, requests are answered with 429.
pub const FEEDS_MAX: usize = 1_000;
/// A change feed over HTTP sends a cursor after this time without changes.
pub const FEED_SILENCE_MAX: Duration = Duration::from_secs(15);
/// The shortest time between two reads of such a feed, once it has caught up.
pub const FEED_PAUSE: Duration = Duration::from_millis(10);
/// The longest body of a request to the edge's own routes, in bytes. The document routes have their own limit.
pub const SYNC_BODY_BYTES_MAX: usize = 64 << 10;
/// The longest plugin component that is fetched from the core, in bytes.
pub const COMPONENT_BYTES_MAX: usize = skerry_model::limits::PLUGIN_BYTES_MAX;
/// The longest byte code of a plugin that is fetched, in bytes. It is about three times as long as the component.
pub const BYTECODE_BYTES_MAX: usize = 8 * COMPONENT_BYTES_MAX;
/// How many plugins an edge remembers that cannot be compiled.
pub const PLUGIN_FAILURES_MAX: usize = 32;
/// How long a pull asks the core to wait for news, in milliseconds.
pub const PULL_WAIT_MS: u32 = 25_000;
/// How long the core may stay silent during a request, in addition to the time that a pull asks it to wait.
pub const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// After this many attempts in a row without a new byte, the edge gives up a message that was interrupted.
pub const RESUMES_MAX: usize = 6;
/// The pause before an edge sends a shard's batch again after the core could not be reached.
pub const PUSH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Several batches are in flight only while the core answers a full one within this time.
pub const PUSH_QUICK: Duration = Duration::from_secs(1);
/// A pull asks for at most the memory budget divided by this. The edge stores one answer while it receives the next, and
/// each takes several times its size.
pub(crate) const PULLS_IN_MEMORY_BUDGET: u64 = 128;
/// The pause before a pull while pushes succeed and the outbox has more changes than one push takes.
pub const PULL_PAUSE_DURING_PUSHES: Duration = Duration::from_secs(1);
/// An edge with unsent changes pauses before a pull for as long as the last answer took to install, but at most for this time.
pub(crate) const PULL_PAUSE_DURING_WRITES_MAX: Duration = Duration::from_millis(50);
/// An answer of the core up to this size is decoded by the task that receives it, and a longer one on another thread. In
/// bytes after decompression.
pub const SHORT_ANSWER_BYTES_MAX: usize = 16 << 10;
/// How much of the body of an error response is read, in bytes.
pub const ERROR_BYTES_MAX: usize = skerry_api::limits::SHORT_BODY_BYTES_MAX;
/// How long a request waits for the core when this edge does not know the collection.
pub const CATALOG_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the edge waits for a connection to the core.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// If a JWT was signed this long ago by the core's time, in milliseconds, the core may have refused it for its age.
pub const JWT_LATE_MS: u64 = 60_000;
/// The first pause after the core could not be reached. Each further pause is twice as long, with jitter.
pub const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
/// The longest pause after the core could not be reached.
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// How long a sync on request may take in total.
pub const SYNC_NOW_TIMEOUT: Duration = Duration::from_secs(120);
/// How long requests in progress may take to finish when the process stops.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// The most base URLs of the core that an edge accepts.
pub const CORE_URLS_MAX: usize = 16;
/// After this silence during a request, an edge asks whether its node hangs.
pub(crate) const REQUEST_OVERDUE: Duration = Duration::from_secs(7);
/// The edge also asks that when a long poll is late by this much.
pub(crate) const LONG_POLL_OVERDUE: Duration = Duration::from_secs(1);
/// How long a node may take to say that it is ready before the edge asks another one, and afterwards.
pub(crate) const PROBE_GRACE: Duration = Duration::from_secs(1);
/// How long the edge waits for that other node.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The first pause before an edge tries its assigned node again.
pub(crate) const REBALANCE_PAUSE_MIN: Duration = Duration::from_secs(30);
/// The longest such pause.
pub(crate) const REBALANCE_PAUSE_MAX: Duration = Duration::from_mins(10);
/// The longest pause that a full node can ask for.
pub(crate) const RETURN_PAUSE_MAX: Duration = Duration::from_mins(10);
/// An edge with selectors compares its documents after an absence, if the core has this many changes for each of them.
pub(crate) const COMPARE_BEYOND_FACTOR: u64 = 4;
/// And at least this many changes in all.
pub(crate) const COMPARE_BEYOND_MIN: u64 = 2_000;

const _: () = assert!(PULL_WAIT_MS <= PULL_WAIT_MS_MAX);
const _: () = assert!(OUTBOX_BYTES_MAX > CHANGE_BYTES_MAX);
/// One of this many views that a plugin has decided is computed again and compared. Development builds check all of
/// them.
pub const AUDIT_ONE_IN: u64 = if cfg!(debug_assertions) { 1 } else { 100 };

/// How many stranded changes a page lists by default.
pub const STRANDED_PAGE_DEFAULT: usize = 100;
/// The most stranded changes on one page.
pub const STRANDED_PAGE_MAX: usize = 1_000;
/// The longest version information, in bytes, that an ETag carries itself. Two changes that no other change builds on
/// take about 80 bytes.
pub const TAG_SEEN_BYTES_MAX: usize = 200;
/// The size of a page of stranded changes, in bytes. The page ends with the change that exceeds it.
pub const STRANDED_PAGE_BYTES: usize = 4 << 20;
/// The shortest time between two reads of a watched list of stranded changes.
pub(crate) const STRANDED_WATCH_PAUSE: Duration = Duration::from_millis(100);

/// How often an edge that writes stores the current time, in milliseconds.
pub const TIME_STORED_EVERY_MS: i64 = 1_000;
/// How far the time of a change in the feed may lie ahead of the time that the edge knows, in milliseconds: an hour.
/// Changes further ahead do not advance the clock of the edge.
pub const FEED_AHEAD_MS_MAX: i64 = 60 * 60 * 1000;
/// How far the time in a welcome may lie behind the time that the edge knows, in milliseconds: a minute, since the
/// clocks of core nodes differ a little. If it lies further behind, the edge sets its time back.
pub const WELCOME_BEHIND_MS_MAX: i64 = 60 * 1000;
/// How long acknowledged changes are kept in case the core is restored to an earlier moment, in milliseconds: a day.
/// Only time in which the edge runs counts.
pub const KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// The most acknowledged changes that are kept, in bytes. Beyond that, the oldest are deleted earlier.
pub const KEPT_BYTES_MAX: u64 = 256 << 20;
/// How long an edge holds a deleted document, in milliseconds: the default rejoin window of a core, 90 days.
pub(crate) const TOMBSTONE_MS: u64 = 90 * 24 * 60 * 60 * 1000;
/// The longest history that is stored in the row of its document, in bytes.
pub(crate) const INLINE_HISTORY_BYTES_MAX: usize = 4 << 10;
/// How many bytes of an earlier release's rows one commit converts.
pub(crate) const CONVERSION_STEP_BYTES: usize = 2 << 20;
/// How many timelines an edge remembers that it has left.
pub const LEFT_TIMELINES_MAX: usize = 64;
/// How many former names of an edge its folder remembers.
pub const FORMER_NAMES_MAX: usize = 8;
/// Earlier clusters that an edge remembers. It needs them as long as it keeps changes that it has written there.
pub const FORMER_CLUSTERS_MAX: usize = 1_024;
/// How many names of deleted collections an edge remembers, unless more were deleted at once.
pub const DELETED_NAMES_MAX: usize = 256;
/// A second fork within this time means that two copies of a folder are running, in milliseconds: an hour.
pub const FORKS_WITHIN_MS: u64 = 60 * 60 * 1000;
/// How many changed documents are queued for a slow application. Beyond that, it is told how many it has missed.
pub const CHANGES_MAX: usize = 4_096;
/// The number of worker threads of an edge with a runtime of its own.
pub const BLOCKING_THREADS: usize = 2;
/// The stack that a blocking call needs for the deepest request, in bytes.
#[cfg(not(target_family = "wasm"))]
pub(crate) const CALLER_STACK_BYTES_MIN: usize = 384 << 10;
/// The stack that a caller with less gets for the time of its call. A thread of the edge has as much.
#[cfg(not(target_family = "wasm"))]
pub(crate) const SPARE_STACK_BYTES: usize = 2 << 20;
/// The pause before a node is asked again for a part of a copy that it does not have yet.
pub const COPY_PAUSE: Duration = Duration::from_millis(100);
/// How many deltas of one document are stored without merging them. Beyond that, they are merged.
pub const DELTAS_APART_MAX: usize = 32;
/// Unmerged deltas of a document under a resolver that is in memory, and so needs no merge for a write.
pub(crate) const LIVE_DELTAS_APART_MAX: usize = 128;
/// How many bytes these deltas may have.
pub const DELTAS_APART_BYTES_MAX: usize = 64 << 10;
/// The smallest change in the difference between the core's clock and this edge's that is stored again, in
/// milliseconds.
pub const CLOCK_OFFSET_STEP_MS: u64 = 20;
/// How many tokens an edge can have.
pub const TOKENS_MAX: usize = 1_000;

/// How often an edge asks what has become of the stranded work that the core lists.
pub(crate) const REPORT_PAUSE: Duration = Duration::from_secs(5);
/// The pause grows by that much for so many entries, because each costs about 100 bytes.
pub(crate) const TICKETS_PER_REPORT_PAUSE: usize = 25;
pub(crate) const REPORT_PAUSE_MAX: Duration = Duration::from_secs(300);
/// The shortest time between two reports.
pub(crate) const REPORT_DELAY: Duration = Duration::from_millis(100);
/// The least time between two rewrites of the files after erasures, in milliseconds.
pub(crate) const SCRUB_PAUSE_MS: u64 = 60_000;
/// The pause after which stranded work is offered again, if the core had no room for it.
pub(crate) const OFFER_AGAIN_MS: u64 = 10 * 60 * 1_000;
