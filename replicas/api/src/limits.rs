//! Limits of the HTTP server and client.

use std::time::Duration;

use skerry_model::limits::{DOCUMENT_BYTES_MAX, PLUGIN_BYTES_MAX};
use skerry_model::request::SCAN_BYTES_TARGET;

/// The longest body of a document request, in bytes. It is longer than a document, since a body may contain white space
/// and escapes that the canonical form does not have.
pub const DOCUMENT_BODY_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX;
/// The most writes in a bulk request.
pub const BULK_WRITES_MAX: usize = 1_000;
/// The longest body of a bulk request, in bytes. A parsed body can take a hundred times as much memory.
pub const BULK_BODY_BYTES_MAX: usize = DOCUMENT_BODY_BYTES_MAX;
/// The writes of one bulk request that a core node runs at the same time.
pub const BULK_WRITES_IN_FLIGHT_MAX: usize = 256;
/// The most entity tags that one `If-Match` or `If-None-Match` may list.
pub const CONDITION_TAGS_MAX: usize = 64;
/// The deepest nesting of arrays and maps in a CBOR body. It is deeper than a document may be, so that a document that
/// is too deep gets an error of its own.
pub const CBOR_DEPTH_MAX: usize = 128;
/// The most values in a CBOR body, keys included. Canonical JSON needs at least two bytes for each.
pub const CBOR_VALUES_MAX: usize = DOCUMENT_BYTES_MAX;
/// The longest `Skerry-Fallback` header, in bytes before escaping. A longer reason is cut.
pub const FALLBACK_BYTES_MAX: usize = 1 << 10;
/// The `Retry-After` header of a 429 or 503, in seconds.
pub const RETRY_AFTER_SECONDS: u32 = 1;
/// How long an `EventSource` waits before it reconnects to a server that could not serve it.
pub const RECONNECT_PAUSE: Duration = Duration::from_secs(2);
/// How long a browser may keep the response to a CORS preflight, in seconds. The request itself is checked each time.
pub const PREFLIGHT_SECONDS: u32 = 2 * 60 * 60;
/// Bytes of a WebSocket or an endless response that wait in the kernel to be sent.
pub const STREAM_UNSENT_BYTES_MAX: u32 = 64 << 10;
/// Bytes of one fragment of a WebSocket message, and between two pings.
pub const WEBSOCKET_FRAGMENT_BYTES: usize = 16 << 10;
/// How long the server waits until a client has taken the last message of a WebSocket.
pub const WEBSOCKET_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Refused WebSockets that stay open for their last message. Further ones are closed without it.
pub const REFUSED_WEBSOCKETS_MAX: usize = 32;

/// How long a ticket for a stream is valid by default.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(30);
/// The longest life of a ticket.
pub const TICKET_SECONDS_MAX: u64 = 365 * 24 * 60 * 60;

/// The length from which a query is compiled outside the threads that serve requests, in bytes.
pub const LARGE_QUERY_BYTES_MIN: usize = 2 << 10;
/// The shortest time between two batches of changes that live queries are told of.
pub const LIVE_CHANGES_PAUSE: Duration = Duration::from_millis(10);
/// The shortest pause between two reruns of a live query.
pub const LIVE_PAUSE_MIN: Duration = Duration::from_millis(20);
/// A live query pauses this many times as long as it ran, so that a costly one leaves time for the others.
pub const LIVE_PAUSE_FACTOR: u32 = 10;
/// All reruns of live queries together take one of this many parts of one thread's time.
pub const LIVE_TIME_ONE_IN: u32 = 4;
/// While one tenant uses that time, the reruns of the others take one of this many parts.
pub(crate) const LIVE_RESERVE_TIME_ONE_IN: u32 = 16;
/// After a quiet time, reruns may use their part of this period at once.
pub const LIVE_BURST: Duration = Duration::from_secs(1);
/// A longer rerun counts as this long. The process may have been paused.
pub const LIVE_RUN_COUNTED_MAX: Duration = Duration::from_secs(1);
/// How often a server with live queries checks that it is not cut off from its cluster.
pub const LIVE_CONTACT_CHECKED_EVERY: Duration = Duration::from_secs(1);
/// After this time without an event, a live query sends a comment. Otherwise a proxy could close the connection.
pub const LIVE_SILENCE_MAX: Duration = Duration::from_secs(15);
/// About how much memory a document in a live result takes besides its key and view, in bytes.
pub const LIVE_FOUND_OVERHEAD_BYTES: usize = 400;
/// How long groups, or a count with a filter, may take. Clients wait longer.
pub const AGGREGATION_TIME_MAX: Duration = Duration::from_secs(20);
/// Groups from this size on exceed the memory that each query reserves.
pub(crate) const LARGE_GROUPS_BYTES_MIN: usize = 1 << 20;

