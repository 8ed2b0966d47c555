//! A change that an edge wrote, and the hash chain over all its changes. For the protocol see [`push`](crate::push).

use bytes::Bytes;
use ciborium::Value;
use serde::{Deserialize, Serialize};
use skerry_model::engine::Delta;
use skerry_model::ids::hash_field;
use skerry_model::{CollectionId, DocumentKey, Epoch, Incarnation, Origin, ShardId, cbor};

use crate::limits;

/// A hash over all changes up to one of them. It starts as BLAKE3(replica, incarnation, shard), and each change makes
/// it BLAKE3(previous chain, change frame).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Chain(#[serde(with = "serde_bytes")] [u8; 32]);

impl Chain {
    /// The chain before the first change of an incarnation to a shard.
    #[must_use]
    pub fn start(replica: &Origin, incarnation: &Incarnation, shard: ShardId) -> Self {
        let mut hasher = blake3::Hasher::new();
        hash_field(&mut hasher, replica.as_str().as_bytes());
        hasher.update(&incarnation.number.to_le_bytes());
        hasher.update(incarnation.nonce.as_bytes());
        hasher.update(&shard.get().to_le_bytes());
        Self(*hasher.finalize().as_bytes())
    }

    /// The chain after one more change.
    #[must_use]
    pub fn then(&self, change: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.0);
        hash_field(&mut hasher, change);
        Self(*hasher.finalize().as_bytes())
    }
}

impl std::fmt::Debug for Chain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Chain({}…)", hex::encode(&self.0[..4]))
    }
}

/// A sequence number with its chain. Two replicas with the same mark have the same changes up to there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainMark {
    /// 0 before the first change.
    pub sequence: u64,
    /// Covers the changes 1 to `sequence`.
    pub chain: Chain,
}

impl ChainMark {
    #[must_use]
    pub fn start(replica: &Origin, incarnation: &Incarnation, shard: ShardId) -> Self {
        Self { sequence: 0, chain: Chain::start(replica, incarnation, shard) }
    }

    /// The mark after one more change.
    #[must_use]
    pub fn then(&self, change: &[u8]) -> Self {
        Self { sequence: self.sequence.saturating_add(1), chain: self.chain.then(change) }
    }
}

/// One change to a document. Its encoded bytes are the *change frame*. The frame is stored in the outbox, hashed and
/// sent, and is never encoded again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Counts from 1 without gaps, for each incarnation and shard.
    pub sequence: u64,
    /// The id, not the name, so that the change never ends up in a later collection of the same name.
    pub collection: CollectionId,
    pub key: DocumentKey,
    /// The genesis that the document's history begins with.
    pub epoch: Epoch,
    /// When the change was written, in milliseconds since 1970. The edge corrects its clock by the core's.
    pub time_ms: i64,
    pub delta: Delta,
    /// Where the change was first written, if the edge has reapplied it since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<Original>,
}

/// The number under which a change was first written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Original {
    pub replica: Origin,
    pub incarnation: Incarnation,
    pub sequence: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the change is {bytes} bytes, the limit is {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("the change cannot be decoded: {0}")]
    Decode(String),
}

impl Change {
    /// Encodes the change frame.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    pub fn encode(&self) -> Result<Bytes, Error> {
        encode(self)
    }

    /// Encodes the frame of a change that the core must refuse if the document exists. An older core ignores this
    /// condition.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    pub fn encode_create_only(&self) -> Result<Bytes, Error> {
        #[derive(Serialize)]
        struct Conditional<'a> {
            #[serde(flatten)]
            change: &'a Change,
            create_only: bool,
        }
        encode(&Conditional { change: self, create_only: true })
    }

    /// Whether a frame has the condition of [`Self::encode_create_only`].
    #[must_use]
    pub fn is_create_only(frame: &[u8]) -> bool {
        #[derive(Deserialize)]
        struct Condition {
            #[serde(default)]
            create_only: bool,
        }
        cbor::decode(frame).is_ok_and(|condition: Condition| condition.create_only)
    }

    /// Decodes a change frame.
    ///
    /// # Errors
    /// [`Error`] if the frame is too large or not a change.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        check_size(bytes.len())?;
        cbor::decode(bytes).map_err(|error| Error::Decode(error.to_string()))
    }
}

/// Adds a field that [`Change`] does not have.
pub(crate) fn with_field(frame: &[u8], name: &str, value: Value) -> Result<Bytes, Error> {
    let Ok(Value::Map(mut fields)) = cbor::decode(frame) else {
        return Err(Error::Decode("it is not a map".to_owned()));
    };
    fields.push((name.into(), value));
    encode(&Value::Map(fields))
}

pub(crate) fn encode(frame: &impl Serialize) -> Result<Bytes, Error> {
    let bytes = cbor::encode(frame);
    check_size(bytes.len())?;
    Ok(bytes.into())
}

fn check_size(bytes: usize) -> Result<(), Error> {
    let max = limits::CHANGE_BYTES_MAX;
    if bytes > max { Err(Error::TooLarge { bytes, max }) } else { Ok(()) }
}
