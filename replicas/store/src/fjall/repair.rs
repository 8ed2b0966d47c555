//! Prepares the folder of a database after a crash, before fjall opens it. By itself, fjall refuses a half-created folder
//! and some torn batches, and silently cuts a journal at other unreadable bytes.
//!
//! Invariants: files change only under the folder's lock. A repair can be interrupted at any point and repeated.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::stray;
use crate::journal::{self, MAGIC, Tail};
use crate::{Error, folder, limits};

/// The copy of the journal that was last cut without a loss. There is only one, so that power cuts do not fill the disk.
pub(super) const TORN_COPY: &str = "journal.torn";

/// What happens to a journal in which a synced batch is unreadable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDamage {
    /// [`Error::Journal`], and no file changes.
    Refuse,
    /// The batch and all later ones are dropped. Their files are kept as copies.
    Cut,
    /// For a database whose batches can be written again, and do not say whether they were synced. Damage in the newest
    /// journal counts as a torn end.
    Replay,
}

pub(super) fn repair(database: &Path, on_damage: OnDamage) -> Result<(), Error> {
    if !database.is_dir() {
        return Ok(());
    }
    let failed = |source| Error::Repair { path: database.to_owned(), source: Arc::new(source) };
    let _lock = lock(database)?;
    let version = if_found(fs::read(database.join("version"))).map_err(failed)?.unwrap_or_default();
    if version == MAGIC {
        stray::set_aside(database).map_err(failed)?;
    }
    let journals = journals(database).map_err(failed)?;
    let is_own = version.iter().zip(MAGIC).all(|(found, own)| [0, own].contains(found));
    if is_own && is_unused(database, &journals).map_err(failed)? {
        return clear(database).map_err(failed);
    }
    if version.is_empty() {
        // Without the file, fjall would create a new database over this one.
        return Err(Error::Open { path: database.to_owned(), source: Arc::new(::fjall::Error::InvalidVersion(None)) });
    }
    if version != MAGIC {
        // The journals may have another layout. fjall reports the version.
        return Ok(());
    }
    if let Some(path) = lost_manifest(database, &journals, on_damage).map_err(failed)? {
        return Err(Error::Missing { path });
    }
    if journals.is_empty() {
        // fjall would number its batches from 0 again, so the old rows would hide all new ones.
        return match on_damage {
            OnDamage::Cut => File::create(database.join("0.jnl")).map(drop).map_err(failed),
            OnDamage::Refuse | OnDamage::Replay => Err(Error::Missing { path: database.join("*.jnl") }),
        };
    }
    for (index, path) in journals.iter().enumerate() {
        let (offset, tail) = inspect(path).map_err(failed)?;
        // fjall syncs a journal before it begins the next one, so only the newest can be torn.
        let later = &journals[index + 1..];
        match (tail, on_damage) {
            // A new journal is never so short, but one that was cut at its first batch is.
            (Tail::Empty, OnDamage::Refuse | OnDamage::Cut) if fs::metadata(path).map_err(failed)?.len() == 0 => {
                tracing::warn!(journal = %path.display(), "the journal has no bytes: if it was emptied, its writes are lost");
            }
            (Tail::Empty, _) => {}
            (Tail::Torn, _) | (_, OnDamage::Replay) if later.is_empty() => cut_torn(path, offset).map_err(failed)?,
            (_, OnDamage::Cut) => {
                // Newest first, so that an interruption leaves no gap between batches.
                later.iter().rev().try_for_each(|path| cut_damaged(path, 0)).map_err(failed)?;
                cut_damaged(path, offset).map_err(failed)?;
            }
            _ => return Err(Error::Journal { path: path.clone(), offset }),
        }
    }
    Ok(())
}

/// Deletes all journals but the newest, and empties that one. All their rows must be in tables. After an interruption, the
/// newest batches are left, whose replay changes nothing.
pub(super) fn empty_journals(database: &Path) -> io::Result<()> {
    let journals = journals(database)?;
    let (newest, older) = journals.split_last().ok_or(ErrorKind::NotFound)?;
    for path in older {
        fs::remove_file(path)?;
        folder::sync(database)?;
    }
    truncate(newest, 0)
}

pub(super) fn lock(database: &Path) -> Result<Lock, Error> {
    let failed = |source| Error::Repair { path: database.to_owned(), source: Arc::new(source) };
    Lock::take(database).map_err(failed)?.ok_or_else(|| Error::Locked { path: database.to_owned() })
}

/// The lock that fjall takes too.
pub(super) struct Lock(File);

