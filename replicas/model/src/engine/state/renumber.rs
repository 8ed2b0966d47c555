//! Gives unsent operations new numbers, when their edge continues under a new incarnation. The states of the merge policy
//! stay as they were written. So an operation still acts on what its writer saw: a removal does not remove a later addition,
//! and a position in a list names the same item.
//!
//! An operation is applied again only if its old state does not fit: in a new epoch, under a new name, after a restore
//! that lost what its writer saw, or after another copy of the folder has sent an operation on the document.

use std::collections::BTreeMap;

use super::delta::{LastOperation, OperationDelta, Sent, StateDelta};
use super::seen::Dot;
use crate::engine::Delta;

/// The new numbers of a replica's unsent operations on one document.
#[derive(Debug)]
pub struct Renumbering {
    /// The new number for each old one. `None` after an operation that could not be renumbered, because all later states
    /// contain its old effect.
    dots: Option<BTreeMap<Dot, Dot>>,
    /// Whether the last operation was a late edit that cannot be merged, or built on one.
    pub(super) is_late: bool,
}

impl Default for Renumbering {
    fn default() -> Self {
        Self { dots: Some(BTreeMap::new()), is_late: false }
    }
}

impl Renumbering {
    /// The delta of the next operation, with the number `dot`.
    pub(super) fn renumber(&mut self, sent: Sent, dot: Dot) -> Option<Delta> {
        let dots = self.dots.as_mut()?;
        let (made, old) = sent.operation()?;
        dots.insert(old, dot);
        let new = |old: Dot| dots.get(&old).copied().unwrap_or(old);
        let made = LastOperation { previous: made.previous.map(new), ..made.clone() };
        Some(match sent {
            Sent::Operation(operation) => OperationDelta { made, dot, ..operation }.encode(),
            Sent::State(StateDelta { mut held, .. }) => {
                let ended = held.separate.as_mut().map(|separate| &mut separate.ended);
                let since = held.offset.as_mut().map(|offset| &mut offset.since);
                for operations in
                    [&mut held.seen, &mut held.covered, &mut held.behind].into_iter().chain(ended).chain(since)
                {
                    if let Some(old) = operations.of(&made.author) {
                        operations.add(&made.author, new(old));
                    }
                }
                StateDelta { made: Some(made), held }.encode()
            }
        })
    }

    /// Notes that an operation could not be renumbered, or is not sent.
    pub fn end(&mut self) {
        self.dots = None;
    }
}
