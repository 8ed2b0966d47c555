//! The limits of queries and indexes.

use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};

/// Length of a query's body, in bytes. Its cursor holds the sort values of a document, which can be long.
pub const REQUEST_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX;
/// Length of a filter as JSON, in bytes.
pub const FILTER_BYTES_MAX: usize = 64 << 10;
/// Levels of `$and`, `$or`, `$nor`, `$not` and `$elemMatch` within each other.
pub const FILTER_DEPTH_MAX: usize = 16;
/// Operands in a filter. Each element of a list counts.
pub const FILTER_VALUES_MAX: usize = 1_000;
/// Regular expressions in a filter.
pub const REGEXES_MAX: usize = 16;
/// Sizes of compiled regular expressions in bytes, each with the work that one byte of text costs. The last is the limit.
pub(crate) const REGEX_CLASSES: [(usize, usize); 3] = [(1 << 10, 32), (4 << 10, 256), (16 << 10, 2_048)];
/// Length of a path, in bytes.
pub const PATH_BYTES_MAX: usize = 512;
/// Fields of a sort order.
pub const SORT_FIELDS_MAX: usize = 8;
/// Fields of a projection.
pub const PROJECTED_FIELDS_MAX: usize = 256;

/// Length of the text of a search, in bytes.
pub const SEARCH_BYTES_MAX: usize = 1 << 10;
/// Words in the text of a search.
pub const SEARCH_TERMS_MAX: usize = 64;
/// The characters of a word that count. Part of the stored format.
pub const WORD_CHARS_MAX: usize = 64;
/// Terms of a search whose entries are intersected.
pub(crate) const INTERSECTED_TERMS_MAX: usize = 4;
/// Entries that are read of each of them.
pub(crate) const INTERSECTED_ENTRIES_MAX: usize = 1 << 17;
/// Entries that cost about as much as one document.
pub(crate) const ENTRIES_PER_DOCUMENT: usize = 16;

/// Values that a query computes for each group.
pub const GROUP_VALUES_MAX: usize = 16;
/// Length of a value to group by, or of a minimum or maximum, in bytes.
pub const GROUP_VALUE_BYTES_MAX: usize = 4 << 10;
/// Groups that a query computes.
pub const GROUPS_MAX: usize = 100_000;
/// Their memory, in bytes.
pub const GROUPS_BYTES_MAX: usize = 32 << 20;
/// Groups in an answer.
pub const GROUPS_RETURNED_MAX: usize = 10_000;
/// Their length as JSON, in bytes.
pub const GROUPS_RETURNED_BYTES_MAX: usize = 2 << 20;

/// Pairs of a selector.
pub const SELECTOR_PAIRS_MAX: usize = 8;
/// Length of a value in a selector, in bytes.
pub const SELECTOR_VALUE_BYTES_MAX: usize = 255;

/// Indexes of a collection.
pub const INDEXES_MAX: usize = 16;
/// Fields of an index.
pub const INDEX_FIELDS_MAX: usize = 8;
/// Entries of one document in one index. Beyond it, the document gets an overflow entry. Part of the stored format.
pub const ENTRIES_MAX: usize = 256;
/// Total length of these entries, in bytes. Part of the stored format.
pub const ENTRIES_BYTES_MAX: usize = 8 << 10;
/// Replaces [`ENTRIES_MAX`] in a word index. Part of the stored format.
pub const WORD_ENTRIES_MAX: usize = 1 << 16;
/// Word entries may exceed [`ENTRIES_BYTES_MAX`] by so many times the length of their document. Part of the stored format.
pub const WORD_ENTRIES_GROWTH_MAX: usize = 32;

/// Documents or index entries that one plan of a query examines.
pub const EXAMINED_ROWS_MAX: usize = 100_000;
/// Total length of the documents that one plan examines, in bytes.
pub const EXAMINED_BYTES_MAX: usize = 256 << 20;
/// Work of the matcher for one plan. The unit is one byte that one condition looks at.
pub const MATCH_WORK_MAX: usize = 1 << 30;
/// Indexes that one query tries in turns.
pub(crate) const RIVAL_INDEXES_MAX: usize = 3;
/// Ranges of one index that a plan reads: the combinations of its `$in` lists.
pub(crate) const RANGES_MAX: usize = FILTER_VALUES_MAX;
/// Rows that a plan examines in one turn, beyond the size of the page.
pub(crate) const TURN_ROWS: usize = 256;
/// Documents in which `explain` looks for arrays.
pub(crate) const SAMPLE_ROWS: usize = 128;
/// Rows in one read from a source.
pub(crate) const BATCH_ROWS_MAX: usize = 256;
/// Rows that all streams of a plan read ahead together, unless that leaves a stream fewer than two.
pub(crate) const READ_AHEAD_ROWS: usize = 2_048;
/// Work after which a step ends, in the unit of [`MATCH_WORK_MAX`].
pub(crate) const STEP_WORK: usize = 4 << 20;
/// The work that a step counts for one row or one seek.
pub(crate) const ROW_WORK: usize = 4 << 10;

/// Live queries of a node or edge.
pub const LIVE_QUERIES_MAX: usize = 1_000;
/// Length of the result of a live query, in bytes.
pub const LIVE_BYTES_MAX: usize = 16 << 20;
/// Work for testing one change against one live query. If that is not enough, the query runs again.
pub(crate) const LIVE_MATCH_WORK: usize = 256 << 10;
/// Changes of a collection that are remembered while live queries run. A query that misses more runs again.
pub(crate) const LIVE_CHANGES_MAX: usize = 32 << 10;

/// Refuses a request in which `subject` has more than `max` of `unit`.
pub(crate) fn check(subject: &str, found: usize, max: usize, unit: &str) -> Result<(), Problem> {
    if found > max {
        return Err(Problem::new(ProblemKind::TooLarge, format!("{subject} exceeds the limit of {max} {unit}")));
    }
    Ok(())
}
