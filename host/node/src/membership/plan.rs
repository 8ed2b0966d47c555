//! Computes the next step from a shard's present Raft group to the wanted one.
//!
//! A new node is first a learner and gets a vote once it has caught up. A replaced node leaves after its successor has
//! a vote. The function is pure. The leader carries out one step and then asks again, so another leader can continue at
//! any point.

use std::collections::{BTreeMap, BTreeSet};

use skerry_model::NodeId;

use crate::consensus::quorum::is_quorum;
use crate::node::members::WantedNode;
use crate::shard::raft::NodeAddress;

/// Entries that a learner may lack when it gets its vote.
const LAG_MAX: u64 = 200;

/// A shard's group as its leader sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    pub(super) leader: NodeId,
    /// The voters. Two sets during a change of the voters.
    pub(super) configurations: Vec<BTreeSet<NodeId>>,
    /// All voters and learners.
    pub(super) nodes: BTreeSet<NodeId>,
    /// Index of the last log entry of each node that answers.
    pub(super) matched: BTreeMap<NodeId, u64>,
    /// Index of the leader's last log entry.
    pub(super) last: u64,
    /// The node that should lead the shard, so that leaders are spread over the nodes.
    pub(super) preferred: Option<NodeId>,
    /// Nodes that should lead only if no other node can: their disk is nearly full, their clock is wrong, or other
    /// nodes cannot reach them.
    pub(super) unfit: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum GroupStep {
    AddLearner(NodeId, NodeAddress),
    /// Replaces the set of voters.
    SetVoters(BTreeSet<NodeId>),
    /// Removes a learner.
    Remove(NodeId),
    /// Hands the leadership to this node.
    HandOver(NodeId),
}

/// The next step; `None` if the group has the wanted nodes, or must wait.
pub(super) fn next(wanted: &BTreeMap<NodeId, WantedNode>, group: &Group) -> Option<GroupStep> {
    let voters = group.configurations.last()?;
    // Finishes an interrupted change of the voters first.
    if group.configurations.len() > 1 {
        return Some(GroupStep::SetVoters(voters.clone()));
    }
    // A successor that is itself being removed does not replace any node.
    let takes_over =
        |successor: NodeId| voters.contains(&successor) && wanted.get(&successor).is_some_and(|it| !it.leaves);
    let stays =
        |node: &NodeId| wanted.get(node).is_some_and(|wanted| wanted.until.is_none_or(|node| !takes_over(node)));
    let has_caught_up = |node: &NodeId| group.matched.get(node).is_some_and(|at| at + LAG_MAX >= group.last);
    if let Some((node, wanted)) = wanted.iter().find(|(node, _)| !group.nodes.contains(node) && stays(node)) {
        return Some(GroupStep::AddLearner(*node, wanted.address.clone()));
    }
    let ready = wanted.keys().find(|node| stays(node) && !voters.contains(node) && has_caught_up(node));
    if let Some(ready) = ready {
        return Some(GroupStep::SetVoters(voters.iter().copied().chain([*ready]).collect()));
    }
    let may_at_all = |node: &NodeId| wanted.get(node).is_none_or(WantedNode::may_lead);
    let may_lead = |node: &NodeId| {
        *node != group.leader && stays(node) && may_at_all(node) && voters.contains(node) && has_caught_up(node)
    };
    let is_fit = |node: &NodeId| may_lead(node) && !group.unfit.contains(node);
    let fit = || group.preferred.filter(is_fit).or_else(|| voters.iter().copied().find(is_fit));
    let successor = || fit().or_else(|| voters.iter().copied().find(may_lead));
    if let Some(leaving) = voters.iter().find(|node| !stays(node)) {
        if *leaving == group.leader {
            return successor().map(GroupStep::HandOver);
        }
        let rest: BTreeSet<NodeId> = voters.iter().copied().filter(|node| node != leaving).collect();
        let current = rest.iter().copied().filter(has_caught_up).collect();
        // The remaining voters must be able to commit entries.
        return is_quorum(std::slice::from_ref(&rest), &current).then_some(GroupStep::SetVoters(rest));
    }
    if let Some(gone) = group.nodes.iter().find(|node| !stays(node) && !voters.contains(node)) {
        return Some(GroupStep::Remove(*gone));
    }
    if !may_at_all(&group.leader) {
        return successor().map(GroupStep::HandOver);
    }
    if group.unfit.contains(&group.leader) {
        return fit().map(GroupStep::HandOver);
    }
    group.preferred.filter(is_fit).map(GroupStep::HandOver)
}

#[cfg(test)]
mod tests;
