//! A fold is a merge document that was saved whole, so that the next load does not start at its first change. Each node
//! has its own folds, and no answer depends on them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::engine::Version;
use skerry_model::{CollectionId, DocumentKey, VersionId};

use super::{RowKind, Unreadable, version};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fold {
    /// The newest version that it contains.
    pub through: VersionId,
    /// The changes that the document had seen at that version. Empty in the state engine.
    pub seen: Version,
    /// The document, as its engine saves it. In the state engine it is a delta with the whole state.
    pub saved: Bytes,
}

/// The key of a document's fold.
#[must_use]
pub fn key(collection: CollectionId, key: &DocumentKey) -> Bytes {
    version::suffixed(RowKind::Fold, collection, key, version::ANY_EPOCH, VersionId::ZERO)
}

/// Whether a row is a fold.
#[must_use]
pub fn is_fold(key: &[u8]) -> bool {
    key.first() == Some(&(RowKind::Fold as u8))
}

#[must_use]
pub fn encode(fold: &Fold) -> Bytes {
    super::encode(fold)
}

/// Decodes a fold.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Fold, Unreadable> {
    super::decode("fold", value)
}
