//! The decisions of a coordinator: which attempts have committed. They are in the order of their deadlines.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::{Scn, ShardId};
use skerry_store::{KeyRange, OrderedStore};

use super::{RowKind, Unreadable};
use crate::shard::transaction::{Answer, Attempt};

#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct Decision {
    pub attempt: Attempt,
    /// The SCN of each other participant's intents. Only these intents are installed.
    pub intents: Vec<(ShardId, Scn)>,
    /// It has the SCN of the commit.
    pub answer: Answer,
}

#[must_use]
pub fn key(attempt: &Attempt) -> Bytes {
    super::timed_key(RowKind::Decision, attempt.deadline, attempt.id)
}

/// The decisions whose deadlines are at least `from` and below `before`.
#[must_use]
pub fn between(from: Scn, before: Scn) -> KeyRange {
    super::timed_keys(RowKind::Decision, from, before)
}

#[must_use]
pub fn encode(decision: &Decision) -> Bytes {
    super::encode(decision)
}

/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Decision, Unreadable> {
    super::decode("decision", value)
}

/// Reads the decision on an attempt. `None` if the attempt has not committed, or if its decision is deleted.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn read<E>(rows: &(impl OrderedStore + ?Sized), attempt: &Attempt) -> Result<Option<Decision>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(rows.get(&key(attempt))?.map(|row| decode(&row)).transpose()?)
}
