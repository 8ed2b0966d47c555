//! The encoding of documents and deltas of the state engine: CBOR.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::seen::{Dot, VersionVector};
use crate::engine::{Delta, Error};
use crate::ids::Writer;

/// A state, and the operations that it contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CausalState {
    /// The version of the merge policy's encoding in which `state` is written.
    pub(super) state_version: u32,
    pub(super) state: Bytes,
    pub(super) seen: VersionVector,
    /// The operations that deletes have seen, including the deletes themselves. The document is deleted while there are
    /// no others.
    pub(super) covered: VersionVector,
    /// The operations before the document was last created again after a delete. They have no effect on `state`.
    #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
    pub(super) behind: VersionVector,
}

impl CausalState {
    pub(super) fn is_deleted(&self) -> bool {
        self.seen.is_in(&self.covered)
    }

    /// Checks a state from outside: a delete can only cover operations that the state contains.
    pub(super) fn check_deletes(&self) -> Result<(), Error> {
        if self.covered.is_in(&self.seen) && self.behind.is_in(&self.covered) {
            return Ok(());
        }
        Err(Error::Refused { reason: "it deletes operations that it has not seen".to_owned() })
    }

    pub(super) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(super) fn decode(what: &'static str, bytes: &Bytes) -> Result<Self, Error> {
        decode(what, bytes)
    }
}

/// The operation that produced a state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastOperation {
    pub(super) author: Writer,
    /// The author's previous operation on the document. If the core refused that one, it refuses this one too.
    pub(super) previous: Option<Dot>,
}

/// The content of a [`Delta`].
#[derive(Debug)]
pub(super) enum Sent {
    State(StateDelta),
    Operation(OperationDelta),
}

impl Sent {
    pub(super) fn decode(delta: &Delta) -> Result<Self, Error> {
        // An operation is encoded as an array and a state as a map, so this fails at the first byte of a state.
        match decode("the change", &delta.0) {
            Ok((made, dot, state_version, change)) => {
                Ok(Self::Operation(OperationDelta { made, dot, state_version, change }))
            }
            Err(_) => StateDelta::decode(delta).map(Self::State),
        }
    }
}

/// One operation of an edge on a document that was never deleted, without the state before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OperationDelta {
    pub(super) made: LastOperation,
    pub(super) dot: Dot,
    pub(super) state_version: u32,
    /// See [`MergePolicy::delta`](crate::policy::MergePolicy::delta).
    pub(super) change: Bytes,
}

impl OperationDelta {
    pub(super) fn encode(&self) -> Delta {
        Delta(encode(&(&self.made, self.dot, self.state_version, &self.change)))
    }
}

/// A whole state for other replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StateDelta {
    /// The edge's operation that produced the state; `None` once the core has accepted it.
    pub(super) made: Option<LastOperation>,
    pub(super) held: CausalState,
}

impl StateDelta {
    pub(super) fn encode(&self) -> Delta {
        Delta(encode(self))
    }

    pub(super) fn decode(delta: &Delta) -> Result<Self, Error> {
        let decoded: Self = decode("the change", &delta.0)?;
        decoded.held.seen.check()?;
        decoded.held.covered.check()?;
        decoded.held.behind.check()?;
        Ok(decoded)
    }
}

/// Encodes a state, a document or a delta.
pub(super) fn encode<T: Serialize>(value: &T) -> Bytes {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).expect("it serializes, and memory takes every write");
    bytes.into()
}

/// # Errors
/// [`Error::Malformed`] with the name `what`.
pub(super) fn decode<T: DeserializeOwned>(what: &'static str, bytes: &Bytes) -> Result<T, Error> {
    ciborium::from_reader(&bytes[..]).map_err(|error| Error::Malformed { what, reason: error.to_string() })
}
