//! The data folder that a restore fills.

use std::path::{Path, PathBuf};

use super::store::NodeStores;

/// The folders that are moved to their place before the log.
const BEFORE_LOG: [&str; 2] = [NodeStores::FOLDER, "state"];
/// The subfolder for an unfinished restore, if the data folder exists already.
const UNFINISHED: &str = "restore.unfinished";

/// Why a folder cannot get the restored data.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the data folder {} is not empty: name a new one with --data", .0.display())]
    NotEmpty(PathBuf),
    #[error("cannot write to the folder {}: {source}", path.display())]
    Write { path: PathBuf, source: std::io::Error },
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    |source| Error::Write { path: path.to_owned(), source }
}

/// A folder with another name than the data folder. Its databases are moved to their place at the end. So an interrupted
/// restore leaves nothing that could start, and the same command begins anew. The folder is deleted when this is dropped.
pub struct UnfinishedFolder {
    path: PathBuf,
    data: PathBuf,
}

impl UnfinishedFolder {
    /// Prepares a restore into `data`, which is empty or does not exist.
    #[doc(hidden)]
    pub fn begin(data: &Path) -> Result<Self, Error> {
        let inside = data.join(UNFINISHED);
        // An earlier restore was interrupted while it moved its folders.
        let is_only_in = |one: &Path, other: &Path, name: &str| one.join(name).exists() && !other.join(name).exists();
        for name in BEFORE_LOG {
            if is_only_in(&inside, data, "log") && is_only_in(data, &inside, name) {
                std::fs::remove_dir_all(data.join(name)).map_err(failed(data))?;
            }
        }
        let is_data = |entry: std::fs::DirEntry| {
            !super::store::is_of_the_system(&entry.file_name().to_string_lossy()) && entry.file_name() != UNFINISHED
        };
        if data.read_dir().is_ok_and(|entries| entries.flatten().any(is_data)) {
            return Err(Error::NotEmpty(data.to_owned()));
        }
        // A folder that exists may be a volume: it cannot be replaced, and its parent may be small or read-only.
        let path = if data.is_dir() { inside } else { data.with_added_extension("unfinished") };
        if path.exists() {
            std::fs::remove_dir_all(&path).map_err(failed(&path))?;
        }
        let folder = Self { path, data: data.to_owned() };
        for database in [folder.log(), folder.state()] {
            skerry_store::folder::create(&database).map_err(failed(&database))?;
        }
        Ok(folder)
    }

    pub(super) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub(super) fn state(&self) -> PathBuf {
        self.path.join("state")
    }

    /// The folder in which the restore works.
    #[doc(hidden)]
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the closed databases into the data folder.
    pub(super) fn finish(self) -> Result<(), Error> {
        if !self.path.starts_with(&self.data) {
            return std::fs::rename(&self.path, &self.data).map_err(failed(&self.data));
        }
        // The log has the identity of the node, so it comes last.
        for name in BEFORE_LOG.into_iter().filter(|name| self.path.join(name).exists()) {
            std::fs::rename(self.path.join(name), self.data.join(name)).map_err(failed(&self.data))?;
        }
        std::fs::rename(self.log(), self.data.join("log")).map_err(failed(&self.data))
    }
}

impl Drop for UnfinishedFolder {
    fn drop(&mut self) {
        // If this fails, the next restore deletes the folder.
        std::fs::remove_dir_all(&self.path).unwrap_or_default();
    }
}
