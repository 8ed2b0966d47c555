//! A user's file on this machine, as one end of a transfer.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use skerry_model::attachment::{Attachment, FileHasher, PART_BYTES, PartList, check_size};

use super::{Answer, FileEnd, FileReply, FileRequest, disk_problem, not_offered, unavailable};

pub struct LocalFile {
    pub name: Attachment,
    state: Arc<Mutex<State>>,
}

struct State {
    path: PathBuf,
    /// Of a target: from the first offer on, under a name that says that it is unfinished.
    open: Option<(File, PartList)>,
}

impl LocalFile {
    /// Reads the whole file for its name.
    pub async fn source(path: &Path) -> Answer<Self> {
        let path = path.to_owned();
        aside(move || {
            let failed = |error| disk_problem(path.display(), &error);
            let found = path.metadata().map_err(failed)?;
            if !found.is_file() {
                return Err(failed(io::Error::other("it is not a regular file")));
            }
            let (file, mut hasher) = (File::open(&path).map_err(failed)?, FileHasher::default());
            let size = check_size(found.len())?;
            for part in 0..size.div_ceil(PART_BYTES) {
                let bytes = read_part(&file, part).map_err(failed)?;
                if bytes.len() != PART_BYTES.min(size - part * PART_BYTES) {
                    return Err(failed(io::Error::other("it changes while it is read")));
                }
                hasher.add(&bytes)?;
            }
            let (name, list) = hasher.finish();
            Ok(Self { name, state: Arc::new(Mutex::new(State { path, open: Some((file, list)) })) })
        })
        .await
    }

    /// The file gets this path only once it is complete.
    #[must_use]
    pub fn target(path: &Path, name: Attachment) -> Self {
        Self { name, state: Arc::new(Mutex::new(State { path: path.to_owned(), open: None })) }
    }
}

impl FileEnd for LocalFile {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        let (name, state) = (self.name, Arc::clone(&self.state));
        Box::pin(aside(move || state.lock().answer(&name, request)))
    }
}

impl State {
    fn answer(&mut self, name: &Attachment, request: FileRequest) -> Answer<FileReply> {
        let done = match (request, self.open.as_mut()) {
            (FileRequest::Offer(list, _), _) => self.offer(name, list).map(FileReply::Missing),
            (_, None) => return Err(not_offered()),
            (FileRequest::List, Some((_, list))) => Ok(FileReply::Bytes(list.0.clone())),
            (FileRequest::Read { part, from, bytes }, Some((file, _))) => {
                read_part(file, part).map(|it| FileReply::excerpt(&it, from, bytes))
            }
            (FileRequest::Write(part, bytes), Some((file, list))) => {
                list.verify_part(name, part, &bytes)?;
                file.seek(start_of(part)).and_then(|_| file.write_all(&bytes)).map(|()| FileReply::Written)
            }
        };
        done.map_err(|error| disk_problem(self.path.display(), &error))
    }

    fn offer(&mut self, name: &Attachment, list: PartList) -> io::Result<Vec<usize>> {
        let present = self.path.metadata().ok();
        if let Some(present) = &present {
            if !present.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            if present.len() == name.size() && missing(&File::open(&self.path)?, name, &list)?.is_empty() {
                return Ok(Vec::new());
            }
        }
        let (unfinished, mut options) = (self.path.with_added_extension("unfinished"), File::options());
        // Another user may have put a link there.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::custom_flags(
            &mut options,
            rustix::fs::OFlags::NOFOLLOW.bits().cast_signed(),
        );
        let file = options.read(true).write(true).create(true).truncate(false).open(&unfinished)?;
        // A private file stays private. Its owner must be able to resume the download.
        #[cfg(unix)]
        if let Some(present) = present {
            use std::os::unix::fs::PermissionsExt as _;
            file.set_permissions(std::fs::Permissions::from_mode((present.permissions().mode() & 0o777) | 0o600))?;
        }
        file.set_len(file.metadata()?.len().min(name.size()))?;
        let missing = missing(&file, name, &list)?;
        if missing.is_empty() {
            file.sync_all()?;
            std::fs::rename(unfinished, &self.path)?;
        }
        self.open = Some((file, list));
        Ok(missing)
    }
}

fn missing(file: &File, name: &Attachment, list: &PartList) -> io::Result<Vec<usize>> {
    let lacks = |part| read_part(file, part).map(|bytes| list.verify_part(name, part, &bytes).is_err().then_some(part));
    name.parts().filter_map(|part| lacks(part).transpose()).collect()
}

fn start_of(part: usize) -> SeekFrom {
    SeekFrom::Start(part.saturating_mul(PART_BYTES) as u64)
}

fn read_part(mut file: &File, part: usize) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(PART_BYTES);
    file.seek(start_of(part))?;
    file.take(PART_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

async fn aside<T: Send + 'static>(work: impl FnOnce() -> Answer<T> + Send + 'static) -> Answer<T> {
    tokio::task::spawn_blocking(work).await.map_err(unavailable)?
}
