//! The rows of attached files, whose bytes are in an object store:
//!
//! ```text
//! document, name      ->  the upload, its parts, and whether it waits for deletion
//! SCN                 ->  a file that has been complete and in use since then: the feed for linked clusters and the archive
//! name, document      ->  the document has this file complete: the sources for a copy (since format 17)
//! cluster, direction  ->  how far the files of a link are copied
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::attachment::{Attachment, PartList};
use skerry_model::{ClusterId, CollectionName, DocumentKey, Nonce, Scn, Timeline, VersionId, engine};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::{RowKind, uploaded, version};
use crate::shard::DocumentId;
use crate::shard::compat::unproven::WriterHash;
use crate::shard::format::Format;
use crate::shard::limits::{FILE_SUPPLIERS_MAX, UNPROVEN_NAMES_MAX};
use crate::shard::read::{self, Error};

/// Names the folder with the objects of one file. A late deletion cannot hit a later upload of the same file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub timeline: Timeline,
    pub began_ms: u64,
    pub random: u64,
    /// Since format 17, the folder lies in that of its document. So an erasure finds it without a row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<DocumentHash>,
}

/// Stands for the name of a collection and a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DocumentHash(pub Nonce);

impl DocumentHash {
    #[must_use]
    pub fn of(collection: &CollectionName, key: &DocumentKey) -> Self {
        let hash = blake3::hash(format!("{collection}/{key}", key = key.as_str()).as_bytes());
        Self(Nonce::from_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileState {
    InUse,
    /// Nothing has named it from this SCN up to that version of its document.
    Unnamed {
        since: Scn,
        head: Option<VersionId>,
    },
    /// Its objects may be gone.
    Deleting,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    pub document: DocumentId,
    pub name: Attachment,
    pub list: PartList,
    pub upload: Upload,
    /// For each part, the random suffix of its object. Empty until the store has all parts.
    pub objects: Vec<u32>,
    pub state: FileState,
    /// The last erasure of the document that does not concern this file.
    pub floor: VersionId,
    /// The record that has written this row. In a [`FileChange`]: the row that it replaces, or zero for none.
    pub revision: Scn,
    /// The writers who have supplied all bytes, or could read them elsewhere, as a write rule names them. The newest comes last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suppliers: Vec<String>,
    /// The last version of a merge document that has named the file. It shows who could read the file after the history is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_named: Option<engine::Version>,
    /// Further writers whose [unproven names](crate::evaluate::attachments) count: they have supplied the file to a linked cluster, or
    /// somebody has supplied it after they had named it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub vouched: BTreeSet<WriterHash>,
    /// The writer who has begun the upload, and against whose quota the file counts. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uploader: Option<WriterHash>,
    /// The SCN of the shard when the upload began. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_at: Option<Scn>,
    /// Whether the file stays although its document does not name it, such as for refused work. Linked clusters lack that work, and delete
    /// their copies. Clearing this flag writes the row, which puts the file into the feed again. Since format 17.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_only_listed: bool,
}

/// Has no effect unless the row has the revision of the file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FileChange {
    Put(StoredFile),
    /// The same, if the document also has this head.
    PutAt(StoredFile, Option<VersionId>),
    Remove(StoredFile),
}

impl FileChange {
    #[must_use]
    pub const fn file(&self) -> &StoredFile {
        let (Self::Put(file) | Self::PutAt(file, _) | Self::Remove(file)) = self;
        file
    }
}

impl StoredFile {
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.objects.is_empty() && self.state != FileState::Deleting
    }

    /// Whether the upload began after the version with this SCN. An older row has only the clock of the uploading node, which may be ahead.
    #[must_use]
    pub fn began_after(&self, scn: Scn) -> bool {
        self.began_at.map_or(scn.millis() <= self.upload.began_ms, |began| scn <= began)
    }

    #[must_use]
    pub fn is_supplied_by(&self, writer: &str) -> bool {
        self.is_complete() && self.suppliers.iter().any(|supplier| supplier == writer)
    }

    /// All writers whose names of this file count. None do before it is complete.
    #[must_use]
    pub fn proven_writers(&self) -> BTreeSet<WriterHash> {
        let suppliers = self.suppliers.iter().map(|supplier| WriterHash::of(supplier));
        suppliers.chain(self.vouched.iter().copied()).filter(|_| self.is_complete()).collect()
    }

    pub fn vouch_for(&mut self, writers: impl IntoIterator<Item = WriterHash>) {
        let proven = self.proven_writers();
        let room = UNPROVEN_NAMES_MAX.saturating_sub(self.vouched.len());
        self.vouched.extend(writers.into_iter().filter(|writer| !proven.contains(writer)).take(room));
    }

    pub fn add_supplier(&mut self, writer: &str) {
        if !self.suppliers.iter().any(|supplier| supplier == writer) {
            self.suppliers.push(writer.to_owned());
            self.suppliers.drain(..self.suppliers.len().saturating_sub(FILE_SUPPLIERS_MAX));
        }
    }

    #[must_use]
    pub fn key(&self) -> Bytes {
        key(&self.document, &self.name)
    }
}

fn key((collection, key): &DocumentId, name: &Attachment) -> Bytes {
    [version::unsuffixed(RowKind::Attachment, *collection, key), name.to_string().into_bytes()].concat().into()
}

#[must_use]
pub fn is_key(key: &[u8]) -> bool {
    key.first() == Some(&(RowKind::Attachment as u8))
}

fn source_key((collection, key): &DocumentId, name: &Attachment) -> Bytes {
    [&source_prefix(name)[..], &collection.get().to_be_bytes(), key.as_str().as_bytes()].concat().into()
}

fn source_prefix(name: &Attachment) -> Bytes {
    [&[RowKind::AttachmentSource as u8][..], name.to_string().as_bytes(), b"/"].concat().into()
}

/// The rows that say which documents have a file complete.
#[must_use]
pub fn sources_of(name: &Attachment) -> KeyRange {
    KeyRange::prefix(source_prefix(name))
}

/// The first documents in a range of [`sources_of`], each with the key of its row.
pub fn sources(rows: &dyn OrderedStore, range: &KeyRange, most: usize) -> Result<Vec<(Bytes, DocumentId)>, Error> {
    rows.scan(range, Limit::rows(most), Direction::Forward)?
        .into_iter()
        .map(|(key, row)| Ok((key, super::decode("source of a file", &row)?)))
        .collect()
}

/// Whether a complete file is missing among the sources, because its row is older than format 17.
pub fn is_unlisted(rows: &dyn OrderedStore, file: &StoredFile) -> Result<bool, Error> {
    Ok(file.is_complete() && rows.get(&source_key(&file.document, &file.name))?.is_none())
}

fn feed_key(scn: Scn) -> Bytes {
    [&[RowKind::AttachmentFeed as u8][..], &scn.bits().to_be_bytes()].concat().into()
}

#[must_use]
pub fn cursor_key(cluster: ClusterId, is_pull: bool) -> Bytes {
    [&[RowKind::AttachmentCursor as u8, is_pull.into()][..], cluster.as_bytes()].concat().into()
}

#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Attachment as u8]))
}

