//! Limits of the sync protocol. All sizes are in bytes.

use std::time::Duration;

use skerry_model::limits::{CATALOG_BYTES_MAX, DOCUMENT_BYTES_MAX, HISTORY_BYTES_MAX};

/// The size of a frame, both compressed and decompressed. A receiver stops decompressing here, so a frame cannot take
/// more memory.
pub const FRAME_BYTES_MAX: usize = 48 << 20;
/// The size of a frame from an edge, both compressed and decompressed.
pub const REQUEST_BYTES_MAX: usize = 12 << 20;
/// A longer message is compressed faster and less. Batches grow to this size only on a fast line.
pub const FAST_COMPRESSION_BYTES_MIN: usize = 256 << 10;
/// All CBOR values in a frame count, also those of unknown fields.
pub const FRAME_VALUES_MAX: usize = 1 << 20;
/// The content of one document in a frame. Every document that the core has accepted is smaller.
pub const DOCUMENT_CONTENT_BYTES_MAX: usize = 36 << 20;
/// Changes in one push. The core keeps a verdict for each of them until the next push.
pub const PUSH_CHANGES_MAX: usize = 1_000;
/// All changes of one push together, so that they fit into one log record. A single change may be larger, up to
/// [`CHANGE_BYTES_MAX`].
pub const PUSH_BYTES_TARGET: usize = 1 << 20;
/// Batches of one shard in flight: the core commits one and evaluates the next, while the third is on the line.
pub const PUSH_WINDOW: usize = 3;
pub const CHANGE_BYTES_MAX: usize = 4 << 20;
/// The change frames of an edge's transaction, and of a whole joint push.
pub const TRANSACTION_FRAMES_BYTES_MAX: usize = 2 * CHANGE_BYTES_MAX;
pub const PULL_DOCUMENTS_MAX: usize = 2_000;
/// The document content of one pull batch. A single document may be larger.
pub const PULL_BYTES_TARGET: usize = 4 << 20;
/// The smallest batch that an edge can ask for.
pub const PULL_BYTES_MIN: usize = 4 << 10;
pub const MANIFEST_ENTRIES_MAX: usize = 5_000;
pub const SHARDS_MAX: usize = 64;
/// Deltas of one document in a pull batch.
pub const DELTAS_MAX: usize = 500_000;
/// Patches of one document's state in a pull batch.
pub const STATE_PATCHES_MAX: usize = 1_024;
/// If the deltas of a document are larger, the core sends the saved document instead, where it can.
pub const DELTAS_BYTES_MAX: usize = 2 << 20;
pub const SUBSCRIPTION_ENTRIES_MAX: usize = 256;
/// Rights of one token or edge.
pub const RIGHTS_MAX: usize = 256;
/// Bytes of the name of a role.
pub const ROLE_BYTES_MAX: usize = 128;
/// Entries of refused work that one report offers.
pub const OFFERS_MAX: usize = 100;
/// Their bytes together. Larger work stays on its device.
pub const OFFERED_BYTES_MAX: usize = 4 << 20;
/// Entries that one report asks about, and entries that it discards.
pub const REPORTED_TICKETS_MAX: usize = 1_000;
/// Rights in one list that nodes before format 16, and edges before protocol 3, can read.
pub(crate) const OLDER_RIGHTS_MAX: usize = 64;
/// Values of claims that an issuer requires.
pub const REQUIREMENTS_MAX: usize = 32;
/// A longer text is not decoded as an enrolment token.
pub const ENROLMENT_CHARS_MAX: usize = 16 << 10;
/// The room for the URLs and the authority in an enrolment token, in bytes.
pub const ADDRESS_BYTES_MAX: usize = ENROLMENT_CHARS_MAX / 2;
/// How long before its time (`nbf`) a JWT is accepted, because clocks differ.
pub const JWT_EARLY_MAX: Duration = Duration::from_secs(60);
/// A longer text is not decoded as a JWT of an edge.
pub const JWT_CHARS_MAX: usize = 1 << 10;
/// How far a JWT may expire in the future.
pub const JWT_LIFETIME_MAX: Duration = Duration::from_secs(10 * 60);
/// How long the core may hold back the answer to a pull while there is no news.
pub const PULL_WAIT_MS_MAX: u32 = 30_000;
/// Incarnations of one replica that a shard remembers. An edge takes a new one at each start.
pub const RUNS_MAX: usize = 8;
/// Ranges of equal verdicts that a shard remembers of one incarnation, besides the replica's last batch.
pub const VERDICT_RANGES_MAX: usize = 64;
/// Ranges of equal verdicts of one incarnation, including those of the replica's last batch.
pub const SENT_RANGES_MAX: usize = VERDICT_RANGES_MAX + PUSH_CHANGES_MAX;
/// How far an incarnation's number may be ahead of the last one that the shard has seen from the replica.
pub const INCARNATIONS_AHEAD_MAX: u32 = 1 << 20;
/// The text of one refusal.
pub const REFUSAL_CHARS_MAX: usize = 500;
/// Changes in one lookup. The core may have to load a document for each.
pub const LOOKUP_CHANGES_MAX: usize = 250;
/// Originals that one change names. Each move or restore that loses the change can add one.
pub const ORIGINALS_MAX: usize = 64;
/// The first size of messages, in bytes, while the speed of the connection is unknown.
pub const PACE_BYTES_FIRST: usize = 32 << 10;
/// The smallest size of messages on a slow connection, in bytes.
pub const PACE_BYTES_MIN: usize = 4 << 10;
/// After a faster message, the next ones are larger.
pub const PACE_QUICK: Duration = Duration::from_secs(3);
/// After a slower message, the next ones are smaller.
pub const PACE_SLOW: Duration = Duration::from_secs(10);
/// How long a message of a transfer in the background may occupy the line.
pub(crate) const BACKGROUND_DELAY_MAX: Duration = Duration::from_millis(300);

/// The length of a name in a message of automerge-repo's protocol.
pub const CLIENT_NAME_CHARS_MAX: usize = 200;
/// Protocol versions that a client of automerge-repo's protocol may offer.
pub const CLIENT_VERSIONS_MAX: usize = 16;

// A batch ends with the document that reaches its target size. A long history may come with some deltas after it.
const _: () = assert!(DOCUMENT_CONTENT_BYTES_MAX > HISTORY_BYTES_MAX + DELTAS_BYTES_MAX + DOCUMENT_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX > PULL_BYTES_TARGET + DOCUMENT_CONTENT_BYTES_MAX + CATALOG_BYTES_MAX);
const _: () = assert!(CHANGE_BYTES_MAX > DOCUMENT_BYTES_MAX);
const _: () = assert!(RIGHTS_MAX <= SUBSCRIPTION_ENTRIES_MAX);
