//! Creates data folders.

use std::fs::{DirBuilder, File};
use std::io;
use std::path::Path;

/// Creates a data folder and its missing parents, readable only by the owner. An existing folder keeps its permissions.
///
/// # Errors
/// As [`DirBuilder::create`].
pub fn create(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Writes the names of a folder's files to the disk. Does nothing on Windows, where a folder cannot be opened as a file.
///
/// # Errors
/// The error of the operating system.
pub fn sync(path: &Path) -> io::Result<()> {
    #[cfg(test)]
    crate::fjall::blobs::tests::note_sync(path);
    if cfg!(windows) { Ok(()) } else { File::open(path)?.sync_all() }
}

/// Checks that this process can write to a data folder, or create it. Changes nothing.
///
/// # Errors
/// The error that creating a file there would give.
pub fn check(path: &Path) -> io::Result<()> {
    let existing = path.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("."));
    if !existing.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    #[cfg(unix)]
    rustix::fs::access(existing, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK)?;
    Ok(())
}

/// Checks that a file, if it exists, belongs to the user of this process. If another user, such as root, replaced the
/// file, the server could no longer read it.
///
/// # Errors
/// [`io::ErrorKind::PermissionDenied`].
#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has user ids"))]
pub fn check_owner(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    if let Ok(owner) = path.metadata().map(|found| std::os::unix::fs::MetadataExt::uid(&found))
        && owner != rustix::process::geteuid().as_raw()
    {
        let reason = format!("it belongs to the user with the id {owner}: run this command as that user");
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_the_owner_can_read_the_folder() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        create(&path).unwrap();
        create(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    }
}
