//! Vector clocks, which tell in constant time whether one change builds on another. They count in chains of changes that
//! follow one another. A document has few chains at a time, but a new actor for each start of an edge.

use std::sync::Arc;

use super::Graph;

#[derive(Debug, Clone, Default)]
pub(super) struct Clock {
    chain: usize,
    /// Counts from 1.
    position: u32,
    /// The past in the other chains. The changes between two merges share it.
    others: Arc<Past>,
}

/// Some changes and all that they build on: the last position in each chain.
#[derive(Debug, Clone, Default)]
pub(crate) struct Past(Vec<u32>);

impl Past {
    fn contains(&self, clock: &Clock) -> bool {
        self.0.get(clock.chain).is_some_and(|last| *last >= clock.position)
    }
}

impl Graph {
    /// Whether `later` is `earlier`, or builds on it.
    pub(crate) fn saw(&self, later: usize, earlier: usize) -> bool {
        let (later, earlier) = (&self.changes[later].clock, &self.changes[earlier].clock);
        if later.chain == earlier.chain { later.position >= earlier.position } else { later.others.contains(earlier) }
    }

    pub(crate) fn is_in(&self, change: usize, past: &Past) -> bool {
        past.contains(&self.changes[change].clock)
    }

    pub(crate) fn past(&self, heads: impl IntoIterator<Item = usize>) -> Past {
        let mut past = Vec::new();
        for Clock { chain, position, others } in heads.into_iter().map(|head| &self.changes[head].clock) {
            past.resize(past.len().max(others.0.len()).max(chain + 1), 0);
            past.iter_mut().zip(&others.0).for_each(|(own, other)| *own = (*own).max(*other));
            past[*chain] = past[*chain].max(*position);
        }
        Past(past)
    }

    /// The changes that no other one of them builds on, the last one first. They must come in the order of their numbers.
    pub(crate) fn latest(&self, changes: impl DoubleEndedIterator<Item = usize>) -> Vec<usize> {
        let mut latest = Vec::new();
        for change in changes.rev() {
            if !latest.iter().any(|later| self.saw(*later, change)) {
                latest.push(change);
            }
        }
        latest
    }

    /// `true` only if no merge lies between two changes.
    pub(super) fn are_in_a_row(&self, one: usize, other: usize) -> bool {
        Arc::ptr_eq(&self.changes[one].clock.others, &self.changes[other].clock.others)
    }

    /// The clock of the next change.
    pub(super) fn tick(&mut self, parents: &[usize]) -> Clock {
        let sole = if let [parent] = parents { Some(&self.changes[*parent].clock) } else { None };
        let (chain, others) = match sole.filter(|parent| self.chains[parent.chain] == parent.position) {
            Some(parent) => (parent.chain, Arc::clone(&parent.others)),
            None => {
                let past = self.past(parents.iter().copied());
                self.memory_bytes += size_of_val(&past.0[..]);
                let ended = past.0.iter().zip(&self.chains).position(|(seen, length)| seen == length);
                (ended.unwrap_or(self.chains.len()), Arc::new(past))
            }
        };
        self.chains.resize(self.chains.len().max(chain + 1), 0);
        self.chains[chain] += 1;
        Clock { chain, position: self.chains[chain], others }
    }
}
