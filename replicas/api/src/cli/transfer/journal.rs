//! The journal of an import or a bulk change: a file of JSON lines that names the versions which it has written. It has no
//! content, so it needs no erasure. An undo reads the old values from the history of the core.
//!
//! A batch gets one line before it is sent, and one with its results. So a killed run has named every write that may have happened.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::path::PathBuf;

use parking_lot::Mutex;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use skerry_files::Document;
use skerry_model::document::View;
use skerry_model::env::{Clock as _, SystemClock};
use skerry_model::request::ETag;
use skerry_model::{CollectionName, DocumentKey};

use super::limits::JOURNAL_KEPT;
use super::plan::{PlannedWrite, Seen};

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) collection: CollectionName,
    /// In milliseconds since 1970.
    pub(super) began: i64,
    /// The nodes that the run has written to. Older journals name none.
    #[serde(default)]
    pub(super) urls: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) key: DocumentKey,
    /// The version that the write replaces, if it has that condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) before: Option<ETag>,
    /// Of the result. `None` for a delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) digest: Option<u32>,
    /// The version that it has made, once that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) after: Option<ETag>,
    /// Whether the core has said that there was a document before. Its history may hide that from this writer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaces: bool,
}

pub(super) struct Journal {
    pub(super) id: String,
    pub(super) path: PathBuf,
    state: Mutex<Appender>,
}

struct Appender {
    file: File,
    batches: u64,
    /// The batches that have written nothing.
    empty: u64,
}

/// Reads the batches of a journal, the last one first.
pub(super) struct Batches {
    file: BufReader<File>,
    /// The offset of the last line of each batch.
    offsets: BTreeMap<u64, u64>,
}

pub(super) fn digest(document: Option<&Document>) -> Option<u32> {
    let hash = blake3::hash(View::of(document?).ok()?.bytes());
    hash.as_bytes().first_chunk().copied().map(u32::from_be_bytes)
}

impl From<&PlannedWrite> for Entry {
    fn from(write: &PlannedWrite) -> Self {
        let before = if let Seen::Version(etag) = &write.seen { Some(etag.clone()) } else { None };
        Self { key: write.key.clone(), before, digest: digest(write.result.as_ref()), after: None, replaces: false }
    }
}

/// Where and when a command begins its journal.
pub struct JournalPlace {
    /// It is created if it does not exist.
    pub folder: PathBuf,
    /// In milliseconds since 1970.
    pub now_ms: u64,
}

impl JournalPlace {
    pub(super) fn of_user() -> Self {
        Self { folder: folder(), now_ms: SystemClock.now_ms() }
    }
}

pub(super) fn folder() -> PathBuf {
    let state = std::env::var_os("XDG_STATE_HOME").filter(|folder| !folder.is_empty()).map(PathBuf::from);
    state.unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".local/state")).join("skerry/undo")
}

impl Journal {
    /// Also deletes the old journals.
    pub(super) fn create(
        urls: &[String],
        collection: &CollectionName,
        JournalPlace { folder, now_ms }: &JournalPlace,
    ) -> io::Result<Self> {
        let now = jiff::Timestamp::from_millisecond(now_ms.cast_signed()).unwrap_or_default();
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(folder)?;
        for old in fs::read_dir(folder)?.flatten() {
            if old
                .metadata()
                .and_then(|it| it.modified())
                .is_ok_and(|time| time + JOURNAL_KEPT < std::time::UNIX_EPOCH + now.as_duration().unsigned_abs())
            {
                // Another run may be faster.
                drop(fs::remove_file(old.path()));
            }
        }
        let id = format!("{collection}-{}-{}", now.strftime("%Y%m%d-%H%M%S"), std::process::id());
        let path = folder.join(&id);
        let mut file = File::create_new(&path)?;
        append(
            &mut file,
            &Header { collection: collection.clone(), began: now.as_millisecond(), urls: urls.to_vec() },
        )?;
        Ok(Self { id, path, state: Mutex::new(Appender { file, batches: 0, empty: 0 }) })
    }

    /// Returns the number of the batch.
    pub(super) fn announce(&self, entries: &[Entry]) -> io::Result<u64> {
        let Appender { file, batches, .. } = &mut *self.state.lock();
        *batches += 1;
        append(file, &(*batches, entries)).map(|()| *batches)
    }

    /// `entries` are the writes of a batch that have or may have happened.
    pub(super) fn confirm(&self, batch: u64, entries: &[Entry]) -> io::Result<()> {
        let mut state = self.state.lock();
        state.empty += u64::from(entries.is_empty());
        append(&mut state.file, &(batch, entries))
    }

    /// Returns the command that undoes the writes. Without any, it deletes the journal.
    pub(super) fn finish(&self) -> Option<String> {
        let state = self.state.lock();
        let is_deleted = state.empty == state.batches && fs::remove_file(&self.path).is_ok();
        (!is_deleted).then(|| format!("skerry undo {}", self.id))
    }
}

fn append(file: &mut File, line: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(line)?;
    line.push(b'\n');
    file.write_all(&line)
}

/// `None` at the end, also if a kill has cut the last line.
fn next_line<T: DeserializeOwned>(file: &mut BufReader<File>) -> io::Result<Option<T>> {
    let mut line = Vec::new();
    file.read_until(b'\n', &mut line)?;
    Ok(line.ends_with(b"\n").then(|| serde_json::from_slice(&line)).transpose()?)
}

impl Batches {
    pub(super) fn open(path: &std::path::Path) -> io::Result<(Header, Self)> {
        let (mut file, mut offsets) = (BufReader::new(File::open(path)?), BTreeMap::new());
        let header = next_line(&mut file)?.ok_or_else(|| io::Error::other("it is no journal"))?;
        while let (offset, Some((batch, IgnoredAny))) = (file.stream_position()?, next_line(&mut file)?) {
            offsets.insert(batch, offset);
        }
        Ok((header, Self { file, offsets }))
    }

    pub(super) fn take_last(&mut self) -> io::Result<Option<Vec<Entry>>> {
        let Some((_, offset)) = self.offsets.pop_last() else { return Ok(None) };
        self.file.seek(SeekFrom::Start(offset))?;
        Ok(next_line(&mut self.file)?.map(|(IgnoredAny, entries)| entries))
    }
}
