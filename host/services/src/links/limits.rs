//! Limits of linked clusters.

use std::time::Duration;

use crate::evaluate::limits::LINKED_HISTORY_BYTES_MAX;

/// Bytes of the changes to a held document that a linked cluster sends together.
pub const LINKED_AT_ONCE_BYTES_MAX: usize = LINKED_HISTORY_BYTES_MAX;
/// Bytes of documents that one answer to a linked cluster sends. Its last document can exceed this.
pub const LINK_BATCH_BYTES_MAX: usize = 1 << 20;
/// Bytes of documents that one such answer reads.
pub const LINK_READ_BYTES_MAX: usize = 32 << 20;
/// Bytes of one message between linked clusters.
pub const LINK_FRAME_BYTES_MAX: usize = 24 << 20;
/// A cluster passes changes of a third cluster on up to this size. It only names larger ones.
pub const RELAYED_BYTES_MAX: usize = 256;
/// How long a cluster waits for a named change to arrive from its own cluster, before it asks for it.
pub const RELAY_PATIENCE: Duration = Duration::from_secs(1);
/// The first pause in that wait. Each further one is twice as long.
pub const RELAY_POLL_FIRST: Duration = Duration::from_millis(5);
/// How long a question of a linked cluster waits for news.
pub const LINK_POLL: Duration = Duration::from_secs(2);
/// A linked cluster is in contact if it has asked a question within this time.
pub const LINK_CONTACT: Duration = Duration::from_secs(5);
/// How long a write with `wait=clusters` waits for a majority.
pub const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a linked cluster may send nothing before the request counts as failed.
pub const LINK_SILENCE_MAX: Duration = Duration::from_secs(15);
/// A request to a linked cluster gets the time to be sent at this speed.
pub const SLOWEST_LINK_BYTES_PER_SECOND: u64 = 4_000;
/// The first pause after a failed request to a linked cluster.
pub const LINK_PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest such pause.
pub const LINK_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Linked clusters whose clocks are this far apart get a warning.
pub const LINK_CLOCKS_APART_WARNED: Duration = Duration::from_secs(1);
/// Linked clusters whose clocks are this far apart do not replicate.
pub const LINK_CLOCKS_APART_MAX: Duration = Duration::from_secs(60);
/// Parts of one answer of a linked cluster that are merged at the same time.
pub const LINK_MERGES_AT_ONCE: usize = 4;
/// Documents in one such part.
pub const LINK_PART_DOCUMENTS_MAX: usize = 256;
/// Bytes of memory that the merge documents of one such part take.
pub const PART_MEMORY_BYTES_MAX: usize = 64 << 20;
/// Held documents that one question lists. For the others, their whole collection counts as not confirmed.
pub const HELD_LISTED_MAX: usize = 4_096;
/// Held documents of one collection that a question lists.
pub const HELD_LISTED_OF_A_COLLECTION: usize = 64;
/// How often a cluster asks for its held documents again.
pub const HELD_RETRIED_EVERY: Duration = Duration::from_secs(60);
/// Held documents of one shard for which it asks sooner, as soon as they change here.
pub const HELD_WATCHED_MAX: usize = 64;
/// Held documents that one such question asks for.
pub const HELD_RETRY_STEP: usize = 1_000;
/// Held documents that the list of replicas shows for one cluster.
pub const HELD_SHOWN_MAX: usize = 20;
/// Entries of a linked cluster's catalog for which this cluster notes why it cannot take them.
pub const CLASHES_MAX: usize = 16;
/// Changes of one shard that are counted for the lag of a linked cluster.
pub const LAG_COUNTED_MAX: usize = 10_000;
/// An edge or a linked cluster is listed as behind if it lacks a change that is older than this.
pub const BEHIND_AFTER: Duration = Duration::from_secs(10);
/// Bytes of documents that transactions connect, and that one answer sends together. More arrive in pieces.
pub const LINK_GROUP_BYTES_MAX: usize = 16 << 20;
/// Stored answers of one shard after which a batch ends.
pub const LINK_KEYS_STEP: usize = 1_024;
/// Idempotency keys in one message between linked clusters.
pub const LINK_KEYS_MAX: usize = 65_536;
/// Documents that one step of the background comparison covers.
pub const VERIFIED_DOCUMENTS_STEP: usize = 1_024;
/// The pause between two such steps.
pub const VERIFICATION_PAUSE: Duration = Duration::from_secs(2);
/// The pause after all documents were compared.
pub const VERIFIED_EVERY: Duration = Duration::from_secs(60);
/// How often the home looks for deleted documents whose content can go, unless the rejoin window is shorter.
pub const PURGED_EVERY: Duration = Duration::from_secs(60 * 60);
/// Bytes of stranded documents after which a page ends.
pub const STRANDED_PAGE_BYTES_MAX: usize = 4 << 20;
