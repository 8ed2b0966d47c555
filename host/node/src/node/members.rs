//! Which nodes are part of the cluster, as far as this node knows.

use std::collections::{BTreeMap, BTreeSet};

use openraft::async_runtime::WatchReceiver as _;
use skerry_model::compat::reason::NODE_REMOVED;
use skerry_model::request::Address;
use skerry_model::{NodeId, ShardId};

use super::Node;
use super::shard::Shard;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::quorum;
use crate::fusion::hot::Waits;
use crate::node::limits::PING_TIMEOUT;
use crate::shard::catalog::Catalog;
use crate::shard::format::Release;
use crate::shard::raft::{Membership, NodeAddress};

/// What the catalog wants of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedNode {
    pub(crate) address: NodeAddress,
    /// The node keeps its vote but must not lead.
    pub(crate) drained: bool,
    /// The node that replaces this one. This node stays until its successor has a vote.
    pub(crate) until: Option<NodeId>,
    /// The node is being removed: it must not lead, and it replaces no other node.
    pub(crate) leaves: bool,
}

impl WantedNode {
    pub(crate) fn may_lead(&self) -> bool {
        !self.drained && !self.leaves
    }
}

/// The detail of the problem with which a removed node answers requests.
pub fn answer_of_removed(node: NodeId) -> String {
    format!("node {node} {NODE_REMOVED}")
}

impl Node {
    /// The nodes that the catalog wants.
    pub(crate) fn wanted(&self, catalog: &Catalog) -> BTreeMap<NodeId, WantedNode> {
        let members = &catalog.members;
        let founded = self.0.peers.founding().members.iter().map(|(node, address)| (*node, address.clone()));
        let added = members.added.iter().map(|(node, address)| (*node, address.clone()));
        let wanted = founded.chain(added).filter(|(node, _)| !members.is_gone(*node)).map(|(node, address)| {
            let drained = members.drained.contains(&node);
            let until = members.replaced.get(&node).copied();
            (node, WantedNode { address, drained, until, leaves: false })
        });
        wanted.collect()
    }

    /// The addresses of the nodes that the catalog wants. A replaced node is left out once its successor votes in every
    /// shard.
    #[must_use]
    pub fn members_now(&self) -> BTreeMap<NodeId, NodeAddress> {
        let wanted = self.wanted(&self.catalog_shard().state.catalog());
        let is_there = |node: NodeId| self.shards().iter().all(|shard| shard.voters().contains(&node));
        let stays = |wanted: &WantedNode| wanted.until.is_none_or(|successor| !is_there(successor));
        let stay = wanted.into_iter().filter(|(_, wanted)| stays(wanted));
        stay.map(|(node, wanted)| (node, wanted.address)).collect()
    }

    /// Every node that this one has heard of and that has not left, including this one. A node that has just joined
    /// knows its peers before it knows the catalog.
    pub fn members_heard_of(&self) -> BTreeMap<NodeId, NodeAddress> {
        let mut members = self.members_now();
        members.extend(self.0.peers.addresses());
        members.retain(|node, _| !self.has_left(*node));
        members
    }

    /// Whether a node is part of the cluster, as far as this one knows: the catalog wants it, or it is still in a Raft
    /// group.
    pub fn is_member(&self, node: NodeId) -> bool {
        let catalog = self.catalog_shard().state.catalog();
        let is_wanted = || self.wanted(&catalog).contains_key(&node);
        (!catalog.members.is_leaving(node) && is_wanted()) || self.is_in_a_group(node)
    }

    /// Whether a node has left for good. A node that this one has not heard of has not left: it may have been added
    /// while this node was offline, and may lead a shard that this node has to learn from.
    pub fn has_left(&self, node: NodeId) -> bool {
        self.catalog_shard().state.catalog().members.is_leaving(node) && !self.is_in_a_group(node)
    }

    /// Whether this node has left for good. A leader does not send the entry that removes a node to that node. So the node
    /// usually learns of it only when its peers refuse it.
    pub fn is_removed(&self) -> bool {
        // Nodes that were removed earlier may still run, and accept this one.
        let members: Vec<NodeId> = self.members_now().into_keys().collect();
        self.has_left(self.0.id) || self.0.peers.refuse_as_removed(&members)
    }

