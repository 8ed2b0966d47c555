//! The versions of a document, newest first. The newest one may be in the [head](super::head) row instead.

use bytes::Bytes;
use ciborium_ll::{Decoder, Header, simple};
use serde::{Deserialize, Serialize, Serializer};
use serde_tuple::Deserialize_tuple;
use skerry_channel::user::User;
use skerry_model::document::Splice;
use skerry_model::engine::Version as Seen;
use skerry_model::policy::ConflictCount;
use skerry_model::{CollectionId, DocumentKey, Epoch, Ordinal, Origin, PluginDigest, Scn, VersionId};
use skerry_store::{KeyRange, value};

use super::{RowKind, Unreadable, compact};
use crate::shard::ancestry::Ancestry;
use crate::shard::claims::Claims;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize_tuple)]
pub struct Version {
    /// The version before it, or `None` for the first.
    #[serde(with = "compact::optional")]
    pub previous: Option<VersionId>,
    /// The writer.
    pub origin: Origin,
    /// The effective time of the write, in milliseconds since 1970.
    pub time_ms: i64,
    pub body: StoredView,
    /// The plugin version that computed the view.
    pub plugin: Option<PluginDigest>,
    /// The number of open conflicts.
    pub conflicts: u32,
    /// Why the plugin did not decide the conflicts although it should have.
    pub fallback: Option<String>,
    /// The version as the merge engine encodes it. Empty in the state engine, `None` for a strict document.
    pub seen: Option<Seen>,
    /// The epoch of `seen`. Early versions lack it.
    #[serde(default)]
    pub epoch: Epoch,
    /// The user who wrote it. Since format 14.
    #[serde(default)]
    pub user: Option<User>,
    /// Since format 15.
    #[serde(default)]
    pub ancestry: Ancestry,
    /// Since format 15.
    #[serde(default)]
    pub claims: Claims,
}

impl Version {
    #[doc(hidden)]
    #[must_use]
    pub fn conflict_count(&self) -> ConflictCount {
        ConflictCount(self.conflicts | self.ancestry.marks().unwrap_or(0))
    }
}

/// Leaves out the unused fields at the end, so that the rows of older formats keep their bytes.
impl Serialize for Version {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { previous, origin, time_ms, body, plugin, conflicts, fallback, seen, epoch, user, ancestry, claims } =
            self;
        let previous = previous.map(compact::numbers);
        if !claims.is_empty() {
            (previous, origin, time_ms, body, plugin, conflicts, fallback, seen, epoch, user, ancestry, claims)
                .serialize(serializer)
        } else if !ancestry.is_empty() {
            (previous, origin, time_ms, body, plugin, conflicts, fallback, seen, epoch, user, ancestry)
                .serialize(serializer)
        } else if user.is_some() {
            (previous, origin, time_ms, body, plugin, conflicts, fallback, seen, epoch, user).serialize(serializer)
        } else {
            (previous, origin, time_ms, body, plugin, conflicts, fallback, seen, epoch).serialize(serializer)
        }
    }
}

/// A view in its stored form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredView {
    /// The whole canonical JSON.
    Whole(Bytes),
    /// The difference to the view of the version before.
    Splice(Splice),
    /// The document is deleted.
    Deleted,
}

impl StoredView {
    /// How many bytes of the view are stored here.
    #[must_use]
    pub fn carried_bytes(&self) -> usize {
        match self {
            Self::Whole(bytes) => bytes.len(),
            Self::Splice(splice) => splice.inserted.len(),
            Self::Deleted => 0,
        }
    }
}

/// Stands in the keys of rows that all epochs of a document have in common.
pub(super) const ANY_EPOCH: Epoch = Epoch::new(0);

/// The key of a version.
#[must_use]
pub fn key(collection: CollectionId, key: &DocumentKey, version: VersionId) -> Bytes {
    suffixed(RowKind::Version, collection, key, ANY_EPOCH, version)
}

/// The keys of a document's versions from `newest` to the oldest.
#[must_use]
pub fn from(collection: CollectionId, key: &DocumentKey, newest: VersionId) -> KeyRange {
    let start = suffixed(RowKind::Version, collection, key, ANY_EPOCH, newest);
    let end = suffixed(RowKind::Version, collection, key, ANY_EPOCH, VersionId::ZERO);
    KeyRange::new(start..=end)
}

/// A key that ends with a version. Newer versions have lower keys.
pub(super) fn suffixed(
    kind: RowKind,
    collection: CollectionId,
    key: &DocumentKey,
    epoch: Epoch,
    version: VersionId,
) -> Bytes {
    let mut bytes = unsuffixed(kind, collection, key);
    bytes.extend(epoch.get().to_be_bytes());
    bytes.extend((!version.scn.bits()).to_be_bytes());
    bytes.extend((!version.ordinal.index).to_be_bytes());
    bytes.extend((!version.ordinal.position).to_be_bytes());
    bytes.into()
}

