//! Documents with a duplicate that another cluster has [claimed](crate::shard::claims) and not cancelled yet. Each row has the
//! entry for the list of stranded documents, in case the claimant is removed first. An empty row then replaces it, in case the
//! claimant returns.

use bytes::Bytes;
use skerry_model::ClusterId;
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::RowKind;
use super::stranded::StrandedDocument;
use crate::shard::DocumentId;
use crate::shard::read::Error;

/// The bytes that one record lists, apart from its last document.
const STEP_BYTES: usize = 256 << 10;

fn prefix(claimant: ClusterId) -> Bytes {
    [&[RowKind::Suspect as u8][..], claimant.as_bytes()].concat().into()
}

#[must_use]
pub fn key(claimant: ClusterId, (collection, key): &DocumentId) -> Bytes {
    [&prefix(claimant)[..], &collection.get().to_be_bytes(), key.as_str().as_bytes()].concat().into()
}

#[must_use]
pub fn listed_key(claimant: ClusterId, id: &DocumentId) -> Bytes {
    [&[RowKind::ListedSuspect as u8][..], &key(claimant, id)[1..]].concat().into()
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, claimant: ClusterId, id: &DocumentId) -> Result<Option<StrandedDocument>, Error> {
    rows.get(&key(claimant, id))?.map(|row| Ok(decode(&row)?.1)).transpose()
}

/// # Errors
/// When the row cannot be read.
pub fn was_listed(rows: &dyn OrderedStore, claimant: ClusterId, id: &DocumentId) -> Result<bool, Error> {
    Ok(rows.get(&listed_key(claimant, id))?.is_some())
}

pub(super) fn decode(row: &[u8]) -> Result<(DocumentId, StrandedDocument), Error> {
    Ok(super::decode("suspect document", row)?)
}

#[must_use]
pub fn encode(id: &DocumentId, entry: &StrandedDocument) -> Bytes {
    super::encode(&(id, entry))
}

/// The first documents that wait for a claimant.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn first(rows: &dyn OrderedStore, claimant: ClusterId) -> Result<Vec<(DocumentId, StrandedDocument)>, Error> {
    let found = rows.scan(&KeyRange::prefix(prefix(claimant)), Limit::bytes(STEP_BYTES), Direction::Forward)?;
    found.iter().map(|(_, row)| decode(row)).collect()
}
