//! Changes that their edges write again, because this cluster lacked them while a linked cluster was away. If that cluster
//! brings the originals after all, these are cancelled. The row lies behind the changes of its document, and is deleted with it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::engine::Version;
use skerry_model::{ClusterId, CollectionId, DocumentKey, Epoch, VersionId};
use skerry_store::OrderedStore;

use crate::shard::read::Error;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Reissued {
    /// Each as a version that a document includes exactly if it has the original, in the order of their writing.
    pub changes: Vec<Version>,
    /// The clusters that were away so briefly that their edges still had all changes of that time.
    pub complete: Vec<ClusterId>,
}

#[must_use]
pub fn key(collection: CollectionId, key: &DocumentKey) -> Bytes {
    super::change::key(collection, key, Epoch::new(u32::MAX), VersionId::ZERO)
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, collection: CollectionId, document: &DocumentKey) -> Result<Reissued, Error> {
    Ok(rows
        .get(&key(collection, document))?
        .map(|row| super::decode("reissued changes", &row))
        .transpose()?
        .unwrap_or_default())
}
