//! Errors of a store. They can be cloned, because several callers may wait for one write and all get its error.

use std::path::{Path, PathBuf};
use std::sync::Arc;

#[cfg(not(target_family = "wasm"))]
type Cause = ::fjall::Error;
#[cfg(target_family = "wasm")]
type Cause = std::io::Error;

#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    #[error("the database in {} is in use by another process: stop that process or name another data folder", path.display())]
    Locked { path: PathBuf },
    #[error("cannot open the database in {}: {}", path.display(), cause(source))]
    Open { path: PathBuf, source: Arc<Cause> },
    /// A batch that had been synced is unreadable. A power cut does not cause this.
    #[error("the journal {} is damaged at byte {offset}, before later writes, and was left unchanged", path.display())]
    Journal { path: PathBuf, offset: u64 },
    /// A power cut does not cause this.
    #[error("the database has lost its file {}, and was left unchanged", path.display())]
    Missing { path: PathBuf },
    /// The operating system refused to read or repair the files.
    #[error("cannot open the database in {}: {source}", path.display())]
    Repair { path: PathBuf, source: Arc<std::io::Error> },
    #[error("the keyspace name {name:?} has {} bytes, allowed are 1 to 255", name.len())]
    KeyspaceName { name: String },
    #[error("cannot {action} the keyspace {keyspace}: {}", cause(source))]
    Keyspace {
        /// "open", "flush", "compact" or "delete".
        action: &'static str,
        keyspace: String,
        source: Arc<Cause>,
    },
    #[error("cannot read from {keyspace}")]
    Read { keyspace: String, source: Arc<Cause> },
    #[error("cannot write {rows} rows of {bytes} bytes to {keyspace}")]
    Write { keyspace: String, rows: usize, bytes: usize, source: Arc<Cause> },
    /// Ingested rows must be sorted, and come after every key in the keyspace.
    #[error("cannot ingest into {keyspace}: the key of row {row} of {rows} is not higher than the key before it")]
    Order {
        keyspace: String,
        /// Counts from 0.
        row: usize,
        rows: usize,
    },
    /// The last writes may not be on the disk.
    #[error("cannot sync the database in {}", path.display())]
    Sync { path: PathBuf, source: Arc<Cause> },
    #[error("the simulated disk is full: cannot write {rows} rows of {bytes} bytes to {keyspace}")]
    Full { keyspace: String, rows: usize, bytes: usize },
    #[error("the simulated disk cannot {verb} {keyspace}")]
    Broken {
        /// "write" or "sync".
        verb: &'static str,
        keyspace: String,
    },
    /// The simulated machine has crashed since this handle was opened.
    #[error("the simulated machine has crashed since {keyspace} was opened")]
    Crashed { keyspace: String },
    /// The writer or its shard is closed.
    #[error("{writer} is closed")]
    Closed { writer: String },
    /// A bug in this program: the writer's thread has panicked.
    #[error("{writer} has panicked")]
    Panicked { writer: &'static str },
    /// The operating system could not start the writer's thread.
    #[error("cannot start the thread of {writer}")]
    Thread { writer: &'static str, source: Arc<std::io::Error> },
}

#[cfg(target_family = "wasm")]
fn cause(error: &Cause) -> String {
    error.to_string()
}

/// fjall's own text is that of `Debug`.
#[cfg(not(target_family = "wasm"))]
fn cause(error: &Cause) -> String {
    match error {
        ::fjall::Error::Io(error) | ::fjall::Error::Storage(::fjall::LsmError::Io(error)) => error.to_string(),
        ::fjall::Error::InvalidVersion(None) => "its file `version` is missing or damaged".to_owned(),
        ::fjall::Error::InvalidVersion(Some(_)) => "another release has written it".to_owned(),
        ::fjall::Error::Poisoned => "an earlier write has failed".to_owned(),
        other => format!("a file is missing or damaged ({other:?})"),
    }
}

impl Error {
    /// The journal that is damaged or lost, if [`crate::fjall::FjallLog::cut_damaged_journal`] lets the database open.
    #[must_use]
    pub fn damaged_journal(&self) -> Option<&Path> {
        match self {
            Self::Journal { path, .. } => Some(path),
            Self::Missing { path } if path.extension().is_some_and(|end| end == "jnl") => Some(path),
            _ => None,
        }
    }

    /// Whether the database cannot be opened because its files are damaged, so that another attempt will fail too.
    /// `false` if the operating system refused something, or if another version of the program wrote the files.
    #[cfg(not(target_family = "wasm"))]
    #[must_use]
    pub fn is_damage(&self) -> bool {
        use std::io::ErrorKind;

        let Self::Open { source, .. } = self else {
            return matches!(self, Self::Journal { .. } | Self::Missing { .. });
        };
        match &**source {
            ::fjall::Error::Io(error) | ::fjall::Error::Storage(::fjall::LsmError::Io(error)) => matches!(
                error.kind(),
                // If the file that names the others is missing, fjall tries to create files that already exist.
                ErrorKind::NotFound
                    | ErrorKind::AlreadyExists
                    | ErrorKind::UnexpectedEof
                    | ErrorKind::InvalidData
                    | ErrorKind::InvalidInput
            ),
            ::fjall::Error::InvalidVersion(Some(_)) => false,
            _ => true,
        }
    }
}