/// The long-lived HTTP connections of a server with a small memory budget. There are fewer when the process may open fewer files.
pub const CONNECTIONS_MAX: usize = 4_096;
/// A larger budget allows one waiting edge for this many bytes. The edge itself takes about a third of them.
#[cfg(feature = "http")]
pub(crate) const BUDGET_BYTES_PER_EDGE: u64 = 64 << 10;
/// With more connections, the quiet ones give up their buffers. Tests reach that with few clients.
#[cfg(feature = "http")]
pub(crate) const AWAKE_CONNECTIONS_MAX: usize = if cfg!(debug_assertions) { 2 } else { 128 };
/// New connections that wait among the tasks of the others.
#[cfg(feature = "http")]
pub(crate) const STARTING_CONNECTIONS_MAX: usize = 4;
/// TCP connections that wait to be accepted. Behind more handshakes, a client would give up before its turn.
#[cfg(feature = "http")]
pub(crate) const TCP_BACKLOG: i32 = 1_024;
/// Open files that are kept free for storage (about 350) and for connections to other nodes (up to 256).
pub const OPEN_FILES_RESERVED: u64 = 640;
/// How long a client may pause while it sends a request or reads an answer.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a connection that has carried a request with credentials waits for the next request. A load balancer that reuses a
/// connection just as the server closes it responds with 502, and balancers keep theirs for up to 600 seconds.
#[cfg(feature = "http")]
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(620);
/// The longest name under which a download is saved, in bytes.
#[cfg(feature = "http")]
pub(crate) const FILE_NAME_BYTES_MAX: usize = 1_024;
/// The longest head of a request, in bytes. Each connection may hold a buffer of this size.
pub const HEAD_BYTES_MAX: usize = 64 << 10;
/// The shortest time between two log lines about requests that were refused for the same reason.
pub const REFUSAL_LOGGED_EVERY: Duration = Duration::from_secs(1);
/// How long a client may take for the TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the server looks whether the token of a long request has expired.
pub const TENURE_CHECKED_EVERY: Duration = Duration::from_secs(60);
/// The shortest pause between two such checks, when a user's token is about to expire.
pub const TENURE_PAUSE_MIN: Duration = Duration::from_millis(100);
/// Connections to a Unix socket that wait to be accepted.
pub const SOCKET_BACKLOG: u32 = 128;
/// The pause before the server tries again to accept a connection.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How much of a refused body is read and discarded, in bytes, so that the client sees the answer.
pub const UNREAD_BYTES_MAX: usize = 64 << 20;
/// The most memory for large answers that clients have not read yet, in bytes for the whole process.
pub const ANSWERS_BYTES_MAX: usize = 256 << 20;
/// The longest page of documents, in bytes: a page ends with the document that passes the target size.
pub const PAGE_BYTES_MAX: usize = SCAN_BYTES_TARGET + DOCUMENT_BYTES_MAX;
/// How long a request waits for memory before it is answered with 429.
pub const MEMORY_TIMEOUT: Duration = Duration::from_secs(5);
/// Below this memory budget, the allocator returns freed memory at once. That costs up to 15 % of processor time.
pub const PURGE_AT_ONCE_BELOW_BYTES: u64 = 512 << 20;
/// The longest JSON Schema in a request, in bytes with its white space.
pub const SCHEMA_BODY_BYTES_MAX: usize = 256 << 10;
/// The violations that the dry run of a schema lists for one document.
pub const TRIAL_VIOLATIONS_MAX: usize = 5;
/// The memory budget that a server needs for each thread that may block, in bytes.
pub const BUDGET_BYTES_PER_THREAD: u64 = 8 << 20;
/// The least limit of these threads. Up to 16 render console pages, and wait for work on the others.
pub const BLOCKING_THREADS_MIN: usize = 32;
/// The highest limit of these threads.
pub const BLOCKING_THREADS_MAX: usize = 512;
/// How often the allocator gets a chance to return unused memory to the system.
pub const PURGE_EVERY: Duration = Duration::from_secs(2);
/// The size of a block that the allocator does not put on a page with others, in bytes.
pub const PURGE_BLOCK_BYTES: usize = 1 << 20;
/// The most memory for large requests that are not answered yet, in bytes for the whole process. It includes their parsed
/// bodies.
pub const REQUESTS_BYTES_MAX: usize = 256 << 20;
/// The length from which a request counts as large, in bytes.
pub const LARGE_REQUEST_BYTES_MIN: usize = 64 << 10;
/// The memory that the parsed body of a short request may take without a reservation, in bytes. Each object takes 600 bytes
/// or more.
pub const UNRESERVED_VALUE_BYTES_MAX: usize = 512 << 10;
/// How long a client may pause while it sends a large request that cannot move to the disk. Other requests may wait for its memory.
pub const LARGE_REQUEST_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How many large requests are parsed at the same time.
pub const PARSERS: usize = 2;

