//! The Automerge actors of replicas: the author's 16 bytes and a number. The highest bits of the number give the kind of
//! the write. That adds no operation to a change, and every release accepts such an actor.

use automerge::{ActorId, ChangeHash};

use super::{GENESIS_ACTOR, JsonDocument, REPLICA_ACTOR_BYTES};
use crate::engine::{Basis, WriteContext};

/// The bits of the number below those for the kind.
pub(super) const NUMBER_BITS: u32 = 29;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ActorKind {
    /// A replica of a release whose readers saw Automerge's content, or an edge of such a core.
    Legacy = 0,
    Genesis,
    Client,
    /// Also settlements, and the changes that the core makes by itself.
    #[default]
    Put = 4,
    Patch = 5,
    Splice = 6,
}

impl ActorKind {
    pub(crate) fn of(actor: &ActorId) -> Self {
        let bytes = actor.to_bytes();
        if !REPLICA_ACTOR_BYTES.contains(&bytes.len()) {
            return if bytes == GENESIS_ACTOR { Self::Genesis } else { Self::Client };
        }
        let number = bytes[GENESIS_ACTOR.len()..].try_into().map_or(0, u32::from_be_bytes);
        let mut kinds = [Self::Put, Self::Patch, Self::Splice].into_iter();
        kinds.find(|kind| *kind as u32 == number >> NUMBER_BITS).unwrap_or(Self::Legacy)
    }

    pub(crate) fn is_replica(self) -> bool {
        !matches!(self, Self::Genesis | Self::Client)
    }

    /// Whether the writer reads the merged [tree](super::tree).
    pub(crate) fn reads_tree(self) -> bool {
        matches!(self, Self::Put | Self::Patch | Self::Splice)
    }
}

impl Basis<'_> {
    pub(super) fn writer(self, kind: ActorKind) -> ActorKind {
        if self.has_legacy_core { ActorKind::Legacy } else { kind }
    }
}

impl JsonDocument {
    /// The actor for a write. Each change of an actor must build on the one before it. So a write to past heads that
    /// lack the author's last change needs another number. (Automerge would choose another actor itself, but put bytes of
    /// its own in front.)
    ///
    /// An edge may have deleted its copy of a document, and the core may still have the edge's changes to it. So the edge
    /// begins with a number that it never used.
    pub(super) fn actor(&self, context: &WriteContext<'_>, heads: Option<&[ChangeHash]>, kind: ActorKind) -> ActorId {
        let author = context.author.actor;
        let later = heads.map(|heads| self.document.get_changes_meta(heads)).unwrap_or_default();
        let is_free = |actor: &ActorId| later.iter().all(|change| *change.actor != *actor);
        let mut own = self.actors.keys().filter(|actor| actor.to_bytes().starts_with(&author));
        if let Some(known) = own.find(|actor| ActorKind::of(actor) == kind && is_free(actor)) {
            return known.clone();
        }
        let numbered = |number: u64| {
            let number = (kind as u64) << NUMBER_BITS | (number % (1 << NUMBER_BITS));
            let zeros = (number.max(1).leading_zeros() / 8) as usize;
            ActorId::from([&author[..], &number.to_be_bytes()[zeros..]].concat())
        };
        let first = context.number.map_or(0, |number| number.saturating_sub(1));
        (first..=u64::MAX).map(numbered).find(is_free).expect("a document has fewer changes than there are numbers")
    }
}
