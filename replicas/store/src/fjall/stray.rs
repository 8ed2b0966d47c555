//! Sets aside the files that other programs leave in a database, such as `desktop.ini` or `._0.jnl`. fjall takes them for its own, and
//! then refuses the database or panics.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::repair::entries;

/// Moves them to the top of the folder, under names that fjall ignores. The caller holds the folder's lock.
pub(super) fn set_aside(database: &Path) -> io::Result<()> {
    for path in find(database)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut targets = (1_u64..).map(|number| database.join(format!("{name:.100}.stray-{number}")));
        let target = targets.find(|target| !target.exists()).expect("a folder has fewer than 2^64 files");
        fs::rename(&path, &target)?;
        tracing::warn!(file = %path.display(), now = %target.display(), "a file is no part of the database, and is set aside");
    }
    Ok(())
}

fn find(database: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = entries(database)?;
    found.retain(|path| {
        let passes_for_journal = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("jnl"));
        path.file_name().is_some_and(|name| name.to_str().is_none())
            || (passes_for_journal && !is_numbered(path, ".jnl"))
    });
    for keyspace in entries(&database.join("keyspaces"))? {
        if !is_numbered(&keyspace, "") {
            found.push(keyspace);
        } else if keyspace.is_dir() {
            for folder in ["tables", "blobs"] {
                found.extend(entries(&keyspace.join(folder))?.into_iter().filter(|path| !is_numbered(path, "")));
            }
        }
    }
    Ok(found)
}

fn is_numbered(path: &Path, suffix: &str) -> bool {
    let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(suffix));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::fjall::FjallState;
    use crate::{Batch, StateDb as _};

    /// Leaves files in each folder as Windows, macOS and a NAS do. Returns their number.
    fn litter(folder: &Path) -> usize {
        let below: usize = entries(folder).unwrap().iter().filter(|path| path.is_dir()).map(|path| litter(path)).sum();
        for name in ["desktop.ini", "._0.jnl", "0 (copy).JNL"] {
            fs::write(folder.join(name), "stray").unwrap();
        }
        fs::create_dir(folder.join("@eaDir")).unwrap();
        below + 3
    }

    fn count_stray(folder: &Path) -> usize {
        let count = |path: &PathBuf| {
            if path.is_dir() { count_stray(path) } else { usize::from(fs::metadata(path).unwrap().len() == 5) }
        };
        entries(folder).unwrap().iter().map(count).sum()
    }

    #[test]
    fn a_database_with_stray_files_opens_whole_and_keeps_them() {
        let folder = tempfile::tempdir().unwrap();
        let key = Bytes::from_static(b"key");
        {
            let state = FjallState::open(folder.path()).unwrap();
            let mut batch = Batch::new();
            batch.put(key.clone(), key.clone());
            state.keyspace("shard").unwrap().commit(batch).unwrap();
            state.sync().unwrap();
        }
        let stray = litter(folder.path());
        let state = FjallState::open(folder.path()).unwrap();
        assert_eq!(state.keyspace("shard").unwrap().get(&key).unwrap(), Some(key));
        assert_eq!(count_stray(folder.path()), stray);
    }
}
