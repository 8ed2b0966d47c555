//! The rows of secondary indexes:
//!
//! ```text
//! index id, entry  ->  nothing
//! collection       ->  the states of its indexes in this shard
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::{CollectionId, DocumentKey};
use skerry_store::{Batch, KeyRange, OrderedStore};

use super::{RowKind, Unreadable};
use crate::shard::catalog::indexes::IndexId;
use crate::shard::read;

/// The length of a key before its entry.
pub(crate) const PREFIX_BYTES: usize = 5;

pub type IndexStates = BTreeMap<IndexId, StoredIndex>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct StoredIndex {
    pub phase: IndexPhase,
    /// The number of documents that the backfill has passed.
    pub backfilled: u64,
    /// The number of overflow entries.
    pub overflow: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexPhase {
    /// Only the documents up to this key have entries.
    Building(Option<DocumentKey>),
    Ready,
    /// The rows up to this one are deleted.
    Dropping(Option<Bytes>),
}

#[must_use]
pub fn entry_key(id: IndexId, entry: &[u8]) -> Bytes {
    [&[RowKind::IndexEntry as u8][..], &id.0.to_be_bytes(), entry].concat().into()
}

/// The entries of all indexes.
#[must_use]
pub fn all_entries() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::IndexEntry as u8]))
}

pub(crate) fn all_states() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::IndexStates as u8]))
}

fn states_key(collection: CollectionId) -> Bytes {
    [&[RowKind::IndexStates as u8][..], &collection.get().to_be_bytes()].concat().into()
}

pub(crate) fn decode_states(key: &[u8], row: &[u8]) -> Result<(CollectionId, IndexStates), Unreadable> {
    let id = key.last_chunk().ok_or_else(|| super::malformed("index states", key))?;
    Ok((CollectionId::new(u32::from_be_bytes(*id)), super::decode("index states", row)?))
}

pub fn states(rows: &dyn OrderedStore, collection: CollectionId) -> Result<IndexStates, read::Error> {
    let row = rows.get(&states_key(collection))?;
    Ok(row.map(|row| super::decode("index states", &row)).transpose()?.unwrap_or_default())
}

pub(crate) fn write_states(batch: &mut Batch, collection: CollectionId, states: &IndexStates) {
    batch.push(states_key(collection), (!states.is_empty()).then(|| super::encode(states)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_golden_and_round_trip() {
        assert_eq!(hex::encode(entry_key(IndexId(258), b"\xff")), "6100000102ff");
        let (collection, mut batch) = (CollectionId::new(7), Batch::new());
        let states = [(IndexId(1), StoredIndex { phase: IndexPhase::Ready, backfilled: 2, overflow: 3 })].into();
        write_states(&mut batch, collection, &states);
        let (key, row) = batch.rows().next().unwrap();
        assert_eq!([hex::encode(key), hex::encode(row.unwrap())], ["6000000007", "04a101836552656164790203"]);
        assert_eq!(decode_states(key, row.unwrap()).unwrap(), (collection, states));
    }
}
