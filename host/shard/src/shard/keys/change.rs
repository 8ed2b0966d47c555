//! The changes of a merge document's versions, newest first. A node loads the document from them, and sends them to
//! edges.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::patch::Patch;
use skerry_model::engine::Delta;
use skerry_model::{CollectionId, DocumentKey, Epoch, VersionId};
use skerry_store::KeyRange;

use super::{RowKind, Unreadable, version};

/// What a version changed in its merge document. Encoded as a list of deltas, or as the bytes of a patch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum StoredChanges {
    /// The deltas, in the order in which they were merged. In the state engine there is one, with the whole state.
    Deltas(Vec<Delta>),
    /// The difference to the whole state of the version before. Only in the state engine.
    Patch(Patch),
}

impl StoredChanges {
    /// How many bytes of changes are stored here.
    #[must_use]
    pub fn carried_bytes(&self) -> usize {
        match self {
            Self::Deltas(deltas) => deltas.iter().map(|delta| delta.0.len()).sum(),
            Self::Patch(patch) => patch.bytes(),
        }
    }

    /// The deltas. An empty list for a patch.
    #[must_use]
    pub fn into_deltas(self) -> Vec<Delta> {
        match self {
            Self::Deltas(deltas) => deltas,
            Self::Patch(_) => Vec::new(),
        }
    }
}

/// The key of a version's changes.
#[must_use]
pub fn key(collection: CollectionId, key: &DocumentKey, epoch: Epoch, version: VersionId) -> Bytes {
    version::suffixed(RowKind::Change, collection, key, epoch, version)
}

/// The keys of the changes after version `after`, up to and including `newest`.
#[must_use]
pub fn between(
    collection: CollectionId,
    key: &DocumentKey,
    epoch: Epoch,
    after: VersionId,
    newest: VersionId,
) -> KeyRange {
    let start = version::suffixed(RowKind::Change, collection, key, epoch, newest);
    let end = version::suffixed(RowKind::Change, collection, key, epoch, after);
    KeyRange::new(start..end)
}

/// The keys of a document's changes in all epochs.
#[must_use]
pub fn of_all_epochs(collection: CollectionId, key: &DocumentKey) -> KeyRange {
    KeyRange::prefix(version::unsuffixed(RowKind::Change, collection, key))
}

#[must_use]
pub fn encode(changes: &StoredChanges) -> Bytes {
    super::encode(changes)
}

/// Decodes the changes of one version.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<StoredChanges, Unreadable> {
    super::decode("change", value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deltas_and_patches_keep_their_encoding() {
        let delta = |byte| Delta(Bytes::from(vec![byte; 3]));
        let deltas = StoredChanges::Deltas(vec![delta(1), delta(2)]);
        let patch = StoredChanges::Patch(Patch::between(b"old", b"new"));
        for changes in [deltas.clone(), StoredChanges::Deltas(Vec::new()), patch] {
            assert_eq!(decode(&encode(&changes)).unwrap(), changes);
        }
        assert_eq!(hex::encode(encode(&deltas)), "04824301010143020202");
    }
}
