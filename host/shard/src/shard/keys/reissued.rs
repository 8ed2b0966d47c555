//! The [originals](skerry_model::engine::reissue) that must not count again if a link brings them. Their rows lie behind the
//! changes of their document, and are deleted with it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::engine::Version;
use skerry_model::engine::reissue::Duplicate;
use skerry_model::{CollectionId, DocumentKey, Epoch, Scn, VersionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::change;
use crate::shard::DocumentId;
use crate::shard::read::Error;

/// Originals whose reissues this cluster cannot recognize. If one arrives, its document is listed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Reissued {
    /// Each as a version that a document includes exactly if it has the original.
    pub changes: Vec<Version>,
}

/// The originals of the reissues in one push. If one arrives, it is cancelled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Originals {
    /// The version of the document before the push.
    pub after: VersionId,
    pub duplicates: Vec<Duplicate>,
}

#[must_use]
pub fn key(collection: CollectionId, key: &DocumentKey) -> Bytes {
    change::key(collection, key, Epoch::new(u32::MAX), VersionId::ZERO)
}

#[must_use]
pub fn originals_key(collection: CollectionId, key: &DocumentKey, after: VersionId) -> Bytes {
    change::key(collection, key, Epoch::new(u32::MAX - 1), after)
}

/// # Errors
/// When a row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, (collection, document): &DocumentId) -> Result<Reissued, Error> {
    let row = rows.get(&key(*collection, document))?;
    Ok(row.map(|row| super::decode("reissued changes", &row)).transpose()?.unwrap_or_default())
}

/// # Errors
/// When a row cannot be read, or decoded.
pub fn originals(rows: &dyn OrderedStore, (collection, document): &DocumentId) -> Result<Vec<Originals>, Error> {
    let [newest, oldest] = [VersionId::last_of(Scn::from_bits(u64::MAX)), VersionId::ZERO]
        .map(|after| originals_key(*collection, document, after));
    let pushes = rows.scan(&KeyRange::new(newest..=oldest), Limit::rows(usize::MAX), Direction::Forward)?;
    pushes.iter().map(|(_, row)| Ok(super::decode("originals", row)?)).collect()
}
