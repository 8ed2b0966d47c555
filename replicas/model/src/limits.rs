//! The limits on everything that clients send. A request that exceeds a limit fails with an error that names the field
//! and the limit.

/// Length of a document as canonical JSON, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Length of a document key, in bytes of UTF-8.
pub const KEY_BYTES_MAX: usize = 512;
/// Length of the name of a collection or plugin, in characters.
pub const NAME_CHARS_MAX: usize = 64;
/// Length of a replica's name, in characters.
pub const ORIGIN_CHARS_MAX: usize = 64;
/// Levels of nested arrays and objects in a document.
pub const DOCUMENT_DEPTH_MAX: usize = 64;
/// Size of the history of one document of the json engine, in bytes before compression.
pub const HISTORY_BYTES_MAX: usize = 32 << 20;
/// Size of a document's history below which the document does not begin a new epoch, in bytes before compression.
pub const HISTORY_BYTES_MIN: usize = 1 << 20;
/// How many times longer than a document its history may become before the document begins a new epoch.
pub const HISTORY_GROWTH: usize = 8;
/// Ended epochs that the lineage of a shared document remembers.
pub const LINEAGE_EPOCHS_MAX: usize = 256;
/// Writers that it remembers in all these epochs together.
pub const LINEAGE_WRITERS_MAX: usize = 16_384;
/// Late changes of a shared document that are copied into a newer epoch one by one. More are merged in one step.
pub const LATE_CHANGES_MAX: usize = 256;
/// Bytes of these copies.
pub const LATE_BYTES_MAX: usize = 8 << 20;
/// Consecutive late writes of an edge that are merged in one temporary document. Each merge reads all earlier ones.
pub(crate) const RUN_WRITES_MAX: usize = 64;
/// Size of the state of one document of the state engine, in bytes.
pub const STATE_BYTES_MAX: usize = 16 << 20;
/// Replicas that have ever written to one document of the state engine.
pub const WRITERS_MAX: usize = 10_000;
/// Concurrent creations of one document that the state engine keeps apart. Each costs one more merge for every change.
pub const LIVES_MAX: usize = 16;
/// Conflicts of one document that a resolver is given. For a document with more, the built-in order decides instead.
pub const CONFLICTS_MAX: usize = 1_000;
/// How far the time of a change from an edge or an Automerge client may be ahead of the core's clock, in milliseconds.
/// A later time is replaced with the core's.
pub const CLIENT_AHEAD_MS_MAX: i64 = 60_000;
/// Size of the changes from an Automerge client that go into one write, in bytes. A single change may be larger.
pub const CLIENT_DELTA_BYTES: usize = 256 << 10;
/// Number of changes from an Automerge client that go into one write.
pub const CLIENT_DELTA_CHANGES: usize = 5_000;
/// Changes in one delta from an edge or an Automerge client.
pub const DELTA_CHANGES_MAX: usize = 10_000;
/// The largest integer that canonical JSON (RFC 8785) represents exactly: 2^53 - 1.
pub const INTEGER_MAX: u64 = (1 << 53) - 1;
/// Collections in one cluster.
pub const COLLECTIONS_MAX: usize = 10_000;
/// Size of the names, settings and templates of all collections together, in bytes. Every edge receives them in one
/// message.
pub const CATALOG_BYTES_MAX: usize = 6 << 20;
/// Length of a collection's template as canonical JSON, in bytes.
pub const TEMPLATE_BYTES_MAX: usize = 64 << 10;
/// Text fields that a collection may declare.
pub const TEXT_FIELDS_MAX: usize = 32;
/// Text splices in one operation.
pub const TEXT_SPLICES_MAX: usize = 1_000;
/// Total size of the texts that one operation splices, in bytes. A text counts once for each of its splices.
pub const SPLICED_BYTES_MAX: usize = 64 << 20;
/// Branches in the history of a document that still accepts writes at a base version. A write to the newest version
/// joins all branches into one.
pub const BRANCHES_MAX: usize = 64;
/// Size of a plugin component, in bytes.
pub const PLUGIN_BYTES_MAX: usize = 16 << 20;
/// Documents of one transaction. A transaction in several requests can also have this many writes.
pub const TRANSACTION_DOCUMENTS_MAX: usize = 1_000;
/// Size of the writes of one transaction, in bytes. The documents in its answer have the same limit.
pub const TRANSACTION_BYTES_MAX: usize = 4 << 20;
/// Length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;

/// The default memory budget of a core node or cache node, in bytes, if the machine has twice as much.
pub const NODE_MEMORY_BYTES: u64 = 2 << 30;
/// The smallest memory budget of a node, in bytes.
pub const NODE_MEMORY_BYTES_MIN: u64 = 192 << 20;
/// The part of a node's budget for its code, threads and tables of fixed size, in bytes.
pub const NODE_PROGRAM_BYTES: u64 = 80 << 20;
/// The default memory budget of an edge, in bytes.
pub const EDGE_MEMORY_BYTES: u64 = 64 << 20;
/// The smallest memory budget of an edge, in bytes.
pub const EDGE_MEMORY_BYTES_MIN: u64 = 48 << 20;
/// The part of an edge's budget for its code and threads, in bytes.
pub const EDGE_PROGRAM_BYTES: u64 = 28 << 20;
/// What a cached merge document takes beyond its own estimate, in bytes: its entry, its box and half-empty tree nodes.
pub const LIVE_DOCUMENT_OVERHEAD_BYTES: u64 = 2 << 10;

const _: () = assert!(HISTORY_BYTES_MAX > HISTORY_BYTES_MIN + 2 * HISTORY_GROWTH * DOCUMENT_BYTES_MAX);
const _: () = assert!(CLIENT_DELTA_CHANGES <= DELTA_CHANGES_MAX);

/// Bytes of all documents that a write rule gets for one merge.
#[doc(hidden)]
pub const RULE_INPUT_BYTES_MAX: usize = 256 << 20;

/// Questions that a document resolver returns from one call.
pub const QUESTIONS_MAX: usize = 32;
/// Length of the reason of a question, in bytes.
pub const QUESTION_BYTES_MAX: usize = 1 << 10;
