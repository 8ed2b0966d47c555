//! The rows of erasures:
//!
//! ```text
//! version        ->  the document, and what was erased of it; kept for good
//! document       ->  its floor: no earlier version may be shown
//! node, version  ->  since when its files have no trace of the erasures up to there
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::{CollectionId, DocumentKey, Epoch, NodeId, Scn, Timeline, VersionId};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::{RowKind, feed, version};
use crate::shard::read::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErasureScope {
    /// The document is in [`Epoch::ERASED`].
    Document,
    /// Only its earlier versions.
    History,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    pub collection: CollectionId,
    pub key: DocumentKey,
    pub scope: ErasureScope,
    /// The first version that may be shown.
    pub version: VersionId,
    /// Of an erased document: the last epoch that had content.
    pub epoch: Epoch,
    /// The time of the request, in milliseconds since 1970. A restore repeats an erasure under the SCN of the restored moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_ms: Option<i64>,
}

impl Erasure {
    /// In milliseconds since 1970.
    #[must_use]
    pub fn time_ms(&self) -> i64 {
        self.requested_ms.unwrap_or(self.version.scn.time_ms())
    }
}

fn key(version: VersionId) -> Bytes {
    feed::versioned(RowKind::Erasure, version)
}

pub(crate) fn floor_key(collection: CollectionId, key: &DocumentKey) -> Bytes {
    version::unsuffixed(RowKind::ErasureFloor, collection, key).into()
}

/// A restore writes old rows into new files, so the scrubs of other timelines do not count.
fn scrub_key((node, timeline): (NodeId, Timeline), erasure: &[u8]) -> Bytes {
    [&[RowKind::Scrubbed as u8][..], &node.get().to_be_bytes(), timeline.as_bytes(), erasure].concat().into()
}

pub(crate) fn write(batch: &mut Batch, erasure: &Erasure) {
    let row = super::encode(erasure);
    batch.put(floor_key(erasure.collection, &erasure.key), row.clone());
    batch.put(key(erasure.version), row);
}

/// The last erasure of a document.
pub fn of(rows: &dyn OrderedStore, collection: CollectionId, key: &DocumentKey) -> Result<Option<Erasure>, Error> {
    Ok(rows.get(&floor_key(collection, key))?.map(|row| super::decode("erasure", &row)).transpose()?)
}

/// Whether a document was erased whole, also in a collection that is deleted.
pub fn is_erased(rows: &dyn OrderedStore, collection: CollectionId, key: &DocumentKey) -> Result<bool, Error> {
    Ok(of(rows, collection, key)?.is_some_and(|last| last.scope == ErasureScope::Document))
}

/// The first version of a document that may be shown.
pub fn floor(rows: &dyn OrderedStore, collection: CollectionId, key: &DocumentKey) -> Result<VersionId, Error> {
    Ok(of(rows, collection, key)?.map_or(VersionId::ZERO, |erasure| erasure.version))
}

/// At most `most` erasures after one version and up to another, from the side that `direction` begins with.
pub fn between(
    rows: &dyn OrderedStore,
    (after, up_to): (VersionId, VersionId),
    most: usize,
    direction: Direction,
) -> Result<Vec<Erasure>, Error> {
    let range = KeyRange::new(..=key(up_to)).behind(key(after), Direction::Forward);
    rows.scan(&range, Limit::rows(most), direction)?.iter().map(|(_, row)| Ok(super::decode("erasure", row)?)).collect()
}

/// The version of the last erasure up to this one. Zero if there is none.
pub fn last(rows: &dyn OrderedStore, up_to: VersionId) -> Result<VersionId, Error> {
    Ok(between(rows, (VersionId::ZERO, up_to), 1, Direction::Backward)?.pop().map_or(VersionId::ZERO, |it| it.version))
}

pub(crate) fn write_scrub(batch: &mut Batch, by: (NodeId, Timeline), up_to: VersionId, scn: Scn) {
    batch.put(scrub_key(by, &key(up_to)), super::encode(&scn));
}

/// When a node first said that its files have no trace of an erasure.
pub fn first_scrub(rows: &dyn OrderedStore, by: (NodeId, Timeline), erasure: VersionId) -> Result<Option<Scn>, Error> {
    let range = KeyRange::prefix(scrub_key(by, &[])).starting_at(scrub_key(by, &key(erasure)));
    Ok(rows
        .scan(&range, Limit::rows(1), Direction::Forward)?
        .pop()
        .map(|(_, row)| super::decode("scrub", &row))
        .transpose()?)
}
