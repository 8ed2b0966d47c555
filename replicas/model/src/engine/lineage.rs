//! The epochs of a document that linked clusters share.
//!
//! When the home begins an epoch, other clusters may have accepted *late* changes in the old one. The [`Lineage`] of the new
//! epoch says which old changes it contains, so any cluster can find the late ones. It rebases each of them by content, as
//! a *copy*.
//!
//! A copy depends only on the start of the new epoch and on the late change with its past. So all clusters make the same
//! copy, and the merge engine takes it once, whichever clusters are lost or restored meanwhile. A copy names its original,
//! so the next lineage records that too.
//!
//! If only the home rebased, a busy cluster would never reach the new epoch. If only the writer's cluster did, its loss would lose the
//! change, and its restore would repeat it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::reissue::{ChangeName, Duplicate, Presence};
use super::{Author, Delta, Error, MergeDocument, Renewed, Version, WriteContext};
use crate::cbor;
use crate::ids::Epoch;
use crate::limits::{LINEAGE_EPOCHS_MAX, LINEAGE_WRITERS_MAX};
use crate::policy::Chooser;

/// Tells apart two epochs with the same number, which two homes can begin. The default belongs to an epoch without lineage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EpochId(u64);

/// Names the changes of one writer in one epoch. They form a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Stream(#[serde(with = "serde_bytes")] pub(super) [u8; 6]);

/// The incarnation and sequence number of a change in its stream.
pub(super) type StreamPosition = (u32, u64);

/// The last change of a stream in an epoch, and what its engine must remember of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct StreamEnd(pub(super) StreamPosition, pub(super) [u64; 2]);

/// The changes that a document has in one epoch.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EpochContent {
    pub(super) streams: BTreeMap<Stream, StreamEnd>,
    /// A hash of the deletes in the state engine. In the json engine, it is set only if the document is deleted.
    pub(super) deletes: Option<u64>,
    /// The streams that only repeat the content with which the epoch began. Earlier releases record none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) repeating: BTreeSet<Stream>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndedEpoch {
    pub(super) number: Epoch,
    pub(super) id: EpochId,
    pub(super) content: EpochContent,
}

/// The past of an epoch. The default belongs to the first epoch, and to those that began before the document was shared.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineage {
    id: EpochId,
    start: Version,
    /// The ended epochs, oldest first. They stay encoded, because few evaluations need them.
    ended: Bytes,
}

/// A document in an earlier epoch.
pub struct OldEpoch<'a> {
    /// With its whole history in that epoch.
    pub document: &'a mut dyn MergeDocument,
    /// The number of the epoch.
    pub number: Epoch,
    /// The past of the epoch.
    pub lineage: &'a Lineage,
}

/// The result of [`SharedDocument::copy_late`] and [`SharedDocument::cancel`].
#[derive(Debug, Default)]
pub struct Copies {
    /// The new changes, for other replicas.
    pub deltas: Vec<Delta>,
    /// Why the result may be incomplete. A person must then look at the document.
    pub refusal: Option<String>,
}

/// What linked clusters need of a [`MergeDocument`]. After an error, the document must not be used again.
pub trait SharedDocument {
    /// The changes of the document, whose epoch has this id.
    ///
    /// # Errors
    /// [`Error`] when the document is damaged. The epoch must then not end.
    fn content(&self, id: EpochId) -> Result<EpochContent, Error>;

    /// Like [`Self::content`], for the [next lineage](Lineage::next). It may also tell the writes from the start of the epoch.
    ///
    /// # Errors
    /// The same as [`Self::content`].
    #[doc(hidden)]
    fn final_content(&self, lineage: &Lineage) -> Result<EpochContent, Error> {
        self.content(lineage.id())
    }

    /// Whether each version of an earlier epoch is known to be contained. The json engine knows only the copies, and each
    /// writer's last change in an epoch.
    fn inherits(&self, lineage: &Lineage, versions: &[Version]) -> Vec<bool>;

    /// Copies the changes of an `old` epoch that this document lacks.
    ///
    /// # Errors
    /// [`Error::Limit`] when there are more than `most`, or they are too long, and [`Error::Unavailable`].
    fn copy_late(
        &mut self,
        lineage: &Lineage,
        old: OldEpoch<'_>,
        most: usize,
        chooser: Chooser<'_>,
    ) -> Result<Copies, Error>;

    /// Whether the document has each of these changes.
    fn find(&self, lineage: &Lineage, names: &[&ChangeName]) -> Vec<Presence>;

    /// The change `name`, with what the engine must know of its reissue to cancel it. The document is `before` with only that
    /// reissue.
    ///
    /// # Errors
    /// [`Error`] when a document is damaged.
    fn duplicate(&self, _before: &dyn MergeDocument, name: ChangeName) -> Result<Duplicate, Error> {
        Ok(name.into())
    }

    /// Takes back changes that a merge has brought, unless it has brought their cancellation too. `before` is the document
    /// before the merge. What they alone have revived is removed again, by the author in `context`.
    ///
    /// # Errors
    /// [`Error::Refused`] when the effect of the changes is not known.
    fn cancel(
        &mut self,
        before: &dyn MergeDocument,
        duplicates: &[Duplicate],
        context: &WriteContext<'_>,
        chooser: Chooser<'_>,
    ) -> Result<Copies, Error>;

