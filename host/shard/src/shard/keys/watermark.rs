//! The watermark of each replica: how far a shard has taken its chain of changes. By it the shard recognises repeated
//! pushes.

use bytes::Bytes;
use skerry_channel::push::receiver::Watermark;
use skerry_model::Origin;
use skerry_store::KeyRange;

use super::{RowKind, Unreadable};

#[must_use]
pub fn key(replica: &Origin) -> Bytes {
    [&[RowKind::Watermark as u8], replica.as_str().as_bytes()].concat().into()
}

/// The rows of all replicas.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Watermark as u8]))
}

/// The replica of a row. `None` if the key is damaged.
#[must_use]
pub fn replica_of(key: &[u8]) -> Option<Origin> {
    str::from_utf8(key.get(1..)?).ok()?.parse().ok()
}

#[must_use]
pub fn encode(watermark: &Watermark) -> Bytes {
    super::encode(watermark)
}

/// Decodes a watermark.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Watermark, Unreadable> {
    super::decode("watermark", value)
}
