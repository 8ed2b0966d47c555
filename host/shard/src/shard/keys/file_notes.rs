//! The rows in which the background work on files says how far it is and what is left, so that every node can report or continue it.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::rights::Rights;
use skerry_model::attachment::Attachment;
use skerry_model::{ClusterId, Scn, cbor};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::RowKind;
use crate::shard::DocumentId;
use crate::shard::read::Error;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileNote {
    Archived(ArchivedFiles),
    Moved(MovedFiles),
    /// Why the files of a link are behind in one direction. `None` if they are not.
    LinkLag {
        cluster: ClusterId,
        is_incoming: bool,
        reason: Option<String>,
    },
    /// Whether the store has uploads of format 16 that no row names. No erasure can find them.
    Unattributed(bool),
    RequestCopies {
        requester: Requester,
        document: DocumentId,
        names: Vec<Attachment>,
    },
    EndRequest(Box<CopyRequest>),
}

/// A writer has copied the name of a file into a document, and the file is not copied yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRequest {
    pub requester: Requester,
    pub document: DocumentId,
    pub name: Attachment,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// As a write rule names the writer.
    pub writer: String,
    /// The file is copied only from a document in which these rights may read it.
    pub rights: Arc<Rights>,
    /// When the name was written.
    pub since: Scn,
}

impl CopyRequest {
    /// Each writer has an own request, so that nobody replaces the rights of another.
    #[must_use]
    pub fn key(&self) -> Bytes {
        let identity = cbor::encode(&(&self.document, &self.name, &self.requester.writer));
        key(&[&[COPY_REQUEST][..], blake3::hash(&identity).as_bytes()].concat())
    }
}

/// How far the files of a shard are copied into the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedFiles {
    /// The note holds while the log is archived since this index. Another archive or timeline has another one.
    pub since: u64,
    /// Each file that was complete at this SCN is copied or lost. `None` during the first pass.
    pub up_to: Option<Scn>,
    /// The bytes that the last pass over all files has handled.
    pub bytes: u64,
    /// The files in use that could not be copied, because the store has lost them.
    pub lost: u64,
    /// The last report of damaged copies that a pass has acted on, in milliseconds since 1970.
    pub repaired_ms: Option<u64>,
}

/// How far the files of all shards are copied into a new store. Shard 0 has this note.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedFiles {
    pub url: String,
    pub bytes: u64,
}

const ARCHIVED: u8 = 0;
const MOVED: u8 = 1;
const LINK_LAG: u8 = 2;
const UNATTRIBUTED: u8 = 3;
const COPY_REQUEST: u8 = 4;

fn key(subject: &[u8]) -> Bytes {
    [&[RowKind::FileNote as u8][..], subject].concat().into()
}

fn link_key(cluster: ClusterId, is_incoming: bool) -> Bytes {
    key(&[&[LINK_LAG, is_incoming.into()][..], cluster.as_bytes()].concat())
}

fn read<T: serde::de::DeserializeOwned>(rows: &dyn OrderedStore, key: &[u8]) -> Result<Option<T>, Error> {
    Ok(rows.get(key)?.map(|row| super::decode("note about files", &row)).transpose()?)
}

/// `None` if the present archive has no note.
pub fn archived(rows: &dyn OrderedStore) -> Result<Option<ArchivedFiles>, Error> {
    let since = super::archived::read::<Error>(rows)?.map(|log| log.since);
    Ok(read(rows, &key(&[ARCHIVED]))?.filter(|files: &ArchivedFiles| Some(files.since) == since))
}

pub fn moved(rows: &dyn OrderedStore) -> Result<Option<MovedFiles>, Error> {
    read(rows, &key(&[MOVED]))
}

pub fn link_lag(rows: &dyn OrderedStore, cluster: ClusterId, is_incoming: bool) -> Result<Option<String>, Error> {
    Ok(read::<Option<String>>(rows, &link_key(cluster, is_incoming))?.flatten())
}

/// `None` if no listing of the store has met uploads of format 16.
pub fn has_unattributed(rows: &dyn OrderedStore) -> Result<Option<bool>, Error> {
    read(rows, &key(&[UNATTRIBUTED]))
}

#[must_use]
pub fn all_requests() -> KeyRange {
    KeyRange::prefix(key(&[COPY_REQUEST]))
}

pub fn requests(rows: &dyn OrderedStore, range: &KeyRange, most: usize) -> Result<Vec<CopyRequest>, Error> {
    let found = rows.scan(range, Limit::rows(most), Direction::Forward)?;
    found.iter().map(|(_, row)| Ok(super::decode("request for a copy", row)?)).collect()
}

pub(crate) fn write(batch: &mut Batch, note: &FileNote) {
    match note {
        FileNote::Archived(files) => batch.put(key(&[ARCHIVED]), super::encode(files)),
        FileNote::Moved(files) => batch.put(key(&[MOVED]), super::encode(files)),
        FileNote::LinkLag { cluster, is_incoming, reason } => {
            batch.put(link_key(*cluster, *is_incoming), super::encode(reason));
        }
        FileNote::Unattributed(has_some) => batch.put(key(&[UNATTRIBUTED]), super::encode(has_some)),
        FileNote::RequestCopies { requester, document, names } => {
            for name in names {
                let request = CopyRequest { requester: requester.clone(), document: document.clone(), name: *name };
                batch.put(request.key(), super::encode(&request));
            }
        }
        FileNote::EndRequest(request) => batch.delete(request.key()),
    }
}
