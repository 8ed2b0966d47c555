//! Where an edge keeps the bytes of files.

use std::fmt::Debug;
use std::io;
use std::panic::RefUnwindSafe;

use bytes::Bytes;
use futures::future::BoxFuture;
use skerry_model::Nonce;

pub type Done<T> = BoxFuture<'static, io::Result<T>>;

/// The edge uses a blob for one operation at a time.
pub trait Blobs: Debug + Send + Sync + RefUnwindSafe {
    fn names(&self) -> Done<Vec<Nonce>>;
    /// Returns fewer bytes at the end, and none of a missing blob.
    fn read(&self, blob: Nonce, at: usize, bytes: usize) -> Done<Bytes>;
    /// Creates a missing blob.
    fn write(&self, blob: Nonce, at: usize, bytes: Bytes) -> Done<()>;
    /// Makes a blob and its name durable. Creates a missing one.
    fn flush(&self, blob: Nonce) -> Done<()>;
    /// Also succeeds for a missing blob.
    fn remove(&self, blob: Nonce) -> Done<()>;
}

#[cfg(not(target_family = "wasm"))]
pub(crate) use self::native::Folder;

#[cfg(not(target_family = "wasm"))]
mod native {
    use std::fs::{self, File};
    use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
    use std::path::{Path, PathBuf};

    use skerry_store::folder;

    use super::{Blobs, Bytes, Done, Nonce, io};

    /// It is created with the first blob.
    #[derive(Debug)]
    pub(crate) struct Folder(pub(crate) PathBuf);

    fn aside<T: Send + 'static>(path: PathBuf, work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static) -> Done<T> {
        Box::pin(async { tokio::task::spawn_blocking(move || work(&path)).await? })
    }

    fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
        result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
    }

    fn create(path: &Path) -> io::Result<File> {
        path.parent().map_or(Ok(()), folder::create)?;
        File::options().write(true).create(true).truncate(false).open(path)
    }

    impl Blobs for Folder {
        fn names(&self) -> Done<Vec<Nonce>> {
            let name = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok();
            aside(self.0.clone(), move |path| {
                unless_missing(path.read_dir().map(|all| all.flatten().filter_map(name).collect()))
            })
        }

        fn read(&self, blob: Nonce, at: usize, bytes: usize) -> Done<Bytes> {
            let read = move |mut file: File| {
                let mut content = Vec::with_capacity(bytes);
                file.seek(SeekFrom::Start(at as u64))?;
                file.take(bytes as u64).read_to_end(&mut content).map(|_| content.into())
            };
            aside(self.0.join(blob.to_string()), move |path| unless_missing(File::open(path).and_then(read)))
        }

        fn write(&self, blob: Nonce, at: usize, bytes: Bytes) -> Done<()> {
            aside(self.0.join(blob.to_string()), move |path| {
                let mut file = create(path)?;
                file.seek(SeekFrom::Start(at as u64))?;
                file.write_all(&bytes)
            })
        }

        fn flush(&self, blob: Nonce) -> Done<()> {
            aside(self.0.join(blob.to_string()), |path| {
                create(path)?.sync_all()?;
                path.ancestors().skip(1).take(2).try_for_each(folder::sync)
            })
        }

        fn remove(&self, blob: Nonce) -> Done<()> {
            aside(self.0.join(blob.to_string()), |path| unless_missing(fs::remove_file(path)))
        }
    }
}
