//! The header row says how far a shard has applied its log. It is written in the same batch as the rows of the applied
//! records, so that they always agree.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::{CatalogVersion, ClusterId, Scn, Timeline};
use skerry_store::OrderedStore;

use super::{RowKind, Unreadable};
use crate::shard::effects::EffectHash;
use crate::shard::raft::{LogId, StoredMembership};

/// How far a shard has applied its log.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Header {
    /// The last log entry that was applied.
    pub applied: Option<LogId>,
    /// The last SCN that a record got. No later record gets this one or a lower one.
    pub scn: Scn,
    /// The catalog version that this shard has reached.
    pub catalog: CatalogVersion,
    /// The cluster and its timeline, from the last record that began a timeline.
    pub cluster: Option<(ClusterId, Timeline)>,
    /// The hash over all changes that were applied.
    pub effects: EffectHash,
}

#[must_use]
pub const fn key() -> Bytes {
    Bytes::from_static(&[RowKind::Header as u8])
}

/// The key of the header that came with a snapshot, if these rows began as one. Later records were applied from this
/// node's own log. The row belongs to this node only.
#[must_use]
pub const fn received_key() -> Bytes {
    Bytes::from_static(&[RowKind::Received as u8])
}

/// The key of the group's membership. It has its own row because it seldom changes.
#[must_use]
pub const fn membership_key() -> Bytes {
    Bytes::from_static(&[RowKind::Membership as u8])
}

#[must_use]
pub fn encode_membership(membership: &StoredMembership) -> Bytes {
    super::encode(membership)
}

/// Decodes a membership.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_membership(value: &[u8]) -> Result<StoredMembership, Unreadable> {
    super::decode("membership", value)
}

/// Reads the membership of a shard's group. It is empty if none was logged.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn membership<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<StoredMembership, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(rows.get(&membership_key())?.map(|row| decode_membership(&row)).transpose()?.unwrap_or_default())
}

#[must_use]
pub fn encode(header: &Header) -> Bytes {
    super::encode(header)
}

/// Decodes a header.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Header, Unreadable> {
    super::decode("header", value)
}
