//! The lineage of each epoch of a shared document. The row lies behind the changes of its epoch, so it is deleted with the
//! document.

use bytes::Bytes;
use skerry_model::engine::lineage::Lineage;
use skerry_model::{CollectionId, DocumentKey, Epoch, VersionId};
use skerry_store::OrderedStore;

use crate::shard::read::Error;

#[must_use]
pub fn key(collection: CollectionId, key: &DocumentKey, epoch: Epoch) -> Bytes {
    super::change::key(collection, key, epoch, VersionId::ZERO)
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    document: &DocumentKey,
    epoch: Epoch,
) -> Result<Lineage, Error> {
    let row = if epoch == Epoch::default() { None } else { rows.get(&key(collection, document, epoch))? };
    Ok(row.map(|row| super::decode("lineage", &row)).transpose()?.unwrap_or_default())
}
