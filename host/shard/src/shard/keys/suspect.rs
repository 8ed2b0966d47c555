//! Documents with a duplicate that another cluster has [claimed](crate::shard::claims) and not cancelled yet. Each row has the
//! entry for the list of stranded documents, in case the claimant is removed first.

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
pub fn encode(id: &DocumentId, entry: &StrandedDocument) -> Bytes {
    super::encode(&(id, entry))
}

/// The first documents that wait for a claimant.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn first(rows: &dyn OrderedStore, claimant: ClusterId) -> Result<Vec<(DocumentId, StrandedDocument)>, Error> {
    let found = rows.scan(&KeyRange::prefix(prefix(claimant)), Limit::bytes(STEP_BYTES), Direction::Forward)?;
    found.iter().map(|(_, row)| Ok(super::decode("suspect document", row)?)).collect()
}
