//! The head of each document, which points to its newest version. Heads are in the order of collections and keys, so
//! that a scan reads them one after another.
//!
//! From [`Format::LIGHT`](crate::shard::format::Format::LIGHT) on, the row also contains the newest version if that is small
//! and stored whole, and a deleted document has a [tombstone](super::tombstone) instead. An older row stays as it is until
//! its document is written.

use bytes::Bytes;
use bytestring::ByteString;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::{CollectionId, DocumentKey, Epoch, VersionId};
use skerry_store::KeyRange;

use super::{RowKind, Unreadable, compact};

/// The first byte of a value that has the head's fields in postcard, and then the row of the version or nothing.
const PACKED: u8 = 5;
const PACKED_BYTES_MAX: usize = 80;
/// The row kind and the collection.
const PREFIX_BYTES: usize = 5;

/// The newest version of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct Head {
    #[serde(with = "compact")]
    pub version: VersionId,
    pub epoch: Epoch,
    /// `false` if the document is deleted.
    pub live: bool,
    /// The number of open conflicts.
    pub conflicts: u32,
    /// The size of the version's view.
    pub stored: StoredSize,
    /// The size of the document's state. 0 if its engine is not the state engine. Early rows lack it.
    #[serde(default)]
    pub state: StoredSize,
    /// Orders the versions of a strict document among linked clusters. 0 for all other documents.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub revision: u64,
}

impl Head {
    #[must_use]
    pub fn is_erased(&self) -> bool {
        self.epoch == Epoch::ERASED
    }

    /// The revision of a strict document for linked clusters. A version from before the first link has none, so its SCN counts.
    #[must_use]
    pub const fn linked_revision(&self) -> u64 {
        if self.revision == 0 { self.version.scn.bits() } else { self.revision }
    }
}

fn is_zero(revision: &u64) -> bool {
    *revision == 0
}

/// The length of a view or state, and of the differences since the last version that was stored whole. Their number is
/// bounded, and so is the cost of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize_tuple, Deserialize_tuple)]
pub struct StoredSize {
    /// Length in bytes. 0 for the view of a deleted document.
    pub bytes: u32,
    /// Number of splices or patches since the last whole version.
    pub differences: u16,
    /// Their length together, in bytes.
    pub difference_bytes: u32,
}

impl StoredSize {
    /// # Panics
    /// If it is 4 GiB long. Views have at most 1 MiB, and states are not much longer than 16 MiB.
    #[must_use]
    pub fn whole(bytes: usize) -> Self {
        Self { bytes: u32::try_from(bytes).expect("views and states are shorter"), ..Self::default() }
    }

    /// The size after one more difference, which leads to a length of `bytes`. `None` if the new version should be stored
    /// whole instead: there are `most` differences already, or together they would be longer than the new version.
    #[must_use]
    pub fn after(self, difference: usize, bytes: usize, most: u16) -> Option<Self> {
        let difference_bytes = self.difference_bytes as usize + difference;
        let is_short = self.differences < most && difference_bytes <= bytes;
        is_short.then(|| Self {
            differences: self.differences + 1,
            difference_bytes: u32::try_from(difference_bytes).expect("it is not longer than the new version"),
            ..Self::whole(bytes)
        })
    }
}

/// The key of a document's head.
#[must_use]
pub fn key(collection: CollectionId, key: &DocumentKey) -> Bytes {
    prefix(collection, key.as_str())
}

/// The heads of a collection whose keys begin with `prefix`.
#[must_use]
pub fn range(collection: CollectionId, key_prefix: &str) -> KeyRange {
    KeyRange::prefix(prefix(collection, key_prefix))
}

/// The heads of a collection from the key `start` to before `end`. The bounds need not be UTF-8.
pub(crate) fn between(collection: CollectionId, start: &[u8], end: &[u8]) -> KeyRange {
    let key = |bound: &[u8]| Bytes::from([&prefix(collection, "")[..], bound].concat());
    KeyRange::new(key(start)..key(end))
}

/// The heads of all collections.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Head as u8]))
}

/// The heads of all collections with a higher id.
#[must_use]
pub fn after(collection: CollectionId) -> KeyRange {
    let next = CollectionId::new(collection.get().saturating_add(1));
    all().behind(prefix(next, ""), skerry_store::Direction::Forward)
}

