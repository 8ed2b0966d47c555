//! The ancestry of a version of a shared strict document: a version vector that keeps only the latest writers. Two homes can
//! write at the same time after a removal or a restore. The higher revision then wins, and its ancestry shows that it has not
//! seen the other one.

use serde::{Deserialize, Serialize};
use skerry_model::engine::Author;

use super::limits::ANCESTORS_MAX;

/// A hash of each writer, with its last revision, oldest first. Empty before format 15 and before the first link.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ancestry(Vec<(u32, u64)>);

impl Ancestry {
    /// A merge document needs no ancestry, so from format 16 on its versions use the field for the
    /// [marks](skerry_model::policy::ConflictCount::marks) of their conflicts. No writer has revision 0.
    pub(crate) fn of_marks(marks: u32) -> Self {
        Self(vec![(marks, 0)])
    }

    pub(crate) fn marks(&self) -> Option<u32> {
        if let [(marks, 0)] = self.0[..] { Some(marks) } else { None }
    }

    pub fn add(&mut self, author: &Author, revision: u64) {
        let [a, b, c, d, ..] = author.actor;
        let writer = u32::from_be_bytes([a, b, c, d]);
        self.0.retain(|(known, _)| *known != writer);
        self.0.push((writer, revision));
        self.0.drain(..self.0.len().saturating_sub(ANCESTORS_MAX));
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The revision of the version itself.
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        self.0.last().map(|(_, revision)| *revision).filter(|_| self.marks().is_none())
    }

    /// Whether this version was written without knowledge of an `earlier` one, or after so many writers that nobody can tell.
    #[must_use]
    pub fn may_have_missed(&self, earlier: &Self) -> bool {
        let lacks =
            |(writer, revision): &(u32, u64)| self.0.iter().all(|(known, last)| known != writer || last < revision);
        !self.is_empty() && earlier.0.last().is_some_and(lacks)
    }
}