    fn is_in_a_group(&self, node: NodeId) -> bool {
        self.shards().iter().any(|shard| shard.may_hold(node))
    }

    /// The wanted nodes that answer, including this one. The request needs no quorum, so a leader without one answers too.
    pub async fn reachable(&self) -> BTreeSet<NodeId> {
        let wanted = self.wanted(&self.catalog_shard().state.catalog());
        let ask = |node: NodeId| async move {
            let asked = self.0.peers.call(node, Lane::Control, ShardId::new(0), Request::MustNotLead, PING_TIMEOUT);
            let answers = node == self.0.id || asked.await.is_ok();
            answers.then_some(node)
        };
        futures::future::join_all(wanted.into_keys().map(ask)).await.into_iter().flatten().collect()
    }
}

impl Node {
    /// A node has connected, and runs this release.
    pub fn heard_release(&self, node: NodeId, release: &Release) {
        self.0.releases.lock().insert(node, release.clone());
    }

    /// The releases of all nodes that this one has heard of since its start, and its own.
    pub fn releases(&self) -> BTreeMap<NodeId, Release> {
        let mut releases = self.0.releases.lock().clone();
        releases.insert(self.0.id, Release::own());
        releases
    }

    /// The documents that keep reads and writes waiting, on each node that answers.
    pub async fn hot_documents_of_all(&self) -> Vec<(NodeId, Address, Waits)> {
        let mut listed = vec![(self.0.id, self.hot_documents())];
        for (node, answer) in self.ask_others(Request::HotDocuments).await {
            if let Response::HotDocuments(documents) = answer {
                listed.push((node, documents));
            }
        }
        let documents = listed
            .into_iter()
            .flat_map(|(node, documents)| documents.into_iter().map(move |(at, waits)| (node, at, waits)));
        let mut documents: Vec<_> = documents.collect();
        documents.sort_by_key(|(_, _, waits)| std::cmp::Reverse(waits.total()));
        documents
    }

    /// Asks all other nodes at once. Leaves out those that do not answer in time.
    pub async fn ask_others(&self, request: Request) -> Vec<(NodeId, Response)> {
        let others = self.members_now().into_keys().filter(|node| *node != self.0.id);
        let ask = |node: NodeId| {
            let asked = self.0.peers.call(node, Lane::Bulk, ShardId::new(0), request.clone(), PING_TIMEOUT);
            async move { asked.await.ok().map(|answer| (node, answer)) }
        };
        futures::future::join_all(others.map(ask)).await.into_iter().flatten().collect()
    }
}

impl Shard {
    /// The members of the Raft group, as far as this node knows them.
    pub(crate) fn membership(&self) -> Membership {
        self.raft.metrics().borrow_watched().membership_config.membership().clone()
    }

    /// All voters and learners of the group.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.membership().nodes().map(|(node, _)| *node).collect()
    }

    /// Whether a node may be in the group, by the last committed membership or by a newer one that may still be
    /// committed. A replica that knows no membership yet cannot rule a node out: its leader may be a node that is being
    /// removed.
    pub(crate) fn may_hold(&self, node: NodeId) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        [metrics.committed_membership_config, metrics.membership_config].iter().any(|stored| {
            let membership = stored.membership();
            membership.get_joint_config().is_empty() || membership.get_node(&node).is_some()
        })
    }

    /// The addresses of all voters and learners.
    pub(crate) fn addresses(&self) -> Vec<(NodeId, NodeAddress)> {
        self.membership().nodes().map(|(node, address)| (*node, address.clone())).collect()
    }

    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.membership().voter_ids().collect()
    }

    /// How many nodes are a majority of the voters. While the voters change, the smaller of the two sets counts.
    #[must_use]
    pub fn majority(&self) -> usize {
        let membership = self.membership();
        let sizes = membership.get_joint_config().iter().map(|voters| quorum::majority(voters.len()));
        sizes.min().unwrap_or_default()
    }
}
