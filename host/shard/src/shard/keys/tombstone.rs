//! The heads of deleted documents, from [`Format::LIGHT`](crate::shard::format::Format::LIGHT) on. They have a range of their
//! own, so that a scan of the live documents does not read them. The value is that of a [head](super::head).
//!
//! A tombstone counts only while its document has no head row. It stays when the document is created again. So a reader
//! that looks for the head row first and for the tombstone second finds one of them, whatever is written in between.

use bytes::Bytes;
use skerry_store::KeyRange;

use super::RowKind;

const KIND_OFFSET: u8 = RowKind::Tombstone as u8 - RowKind::Head as u8;

/// The key of the tombstone for the key of a head.
#[must_use]
pub fn key(head_key: &[u8]) -> Bytes {
    let mut key = head_key.to_vec();
    // Adds, because the range of all heads ends with the next kind.
    key[0] += KIND_OFFSET;
    key.into()
}

/// The key of the head for the key of a tombstone.
#[must_use]
pub fn head_key(key: &[u8]) -> Bytes {
    [&[RowKind::Head as u8][..], &key[1..]].concat().into()
}

/// The tombstones for a range of heads.
#[must_use]
pub fn range(heads: &KeyRange) -> KeyRange {
    let (start, end) = heads.bounds();
    KeyRange::new((start.map(key), end.map(key)))
}

#[cfg(test)]
mod tests {
    use skerry_model::CollectionId;

    use super::*;
    use crate::shard::keys::head;

    #[test]
    fn keys_are_golden_and_round_trip() {
        let of_head = head::key(CollectionId::new(258), &"tide".parse().unwrap());
        assert_eq!(hex::encode(key(&of_head)), "190000010274696465");
        assert_eq!(head_key(&key(&of_head)), of_head);
        assert_eq!(range(&head::all()), KeyRange::prefix(vec![0x19]));
    }
}