/// The longest answer that the client accepts, in bytes.
pub const ANSWER_BYTES_MAX: usize = 64 << 20;
/// How long the client waits for a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the client waits for an answer.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The silence after which the client takes an event stream for broken.
pub const EVENTS_TIMEOUT: Duration = LIVE_SILENCE_MAX.saturating_mul(2);
/// How long a client waits until a restore point is archived.
pub const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a client waits until a backup is complete.
pub const BACKUP_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// How long the client waits for a change of a plugin, a collection or the cluster. A deployment compiles the plugin on
/// every node.
pub const CATALOG_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the client waits until an edge has synced. An edge gives up before that.
pub const SYNC_TIMEOUT: Duration = Duration::from_secs(150);
/// The time after which the client finds out why an answer takes long.
pub const NOTICE_AFTER: Duration = Duration::from_secs(2);
/// How long a client of several nodes waits for a sign of life from one of them, before its first request.
#[cfg(feature = "http")]
pub(crate) const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a client with retries repeats a request.
pub const RETRIES_MAX: usize = 3;
/// How often the client repeats a commit, or a transaction with a key, that has got no certain answer.
pub const TRANSACTION_REPEATS_MAX: usize = 10;
/// How often the client pauses and begins a transaction again, after an error that locks cannot prevent.
pub const TRANSACTION_PAUSES_MAX: usize = 20;
/// For how long the client begins a transaction again.
pub const TRANSACTION_RESTART_TIME: Duration = Duration::from_secs(120);
/// The documents that a transaction can name when it begins. Their names fit into a request that is not large, even if
/// JSON needs six bytes for each byte of their keys.
pub const LOCKED_AT_ONCE_MAX: usize = 20;
/// The pause before the first retry. Each further pause is twice as long.
pub const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
/// The longest pause before a retry.
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// The first pause before an interrupted frame is resumed. Each further pause is twice as long.
pub const RESUME_DELAY_MIN: Duration = Duration::from_millis(200);
/// The longest such pause.
pub const RESUME_DELAY_MAX: Duration = Duration::from_secs(5);
/// After this many attempts in a row without a new byte, a link tries another node. An edge is more patient, but here
/// writes with `wait=clusters` may be waiting.
pub const LINK_RESUMES_MAX: usize = 4;
/// How much the sender of a frame reads of a response that is no frame, such as an error, in bytes.
pub const SHORT_BODY_BYTES_MAX: usize = 16 << 10;
/// The log lines that may wait for the reader of standard error, in bytes. Further lines are dropped.
#[cfg(feature = "cli")]
pub(crate) const LOG_QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long a note, a panic or the end of the process waits for that reader.
#[cfg(feature = "cli")]
pub(crate) const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(DOCUMENT_BODY_BYTES_MAX > DOCUMENT_BYTES_MAX);
const _: () = assert!(CBOR_DEPTH_MAX > skerry_model::limits::DOCUMENT_DEPTH_MAX);
// A page ends with the document that passes the target, and the JSON around its documents is never longer than the
// documents at their longest.
const _: () = assert!(ANSWER_BYTES_MAX > 2 * (SCAN_BYTES_TARGET + DOCUMENT_BYTES_MAX));
const _: () = assert!(ANSWER_BYTES_MAX > PLUGIN_BYTES_MAX);

/// The longest ETag that a write names as its base, in bytes.
pub const BASE_BYTES_MAX: usize = 1_024;

/// A large body that takes longer than this to send or to read moves from memory to the spool.
#[cfg(feature = "http")]
pub(crate) const SLOW_CLIENT_AFTER: Duration = Duration::from_millis(250);
/// The disk space for the bodies of one tenant's slow clients. With its reserve, it is less than a node keeps free.
#[cfg(feature = "http")]
pub(crate) const SPOOL_BYTES_MAX: usize = 512 << 20;
/// An edge keeps less of its disk free.
#[cfg(feature = "http")]
pub(crate) const EDGE_SPOOL_BYTES_MAX: usize = 32 << 20;
/// The memory that a body in the spool takes.
#[cfg(feature = "http")]
pub(crate) const SPOOL_BLOCK_BYTES: usize = 64 << 10;
/// How long a client waits for one part of a file. That is enough for 30 kbit/s.
#[cfg(feature = "http")]
pub(crate) const FILE_PART_TIMEOUT: Duration = Duration::from_secs(300);
/// Parts of one file that are in flight at once.
pub(crate) const FILE_ROUND_PARTS_MAX: usize = 12;
/// Only after a round of parts that took less than this has the next one more than one part.
pub(crate) const FILE_ROUND_QUICK: Duration = Duration::from_secs(1);
