//! A document that is deleted and written again starts a new life. Changes must not mix two lives: a change that an
//! offline edge made in an earlier life, without knowing of the delete, is refused in the new one.

use automerge::{Change, ChangeMetadata, ReadDoc};
use serde_json::Map;

use super::JsonDocument;
use super::bytes::{Changes, SeenHeads};
use super::marks::{ChangeMark, is_settlement};
use super::replay::annotation::Annotation;
use super::walk::milliseconds;
use super::write::Task;
use crate::engine::{Author, Error, WriteContext};

impl JsonDocument {
    /// Removes the content of a deleted document after a merge has brought a new one under the same key, by a writer who
    /// did not know the old one. `before` has the heads before the merge.
    ///
    /// In a collection with a template both documents have the same containers. There the old content stays, because
    /// what is removed from a container could be missing in the new document.
    ///
    /// # Errors
    /// [`Error::Limit`] when the document would become too large; it is unchanged.
    pub(super) fn clear_old_life(&mut self, before: &SeenHeads, author: &Author) -> Result<Option<Changes>, Error> {
        if !before.deleted || self.deleted || self.settings.genesis.is_some() {
            return Ok(None);
        }
        let arrived = self.document.get_changes(&before.heads);
        let Some(first) = arrived.first().filter(|first| self.is_unwritten(first.deps())) else { return Ok(None) };
        let context =
            WriteContext { author, time_ms: milliseconds(first.timestamp()), number: None, base: None, seen: None };
        let (old, nothing, settings) = (self.present(Some(&before.heads)), Map::new(), self.settings.clone());
        let task = Task::replacing(&old, &nothing, &settings.text);
        // Written to the old version, so that everything newer stays.
        self.commit(&task, 0, Some(&before.heads), &context)
    }

    /// Returns the reason to refuse a change if it does not belong to the document's current life.
    pub(super) fn other_life(&self, change: &Change) -> Option<&'static str> {
        // A document's first write starts its first life. A change that builds on others in the same delta belongs to
        // their life, and they are checked themselves.
        if self.is_unwritten(change.deps()) || !change.deps().iter().all(|hash| self.knows(hash)) {
            return None;
        }
        // A late delete has no effect on a later life.
        if Annotation::is_delete(change) {
            return None;
        }
        let unheard_of = self.document.get_changes_meta(change.deps());
        if unheard_of.iter().any(|change| ChangeMark::Begins.is_in(change.message.as_deref())) {
            return Some("the document was deleted and created again before this change to the old document arrived");
        }
        let begins = ChangeMark::Begins.is_in(change.message());
        let is_old_alive =
            begins && !unheard_of.iter().all(|unheard| is_settlement(unheard) || self.is_delete(unheard));
        is_old_alive.then_some("the document was changed meanwhile, so this change cannot replace it with a new one")
    }

    fn is_delete(&self, change: &ChangeMetadata<'_>) -> bool {
        self.document.get_change_by_hash(&change.hash).is_some_and(|change| Annotation::is_delete(&change))
    }
}
