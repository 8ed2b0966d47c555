//! Gives blob files to the log of an earlier release. fjall cannot add them to a keyspace, so the rows are copied into
//! the folder `log.migrating`, and the two folders are exchanged in one step.
//!
//! Invariant: at every moment the log's own folder has all rows, and the earlier release can open it. If the migration
//! fails, the old folder is used. It only costs more compactions.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use super::discarded::Discarded;
use super::files::LogFiles;
use crate::disk::{DiskProbe as _, FolderDisk};
use crate::fjall::repair::lock;
use crate::{Batch, Direction, Durability, Error, KeyRange, Limit, folder, limits};

/// Opens a repaired log, and migrates it if necessary.
pub(super) fn open(path: &Path, memory_bytes: usize, discarded: &Discarded) -> Result<LogFiles, Error> {
    let mut files = LogFiles::open(path, memory_bytes, discarded)?;
    // The folder may be a link to another disk.
    let own = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let copy = own.with_added_extension("migrating");
    if !files.keyspace.is_kv_separated() {
        if let Err(error) = migrate(files, &own, &copy, memory_bytes) {
            tracing::warn!(%error, "the log keeps the layout of the earlier release, which writes more to the disk");
        }
        files = LogFiles::open(path, memory_bytes, discarded)?;
    }
    if let Some(parent) = own.parent().filter(|_| copy.exists()) {
        // A power cut must not undo the exchange after the next commit.
        folder::sync(parent).map_err(|source| Error::Repair { path: path.to_owned(), source: Arc::new(source) })?;
        remove(&copy);
    }
    Ok(files)
}

fn migrate(old: LogFiles, own: &Path, copy: &Path, memory_bytes: usize) -> io::Result<()> {
    remove(copy);
    fs::create_dir(copy)?;
    fs::set_permissions(copy, own.metadata()?.permissions())?;
    folder::check_owner(&own.join("version"))?;
    let bytes = old.keyspace.disk_space() + old.journal_bytes().map_err(io::Error::other)?;
    if FolderDisk::new(copy.to_owned()).space()?.free < bytes + limits::DISK_FREE_BYTES_MIN {
        return Err(io::ErrorKind::StorageFull.into());
    }
    tracing::info!(mib = bytes >> 20, "copying the log into its new layout");
    copy_rows(&old, copy, memory_bytes).map_err(io::Error::other)?;
    drop(old);
    let _lock = lock(own).map_err(io::Error::other)?;
    // The copies of damaged journals belong to the operator.
    for file in fs::read_dir(own)? {
        let name = file?.file_name();
        let (from, to) = (own.join(&name), copy.join(&name));
        if !to.exists() && from.extension().is_none_or(|extension| extension != "jnl") {
            if from.is_dir() { fs::rename(from, to)? } else { fs::hard_link(from, to)? }
        }
    }
    folder::sync(copy)?;
    exchange(own, copy)
}

fn copy_rows(old: &LogFiles, copy: &Path, memory_bytes: usize) -> Result<(), Error> {
    let new = LogFiles::open(copy, memory_bytes, &Discarded::default())?;
    let mut left = KeyRange::all();
    loop {
        let rows = old.scan(&left, Limit::bytes(limits::RAFT_LOG_STEP_BYTES), Direction::Forward)?;
        let Some((last, _)) = rows.last() else { return new.flush() };
        left = left.behind(last.clone(), Direction::Forward);
        let mut batch = Batch::with_capacity(rows.len());
        rows.into_iter().for_each(|(key, value)| batch.put(key, value));
        new.commit(batch, Durability::Synced)?;
    }
}

fn remove(copy: &Path) {
    if let Err(error) = fs::remove_dir_all(copy)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, folder = %copy.display(), "an unused copy of the log was not deleted");
    }
}

#[cfg(any(target_os = "linux", target_vendor = "apple"))]
fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
fn exchange(_: &Path, _: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
