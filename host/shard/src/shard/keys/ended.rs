//! The epochs that have ended, in their order. Nobody needs their changes any more, but one record cannot delete all of
//! them.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::{CollectionId, DocumentKey, Epoch, VersionId};
use skerry_store::KeyRange;

use super::{RowKind, Unreadable, feed};

/// An epoch that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct Ended {
    pub collection: CollectionId,
    pub key: DocumentKey,
    pub epoch: Epoch,
}

/// The key of the epoch that ended with this version.
#[must_use]
pub fn key(version: VersionId) -> Bytes {
    feed::versioned(RowKind::Ended, version)
}

/// All ended epochs.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Ended as u8]))
}

/// Decodes the version in a key.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<VersionId, Unreadable> {
    feed::version_in(RowKind::Ended, key)
}

#[must_use]
pub fn encode(ended: &Ended) -> Bytes {
    super::encode(ended)
}

/// Decodes an ended epoch.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Ended, Unreadable> {
    super::decode("ended epoch", value)
}
