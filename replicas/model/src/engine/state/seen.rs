//! The set of operations that a state contains: for each replica, all operations up to a certain one. This is a version
//! vector (Parker et al. 1983).

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cbor;
use crate::engine::{Error, Version};
use crate::ids::Writer;
use crate::limits::{ORIGIN_CHARS_MAX, WRITERS_MAX};

/// The number of an operation of a replica on one document. An operation of a later incarnation comes after all
/// operations of earlier ones that have reached the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Dot {
    pub(super) incarnation: u32,
    /// Starts at 1 in each incarnation. No number is used twice, but there may be gaps.
    pub(super) sequence: u64,
}

impl Dot {
    /// The version with only this operation of a writer, and its earlier ones.
    pub(super) fn version_of(self, writer: &Writer) -> Version {
        let mut seen = VersionVector::default();
        seen.add(writer, self);
        seen.version()
    }

    /// Whether this operation may follow `previous`, of the same replica.
    pub(super) fn follows(self, previous: Option<Self>) -> bool {
        previous.is_none_or(|previous| self > previous)
    }

    /// The operation right after `previous`, of the same replica in this incarnation.
    pub(super) fn after(previous: Option<Self>, incarnation: u32) -> Self {
        let same = previous.filter(|dot| dot.incarnation == incarnation);
        Self { incarnation, sequence: same.map_or(1, |dot| dot.sequence.saturating_add(1)) }
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.incarnation, self.sequence)
    }
}

/// For each replica, its last operation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct VersionVector(BTreeMap<Writer, Dot>);

impl VersionVector {
    pub(super) fn of(&self, origin: &Writer) -> Option<Dot> {
        self.0.get(origin).copied()
    }

    pub(super) fn add(&mut self, origin: &Writer, dot: Dot) {
        self.0.insert(origin.clone(), dot);
    }

    /// The replicas that have made operations.
    pub(super) fn writers(&self) -> impl Iterator<Item = &Writer> {
        self.0.keys()
    }

    /// The writers except the [`arbiter`](super::arbiter), whose operations belong to no life.
    pub(super) fn replicas(&self) -> impl Iterator<Item = &Writer> {
        self.writers().filter(|writer| writer.as_str() != super::ARBITER)
    }

    /// Whether there are no operations.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an operation is included.
    pub(super) fn has(&self, origin: &Writer, dot: Dot) -> bool {
        self.of(origin).is_some_and(|last| last >= dot)
    }

    /// Whether `other` includes all operations of this one.
    pub(super) fn is_in(&self, other: &Self) -> bool {
        self.0.iter().all(|(origin, dot)| other.has(origin, *dot))
    }

    /// Finds a replica with an operation that `known` does not include. Ignores the replica `except`.
    pub(super) fn unknown_to<'a>(&'a self, known: &Self, except: &Writer) -> Option<&'a Writer> {
        let unknown = |(origin, dot): &(&'a Writer, &Dot)| *origin != except && !known.has(origin, **dot);
        self.0.iter().find(unknown).map(|(origin, _)| origin)
    }

    /// The operations of some replicas.
    pub(super) fn only<'a>(&self, writers: impl IntoIterator<Item = &'a Writer>) -> Self {
        Self(writers.into_iter().filter_map(|writer| Some((writer.clone(), self.of(writer)?))).collect())
    }

    pub(super) fn filter_map(&self, map: impl Fn(&Writer, Dot) -> Option<Dot>) -> Self {
        Self(self.0.iter().filter_map(|(writer, dot)| Some((writer.clone(), map(writer, *dot)?))).collect())
    }

    /// The operations that are in either of the two.
    pub(super) fn join(&self, other: &Self) -> Self {
        let mut joined = self.clone();
        for (origin, dot) in &other.0 {
            let last = joined.0.entry(origin.clone()).or_insert(*dot);
            *last = (*last).max(*dot);
        }
        joined
    }

    /// # Errors
    /// [`Error::Limit`] when more than [`WRITERS_MAX`] replicas have written to the document.
    pub(super) fn check(&self) -> Result<(), Error> {
        let (found, max) = (self.0.len(), WRITERS_MAX);
        if found > max { Err(Error::Limit { what: "the document's writers", found, max }) } else { Ok(()) }
    }

    /// The document's version. Equal sets of operations have equal versions.
    pub(super) fn version(&self) -> Version {
        if self.0.is_empty() {
            return Version::default();
        }
        Version(Bytes::from(cbor::encode(self)))
    }

    /// The inverse of [`Self::version`].
    pub(super) fn in_version(version: &Version) -> Result<Self, Error> {
        if version.0.is_empty() { Ok(Self::default()) } else { super::delta::decode("a version", &version.0) }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.len() * (ORIGIN_CHARS_MAX + size_of::<Dot>())
    }
}
