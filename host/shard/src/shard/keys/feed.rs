//! The change feed of a shard: which document changed at which version, in the order of the versions. An entry has no
//! content, since the version's own row contains it.

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::{CollectionId, DocumentKey, Epoch, Ordinal, Scn, Timeline, VersionId};
use skerry_store::{KeyRange, OrderedStore};

use super::{RowKind, Unreadable, compact};

/// The document that changed.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize_tuple)]
pub struct Entry {
    pub collection: CollectionId,
    pub key: DocumentKey,
    /// The epoch of the document before this version.
    pub epoch: Epoch,
    /// The version before; `None` for the first one.
    #[serde(with = "compact::optional")]
    pub previous: Option<VersionId>,
    /// How many versions are not needed any more by readers who see this one: `previous` and those before it. 0 if this
    /// one is stored as a difference to them.
    pub replaced: u16,
    /// How many changes are not needed any more: those of `previous` and before it. 0 if the document is still loaded from
    /// them. Early rows lack it.
    #[serde(default)]
    pub replaced_changes: u16,
    /// Set if all changes of the version came from a linked cluster.
    #[serde(default)]
    pub received: Option<Received>,
    /// In a linked cluster since format 15. Since format 17 also for each transaction over several shards.
    #[serde(default)]
    pub tie: Option<Tie>,
}

/// Why a version must not appear alone in a linked cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tie {
    /// It belongs to a transaction, whose versions have the same SCN in all shards.
    #[serde(rename = "t")]
    Transaction,
    /// It belongs to a backlog that has arrived in pieces, which may divide transactions.
    #[serde(rename = "p")]
    Piece,
}

/// Leaves out the unused fields at the end, so that the rows of older formats keep their bytes.
impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { collection, key, epoch, previous, replaced, replaced_changes, received, tie } = self;
        let previous = previous.map(compact::numbers);
        if tie.is_some() {
            (collection, key, epoch, previous, replaced, replaced_changes, received, tie).serialize(serializer)
        } else if received.is_some() {
            (collection, key, epoch, previous, replaced, replaced_changes, received).serialize(serializer)
        } else {
            (collection, key, epoch, previous, replaced, replaced_changes).serialize(serializer)
        }
    }
}

/// Where the changes of a version came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct Received {
    /// The timeline of the linked cluster. After a restore it has another one, and gets these changes back.
    pub from: Timeline,
    /// Whether the document is now the same as it was there.
    pub is_copy: bool,
}

/// The key of a version's entry.
#[must_use]
pub fn key(version: VersionId) -> Bytes {
    versioned(RowKind::Feed, version)
}

/// A key that consists of a kind and a version. Later versions have higher keys.
pub(super) fn versioned(kind: RowKind, version: VersionId) -> Bytes {
    let mut bytes = Vec::with_capacity(21);
    bytes.push(kind as u8);
    bytes.extend(version.scn.bits().to_be_bytes());
    bytes.extend(version.ordinal.index.to_be_bytes());
    bytes.extend(version.ordinal.position.to_be_bytes());
    bytes.into()
}

/// The entries after a version.
#[must_use]
pub fn after(version: VersionId) -> KeyRange {
    let kind = Bytes::from_static(&[RowKind::Feed as u8]);
    KeyRange::prefix(kind).behind(key(version), skerry_store::Direction::Forward)
}

/// The version of the first entry after this one.
#[doc(hidden)]
pub fn first_after(
    rows: &dyn OrderedStore,
    version: VersionId,
) -> Result<Option<VersionId>, crate::shard::read::Error> {
    let first = rows.scan(&after(version), skerry_store::Limit::rows(1), skerry_store::Direction::Forward)?;
    Ok(first.first().map(|(key, _)| decode_key(key)).transpose()?)
}

/// All entries.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Feed as u8]))
}

/// The key of the SCN up to which entries were deleted.
#[must_use]
pub const fn floor_key() -> Bytes {
    Bytes::from_static(&[RowKind::FeedFloor as u8])
}

#[must_use]
pub fn encode_floor(floor: Scn) -> Bytes {
    super::encode(&floor)
}

/// Reads the SCN up to which entries were deleted. Zero if none were.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn floor<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<Scn, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(rows.get(&floor_key())?.map(|row| super::decode("feed floor", &row)).transpose()?.unwrap_or(Scn::ZERO))
}

/// Decodes the version in an entry's key.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<VersionId, Unreadable> {
    version_in(RowKind::Feed, key)
}

pub(super) fn version_in(kind: RowKind, key: &[u8]) -> Result<VersionId, Unreadable> {
    let malformed = || super::malformed("feed", key);
    let mut rest = key.strip_prefix(&[kind as u8]).ok_or_else(malformed)?;
    let scn = u64::from_be_bytes(super::take(&mut rest).ok_or_else(malformed)?);
    let index = u64::from_be_bytes(super::take(&mut rest).ok_or_else(malformed)?);
    let position = u32::from_be_bytes(super::take(&mut rest).ok_or_else(malformed)?);
    Ok(VersionId { scn: Scn::from_bits(scn), ordinal: Ordinal { index, position } })
}

#[must_use]
pub fn encode(entry: &Entry) -> Bytes {
    super::encode(entry)
}

/// Decodes an entry.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Entry, Unreadable> {
    super::decode("feed", value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_golden_and_round_trip() {
        let version = VersionId { scn: Scn::from_bits(0x0102), ordinal: Ordinal { index: 3, position: 4 } };
        assert_eq!(hex::encode(key(version)), "200000000000000102000000000000000300000004");
        assert_eq!(decode_key(&key(version)).unwrap(), version);
        assert!(decode_key(b"\x20short").is_err());
    }
}
