//! Opens the databases in a node's data folder, and moves a damaged state database aside.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skerry_model::NodeId;
use skerry_model::memory::Share;
use skerry_store::fjall::{FjallRaftLog, FjallState};
use tokio_util::sync::CancellationToken;

use super::start::{Options, StartError};
use crate::consensus::migration;
use crate::env::executor::compute;

/// Name of a core node's folder inside the data folder of `skerry dev`.
pub fn core_folder(node: NodeId) -> String {
    format!("core-{node}")
}

pub(super) fn open_log(path: &Path) -> Result<FjallRaftLog, StartError> {
    FjallRaftLog::open_within(path, Share::LogDatabase.bytes()).map_err(|source| match source.is_damage() {
        true => StartError::LogDamaged { source },
        false => source.into(),
    })
}

/// Opens the state database. A damaged one is moved aside and replaced with an empty one, which is rebuilt from the log
/// and from peers.
pub(super) fn open_state(path: &Path) -> Result<FjallState, StartError> {
    let open = |path: &Path| FjallState::open_within(path, Share::Database.bytes());
    match open(path) {
        Err(error) if error.is_damage() => {
            let aside = move_aside(path).map_err(|source| StartError::Aside { path: path.to_owned(), source })?;
            let (from, to) = (path.display(), aside.display());
            tracing::error!(%error, %from, %to, "the state database is damaged: it was moved aside and is rebuilt");
            Ok(open(&make_folder(path)?)?)
        }
        opened => Ok(opened?),
    }
}

/// Renames a folder to the first free name of the form `state.damaged-1`, and returns the new path.
fn move_aside(path: &Path) -> io::Result<PathBuf> {
    let name = |number: u64| path.with_extension(format!("damaged-{number}"));
    let free = (1..).map(name).find(|name| !name.exists()).expect("a folder holds fewer than 2^64 others");
    std::fs::rename(path, &free)?;
    Ok(free)
}

/// Migrates the databases if release 0.1.0 has written them.
pub(super) async fn migrate(options: &Options, stop: &CancellationToken) -> Result<(), StartError> {
    let (log, state) = (Arc::clone(&options.log), Arc::clone(&options.state));
    let (random, stop) = (Arc::clone(&options.random), stop.clone());
    let job = move || migration::migrate(&*log, state.database(), &*random, &stop);
    match compute(&*options.executor, job).await.expect("a migration does not panic") {
        Err(migration::Error::Stopped) => Err(StartError::Stopped),
        migrated => migrated.map_err(StartError::Migration),
    }
}

pub(super) fn make_folder(path: &Path) -> Result<PathBuf, StartError> {
    skerry_store::folder::create(path).map_err(|source| StartError::Folder { path: path.to_owned(), source })?;
    Ok(path.to_owned())
}
