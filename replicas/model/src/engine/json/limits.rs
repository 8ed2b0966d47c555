//! Limits that only the json engine checks. The limits that clients usually reach first are in [`crate::limits`].

use crate::limits::{DOCUMENT_BYTES_MAX, HISTORY_BYTES_MAX};

/// Operations in one change. A document has at most one character, field or item per byte. The other operations are for
/// what the change removes.
pub(super) const CHANGE_OPERATIONS_MAX: usize = DOCUMENT_BYTES_MAX + DOCUMENT_BYTES_MAX / 2;
/// Total length of the field names and mark names in one change, in bytes. A name counts once for each use.
pub(super) const CHANGE_NAME_BYTES_MAX: usize = 16 * DOCUMENT_BYTES_MAX;
/// The peak memory for each operation of a change, as measured with a list of numbers: while it is written, and merged.
pub(super) const WRITTEN_OPERATION_BYTES: usize = 850;
pub(super) const MERGED_OPERATION_BYTES: usize = 550;
/// Operations in a first change that is read or written directly. Each uses about 500 bytes of memory meanwhile.
pub(super) const PLAIN_OPERATIONS_MAX: usize = 1 << 14;
/// Changes that one change directly builds on.
pub(super) const DEPENDENCIES_MAX: usize = 10_000;
/// Length of an Automerge actor, in bytes.
pub(super) const ACTOR_BYTES_MAX: usize = 64;
/// Operations in one change that remove nothing and have no value, such as inserting `{}` into a list. A few bytes can
/// encode any number of these.
pub(super) const FREE_OPERATIONS_MAX: usize = DOCUMENT_BYTES_MAX / 3 + 1;
/// Operations in the whole history of one document. Each uses about 40 bytes of memory.
pub(super) const HISTORY_OPERATIONS_MAX: usize = 4 << 20;
/// Operations and their predecessors in all changes of one sync message or delta, known changes included. A hundred bytes
/// can stand for a million operations, and decoding them takes a fifth of a second.
pub(super) const DECODED_MAX: usize = 2 * HISTORY_OPERATIONS_MAX;
/// The largest number of bytes that one byte of DEFLATE data can inflate to.
pub(super) const INFLATION_MAX: usize = 1_032;
/// Size of a corrected time in a saved document, in bytes.
pub(super) const CORRECTION_BYTES: usize = 48;
/// Candidates of one conflict that are listed. The value in the view is chosen among all candidates.
pub(super) const CANDIDATES_MAX: usize = 1_000;
/// Candidates of all conflicts that a document carries over to a new epoch. The time for that grows with their square. A
/// document with more waits until conflicts are settled.
pub(super) const CARRIED_CANDIDATES_MAX: usize = 2_000;
/// Candidates of a conflict for which the ancestor is searched without a resolver. The search looks at all changes once
/// for each candidate.
pub(super) const ANCESTORS_OF_MAX: usize = 64;
/// Operations that Automerge applies at once, since it needs about 200 bytes of memory for each. A single change may
/// have more.
pub(super) const BATCH_OPERATIONS_MAX: usize = 1 << 18;
/// Size of the changes to one document that an Automerge client sent before the changes that they build on, in bytes.
pub(super) const CLIENT_EARLY_BYTES_MAX: usize = 1 << 20;
/// Changes in one sync message of an Automerge client, and entries in one Bloom filter.
pub(super) const CLIENT_CHANGES_MAX: usize = 100_000;
/// Size of the changes in one sync message of an Automerge client after decompression, in bytes.
pub(super) const CLIENT_INFLATED_BYTES_MAX: usize = 2 * HISTORY_BYTES_MAX;
/// Hashes in each list of a sync message of an Automerge client: its heads, and the changes that it requests.
pub(super) const CLIENT_HASHES_MAX: usize = 10_000;
/// Summaries of a client's changes (Bloom filters) in one sync message. Automerge clients send one.
pub(super) const CLIENT_SUMMARIES_MAX: usize = 16;
/// The largest operation counter at which a document still accepts a change. Automerge stores counters in 32 bits, and
/// the operations of one more change must fit.
pub(super) const COUNTER_MAX: u64 = u32::MAX as u64 - CHANGE_OPERATIONS_MAX as u64;
/// The largest magnitude of the time of an untrusted change. Automerge stores the differences between the times of changes in
/// 64 bits, and panics if one does not fit. The present time in nanoseconds is within the limit.
pub(super) const TIME_MAX: u64 = (1 << 62) - 1;
/// How far the operation counter of an untrusted change may be ahead of the document's. It can be ahead because its
/// writer may have seen changes that were refused here.
pub(super) const COUNTER_GAP_MAX: u64 = 1 << 20;
/// The largest encoded size of an operation in bytes, without its value, its field name and the values that it
/// replaces.
pub(super) const OPERATION_BYTES_MAX: usize = 64;
/// The largest number of bytes that each replaced value adds to an operation. An operation replaces at most about as
/// many values as the document has writers.
pub(super) const PREDECESSOR_BYTES_MAX: usize = 8;
/// The largest number of bytes that each writer and each head of the document adds to a change.
pub(super) const ACTOR_SHARE_BYTES_MAX: usize = 2 * ACTOR_BYTES_MAX;
/// New history after which the size of the whole history is measured again, in bytes.
pub(super) const MEASURE_EVERY_BYTES: usize = 1 << 20;
/// Insertions and removals with which the search for a small difference gives up. A coarser search follows.
pub(super) const DIFFERENCE_STEPS_MAX: usize = 512;
/// Length of the parts of a text that the coarser search looks for, in words.
pub(super) const ANCHOR_WORDS: usize = 8;
/// Length of the parts that the search inside changed words looks for, in characters.
pub(super) const ANCHOR_CHARACTERS: usize = 16;
/// In longer words, each character counts as a word. Some scripts have no spaces.
pub(super) const WORD_CHARACTERS_MAX: usize = 32;
/// Changed words with more inserted and removed characters are other words, not corrections of the old ones.
pub(super) const CORRECTION_STEPS_MAX: usize = 8;
/// A replaced word keeps only runs of at least this many characters. The old and the new word share shorter runs by chance.
pub(super) const KEPT_CHARACTERS_MIN: usize = 5;
/// Characters around a rebased insertion that must be found again, so that it follows them to another place.
pub(super) const CONTEXT_CHARACTERS_MIN: usize = 2;
/// How far a rebased insertion follows the characters around it.
pub(super) const MOVE_CHARACTERS_MAX: usize = 1_024;
/// Characters that one change removes one by one. If there are more, the whole Text is replaced.
pub(super) const CHARACTERS_REMOVED_MAX: usize = 1 << 16;
/// List items and parts of texts that one change edits one by one. If there are more, the whole list or Text is replaced.
pub(super) const ITEMS_CHANGED_MAX: usize = 1 << 14;
/// Comparisons of words or fields to find the changed lines or items that belong together.
pub(super) const PAIRING_STEPS_MAX: usize = 1 << 20;
/// Conflicts in one merge of two texts that can be ended one by one. More count as one.
pub(super) const COLLISIONS_MAX: usize = 16;
/// Items that are joined with their moved copies after one merge. The next merge joins more.
pub(super) const DOUBLES_MAX: usize = 256;
/// Versions of one candidate that are listed for the conflicts inside it.
pub(super) const VARIANTS_MAX: usize = 32;
/// Steps to compute the tree of a document. A step compares two writes.
pub(super) const TREE_STEPS_MAX: usize = 1 << 30;
/// The steps that it costs to read one byte of a text.
pub(super) const TEXT_BYTE_STEPS: usize = 8;
/// Memory for the index of a document with concurrent changes, in bytes. It takes about 400 for each field that was ever
/// written, and 800 for each item.
pub(super) const GRAPH_BYTES_MAX: usize = 1 << 30;
/// Memory for an index that is built only to find when the values were written, in bytes. Beyond that, a late write counts as the later one.
pub(super) const TIMES_GRAPH_BYTES_MAX: usize = 64 << 20;
/// Total length of all candidates of one document as JSON, and of the paths of their conflicts, in bytes.
pub(super) const CANDIDATE_BYTES_MAX: usize = HISTORY_BYTES_MAX;
/// Steps of all replays for one view. With more, the built-in order decides.
pub(super) const REPLAY_STEPS_MAX: usize = 20_000;
/// Merges in a row whose results must be computed again, because their writers did not name them.
pub(super) const REPLAY_DEPTH_MAX: usize = 64;
/// Blind writes or computed bases in a replay. With more, the core settles the conflict, so that later replays can start there.
pub(super) const BLIND_STEPS_MAX: usize = 32;
/// Whole documents that are listed as the candidates of a conflict.
pub(super) const WHOLE_CANDIDATES_MAX: usize = 32;
/// Length of a document that an annotation may repeat as a whole, in bytes.
pub(super) const ANNOTATED_DOCUMENT_BYTES_MAX: usize = 1 << 10;
/// A document counts as contended for this many changes after concurrent ones.
pub(super) const CONTENDED_WITHIN_CHANGES: usize = 32;
/// Writes to a contended document under a resolver, after which it begins a new epoch. Each merge takes time for the whole
/// history, so a sale would otherwise get slower and slower.
pub(super) const CONTENDED_WRITES_MAX: usize = 512;

/// New changes that wait in memory for the index of their document, and the length of each in bytes.
pub(super) const RECENT_CHANGES_MAX: usize = 64;
pub(super) const RECENT_CHANGE_BYTES_MAX: usize = 4 << 10;
/// Operations of a change that a chain follows. Looking up the fields of more costs as much as reading the document.
pub(super) const CHAIN_OPERATIONS_MAX: usize = 64;
/// Versions of a resolver that a new epoch remembers by name.
pub(super) const DECIDERS_MAX: usize = 16;
/// An answer closes the questions about each pair among this many last edits of its field.
pub(super) const PAIRED_EDITS_MAX: usize = 8;

const _: () = assert!(CHANGE_OPERATIONS_MAX >= DOCUMENT_BYTES_MAX + 2 * CHARACTERS_REMOVED_MAX);
const _: () = assert!(COUNTER_GAP_MAX < COUNTER_MAX);
