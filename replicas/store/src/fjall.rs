//! The databases on disk, with fjall.
//!
//! The state and an edge's database run without fjall's workers, whose sizes are fixed when a folder is created, and
//! which act only after writes. They flush and compact fjall's trees themselves. fjall hides these calls from its
//! documentation, so its version is pinned.
//!
//! Invariants:
//! - A commit stays within one keyspace. fjall batches over several keyspaces are not atomic after a crash.
//! - After a write or sync error, the process must stop.

use std::path::Path;
use std::sync::Arc;

use ::fjall::{CompressionType, Database};

use self::blobs::BlobFolders;
pub use self::log::FjallLog;
use self::options::Compression;
pub use self::raft_log::FjallRaftLog;
pub use self::state::FjallState;
use self::workers::Stop;
use crate::Error;

pub(crate) mod blobs;
mod compaction;
#[cfg(test)]
mod crashes;
mod garbage;
mod keyspace;
mod log;
mod options;
mod raft_log;
mod repair;
mod scrub;
mod state;
mod stray;
#[cfg(test)]
mod tests;
mod unlinked;
mod workers;

fn open_database(
    path: &Path,
    configure: impl FnOnce(::fjall::DatabaseBuilder<Database>) -> ::fjall::DatabaseBuilder<Database>,
) -> Result<Database, Error> {
    // Releases up to 0.2.0 would silently cut a journal at its first compressed value.
    configure(Database::builder(path).journal_compression(CompressionType::None)).open().map_err(|error| match error {
        ::fjall::Error::Locked => Error::Locked { path: path.to_owned() },
        source => Error::Open { path: path.to_owned(), source: Arc::new(source) },
    })
}

fn open_without_workers(
    path: &Path,
    compression: Compression,
    cache_bytes: usize,
    files_cached: usize,
    stop: &Stop,
    blobs: &BlobFolders,
) -> Result<Database, Error> {
    let mut seqno = 0;
    if std::fs::read(path.join("version")).is_ok_and(|version| version == crate::journal::MAGIC) {
        let _lock = repair::lock(path)?;
        seqno = options::update(path, compression)
            .map_err(|source| Error::Open { path: path.to_owned(), source: Arc::new(source.into()) })?;
    }
    let (stop, blobs) = (stop.clone(), blobs.clone());
    let database = open_database(path, |builder| {
        builder
            .cache_size(cache_bytes as u64)
            .max_cached_files(Some(files_cached))
            .with_compaction_filter_factories(Arc::new(move |name| Some(blobs.syncing(name, Arc::new(stop.clone())))))
            .worker_threads_unchecked(0)
    })?;
    // fjall continues after the newest row, and ignores its list of keyspaces. A new keyspace with the id of a deleted one
    // could then seem older than the deletion.
    database.supervisor.seqno.fetch_max(seqno);
    Ok(database)
}