    /// Drops the content of a deleted document, as a new creation would, but leaves it deleted. `None` if it exists, or if its
    /// engine needs a new epoch for that.
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`].
    fn purge(&mut self, _author: &Author) -> Result<Option<Delta>, Error> {
        Ok(None)
    }

    /// Like [`MergeDocument::renewed`], also if that saves nothing. A deleted json document loses its content.
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`].
    fn renewed_anyway(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Renewed>, Error>;
}

pub(super) fn hash<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    *blake3::hash(&parts.concat()).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

impl Stream {
    pub(super) fn of(epoch: EpochId, writer: &[u8]) -> Self {
        Self(hash(&[&epoch.0.to_be_bytes(), writer]))
    }

    /// The stream that takes back a change or a writer.
    pub(super) fn cancelling(name: &[u8]) -> Self {
        Self(hash(&[b"cancels ", name]))
    }
}

impl EpochContent {
    pub(super) fn add(&mut self, stream: Stream, end: StreamEnd) {
        self.streams.entry(stream).and_modify(|known| *known = end.max(*known)).or_insert(end);
    }

    pub(super) fn has(&self, stream: Stream, position: StreamPosition) -> bool {
        self.streams.get(&stream).is_some_and(|end| end.0 >= position)
    }

    pub(super) fn is_in(&self, other: &Self) -> bool {
        self.streams.iter().all(|(stream, end)| other.has(*stream, end.0))
    }

    /// Records that only these streams have changes after the start of the epoch.
    pub(super) fn with_writes(mut self, writes: &Self) -> Self {
        self.repeating = self.streams.keys().filter(|stream| !writes.streams.contains_key(stream)).copied().collect();
        self
    }

    /// The writes of the `ended` epochs that the `known` ones lack.
    pub(super) fn written(ended: &[EndedEpoch], known: &[EndedEpoch]) -> Self {
        let known = Self::default().with(known);
        let mut written = Self::default();
        for Self { streams, repeating, .. } in ended.iter().map(|epoch| &epoch.content) {
            let writes =
                streams.iter().filter(|(stream, end)| !repeating.contains(stream) && !known.has(**stream, end.0));
            writes.for_each(|(stream, end)| written.add(*stream, *end));
        }
        written
    }

    /// These changes, and those of the `ended` epochs.
    pub(super) fn with(mut self, ended: &[EndedEpoch]) -> Self {
        ended.iter().flat_map(|epoch| &epoch.content.streams).for_each(|(stream, end)| self.add(*stream, *end));
        self
    }
}

impl OldEpoch<'_> {
    /// The record of this epoch among the `ended` ones. A cluster of an older release may have stored it without lineage.
    pub(super) fn among<'a>(&self, ended: &'a [EndedEpoch]) -> Option<&'a EndedEpoch> {
        ended.iter().find(|epoch| epoch.number == self.number && self.lineage.id.may_be(epoch.id))
    }

    pub(super) fn id_among(&self, ended: &[EndedEpoch]) -> EpochId {
        self.among(ended).map_or(self.lineage.id, |epoch| epoch.id)
    }
}

impl Copies {
    pub(super) fn refused(reason: &str) -> Self {
        Self { deltas: Vec::new(), refusal: Some(reason.to_owned()) }
    }

    pub(super) fn unrelated() -> Self {
        Self::refused("the two clusters have histories of it without a known common past")
    }
}

impl EpochId {
    /// Whether two epochs with the same number can be merged.
    #[must_use]
    pub fn may_be(self, other: Self) -> bool {
        self == other || self == Self::default() || other == Self::default()
    }
}

impl Lineage {
    /// The id of the epoch.
    #[must_use]
    pub const fn id(&self) -> EpochId {
        self.id
    }

    /// The version of the document when the epoch began.
    #[must_use]
    pub const fn start(&self) -> &Version {
        &self.start
    }

    /// About how many bytes it takes when it is stored.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.start.0.len() + self.ended.len()
    }

    /// The number of the earliest epoch whose changes are recorded.
    #[must_use]
    pub fn earliest(&self) -> Option<Epoch> {
        self.ended().ok()?.first().map(|epoch| epoch.number)
    }

    /// The lineage of the epoch that follows this one, which has this `number` and `content`. It begins at `start`.
    ///
    /// # Errors
    /// [`Error::Malformed`] when this lineage is damaged.
    pub fn next(&self, number: Epoch, content: EpochContent, start: Version) -> Result<Self, Error> {
        let mut ended = self.ended()?;
        ended.push(EndedEpoch { number, id: self.id, content });
        let mut writers = 0;
        let fits = |epoch: &&EndedEpoch| {
            writers += epoch.content.streams.len();
            writers <= LINEAGE_WRITERS_MAX
        };
        let kept = ended.iter().rev().take(LINEAGE_EPOCHS_MAX).take_while(fits).count().max(1);
        let bytes = cbor::encode(&ended[ended.len() - kept..]);
        Ok(Self { id: EpochId(u64::from_be_bytes(hash(&[&start.0, &bytes]))), start, ended: bytes.into() })
    }

    pub(super) fn ended(&self) -> Result<Vec<EndedEpoch>, Error> {
        if self.ended.is_empty() {
            return Ok(Vec::new());
        }
        let ended = cbor::decode(&self.ended);
        ended.map_err(|error| Error::Malformed { what: "a lineage", reason: error.to_string() })
    }
}
