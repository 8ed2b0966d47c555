//! Limits of the console. They keep a page small, however large its documents are.

use std::time::Duration;

use skerry_model::limits::{DOCUMENT_BYTES_MAX, PLUGIN_BYTES_MAX};

/// How many pages and forms a server works on at the same time, each on a thread. Administrators have as many again.
pub(crate) const THREADS_MAX: usize = 8;
/// How long a request waits for a thread before it is answered with 429.
pub(crate) const THREAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The most open pages that follow the changes of a server. Administrators have as many again.
pub(crate) const EVENT_STREAMS_MAX: usize = 256;
/// The shortest time between two refreshes of a page.
pub(crate) const EVENT_INTERVAL: Duration = Duration::from_secs(1);

/// The longest form, in bytes. It can contain a whole document with escapes.
pub(crate) const FORM_BYTES_MAX: usize = 4 * DOCUMENT_BYTES_MAX;
/// How many long forms are parsed at the same time, apart from those of administrators. Parsed JSON can take 130 times the
/// memory of its text.
pub(crate) const LONG_FORMS_MAX: usize = 1;
/// The longest form of an administrator, in bytes. It can also contain a component in Base64.
pub(crate) const UPLOAD_BYTES_MAX: usize = FORM_BYTES_MAX + PLUGIN_BYTES_MAX.div_ceil(3) * 4;

/// Documents, edges or stranded changes on one page.
pub(crate) const LISTED_MAX: usize = 50;
/// Fields in the table of a collection.
pub(crate) const COLUMNS_MAX: usize = 16;
/// Characters in a cell of that table.
pub(crate) const CELL_CHARS_MAX: usize = 48;
/// The longest indented JSON in an editor, in bytes.
pub(crate) const INDENTED_BYTES_MAX: usize = 256 << 10;
/// Documents that one click checks against a schema.
pub(crate) const TRIED_DOCUMENTS_TARGET: u64 = 100_000;
/// Versions on one page.
pub(crate) const VERSIONS_MAX: usize = 20;
/// Conflicts on one page. The next ones appear when these are settled.
pub(crate) const CONFLICTS_MAX: usize = 50;
/// A page shows no further conflict once it has this many candidates.
pub(crate) const CANDIDATES_TARGET: usize = 500;
/// Candidates of a conflict that are visible at once. The older ones are folded.
pub(crate) const CANDIDATES_UNFOLDED: usize = 5;
/// The largest conflicts of a document with which the playground begins, in bytes of JSON.
pub(crate) const PLAYGROUND_BYTES_MAX: usize = 64 << 10;
/// Differences in one table.
pub(crate) const DIFFERENCES_MAX: usize = 100;

/// A tree unfolds no further object or list once it has this many rows.
pub(crate) const TREE_ROWS_TARGET: usize = 400;
/// Levels of a tree. A link leads to the deeper ones.
pub(crate) const TREE_DEPTH_MAX: usize = 5;
/// Fields of one object or items of one list in a tree. A link leads to the next ones.
pub(crate) const TREE_CHILDREN_MAX: usize = 100;
/// Characters of a name or a value within a line.
pub(crate) const INLINE_CHARS_MAX: usize = 160;
/// Characters of a key or a message.
pub(crate) const TEXT_CHARS_MAX: usize = 2_000;
/// Characters of a long string on a page of its own.
pub(crate) const STRING_PAGE_CHARS: usize = 20_000;
/// The longest JSON Pointer in a link, in bytes.
pub(crate) const LINKED_POINTER_BYTES_MAX: usize = 2_000;

/// The overview names a node that is this many log entries behind.
pub(crate) const LAG_WARNING: u64 = 10_000;
/// The overview names an edge that has been silent for this many milliseconds. Shorter silence is normal for edges.
pub(crate) const SILENCE_WARNING_MS: i64 = 24 * 60 * 60 * 1_000;
/// Edges that the overview names.
pub(crate) const NAMED_EDGES_MAX: usize = 5;

/// Entries of refused work on one page. Each shows all its changes.
pub(crate) const WORK_SHOWN_MAX: usize = 20;
/// Groups on a page: the days of a year fit.
pub(crate) const GROUPS_SHOWN_MAX: u32 = 400;
/// Attachments that a page lists.
pub(crate) const FILES_SHOWN_MAX: usize = 100;
/// The first ones of these are shown as pictures, if they are any.
pub(crate) const PICTURES_MAX: usize = 12;
/// A larger picture is only offered for download.
pub(crate) const PICTURE_BYTES_MAX: u64 = 20 << 20;
