//! The [refused work](skerry_channel::refused) that a shard lists. A second row counts each entry against its writer. A consumed id
//! leaves a small row for good, because its edge may return after any time.

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skerry_channel::refused::{RefusedWork, Ticket, WorkFate};
use skerry_channel::rights::Rights;
use skerry_model::attachment::Attachment;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, Nonce, Origin, Timeline};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::RowKind;
use crate::shard::limits::{LISTED_WORK_BYTES_MAX, LISTED_WORK_MAX};
use crate::shard::read::Error;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedWork {
    pub id: Nonce,
    /// Who has sent it, as a write rule would name them.
    pub writer: String,
    pub replica: Origin,
    /// When it was listed, in milliseconds since 1970.
    pub time_ms: i64,
    /// A collection that was created after this version is not the one of the work.
    pub catalog: CatalogVersion,
    /// On which the edge has first offered it.
    #[serde(default)]
    pub timeline: Option<Timeline>,
    pub work: RefusedWork,
    /// Only if the work names files. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer_rights: Option<Arc<Rights>>,
}

/// What a writer may still list in a shard.
pub struct Room {
    entries: usize,
    bytes: usize,
}

impl Room {
    /// # Errors
    /// When a row cannot be read, or decoded.
    pub fn of(rows: &dyn OrderedStore, writer: &str) -> Result<Self, Error> {
        Self::counted_in(rows, RowKind::RefusedByOwner, writer)
    }

    pub(super) fn counted_in(rows: &dyn OrderedStore, kind: RowKind, writer: &str) -> Result<Self, Error> {
        let mut room = Self { entries: LISTED_WORK_MAX, bytes: LISTED_WORK_BYTES_MAX };
        for (_, row) in
            rows.scan(&KeyRange::prefix(of_writer(kind, writer)), Limit::rows(LISTED_WORK_MAX), Direction::Forward)?
        {
            room.entries -= 1;
            room.bytes = room.bytes.saturating_sub(super::decode("size of refused work", &row)?);
        }
        Ok(room)
    }

    /// Returns whether the work fits. Then it uses room.
    pub fn take(&mut self, work: &RefusedWork) -> bool {
        let left = self.entries.checked_sub(1).zip(self.bytes.checked_sub(work.bytes()));
        left.map(|(entries, bytes)| *self = Self { entries, bytes }).is_some()
    }
}

pub(super) fn key(kind: RowKind, id: Nonce) -> Bytes {
    [&[kind as u8][..], id.as_bytes()].concat().into()
}

fn of_writer(kind: RowKind, writer: &str) -> Vec<u8> {
    [&[kind as u8][..], &blake3::hash(writer.as_bytes()).as_bytes()[..16]].concat()
}

fn of_document(at: &Address) -> Vec<u8> {
    [&[RowKind::RefusedWithFiles as u8][..], &blake3::hash(at.to_string().as_bytes()).as_bytes()[..16]].concat()
}

fn file_keys(listed: &ListedWork) -> impl Iterator<Item = Bytes> {
    let with_files = listed.work.writes.iter().filter(|write| Attachment::named_in(write.edit.json()).next().is_some());
    with_files.map(|write| [&of_document(&write.at)[..], listed.id.as_bytes()].concat().into())
}

/// The ids of the entries that name files of a document.
pub fn with_files(rows: &dyn OrderedStore, at: &Address) -> Result<Vec<Nonce>, Error> {
    let found = rows.scan(&KeyRange::prefix(of_document(at)), Limit::rows(usize::MAX), Direction::Forward)?;
    found.iter().map(|(_, row)| Ok(super::decode("id of refused work", row)?)).collect()
}

pub(super) fn counted_key(kind: RowKind, writer: &str, id: Nonce) -> Bytes {
    [&of_writer(kind, writer)[..], id.as_bytes()].concat().into()
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, id: Nonce) -> Result<Option<ListedWork>, Error> {
    Ok(rows.get(&key(RowKind::RefusedWork, id))?.map(|row| super::decode("refused work", &row)).transpose()?)
}

/// The first entry in this shard that the same edge has offered for a document before the `later` one.
///
/// # Errors
/// When a row cannot be read, or decoded.
#[doc(hidden)]
pub fn earlier_for(rows: &dyn OrderedStore, later: &ListedWork, at: &Address) -> Result<Option<Nonce>, Error> {
    let all = KeyRange::prefix(of_writer(RowKind::RefusedByOwner, &later.writer));
    for (counted, _) in rows.scan(&all, Limit::rows(LISTED_WORK_MAX), Direction::Forward)? {
        let id =
            Nonce::from_bytes(*counted.last_chunk().ok_or_else(|| super::malformed("size of refused work", &counted))?);
        if Ticket::precedes(id, later.id)
            && let Some(ListedWork { replica, work, .. }) = read(rows, id)?
            && replica == later.replica
            && work.writes.iter().any(|write| write.at == *at)
        {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// The first entry after an id.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn next(rows: &dyn OrderedStore, after: Option<Nonce>) -> Result<Option<ListedWork>, Error> {
    first_after(rows, RowKind::RefusedWork, after)
}

/// The first row after an id, of a kind whose keys are ids.
pub(super) fn first_after<T: DeserializeOwned>(
    rows: &dyn OrderedStore,
    kind: RowKind,
    after: Option<Nonce>,
) -> Result<Option<T>, Error> {
    let all = KeyRange::prefix(Bytes::from(vec![kind as u8]));
    let range = after.into_iter().fold(all, |all, id| all.behind(key(kind, id), Direction::Forward));
    let first = rows.scan(&range, Limit::rows(1), Direction::Forward)?.pop();
    Ok(first.map(|(_, row)| super::decode("refused work", &row)).transpose()?)
}

/// What has consumed an id in this shard.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn consumed(rows: &dyn OrderedStore, id: Nonce) -> Result<Option<WorkFate>, Error> {
    Ok(rows.get(&key(RowKind::ConsumedWork, id))?.map(|row| super::decode("consumed id", &row)).transpose()?)
}

/// # Errors
/// When a row cannot be read.
pub fn is_listed(rows: &dyn OrderedStore, id: Nonce) -> Result<bool, Error> {
    Ok(rows.get(&key(RowKind::RefusedWork, id))?.is_some())
}

pub(crate) fn list(batch: &mut Batch, listed: &ListedWork) {
    batch.put(key(RowKind::RefusedWork, listed.id), super::encode(listed));
    batch.put(counted_key(RowKind::RefusedByOwner, &listed.writer, listed.id), super::encode(&listed.work.bytes()));
    file_keys(listed).for_each(|key| batch.put(key, super::encode(&listed.id)));
}

/// Returns the entry, if this shard has listed it.
pub(crate) fn consume(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    id: Nonce,
    fate: WorkFate,
) -> Result<Option<ListedWork>, Error> {
    let listed = read(rows, id)?;
    if let Some(listed) = &listed {
        batch.delete(key(RowKind::RefusedWork, id));
        batch.delete(counted_key(RowKind::RefusedByOwner, &listed.writer, id));
        file_keys(listed).for_each(|key| batch.delete(key));
    }
    batch.put(key(RowKind::ConsumedWork, id), super::encode(&fate));
    Ok(listed)
}
