//! Tells from the headers of its changes whether a document needs a [tree](super::tree). Most do not: Automerge's content
//! is right while the changes follow one another, or only splices are concurrent.

use automerge::{Automerge, ChangeHash, ChangeMetadata};

use super::actor::ActorKind;
use super::marks::ChangeMark;

#[derive(Debug, Clone, Default)]
pub(super) struct Shape {
    pub(super) needs_tree: bool,
    pub(super) has_repairs: bool,
    /// Not updated once the document needs a tree.
    heads: Vec<ChangeHash>,
    /// The highest operation counter of the last change that is no splice. Exactly the changes before it have lower ones.
    saved_counter: u64,
}

impl Shape {
    /// Changes must come after those that they build on.
    pub(super) fn add(&mut self, change: &ChangeMetadata<'_>, document: &Automerge) {
        let kind = ActorKind::of(&change.actor);
        self.has_repairs |=
            kind.reads_tree() && ChangeMark::of(&change.actor, change.message.as_deref()) == ChangeMark::Repairs;
        self.needs_tree |= self.has_repairs;
        if self.needs_tree {
            return;
        }
        self.heads.retain(|head| !change.deps.contains(head));
        let mut parents = change.deps.iter().filter_map(|hash| document.get_change_meta_by_hash(hash));
        self.needs_tree = !self.heads.is_empty()
            && (kind != ActorKind::Splice || parents.all(|parent| parent.max_op < self.saved_counter));
        self.heads.push(change.hash);
        if kind != ActorKind::Splice {
            self.saved_counter = change.max_op;
        }
    }
}
