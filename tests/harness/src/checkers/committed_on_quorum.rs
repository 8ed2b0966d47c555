//! Every entry that a node has applied is on the disks of a majority (Ongaro 2014, section 3.5). Each entry is checked
//! once, when it is first seen as applied.

use std::collections::{BTreeMap, BTreeSet};

use skerry_model::ShardId;

use super::{Checker, View};

#[derive(Default)]
pub(super) struct CommittedOnQuorum {
    seen: BTreeSet<(ShardId, u64)>,
    older_folders: usize,
    /// The last index of the logs when a node restarted on an older folder. That folder may have held entries up to
    /// there.
    ends: BTreeMap<ShardId, u64>,
}

impl Checker for CommittedOnQuorum {
    fn name(&self) -> &'static str {
        "committed on a quorum"
    }

    fn look(&mut self, view: &View) -> Result<(), String> {
        if self.older_folders != view.older_folders {
            for (_, shard, on_node) in view.shards() {
                // Only some views contain the logs.
                let Some(last) = on_node.log.last() else { continue };
                self.older_folders = view.older_folders;
                let end = self.ends.entry(shard).or_default();
                *end = last.index.max(*end);
            }
        }
        for (node, shard, on_node) in view.shards() {
            for line in on_node.applied_log() {
                if !self.seen.insert((shard, line.index)) {
                    continue;
                }
                // A node syncs its state before it purges the log, so purged entries count as held.
                let holds = |other: &super::ShardView| {
                    other.purged.is_some_and(|purged| line.index <= purged) || other.log.iter().any(|held| held == line)
                };
                // The voters may have changed since the entry was committed, and some nodes may not know it yet. So the
                // smallest majority that any node knows is enough.
                let majorities = view.of(shard).filter_map(|(_, other)| other.running).map(|running| running.majority);
                let majority = majorities.min().unwrap_or_default();
                let holders = view.of(shard).filter(|(_, other)| holds(other)).count();
                let put_back =
                    self.ends.get(&shard).filter(|end| line.index <= **end).map_or(0, |_| view.older_folders);
                if holders + put_back < majority {
                    return Err(format!(
                        "shard {shard}: node {node} has applied entry {}, which {holders} disks hold, not {majority}",
                        line.index
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{refuses, running, view, with_log};
    use super::*;

    #[test]
    fn an_entry_applied_on_a_minority_is_found() {
        let lone = with_log(running(1, true, 1), &[1]);
        refuses(CommittedOnQuorum::default(), vec![view(vec![lone, running(1, false, 0), running(1, false, 0)])]);
    }

    #[test]
    fn a_disk_that_was_put_back_excuses_only_what_was_there_before() {
        let with = |terms: &[u64]| {
            let lone = with_log(running(1, true, terms.len() as u64), terms);
            View { older_folders: 1, ..view(vec![lone, running(1, false, 0), running(1, false, 0)]) }
        };
        let mut checker = CommittedOnQuorum::default();
        assert_eq!(checker.look(&with(&[1])), Ok(()));
        assert!(checker.look(&with(&[1, 1])).is_err());
    }
}
