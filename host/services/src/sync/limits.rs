//! Limits of the sync with edges.

use std::time::Duration;

/// How long a push that holds the latches of one plugin's documents waits for further latches. Then it takes only its first
/// changes.
pub(crate) const PUSH_LATCH_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a pull waits for news at a node that is being removed, in milliseconds.
pub(super) const LEAVING_PULL_WAIT_MS: u32 = 2_000;
/// Bytes of long frames from edges that a node holds until all their parts have arrived. It holds as many bytes of
/// answers, in case one has to be sent again.
pub const FRAMES_HELD_BYTES_MAX: u64 = 64 << 20;
/// A held frame or answer is abandoned if no edge has asked for it for this long, plus the time that the slowest line
/// needs to carry it.
pub const FRAME_UNUSED_MAX: Duration = Duration::from_mins(15);
/// The speed that is assumed for the slowest line between an edge and the core: 8 kbit/s.
pub const SLOWEST_LINE_BYTES_PER_SECOND: u64 = 1_000;
/// The most bytes of a frame that a node gives to another node in one response.
pub(super) const FRAME_SLICE_BYTES_MAX: usize = 1 << 20;
/// How long a node waits for that response. The client gives up after a longer silence.
pub(super) const FRAME_SLICE_TIMEOUT: Duration = Duration::from_secs(5);
/// An unfinished frame counts as at least this many bytes, so that tiny frames cannot fill the memory with their digests.
pub const FRAME_HELD_BYTES_MIN: usize = 1 << 10;
/// An answer of at least this many bytes gets a digest, by which its receiver can ask for the rest after an interruption.
#[doc(hidden)]
pub const RESUMABLE_ANSWER_BYTES_MIN: usize = 16 << 10;
/// About how many frames the held bytes are.
#[deprecated(since = "0.5.0", note = "the cache sizes its tables by itself")]
pub const FRAMES_HELD_ESTIMATE: usize = 256;
/// Large frames from edges that a node decodes at once, since they take memory. A frame counts until it is answered,
/// except for a pull that is small once it is decoded.
pub const LARGE_FRAMES_MAX: usize = 16;
/// Operations in the changes of one push. Of a larger push only the beginning is taken; the edge sends the rest again.
pub const PUSH_OPERATIONS_MAX: usize = 1 << 21;
/// Plans that a node tries for one joint push. Ten of them can halve it down to one transaction.
pub const JOINT_ROUNDS_MAX: usize = 16;
/// After each late attempt of a joint push, the time until the deadline triples up to this.
#[deprecated(note = "all two-phase commits have this limit now")]
pub const JOINT_DEADLINE_MAX: Duration = crate::transactions::limits::ATTEMPT_DEADLINE_MAX;
/// How long a batch that was sent ahead waits for the previous one.
pub const PUSH_AHEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// While a node works on more chains than this, it allows no batches ahead. It is busy enough, and they take memory.
pub const PIPELINED_CHAINS_MAX: usize = 4;
/// Rows that the first scan of a read-ahead reads.
pub const READ_AHEAD_ROWS_MIN: usize = 8;
/// Rows that a later scan of a read-ahead reads.
pub const READ_AHEAD_ROWS_MAX: usize = 512;
/// A scan of a read-ahead ends early if its rows are larger than this on average, in bytes.
pub const READ_AHEAD_ROW_BYTES: usize = 1 << 10;
/// Edges of which a node remembers the last contact.
pub const CONTACTS_MAX: usize = 20_000;
/// Transient edges, such as browsers, of which a node remembers the last contact.
pub const TRANSIENT_CONTACTS_MAX: usize = 100;
/// A node forgets a transient edge that has been silent for this long, in milliseconds.
pub const TRANSIENT_CONTACT_KEPT_MS: u64 = 60_000;
/// Documents that a node looks at to tell an edge how large its copy of a shard will be.
pub const COPY_COUNTED_MAX: usize = 100_000;
/// Steps that one batch of a pull reads. If they find little, the batch tells the edge where to continue.
pub const PULL_STEPS_MAX: usize = 16;
/// How long a pull waits for a cut. Then the edge gets what is before the last one, and the reason for the delay.
pub(crate) const CUT_WAIT_MAX: Duration = Duration::from_secs(2);
/// If only documents of other subscriptions change, a long poll is held this long for each poll that waits at the node. So a
/// node sends about 100 answers a second that only move a cursor.
pub const HELD_FOR_EACH_POLL: Duration = Duration::from_millis(10);
/// A push is judged on several threads only in parts of at least this many documents. The last part may be smaller.
pub const PUSH_PART_DOCUMENTS_MIN: usize = 64;
/// How long a write of an Automerge client is tried again while the cluster cannot take it.
pub const CLIENT_WRITE_PATIENCE: Duration = Duration::from_secs(30);
/// How long the hello of an edge waits for its move to this cluster. The edge then asks again.
pub const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Entries of the feeds that a node counts to find out whether an edge with a selection had better compare its documents.
pub(crate) const BACKLOG_COUNTED_MAX: usize = 100_000;
/// Pushes a day that a node takes from a user without any right to write, to shards that do not know the edge yet.
pub(crate) const DEMOTED_FIRST_PUSHES_MAX: u32 = 256;
/// Characters that are kept of the name of an edge's application.
pub(super) const APP_CHARS_MAX: usize = 100;
/// Turns (permits to work) that all pushes share. More turns would only lengthen the queues for the writes of other clients.
pub(super) const PUSH_TURNS: usize = 32;
/// A push takes one more turn for each group of this many changes.
pub(super) const CHANGES_PER_TURN: usize = 8;
/// The most turns that one push takes, so that a full window of one edge leaves turns for other edges.
pub(super) const TURNS_PER_PUSH_MAX: usize = PUSH_TURNS / 4;
/// Pulls that read at the same time.
pub(super) const READ_TURNS: usize = 8;
/// Hellos that may compete with the requests of connected edges at the same time.
pub(super) const HELLO_TURNS: usize = 8;
/// Woken pulls that may compete with the tasks of other clients at the same time.
pub(super) const WAKE_TURNS: usize = 8;
/// How long a request keeps its turn. A slower request probably waits for a leader or a plugin, which other edges may not need.
pub(super) const TURN_MAX: Duration = Duration::from_millis(500);
/// How long a request waits for its turn. An edge gives up after 20 s.
pub(super) const TURN_WAIT_MAX: Duration = Duration::from_secs(12);
/// A push takes one more seat for each part of this many bytes. A waiting edge takes one seat.
pub(super) const SEAT_BYTES: usize = 16 << 10;
/// The seats of one user or enrolled edge at a node that is more than half full.
pub(super) const HOLDER_SEATS_MAX: usize = 256;
/// The shortest time between two warnings that the node is full.
pub(super) const FULL_LOGGED_EVERY: Duration = Duration::from_mins(1);
/// A node with this many edges lets them spread over the cluster. With fewer edges, each stays at its configured node.
pub(super) const CROWDED_EDGES_MIN: usize = 100;
/// The time between the returns of two edges that found no room.
pub(super) const RETURN_SPACING: Duration = Duration::from_millis(10);
/// The earliest and the latest return of an edge that found no room.
pub(super) const RETURN_AFTER: (Duration, Duration) = (Duration::from_secs(5), Duration::from_mins(5));
/// How long a full node holds the pull of an older edge that has unsent changes, in milliseconds.
pub(super) const SHORT_POLL_MS: u32 = 1_000;
/// The memory for answers, divided by this number, is the limit for answers that are kept for other edges.
pub(super) const SHARED_ANSWERS_ONE_IN: usize = 16;
/// About the memory of a kept answer, and of each of its documents, besides their content.
pub(super) const SHARED_OVERHEAD_BYTES: usize = 512;
/// An answer with fewer bytes of content than this is encoded at once, and reserves no memory.
pub(super) const LARGE_ANSWER_BYTES_MIN: usize = 8 << 10;
/// Feed entries that a pull reads to decide whether its backlog is long, and mostly outside its subscription. A debug build reads
/// fewer, so that tests need few writes.
pub(super) const BACKLOG_SAMPLE: usize = if cfg!(debug_assertions) { 4 } else { 128 };
