//! Limits of the readers and of the writer.

use skerry_model::limits::DOCUMENT_BYTES_MAX;

/// The longest row or JSON object: twice the largest document, plus 64 KiB for the key, white space and escapes.
pub const RECORD_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX + (64 << 10);
/// The Base64 of CouchDB's inline attachments in one object, beyond [`RECORD_BYTES_MAX`].
pub(crate) const INLINE_BYTES_MAX: usize = 128 << 20;
/// Columns of a table. Spreadsheets have the same limit.
pub const COLUMNS_MAX: usize = 16_384;
/// Bytes that are read at once.
pub(crate) const READ_BYTES: usize = 64 << 10;
/// A longer copy of a pipe or of an export moves from memory to a temporary file.
pub(crate) const SPOOL_MEMORY_BYTES_MAX: usize = 4 << 20;
/// Text from which the format, the encoding or the header is recognized.
pub(crate) const SAMPLE_BYTES_MAX: usize = 256 << 10;
/// Rows from which the separator and the header are recognized.
pub(crate) const SAMPLE_ROWS_MAX: usize = 200;
/// Rows above a header that is found without an option.
pub(crate) const TITLE_ROWS_MAX: usize = 30;
/// Totals and subtotals in a table.
pub(crate) const TOTALS_MAX: usize = 100_000;
/// Different bytes outside ASCII that are needed to trust the guess of Windows-1252.
pub(crate) const WESTERN_BYTES_MIN: usize = 4;
/// Different bytes outside ASCII that are needed to trust the guess of another code page of single bytes.
pub(crate) const CODE_PAGE_BYTES_MIN: usize = 8;
/// Different bytes outside ASCII that are needed to trust the guess of an encoding of East Asia.
pub(crate) const EAST_ASIAN_BYTES_MIN: usize = 24;
/// Digits of an integer that a spreadsheet keeps. A longer one is an identifier.
pub(crate) const INTEGER_DIGITS_MAX: usize = 15;
/// Digits of an integer in a column with a name such as `order_id`. A longer one stays text.
pub(crate) const ID_DIGITS_MAX: usize = 9;
/// Levels of objects around a list of documents.
pub(crate) const WRAPPER_DEPTH_MAX: usize = 4;
/// Hexadecimal digits of the file's digest in a generated key.
pub(crate) const KEY_DIGEST_DIGITS: usize = 12;
/// Digits of the record's number in a generated key.
pub(crate) const KEY_NUMBER_DIGITS: usize = 10;
/// Memory for the keys among which repeats are searched. Further keys wait in temporary files.
pub(crate) const KEYS_MEMORY_BYTES_MAX: usize = 8 << 20;
/// The number of those files.
pub(crate) const KEY_PARTITIONS: u8 = 32;
/// Names or repeated keys that a message lists.
pub(crate) const SHOWN_MAX: usize = 20;
/// Characters of a name or a cell that a message shows.
pub(crate) const SHOWN_CHARS_MAX: usize = 40;
/// Warnings of one kind about single lines. One more says that there are others.
pub(crate) const LINE_WARNINGS_MAX: u64 = 10;
