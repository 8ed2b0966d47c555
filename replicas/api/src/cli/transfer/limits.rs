//! Limits of an import.

use std::time::Duration;

/// Bytes of the records that the reading thread passes on at once.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// Chunks that are parsed before they are needed.
pub(super) const CHUNKS_AHEAD: usize = 2;
/// Lines in the first batches. Later ones grow as long as the server responds within [`BATCH_TIME_TARGET`].
pub(super) const BATCH_LINES_MIN: usize = 16;
/// Keeps batches far below the timeout of a request, also with a slow plugin or on a slow line.
pub(super) const BATCH_TIME_TARGET: Duration = Duration::from_millis(500);
/// Bytes of the lines in a batch. An edge needs over ten times as much memory for it. A longer line is a batch by itself.
pub(super) const BATCH_BYTES_MAX: usize = 128 << 10;
/// The server writes one batch while it parses the next one, and a third one is on its way.
pub(super) const BATCHES_IN_FLIGHT_MAX: usize = 3;
/// No further batch is sent while the lines in flight total this many bytes. A parsed line can take a hundred times as
/// much memory.
pub(super) const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
/// Requests in flight for a batch whose documents are written one by one.
pub(super) const SINGLE_WRITES_IN_FLIGHT_MAX: usize = 24;
/// Documents that a dry run shows.
pub(super) const PREVIEW_DOCUMENTS: u64 = 3;
/// Characters of each of them.
pub(super) const PREVIEW_CHARS_MAX: usize = 400;
/// Number of invalid lines at which the import stops.
pub(super) const REFUSED_MAX: u64 = 20;
/// Keys that one query looks up. Even the longest ones then fit into a filter.
pub(super) const LOOKED_UP_KEYS_MAX: usize = 60;
/// Documents that an undo reads before it writes them.
pub(super) const UNDONE_AT_ONCE_MAX: usize = 250;
/// How long the journal of a change is kept. It is of use only while the core has the old versions.
pub(super) const JOURNAL_KEPT: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Later versions of a document among which an undo looks for its own.
pub(super) const UNDO_VERSIONS_MAX: usize = 128;
