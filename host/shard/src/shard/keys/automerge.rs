//! Finds the document that an Automerge id names. Each document of the json engine has a row, except those whose key
//! already contains the id, in the inbox.

use bytes::Bytes;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::{CollectionId, DocumentKey};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::{RowKind, Unreadable};

#[must_use]
pub fn key(id: &AutomergeId) -> Bytes {
    [&[RowKind::Automerge as u8], &id.as_bytes()[..]].concat().into()
}

#[must_use]
pub fn encode(collection: CollectionId, key: &DocumentKey) -> Bytes {
    super::encode(&(collection, key))
}

/// Decodes collection and key of the document.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<(CollectionId, DocumentKey), Unreadable> {
    super::decode("automerge id", value)
}

/// The key of a row that exists only while the documents of a collection get rows for new ids.
#[must_use]
pub fn progress_key(collection: CollectionId) -> Bytes {
    [&[RowKind::AutomergeIndexed as u8][..], &collection.get().to_be_bytes()].concat().into()
}

/// `last` is the last document that has its row.
#[must_use]
pub fn encode_progress(collection: CollectionId, last: Option<&DocumentKey>) -> Bytes {
    super::encode(&(collection, last))
}

/// A collection whose documents still need rows, and the last one that has its row.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn first_unindexed<E>(rows: &dyn OrderedStore) -> Result<Option<(CollectionId, Option<DocumentKey>)>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let range = KeyRange::prefix(Bytes::from_static(&[RowKind::AutomergeIndexed as u8]));
    let found = rows.scan(&range, Limit::rows(1), Direction::Forward)?;
    Ok(found.first().map(|(_, row)| super::decode("indexed automerge ids", row)).transpose()?)
}
