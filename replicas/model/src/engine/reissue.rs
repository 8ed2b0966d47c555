//! An edge *reissues* the changes that its cluster lacks after a move or a restore. A linked cluster that is away may have the
//! *originals*. So a reissue names its original, and a cluster that gets both cancels the second one.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Version;
use super::state::Addition;
use crate::ids::{Epoch, Writer};

/// Identifies a change of an edge in each cluster, also after its epoch has ended.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChangeName {
    /// In the epoch of the change, a document that has it includes this version.
    pub version: Version,
    pub(super) by: NamedWriter,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum NamedWriter {
    Json {
        epoch: Epoch,
        actor: Bytes,
        sequence: u64,
    },
    /// `until` is the last incarnation of the edge as that writer: before a move, or a change of its name.
    State {
        writer: Writer,
        until: u32,
    },
}

/// A change that must not count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Duplicate {
    /// Which change it is.
    pub name: ChangeName,
    /// What it adds, if its document is a counter.
    pub increment: i64,
    /// What the reissue has added, if its document is a set.
    pub addition: Option<Addition>,
}

/// Whether a document has a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The change may still arrive.
    Absent,
    /// The document has it from any epoch.
    Present,
    /// The edge has moved back. Its later operations hide whether it had ever sent this one.
    Hidden,
}

/// Why a person must look at a document although its duplicates are cancelled.
pub(super) const REMOVED_ONCE: &str = "removed content may have come back";

impl From<ChangeName> for Duplicate {
    fn from(name: ChangeName) -> Self {
        Self { name, increment: 0, addition: None }
    }
}

impl ChangeName {
    /// Whether a document that has this change must have the `other` one too.
    #[must_use]
    pub fn implies(&self, other: &Self) -> bool {
        match (&self.by, &other.by) {
            (
                NamedWriter::Json { epoch, actor, sequence },
                NamedWriter::Json { epoch: of, actor: by, sequence: at },
            ) => self == other || ((epoch, actor) == (of, by) && sequence > at),
            (own, theirs) => own == theirs && self.position() >= other.position(),
        }
    }

    /// The writer of an operation in the state engine.
    #[must_use]
    pub const fn writer(&self) -> Option<&Writer> {
        if let NamedWriter::State { writer, .. } = &self.by { Some(writer) } else { None }
    }
}
