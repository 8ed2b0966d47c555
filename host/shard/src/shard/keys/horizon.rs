//! The horizon of a shard: the SCN from which on every version can be read.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::Scn;
use skerry_store::OrderedStore;

use super::{RowKind, Unreadable};

/// Which old versions are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize_tuple, Deserialize_tuple)]
pub struct Horizon {
    /// New reads may see the documents as they were at this SCN and later. It only rises.
    pub readable: Scn,
    /// Versions that were replaced up to this SCN are deleted. It is lower than `readable`, so that a reader who began
    /// in time can finish.
    pub deleted: Scn,
}

#[must_use]
pub const fn key() -> Bytes {
    Bytes::from_static(&[RowKind::Horizon as u8])
}

#[must_use]
pub fn encode(horizon: &Horizon) -> Bytes {
    super::encode(horizon)
}

/// Reads the horizon. Both SCNs are zero as long as no version was deleted.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn read<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<Horizon, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(rows.get(&key())?.map(|row| super::decode("horizon", &row)).transpose()?.unwrap_or_default())
}
