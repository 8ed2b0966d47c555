//! Landmarks identify the history of a shard, also after its log is purged. The first entry and the first record of each term
//! leave one. A record has the time of its leader, so it tells apart two leaders that were elected in the same term.
//!
//! Invariant: replicas that have applied the same entries have the same landmarks. They are never deleted.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_store::{KeyRange, OrderedStore};

use super::{RowKind, Unreadable};
use crate::shard::raft::LogId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Landmark {
    /// BLAKE3 over the previous landmark, and the id and record of this entry.
    #[serde(with = "serde_bytes")]
    chain: [u8; 32],
    is_record: bool,
}

impl Landmark {
    /// The landmark of the entry `at`, if it leaves one. `previous` is the entry before it, and `last` the latest landmark.
    #[must_use]
    pub fn of(at: LogId, record: Option<&[u8]>, previous: Option<LogId>, last: Option<Self>) -> Option<Self> {
        let begins_term = previous.is_none_or(|previous| previous.leader_id != at.leader_id);
        let is_first_record = record.is_some() && last.is_some_and(|last| !last.is_record);
        (begins_term || is_first_record).then(|| {
            let mut hasher = blake3::Hasher::new();
            hasher.update(&last.map_or([0; 32], |last| last.chain));
            hasher.update(&at.leader_id.term.to_le_bytes()).update(&at.index.to_le_bytes());
            hasher.update(record.unwrap_or_default());
            Self { chain: *hasher.finalize().as_bytes(), is_record: record.is_some() }
        })
    }
}

#[must_use]
pub fn key(index: u64) -> Bytes {
    [&[RowKind::Landmark as u8][..], &index.to_be_bytes()].concat().into()
}

/// Reads the latest landmark up to a log index.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn up_to<E>(rows: &(impl OrderedStore + ?Sized), index: u64) -> Result<Option<Landmark>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let row = rows.last(&KeyRange::new(key(0)..key(index.saturating_add(1))))?;
    Ok(row.map(|(_, value)| super::decode("landmark", &value)).transpose()?)
}
