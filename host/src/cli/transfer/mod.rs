//! `skerry import` and `skerry export`: collections as lines of JSON, one document `{"key":…,"value":{…}}` per line.

mod batches;
mod export;
mod import;
mod input;
mod limits;
mod line;
mod writer;

use std::io;
use std::path::PathBuf;

use skerry_api::client;

pub(super) use export::Export;
pub(super) use import::Import;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error("cannot read {from}: {source}")]
    Read { from: String, source: io::Error },
    #[error("cannot write {}: {source}", .path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("{} is a symbolic link of another user: remove it, or export to another file", .path.display())]
    ForeignLink { path: PathBuf },
    #[error("{refused} of {lines} lines were not imported: see the messages above")]
    Refused { refused: u64, lines: u64 },
    #[error("stopped at line {line} after {refused} invalid lines; {imported} documents were imported")]
    TooManyRefused { line: u64, refused: u64, imported: u64 },
    #[error("stopped near line {line}, {imported} documents were imported, perhaps also from later lines: {source}")]
    Stopped { line: u64, imported: u64, source: client::Error },
    #[error("cannot write the output: {0}")]
    Output(#[source] io::Error),
}