/// The part of such a key that names the document.
pub(super) fn unsuffixed(kind: RowKind, collection: CollectionId, key: &DocumentKey) -> Vec<u8> {
    let key = key.as_str().as_bytes();
    let length = u16::try_from(key.len()).expect("a key has at most 512 bytes");
    let mut bytes = Vec::with_capacity(31 + key.len());
    bytes.push(kind as u8);
    bytes.extend(collection.get().to_be_bytes());
    bytes.extend(length.to_be_bytes());
    bytes.extend(key);
    bytes
}

/// Decodes the version at the end of such a key.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<VersionId, Unreadable> {
    let at = key.len().checked_sub(20).ok_or_else(|| super::malformed("version", key))?;
    let mut rest = &key[at..];
    let mut next = || super::take::<8>(&mut rest).map(u64::from_be_bytes);
    let (Some(scn), Some(index)) = (next(), next()) else { return Err(super::malformed("version", key)) };
    let position =
        super::take::<4>(&mut rest).map(u32::from_be_bytes).ok_or_else(|| super::malformed("version", key))?;
    Ok(VersionId { scn: Scn::from_bits(!scn), ordinal: Ordinal { index: !index, position: !position } })
}

#[must_use]
pub fn encode(version: &Version) -> Bytes {
    value::encode(super::FORMAT, version, super::ROW_BYTES + version.body.carried_bytes())
}

/// Fills in [`Version::previous`] in a row that was encoded without it.
pub(crate) fn with_previous(row: &[u8], previous: VersionId) -> Bytes {
    // The format, the length of the array, and `null`.
    let (start, rest) = (&row[..2], &row[3..]);
    [start, &super::encode(&compact::numbers(previous))[1..], rest].concat().into()
}

/// Decodes a version.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Version, Unreadable> {
    super::decode("version", value)
}

/// Decodes only [`Version::body`] and [`Version::plugin`]. A whole view is not copied.
pub(crate) fn decode_body(value: &Bytes) -> Result<(StoredView, Option<PluginDigest>), Unreadable> {
    match whole_view(value) {
        Some((view, plugin)) => Ok((StoredView::Whole(value.slice_ref(view)), plugin)),
        None => decode(value).map(|version| (version.body, version.plugin)),
    }
}

/// Finds the first byte string of a row, if it is a whole view, and the plugin behind it.
pub(crate) fn whole_view(value: &[u8]) -> Option<(&[u8], Option<PluginDigest>)> {
    let mut rest = value.strip_prefix(&[super::FORMAT])?;
    let mut name = None;
    let view = loop {
        match Decoder::from(&mut rest).pull().ok()? {
            Header::Text(length) => name = Some(rest.split_off(..length?)?),
            Header::Bytes(length) if name? == b"Whole" => break rest.split_off(..length?)?,
            Header::Bytes(_) => return None,
            _ => name = None,
        }
    };
    match Decoder::from(&mut rest).pull().ok()? {
        Header::Simple(simple::NULL) => Some((view, None)),
        Header::Bytes(length) => Some((view, Some(PluginDigest::from_bytes(rest.get(..length?)?.try_into().ok()?)))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(scn: u64, index: u64, position: u32) -> VersionId {
        VersionId { scn: Scn::from_bits(scn), ordinal: Ordinal { index, position } }
    }

    #[test]
    fn a_body_is_decoded_alone() {
        let whole = StoredView::Whole(Bytes::from_static(b"{}"));
        let splice = StoredView::Splice(Splice::between(&Bytes::from_static(b"ab"), &Bytes::from_static(b"ac")));
        for body in [whole.clone(), splice, StoredView::Deleted] {
            for plugin in [None, Some(PluginDigest::of(b""))] {
                let row = encode(&Version {
                    previous: Some(version(u64::MAX, 300, 0)),
                    origin: Origin::core(),
                    time_ms: -1,
                    body: body.clone(),
                    plugin,
                    conflicts: 0,
                    fallback: Some("Whole".to_owned()),
                    seen: Some(Seen::default()),
                    epoch: Epoch::new(0),
                    user: None,
                    ancestry: Default::default(),
                    claims: Default::default(),
                });
                assert_eq!(whole_view(&row).is_some(), body == whole);
                assert_eq!(decode_body(&row).unwrap(), (body.clone(), plugin));
            }
        }
    }

    #[test]
    fn newer_versions_come_first() {
        let document = DocumentKey::new("tide").unwrap();
        let encoded = |v| key(CollectionId::new(1), &document, v);
        let newest_first = [version(9, 9, 1), version(9, 9, 0), version(9, 4, 7), version(2, 9, 0)];
        assert!(newest_first.map(encoded).is_sorted());
        assert_eq!(decode_key(&encoded(version(9, 4, 7))).unwrap(), version(9, 4, 7));
        assert_eq!(
            hex::encode(encoded(version(1, 2, 3))),
            "11000000010004746964650000\
0000fffffffffffffffefffffffffffffffdfffffffc"
                .replace('\n', "")
        );
    }
}
