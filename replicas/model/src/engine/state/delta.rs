//! The encoding of documents and deltas of the state engine: CBOR.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher;

use super::offset::Offset;
use super::seen::{Dot, VersionVector};
use crate::cbor;
use crate::engine::{Delta, Error};
use crate::ids::Writer;
use crate::limits::{INTEGER_MAX, LIVES_MAX, STATE_BYTES_MAX};

/// A state, and the operations that it contains.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct CausalState {
    /// The version of the merge policy's encoding in which `state` is written.
    pub(super) state_version: u32,
    pub(super) state: Bytes,
    pub(super) seen: VersionVector,
    /// The operations that deletes have seen, including the deletes themselves. The document is deleted while there are
    /// no others.
    pub(super) covered: VersionVector,
    /// The operations that have no effect on `state`, because they were deleted and the document was created again.
    #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
    pub(super) behind: VersionVector,
    /// `None` if the document has one life. Older releases ignore this field, and read the same document without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) separate: Option<SeparateLives>,
    /// `None` if nothing is known about the ended operations. Older releases ignore this field and the next one, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) offset: Option<Offset>,
    /// Whether `state` includes the late life.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_late: bool,
}

/// See [`super::lives`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeparateLives {
    pub(super) ended: VersionVector,
    pub(super) lives: Vec<Life>,
}

/// The effect of those operations of `writers` that are in no ended life.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Life {
    pub(super) writers: BTreeSet<Writer>,
    pub(super) state: Bytes,
    /// Whether the life builds on ended operations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_late: bool,
}

impl CausalState {
    pub(super) fn is_deleted(&self) -> bool {
        self.seen.is_in(&self.covered)
    }

    /// The operations of the lives that have ended.
    pub(super) fn ended(&self) -> &VersionVector {
        self.separate.as_ref().map_or(&self.behind, |separate| &separate.ended)
    }

    /// The writers of the lives that have not ended, in order.
    pub(super) fn writers(&self) -> impl Iterator<Item = &Writer> {
        self.seen.replicas().filter(|writer| self.seen.of(writer) > self.ended().of(writer))
    }

    pub(super) fn lives(&self) -> Vec<Life> {
        match &self.separate {
            Some(separate) => separate.lives.clone(),
            None if self.writers().next().is_none() => Vec::new(),
            None => vec![Life {
                writers: self.writers().cloned().collect(),
                state: self.state.clone(),
                is_late: self.is_late,
            }],
        }
    }

    /// Checks a state from outside: a delete can only cover operations that the state contains, and each operation belongs
    /// to one life.
    pub(super) fn check(&self) -> Result<(), Error> {
        let offset_fits = self.offset.as_ref().is_none_or(|offset| offset.since.is_in(self.ended()));
        if !(offset_fits && self.covered.is_in(&self.seen) && self.ended().is_in(&self.covered)) {
            return Err(Error::Refused { reason: "it deletes operations that it has not seen".to_owned() });
        }
        let Some(SeparateLives { lives, .. }) = &self.separate else { return Ok(()) };
        let mut writers: Vec<_> = lives.iter().flat_map(|life| &life.writers).collect();
        writers.sort();
        let has_empty = lives.iter().any(|life| life.writers.is_empty());
        if lives.len() > LIVES_MAX || has_empty || !self.writers().eq(writers) {
            return Err(Error::Refused { reason: "its states do not fit its writers".to_owned() });
        }
        Ok(())
    }

    /// Adds an operation of the [`arbiter`](super::arbiter), whose number is a hash of the document.
    pub(super) fn mark(&mut self) {
        let arbiter = super::arbiter();
        let incarnation = self.seen.of(&arbiter).map_or(1, |last| last.incarnation.saturating_add(1));
        // Clients in other languages must be able to read the number.
        let dot = Dot { incarnation, sequence: SipHasher::new().hash(&self.encode()) & INTEGER_MAX };
        self.seen.add(&arbiter, dot);
        self.covered.add(&arbiter, dot);
    }

    /// Checks the limits. An offset that does not fit is dropped, because only late edits need it.
    pub(super) fn bounded(mut self) -> Result<Self, Error> {
        let (found, max) = (self.state.len(), STATE_BYTES_MAX);
        if found > max {
            return Err(Error::Limit { what: "the document's state in bytes", found, max });
        }
        self.seen.check()?;
        if self.state_bytes() > max {
            self.offset = None;
        }
        Ok(self)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.state_bytes() + self.seen.memory_bytes()
    }

    fn state_bytes(&self) -> usize {
        let offset = self.offset.as_ref().map_or(0, |offset| offset.state.len());
        let lives = self.separate.iter().flat_map(|separate| &separate.lives);
        self.state.len() + offset + lives.map(|life| life.state.len()).sum::<usize>()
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
    /// In an [`OperationDelta`], one writer of each life that the author saw, except its own life. `None` if the author
    /// does not tell: the operation then builds on all lives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) saw: Option<BTreeSet<Writer>>,
}

/// The content of a [`Delta`].
#[derive(Debug)]
pub(super) enum Sent {
    State(StateDelta),
    Operation(OperationDelta),
}

impl Sent {
    /// The author and the number of an edge's operation.
    pub(super) fn operation(&self) -> Option<(&LastOperation, Dot)> {
        match self {
            Self::Operation(operation) => Some((&operation.made, operation.dot)),
            Self::State(StateDelta { made, held }) => Some((made.as_ref()?, held.seen.of(&made.as_ref()?.author)?)),
        }
    }

    /// Whether this is an edge's operation that builds on no other.
    pub(super) fn is_first(&self) -> bool {
        let is_alone = match self {
            Self::Operation(operation) => operation.made.saw.as_ref().is_some_and(BTreeSet::is_empty),
            Self::State(state) => state.held.seen.writers().count() == 1,
        };
        is_alone && self.operation().is_some_and(|(made, _)| made.previous.is_none())
    }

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
    cbor::encode(value).into()
}

/// # Errors
/// [`Error::Malformed`] with the name `what`.
pub(super) fn decode<T: DeserializeOwned>(what: &'static str, bytes: &Bytes) -> Result<T, Error> {
    cbor::decode(bytes).map_err(|error| Error::Malformed { what, reason: error.to_string() })
}
