//! How far a shard has taken the changes of a replica that arrived as reapplied ones, from a copy of its folder. Each
//! such replica has one row, for its latest incarnations.

use bytes::Bytes;
use skerry_channel::push::reapplied::Reapplied;
use skerry_model::Origin;
use skerry_store::KeyRange;

use super::{RowKind, Unreadable};

#[must_use]
pub fn key(replica: &Origin) -> Bytes {
    [&[RowKind::Reapplied as u8], replica.as_str().as_bytes()].concat().into()
}

/// The rows of all replicas.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Reapplied as u8]))
}

#[must_use]
pub fn encode(runs: &[Reapplied]) -> Bytes {
    super::encode(&runs)
}

/// Decodes the row of a replica.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Vec<Reapplied>, Unreadable> {
    super::decode("reapplied", value)
}
