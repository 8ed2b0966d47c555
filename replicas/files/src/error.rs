//! Why a file or one of its records is refused.
#![expect(missing_docs, reason = "the message of each variant explains it and its fields")]

use std::io;

use skerry_model::{document, ids};

use crate::Separator;
use crate::limits::{COLUMNS_MAX, INLINE_BYTES_MAX, RECORD_BYTES_MAX, SHOWN_CHARS_MAX, SHOWN_MAX, TOTALS_MAX};

/// Why a file is not read any further.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is {kind}: {advice}")]
    OtherFormat { kind: &'static str, advice: &'static str },
    #[error("it is neither JSON nor a table with a usual separator: add --separator, or --format csv for one column")]
    UnknownFormat,
    #[error("it is {format}, so {options} cannot be used")]
    NeedlessOptions { format: &'static str, options: &'static str },
    #[error(
        "it is not UTF-8, and its encoding is uncertain: save it as UTF-8, or add the option that gives the right text: \
         {readings}"
    )]
    UncertainEncoding { readings: String },
    #[error("line {line}: {source}")]
    Broken { line: u64, source: RecordError },
    #[error("the separator may be {0} or {1}: choose one with --separator")]
    UncertainSeparator(Separator, Separator),
    #[error(
        "it is uncertain whether line {line} ({cells}) has the names of the columns: give their line with \
         --header-line, or the names with --columns"
    )]
    UncertainHeader { line: u64, cells: String },
    #[error("line {line}, which --header-line names, is empty or does not exist")]
    NoHeader { line: u64 },
    #[error("line {line} looks like {kind}: leave it out with --skip-line {line}, or import it with --all-rows")]
    UncertainRow { line: u64, kind: &'static str },
    #[error("line {line} looks like the header of another table: save each table by itself, or add --all-rows")]
    SecondTable { line: u64 },
    #[error("it has more than {TOTALS_MAX} totals, the limit: remove them, or import them with --all-rows")]
    TooManyTotals,
    #[error("name the column that has the keys with --key-field, or add --generate-keys; the columns are {columns}")]
    NoKeyColumn { columns: String },
    #[error("there is no column {name:?}, which {option} names; the columns are {columns}")]
    NoColumn { name: String, option: &'static str, columns: String },
    #[error("several columns have the name {name:?}, which --key-field names: rename one")]
    RepeatedKeyColumn { name: String },
    #[error(
        "its object may be one document or a wrapper of documents: choose a list with --list ({lists}), or add \
         --format ndjson for one document"
    )]
    UncertainList { lists: String },
    #[error("the object in line {line} has no list {name:?}, which --list names")]
    NoList { line: u64, name: String },
    #[error("line {line} is a row of CouchDB without its document: fetch _all_docs?include_docs=true")]
    NoCouchDocument { line: u64 },
    #[error(
        "correct the lines above first, because a corrected file gets other keys. To import the valid lines now, \
         choose a name for the keys with --generate-keys=NAME"
    )]
    InvalidRecords,
}

/// Why a row or a JSON value is not a document.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("longer than {RECORD_BYTES_MAX} bytes, the limit; the inline attachments of CouchDB may add {} MiB", INLINE_BYTES_MAX >> 20)]
    TooLong,
    #[error("more than {COLUMNS_MAX} columns, the limit")]
    TooWide,
    #[error("not valid {0}: save the file as UTF-8, or name its encoding, such as --encoding windows-1252")]
    Encoding(&'static str),
    #[error("not valid JSON at column {column}: {reason}")]
    Syntax { column: usize, reason: String },
    #[error("{source}; lines {first} to {last} are left out")]
    Lines { first: u64, last: u64, source: Box<Self> },
    #[error("a cell begins with a quote that is not closed at its end; a quote inside such a cell is written as \"\"")]
    Quote,
    #[error("the row has {found} columns, but the header has {expected}{}", quoting_advice(.found > .expected))]
    Width { found: usize, expected: usize },
    #[error("{cell} in the column {column} does not have the type {expected}")]
    Cell { column: String, cell: String, expected: &'static str },
    #[error(
        "does not have the form {{\"key\":\"…\",\"value\":{{…}}}}: name the field that has the key with --key-field, \
         or add --generate-keys; the fields are {fields}"
    )]
    NotExported { fields: String },
    #[error("the document has no field {field:?}, which --key-field names as the key; the fields are {fields}")]
    NoKey { field: String, fields: String },
    #[error("the key in the column {column} is empty")]
    EmptyKey { column: String },
    #[error("the field {field:?}, which --key-field names as the key, must be a string or a whole number")]
    KeyForm { field: String },
    #[error(transparent)]
    Key(#[from] ids::Error),
    #[error(transparent)]
    Document(#[from] document::Error),
}

fn quoting_advice(has_too_many: bool) -> &'static str {
    if has_too_many { ": put a cell that contains the separator in quotes" } else { "" }
}

/// The beginning of a text in quotes, for a message.
pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// The first of some names, for a message.
pub(crate) fn listed(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = names.into_iter();
    let mut first: Vec<_> = names.by_ref().take(SHOWN_MAX).map(|name| shown(name.as_ref())).collect();
    first.extend(names.next().map(|_| "…".to_owned()));
    if first.is_empty() { "none".to_owned() } else { first.join(", ") }
}

/// Names the folder, because the user has not asked for a temporary file.
pub(crate) fn of_temporary_file(error: io::Error) -> io::Error {
    let folder = std::env::temp_dir();
    let text = format!("cannot write a temporary file in {} (TMPDIR chooses the folder): {error}", folder.display());
    io::Error::new(error.kind(), text)
}
