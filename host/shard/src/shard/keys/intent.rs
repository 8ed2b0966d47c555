//! The intents of a transaction: new versions that are logged but not visible yet. One row for each attempt, the oldest
//! first.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::Ordinal;
use skerry_store::KeyRange;

use super::{RowKind, Unreadable};
use crate::shard::transaction::{Attempt, IntentId, Part};

#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct StoredIntents {
    pub attempt: Attempt,
    /// The place of the first version in the record that left the intents. The versions keep their places when they are
    /// installed, so their ETags are known at the commit.
    pub first: Ordinal,
    pub part: Part,
}

#[must_use]
pub fn key(id: IntentId) -> Bytes {
    super::timed_key(RowKind::Intent, id.scn, id.attempt)
}

#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Intent as u8]))
}

/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<IntentId, Unreadable> {
    super::decode_timed_key(RowKind::Intent, key).map(|(scn, attempt)| IntentId { scn, attempt })
}

#[must_use]
pub fn encode(intents: &StoredIntents) -> Bytes {
    super::encode(intents)
}

/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<StoredIntents, Unreadable> {
    super::decode("intents", value)
}