impl Lock {
    /// `None` if another process keeps the lock.
    fn take(database: &Path) -> io::Result<Option<Self>> {
        let file = File::options().write(true).create(true).truncate(false).open(database.join("lock"))?;
        for _ in 0..limits::LOCK_ATTEMPTS {
            match file.try_lock() {
                Ok(()) => return Ok(Some(Self(file))),
                #[expect(clippy::disallowed_methods, reason = "a wait for a file lock has no timeout")]
                Err(TryLockError::WouldBlock) => std::thread::sleep(limits::LOCK_PAUSE),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        Ok(None)
    }
}

impl Drop for Lock {
    /// Closing is not enough while a forked process shares the file.
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

pub(super) fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    if_found(fs::read_dir(folder))?.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
}

/// Oldest first.
fn journals(database: &Path) -> io::Result<Vec<PathBuf>> {
    let number = |path: &PathBuf| path.file_name()?.to_str()?.strip_suffix(".jnl")?.parse::<u64>().ok();
    let mut journals = entries(database)?;
    journals.retain(|path| number(path).is_some());
    journals.sort_by_key(number);
    Ok(journals)
}

/// Whether the database has neither a batch nor a keyspace. Keyspace 0 only lists the others.
fn is_unused(database: &Path, journals: &[PathBuf]) -> io::Result<bool> {
    Ok(entries(&database.join("keyspaces"))?.iter().all(|keyspace| keyspace.ends_with("0")) && is_unwritten(journals)?)
}

fn is_unwritten(journals: &[PathBuf]) -> io::Result<bool> {
    match journals {
        [only] if only.ends_with("0.jnl") => Ok(written(only)?.limit() == 0),
        others => Ok(others.is_empty()),
    }
}

/// The missing file `current` of a keyspace that has rows. fjall would take the keyspace for half-created, and delete it.
fn lost_manifest(database: &Path, journals: &[PathBuf], on_damage: OnDamage) -> io::Result<Option<PathBuf>> {
    let mut keyspaces = entries(&database.join("keyspaces"))?;
    // A state database creates and deletes the other keyspaces while it runs.
    keyspaces.retain(|keyspace| keyspace.is_dir() && (on_damage != OnDamage::Replay || keyspace.ends_with("0")));
    let Some(keyspace) = keyspaces.iter().find(|keyspace| !keyspace.join("current").exists()) else { return Ok(None) };
    let has_rows = !entries(&keyspace.join("tables"))?.is_empty() || !is_unwritten(journals)?;
    Ok(has_rows.then(|| keyspace.join("current")))
}

/// Deletes the files of an unused database, whose creation may have been interrupted.
fn clear(database: &Path) -> io::Result<()> {
    if_found(fs::remove_file(database.join("version")))?;
    if_found(fs::remove_file(database.join("0.jnl")))?;
    if_found(fs::remove_dir_all(database.join("keyspaces"))).map(drop)
}

/// Like [`journal::inspect`]. Keeps no whole batches in memory.
fn inspect(path: &Path) -> io::Result<(u64, Tail)> {
    let (mut file, mut rest, mut offset) = (written(path)?, Vec::new(), 0);
    while file.by_ref().take(rest.len().max(limits::JOURNAL_READ_BYTES) as u64).read_to_end(&mut rest)? > 0 {
        let readable = journal::readable(&rest);
        rest.drain(..readable);
        offset += readable as u64;
    }
    Ok((offset, journal::inspect(&rest).1))
}

/// A journal without the blocks of zeros at its end. A new journal has 64 MiB of them.
fn written(path: &Path) -> io::Result<io::Take<File>> {
    let mut file = File::open(path)?;
    let mut end = usize::try_from(file.metadata()?.len()).map_err(|_| ErrorKind::FileTooLarge)?;
    let zeros = vec![0; limits::JOURNAL_READ_BYTES];
    let mut bytes = zeros.clone();
    while end > 0 {
        bytes.truncate(end);
        file.seek(SeekFrom::Start((end - bytes.len()) as u64))?;
        file.read_exact(&mut bytes)?;
        if !zeros.starts_with(&bytes) {
            break;
        }
        end -= bytes.len();
    }
    file.rewind()?;
    Ok(file.take(end as u64))
}

fn cut_torn(path: &Path, offset: u64) -> io::Result<()> {
    let copy = path.with_file_name(TORN_COPY);
    let journal = path.display();
    tracing::warn!(%journal, offset, "the journal is unreadable from here on, as after a power cut: its end is dropped");
    // A full disk tears batches too, and must not prevent the start.
    match keep(path, &copy) {
        Ok(()) => tracing::warn!(copy = %copy.display(), "the torn journal is kept"),
        Err(error) => tracing::warn!(%error, "the torn journal cannot be kept"),
    }
    truncate(path, offset)
}

fn cut_damaged(path: &Path, offset: u64) -> io::Result<()> {
    let mut names = (1_u64..).map(|number| path.with_extension(format!("jnl.damaged-{number}")));
    let copy = names.find(|name| !name.exists()).expect("a folder has fewer than 2^64 files");
    keep(path, &copy)?;
    let (journal, copy) = (path.display(), copy.display());
    tracing::error!(%journal, offset, %copy, "a damaged journal is cut: its later writes are only in the copy");
    truncate(path, offset)
}

fn keep(path: &Path, copy: &Path) -> io::Result<()> {
    let (mut from, mut to) = (written(path)?, File::create(copy)?);
    io::copy(&mut from, &mut to).and_then(|_| to.sync_all()).inspect_err(|_| drop(fs::remove_file(copy)))?;
    copy.parent().map_or(Ok(()), folder::sync)
}

fn truncate(path: &Path, length: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(length)?;
    file.sync_all()
}
