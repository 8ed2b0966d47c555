//! Documents that the restore of a collection has created again. A form can outlast their deletion, and its save then looks like a
//! concurrent creation. Merging the two would double the lists that both have.
//!
//! The changes of a restore have actors of their own, and so has the first change of each later epoch. So linked clusters recognize
//! them too, and every release accepts them.

use automerge::{ActorId, ChangeHash};

use super::JsonDocument;
use super::actor::ActorKind;
use crate::engine::rebase::CreationMethod;
use crate::engine::{Author, Delta, Error, Version};
use crate::policy::Chooser;

/// The first bytes of such an actor. The other bytes keep it unique.
const ACTOR_PREFIX: &[u8; 8] = b"restored";

fn is_of_restore(actor: &ActorId) -> bool {
    ActorKind::of(actor).is_replica() && actor.to_bytes().starts_with(ACTOR_PREFIX)
}

impl Author {
    /// This author, while it restores a collection.
    #[doc(hidden)]
    #[must_use]
    pub fn restoring(mut self) -> Self {
        self.actor[..ACTOR_PREFIX.len()].copy_from_slice(ACTOR_PREFIX);
        self
    }
}

impl JsonDocument {
    /// Whether a restore has created the document that readers see.
    pub(crate) fn is_restored(&self) -> bool {
        self.has_restored_changes() && self.is_restored_after(&[])
    }

    /// The method of a new change that creates this document, although a restore has created it meanwhile. `None` for any other change.
    #[doc(hidden)]
    #[must_use]
    pub fn creation_beside_restore(&self, delta: &Delta) -> Option<CreationMethod> {
        let change = self.has_restored_changes().then(|| self.creation_in(delta))??;
        let is_new = !self.knows(&change.hash()) && change.deps().iter().all(|seen| self.knows(seen));
        // The change does not show what a patch has removed or repeated.
        let is_put = ActorKind::of(change.actor_id()) == ActorKind::Put;
        let method = if is_put { CreationMethod::Put } else { CreationMethod::WiderPatch };
        (is_new && self.is_restored_after(change.deps())).then_some(method)
    }

    /// Whether a merge since the version `before` has joined the creation by a restore with a concurrent creation.
    ///
    /// # Errors
    /// If `before` is no version of this document.
    #[doc(hidden)]
    pub fn joins_restore_since(&self, before: &Version) -> Result<bool, Error> {
        if !self.has_restored_changes() {
            return Ok(false);
        }
        let graph = self.graph.of(&self.document);
        let known = graph.past(graph.numbers(&self.at(before)?.heads));
        let lives = self.merger(None, &graph, Chooser::Lww.into()).lives.shown;
        let restores = lives.iter().filter(|first| is_of_restore(&graph.changes[**first].actor)).count();
        Ok((1..lives.len()).contains(&restores) && lives.iter().any(|&first| !graph.is_in(first, &known)))
    }

    /// A cheap test that most documents fail.
    fn has_restored_changes(&self) -> bool {
        self.actors.keys().any(is_of_restore)
    }

    /// Whether a restore has created the shown document, with a change that these heads do not include.
    fn is_restored_after(&self, heads: &[ChangeHash]) -> bool {
        let graph = self.graph.of(&self.document);
        let seen = graph.past(graph.numbers(heads));
        let lives = self.merger(None, &graph, Chooser::Lww.into()).lives.shown;
        lives.iter().any(|&first| is_of_restore(&graph.changes[first].actor) && !graph.is_in(first, &seen))
    }
}
