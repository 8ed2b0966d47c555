//! The edges that were enrolled, on shard 0, and the secret with which their receipts are made.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_channel::rights::Rights;
use skerry_model::{Origin, PublicKey, Secret};
use skerry_store::KeyRange;

use super::{RowKind, Unreadable};

/// What is stored of an edge that has a key of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct StoredEdge {
    pub key: PublicKey,
    pub rights: Rights,
    /// In milliseconds since 1970.
    pub enrolled_ms: u64,
    pub blocked: bool,
}

#[must_use]
pub fn key(name: &Origin) -> Bytes {
    [&[RowKind::Edge as u8][..], name.as_str().as_bytes()].concat().into()
}

/// All enrolled edges, in the order of their names.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Edge as u8]))
}

/// Decodes the name in a key.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<Origin, Unreadable> {
    let name = key.strip_prefix(&[RowKind::Edge as u8]).and_then(|name| std::str::from_utf8(name).ok());
    name.and_then(|name| name.parse().ok()).ok_or_else(|| super::malformed("edge", key))
}

#[must_use]
pub fn encode(edge: &StoredEdge) -> Bytes {
    super::encode(edge)
}

/// Decodes an edge.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<StoredEdge, Unreadable> {
    super::decode("edge", value)
}

/// The secret that signs receipts. A restored cluster keeps it, so it accepts the receipts of the old one. Only a restore
/// or recovery with `--only-admins` replaces it.
#[must_use]
pub const fn receipt_secret_key() -> Bytes {
    Bytes::from_static(&[RowKind::ReceiptSecret as u8])
}

#[must_use]
pub fn encode_receipt_secret(secret: &Secret) -> Bytes {
    super::encode(secret)
}

/// Decodes the secret that signs receipts.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_receipt_secret(value: &[u8]) -> Result<Secret, Unreadable> {
    super::decode("receipt secret", value)
}
