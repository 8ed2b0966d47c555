//! The commands `import` and `export`, the same for core and edge. The crate `skerry_files` knows the formats.
//! The bulk changes of the core share their writer with `import`, and `undo` takes back both.

mod arguments;
mod attachments;
mod batches;
#[doc(hidden)]
pub mod bulk;
mod dates;
mod export;
mod field_types;
mod import;
mod input;
mod journal;
mod limits;
#[doc(hidden)]
pub mod matches;
mod plan;
mod tally;
#[doc(hidden)]
pub mod undo;
mod writer;

use std::io;
use std::path::PathBuf;

use skerry_model::CollectionName;

pub use self::export::Export;
pub use self::import::Import;
use crate::client;

/// Why an import or an export has failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant explains it and its fields")]
#[non_exhaustive]
pub enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error("cannot read {from}: {source}")]
    Read { from: String, source: io::Error },
    #[error("{outcome} from {from}: {source}")]
    File { from: String, outcome: String, source: skerry_files::Error },
    #[error("cannot write {}: {source}", .path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("{} is a symbolic link of another user: remove it, or export to another file", .path.display())]
    ForeignLink { path: PathBuf },
    #[error("{refused} of {lines} lines were not imported: see the messages above; {outcome}")]
    Refused { refused: u64, lines: u64, outcome: String },
    #[error("stopped at line {line} after {refused} invalid lines; {outcome}")]
    TooManyRefused { line: u64, refused: u64, outcome: String },
    #[error("stopped near line {line}, {outcome}, perhaps also from later lines: {source}")]
    Stopped { line: u64, outcome: String, source: client::Error },
    #[error("the export is incomplete, it has stopped after {exported} documents: {source}")]
    Incomplete { exported: u64, source: client::Error },
    #[error("{collection} takes no import: {reason}")]
    Policy { collection: CollectionName, reason: &'static str },
    #[error("documents that were left as they are: {count}; see the messages above")]
    LeftOut { count: u64 },
    #[error("cannot write the output: {0}")]
    Output(#[source] io::Error),
}