fn prefix(collection: CollectionId, key_prefix: &str) -> Bytes {
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + key_prefix.len());
    bytes.push(RowKind::Head as u8);
    bytes.extend(collection.get().to_be_bytes());
    bytes.extend(key_prefix.as_bytes());
    bytes.into()
}

/// Decodes collection and key of a document.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<(CollectionId, DocumentKey), Unreadable> {
    let malformed = || super::malformed("head", key);
    let mut rest = key.strip_prefix(&[RowKind::Head as u8]).ok_or_else(malformed)?;
    let collection = u32::from_be_bytes(super::take(&mut rest).ok_or_else(malformed)?);
    let text = std::str::from_utf8(rest).map_err(|_| malformed())?;
    Ok((CollectionId::new(collection), DocumentKey::new(text).map_err(|_| malformed())?))
}

/// The document's key within the key of its head, whose memory it shares.
pub(crate) fn document_key(key: &Bytes) -> Result<ByteString, Unreadable> {
    let text = key.get(PREFIX_BYTES..).and_then(|rest| key.slice_ref(rest).try_into().ok());
    text.ok_or_else(|| super::malformed("head", key))
}

/// Encodes a head as the older formats do.
#[must_use]
pub fn encode(head: &Head) -> Bytes {
    super::encode(head)
}

/// Encodes a head together with the row of its version.
pub(crate) fn encode_with(head: &Head, inline: Option<&Bytes>) -> Bytes {
    let Head { version, epoch, live, conflicts, stored, state, revision } = *head;
    let (fields, mut buffer) =
        ((PACKED, version, epoch, live, conflicts, stored, state, revision), [0; PACKED_BYTES_MAX]);
    let packed = postcard::to_slice(&fields, &mut buffer).expect("the fields take at most 73 bytes");
    [&*packed, inline.map_or(&[][..], |row| &row[..])].concat().into()
}

/// Decodes a head.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Head, Unreadable> {
    Ok(split(value)?.0)
}

/// Decodes a head. Also returns the row of its version, if the value contains it.
pub(crate) fn decode_with(value: &Bytes) -> Result<(Head, Option<Bytes>), Unreadable> {
    let (head, inline) = split(value)?;
    Ok((head, (!inline.is_empty()).then(|| value.slice_ref(inline))))
}

/// The head, and the row of its version or no bytes.
pub(crate) fn split(value: &[u8]) -> Result<(Head, &[u8]), Unreadable> {
    let Some(packed) = value.strip_prefix(&[PACKED]) else { return Ok((super::decode("head", value)?, &[])) };
    let unreadable = |error| Unreadable { key: "head".to_owned(), reason: format!("{error:?}") };
    let ((version, epoch, live, conflicts, stored, state, revision), rest) =
        postcard::take_from_bytes(packed).map_err(unreadable)?;
    Ok((Head { version, epoch, live, conflicts, stored, state, revision }, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_golden_and_round_trip() {
        let (version, stored, state) = ("1.2.3".parse().unwrap(), StoredSize::whole(6), StoredSize::whole(7));
        let head = Head { version, epoch: Epoch::new(4), live: true, conflicts: 5, stored, state, revision: 8 };
        let row = Bytes::from_static(b"\xff");
        assert_eq!(hex::encode(encode_with(&head, Some(&row))), "0501020304010506000007000008ff");
        assert_eq!(decode_with(&encode_with(&head, Some(&row))).unwrap(), (head, Some(row)));
        assert_eq!(decode_with(&encode_with(&head, None)).unwrap(), (head, None));
        assert_eq!(decode_with(&encode(&head)).unwrap(), (head, None));
        assert!(decode_with(&encode_with(&head, None).slice(..9)).is_err());
    }

    #[test]
    fn keys_are_golden_and_round_trip() {
        let document = DocumentKey::new("tide").unwrap();
        let encoded = key(CollectionId::new(258), &document);
        assert_eq!(hex::encode(&encoded), "100000010274696465");
        assert_eq!(decode_key(&encoded).unwrap(), (CollectionId::new(258), document));
        assert!(decode_key(&encoded[..5]).is_err());
    }
}
