//! The index of open conflicts. A document with open conflicts has two rows: one in the order of waiting time, with the
//! number of conflicts, and one by which the first can be found from the document's key.

use bytes::Bytes;
use skerry_model::{CollectionId, DocumentKey, Scn};
use skerry_store::KeyRange;

use super::{RowKind, Unreadable};

/// The place of a document in the index. Positions have the same order as their keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexPosition {
    /// The record since which the document has had open conflicts without a break.
    pub since: Scn,
    pub collection: CollectionId,
    pub key: DocumentKey,
}

/// The key of the row with the number of a document's conflicts.
#[must_use]
pub fn key(IndexPosition { since, collection, key }: &IndexPosition) -> Bytes {
    let (since, collection) = (since.bits().to_be_bytes(), collection.get().to_be_bytes());
    [&[RowKind::Conflict as u8][..], &since, &collection, key.as_str().as_bytes()].concat().into()
}

/// All documents with open conflicts. The document that has waited longest comes first.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Conflict as u8]))
}

/// Decodes a [`key`].
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<IndexPosition, Unreadable> {
    let decode = || {
        let mut rest = key.strip_prefix(&[RowKind::Conflict as u8])?;
        let since = Scn::from_bits(u64::from_be_bytes(super::take(&mut rest)?));
        let collection = CollectionId::new(u32::from_be_bytes(super::take(&mut rest)?));
        Some(IndexPosition { since, collection, key: str::from_utf8(rest).ok()?.parse().ok()? })
    };
    decode().ok_or_else(|| super::malformed("conflict", key))
}

/// The key of the row with a document's [`IndexPosition::since`].
#[must_use]
pub fn since_key(collection: CollectionId, key: &DocumentKey) -> Bytes {
    super::version::unsuffixed(RowKind::ConflictSince, collection, key).into()
}

/// The key of a row that exists only while the index is being built. It has the key of the last head that was indexed.
#[must_use]
pub const fn progress_key() -> Bytes {
    Bytes::from_static(&[RowKind::ConflictsIndexed as u8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_key() {
        let (since, collection) = (Scn::from_bits(0x102), CollectionId::new(7));
        let position = IndexPosition { since, collection, key: "ab".parse().unwrap() };
        assert_eq!(hex::encode(key(&position)), "150000000000000102000000076162");
        assert_eq!(decode_key(&key(&position)).unwrap(), position);
    }
}
