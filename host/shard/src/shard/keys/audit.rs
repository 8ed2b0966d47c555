//! Who has changed the cluster, on shard 0. The newest entries are kept.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::Scn;
use skerry_store::KeyRange;

use super::{RowKind, Unreadable};

/// One request that changed the cluster, its collections, plugins, tokens or edges.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct AuditEntry {
    /// In milliseconds since 1970.
    pub time_ms: u64,
    /// Who sent the request.
    pub principal: String,
    /// The address of the client.
    pub from: String,
    pub method: String,
    pub path: String,
}

#[must_use]
pub fn key(scn: Scn) -> Bytes {
    [&[RowKind::Audit as u8][..], &scn.bits().to_be_bytes()].concat().into()
}

/// All entries, the oldest first.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Audit as u8]))
}

/// Decodes the SCN in a key.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<Scn, Unreadable> {
    let scn = key.strip_prefix(&[RowKind::Audit as u8]).and_then(|scn| scn.try_into().ok());
    scn.map(|scn| Scn::from_bits(u64::from_be_bytes(scn))).ok_or_else(|| super::malformed("audit", key))
}

#[must_use]
pub fn encode(entry: &AuditEntry) -> Bytes {
    super::encode(entry)
}

/// Decodes an entry.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<AuditEntry, Unreadable> {
    super::decode("audit", value)
}