#[must_use]
pub fn of_document((collection, key): &DocumentId) -> KeyRange {
    KeyRange::prefix(Bytes::from(version::unsuffixed(RowKind::Attachment, *collection, key)))
}

pub fn read(rows: &dyn OrderedStore, document: &DocumentId, name: &Attachment) -> Result<Option<StoredFile>, Error> {
    Ok(rows.get(&key(document, name))?.map(|row| super::decode("attachment", &row)).transpose()?)
}

pub fn first(rows: &dyn OrderedStore, range: &KeyRange, most: usize) -> Result<Vec<StoredFile>, Error> {
    rows.scan(range, Limit::rows(most), Direction::Forward)?
        .iter()
        .map(|(_, row)| Ok(super::decode("attachment", row)?))
        .collect()
}

pub fn feed(rows: &dyn OrderedStore, after: Scn, most: usize) -> Result<Vec<(Scn, DocumentId, Attachment)>, Error> {
    let range = KeyRange::prefix(Bytes::from_static(&[RowKind::AttachmentFeed as u8]))
        .behind(feed_key(after), Direction::Forward);
    rows.scan(&range, Limit::rows(most), Direction::Forward)?
        .iter()
        .map(|(_, row)| Ok(super::decode("feed of files", row)?))
        .collect()
}

pub(crate) fn apply(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    change: &FileChange,
    scn: Scn,
    format: Format,
) -> Result<(), Error> {
    let file = change.file();
    let StoredFile { document, name, revision, .. } = file;
    let before = read(rows, document, name)?;
    if before.as_ref().map_or(Scn::ZERO, |row| row.revision) != *revision {
        return Ok(());
    }
    match change {
        FileChange::PutAt(_, head) if read::head(rows, document.0, &document.1)?.map(|it| it.version) != *head => {
            return Ok(());
        }
        FileChange::Remove(_) => batch.delete(file.key()),
        FileChange::Put(_) | FileChange::PutAt(..) => {
            batch.put(file.key(), super::encode(&StoredFile { revision: scn, ..file.clone() }));
            if file.is_complete() && file.state == FileState::InUse {
                batch.put(feed_key(scn), super::encode(&(scn, document, name)));
            }
        }
    }
    batch.delete(feed_key(*revision));
    uploaded::update(batch, rows, before.as_ref(), (!matches!(change, FileChange::Remove(_))).then_some(file))?;
    if format >= Format::CUSTODY {
        match file.is_complete() && !matches!(change, FileChange::Remove(_)) {
            true => batch.put(source_key(document, name), super::encode(document)),
            false => batch.delete(source_key(document, name)),
        }
    }
    Ok(())
}
