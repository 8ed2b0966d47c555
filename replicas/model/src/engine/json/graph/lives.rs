//! Each creation of a document begins a *life*, and each edit belongs to the lives that its writer saw. A life ends when
//! deletes have seen all its edits. Concurrent lives merge. If an edit arrives for a life that a later one has replaced,
//! readers still see the later one, and the former life is a candidate of a conflict.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::clock::Past;
use super::{ChangeNode, Graph, Members};
use crate::engine::json::actor::ActorKind;

/// Lives are named by their first changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lives {
    /// For a deleted document, those that ended last.
    pub(crate) shown: Members,
    /// Groups of concurrent lives.
    pub(crate) former: Vec<Members>,
    pub(crate) is_deleted: bool,
}

impl Graph {
    /// The lives after the changes of `scope`, if deletes have also seen the changes `deleted`.
    pub(crate) fn lives(&self, scope: &Past, deleted: &[usize]) -> Lives {
        if self.endings.is_empty() && deleted.is_empty() {
            let shown = self.beginnings.iter().copied().filter(|life| self.is_in(*life, scope)).collect();
            return Lives { shown, ..Lives::default() };
        }
        let ended = self.ended(scope, deleted);
        let mut alive = self.lives_of(self.edits(scope).filter(|edit| !self.is_in(*edit, &ended)));
        let is_deleted = alive.is_empty() && self.edits(scope).next().is_some();
        if is_deleted {
            alive = self.lives_of(self.latest(self.edits(scope)).into_iter());
        }
        let mut groups = std::iter::from_fn(|| {
            let latest: Members = self.latest(alive.iter().copied()).into_iter().rev().collect();
            alive.retain(|life| latest.binary_search(life).is_err());
            (!latest.is_empty()).then_some(latest)
        });
        Lives { shown: groups.next().unwrap_or_default(), former: groups.filter(|_| !is_deleted).collect(), is_deleted }
    }

    /// The changes that deletes have seen.
    pub(crate) fn ended(&self, scope: &Past, deleted: &[usize]) -> Past {
        let endings = self.endings.iter().filter(|ending| self.is_in(**ending, scope));
        self.past(endings.flat_map(|ending| &self.changes[*ending].parents).chain(deleted).copied())
    }

    pub(crate) fn edits(&self, scope: &Past) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.changes.len()).filter(move |change| self.changes[*change].is_edit && self.is_in(*change, scope))
    }

    fn lives_of(&self, edits: impl Iterator<Item = usize>) -> BTreeSet<usize> {
        let (mut lives, mut last) = (BTreeSet::new(), None);
        for own in edits.map(|edit| &self.changes[edit].lives) {
            if last.replace(own).is_none_or(|last| !Arc::ptr_eq(last, own)) {
                lives.extend(own.iter());
            }
        }
        lives
    }

    /// The lives of the next change.
    pub(super) fn join_lives(&mut self, node: &ChangeNode) -> Members {
        let parents: Vec<_> = node.parents.iter().map(|parent| &self.changes[*parent]).collect();
        if node.begins_anew() || (node.is_edit && parents.iter().all(|parent| parent.writer == ActorKind::Genesis)) {
            self.beginnings.push(self.changes.len());
            return [self.changes.len()].into();
        }
        match parents.first() {
            Some(first) if parents.iter().all(|parent| parent.is_edit && parent.lives == first.lives) => {
                Arc::clone(&first.lives)
            }
            _ => {
                let lives = self.lives(&self.past(node.parents.iter().copied()), &[]).shown;
                self.memory_bytes += size_of_val(&*lives);
                lives
            }
        }
    }
}
