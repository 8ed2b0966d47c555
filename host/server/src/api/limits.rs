//! Limits of the HTTP and WebSocket interface.

use std::time::Duration;

/// Answers to frames are held from this many bytes on. If the connection breaks, the edge or cluster asks only for the rest.
pub const ANSWER_HELD_BYTES_MIN: usize = crate::sync::limits::RESUMABLE_ANSWER_BYTES_MIN;
/// How far a node may be behind the leaders to count as ready.
pub const READY_STALENESS: Duration = Duration::from_secs(1);
/// Days for which an enrolment token is valid, unless an operator sets another number.
pub const ENROLMENT_DAYS: u32 = 7;
/// Entries of the audit log that are listed if the request names no limit.
pub const AUDIT_LISTED: usize = 100;
/// The longest request for an enrolment, in bytes. It has room for a receipt with the most and the longest rights.
pub const ENROL_BYTES_MAX: usize = 80 << 10;
/// A pull with a longer selection does not wait for changes.
pub(super) const WAITING_SELECTION_BYTES_MAX: usize = 150 << 10;
/// The longest body of `POST /v1/plugins/{name}/try`, in bytes: a component in Base64, and conflicts.
pub const TRIAL_BYTES_MAX: usize = 24 << 20;
/// The longest time between two positions that a client of the change feed can ask for.
pub const RESOLVED_SECONDS_MAX: u64 = 3_600;
/// The largest number of versions on a page of a document's history.
pub const HISTORY_LIMIT_MAX: usize = 1_000;
/// The number of versions on a page of a document's history if the request names no limit.
pub const HISTORY_LIMIT_DEFAULT: usize = 100;
/// The largest number of stranded documents on a page.
pub const STRANDED_LIMIT_MAX: usize = 1_000;
/// The number of stranded documents on a page if the request names no limit.
pub const STRANDED_LIMIT_DEFAULT: usize = 100;
/// Event streams that clients have open at one node. Above that, the answer is 429.
pub const EVENT_STREAMS_MAX: usize = 4_096;
/// The shortest time between two events on one stream.
pub const EVENT_INTERVAL: Duration = Duration::from_millis(100);
/// How long an event stream may be silent. After that the node sends a comment, so that the client knows that the
/// stream works.
pub const EVENT_SILENCE_MAX: Duration = Duration::from_secs(15);
/// Connections of Automerge clients that a node has open.
pub const CLIENTS_MAX: usize = 1_024;
/// Bytes of one message from an Automerge client.
pub const CLIENT_MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Documents that one connection of an Automerge client has open.
pub const CLIENT_DOCUMENTS_MAX: usize = 4_096;
/// Missing documents for which one such connection waits. The client is told once they exist.
pub const CLIENT_AWAITED_MAX: usize = 64;
/// How long an Automerge client may take to send its first message.
pub const CLIENT_JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an Automerge client may take no byte of a message before its connection ends.
pub const CLIENT_SEND_TIMEOUT: Duration = skerry_api::limits::SILENCE_MAX;
/// How often a node checks that an Automerge client still answers, and that the node itself still hears from the
/// cluster.
pub const CLIENT_PING_EVERY: Duration = Duration::from_secs(15);
/// How long an Automerge client may send no byte before its connection ends.
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(45);
/// The shortest time between two checks for changes to the documents that an Automerge client has open.
pub const CLIENT_NEWS_INTERVAL: Duration = Duration::from_millis(5);
/// Messages between Automerge clients that a slow client may be behind. After that it misses some of them.
pub const EPHEMERAL_QUEUE_MAX: usize = 256;
/// Bytes of one message between Automerge clients.
pub const EPHEMERAL_BYTES_MAX: usize = 64 << 10;
/// A node is listed as behind if it lacks more log entries than this.
pub const BEHIND_ENTRIES: u64 = 1_000;
/// An edge is listed as silent if it has not asked for changes for this long.
pub const EDGE_SILENT_AFTER: Duration = Duration::from_secs(120);
