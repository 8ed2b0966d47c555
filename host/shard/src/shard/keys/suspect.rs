//! Documents with a duplicate that another cluster has [claimed](crate::shard::claims) and not cancelled yet. Each row has the
//! entry for the list of stranded documents, in case the claimant is removed first. An empty row then replaces it, in case the
//! claimant returns.

use bytes::Bytes;
use skerry_model::{ClusterId, CollectionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::stranded::StrandedDocument;
use super::{RowKind, Unreadable, take};
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;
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

/// The claimant and the document of a row of either kind.
pub(super) fn decode_key(key: &[u8]) -> Result<(ClusterId, DocumentId), Unreadable> {
    let decode = |mut rest: &[u8]| {
        let claimant = ClusterId::from_bytes(take(&mut rest)?);
        let collection = CollectionId::new(u32::from_be_bytes(take(&mut rest)?));
        Some((claimant, (collection, str::from_utf8(rest).ok()?.parse().ok()?)))
    };
    key.get(1..).and_then(decode).ok_or_else(|| super::malformed("suspect document", key))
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

/// The first rows of either kind whose collection is deleted. No claimant will cancel their duplicates.
///
/// # Errors
/// When a row cannot be read, or its key cannot be decoded.
#[doc(hidden)]
pub fn of_deleted_collection(rows: &dyn OrderedStore, known: &Catalog) -> Result<Vec<(ClusterId, DocumentId)>, Error> {
    for kind in [RowKind::Suspect, RowKind::ListedSuspect] {
        let mut range = KeyRange::prefix(vec![kind as u8]);
        while let Some((first, _)) = rows.scan(&range, Limit::rows(1), Direction::Forward)?.pop() {
            let (_, (collection, key)) = decode_key(&first)?;
            let of_collection = first.slice(..first.len() - key.as_str().len());
            if known.has_deleted(collection) {
                let found =
                    rows.scan(&KeyRange::prefix(of_collection), Limit::bytes(STEP_BYTES), Direction::Forward)?;
                return found.iter().map(|(key, _)| Ok(decode_key(key)?)).collect();
            }
            // A document key is UTF-8, so none begins with this byte.
            range = range.behind([&of_collection[..], &[u8::MAX]].concat().into(), Direction::Forward);
        }
    }
    Ok(Vec::new())
}
