//! The first messages on each connection between nodes. In its Hello the caller names itself, its data folder and its
//! cluster. The called node refuses a caller whose folder is not the known one, or who does not know the cluster's
//! secret.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skerry_model::{ClusterId, NodeId, Nonce, Secret, ShardId, Timeline};

use super::message::Lane;
use crate::consensus::divergence::Tip;
use crate::consensus::promises::{Introduction, Promise};
use crate::shard::format::Release;
use crate::shard::raft::NodeAddress;

/// Version of the protocol between nodes.
pub const PROTOCOL: u16 = 4;

/// What a cache node names as its node.
pub const NO_NODE: NodeId = NodeId::new(0);

/// The first message of the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// [`PROTOCOL`] of the caller.
    pub protocol: u16,
    /// The caller; [`NO_NODE`] if it is a cache node.
    pub node: NodeId,
    /// The node that the caller wants to reach. Another node may answer at that address.
    pub to: NodeId,
    /// Random id of the caller's data folder. A cache node has none and sends the id of its process.
    pub folder: Nonce,
    /// The caller's clock, in milliseconds since 1970.
    pub clock_ms: u64,
    /// What the caller runs.
    pub release: Release,
    pub purpose: Purpose,
    /// `None` if the caller wants to join a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub introduction: Option<Introduction>,
}

/// The purpose of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// The caller's folder is new and belongs to no cluster yet.
    Join,
    /// Requests within a cluster.
    Traffic { cluster: ClusterId, timeline: Timeline, lane: Lane },
    /// The caller is a cache node. After the `Welcome` it sends HTTP requests on this connection.
    Http(HttpRoutes),
}

/// The routes that a cache node can use on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HttpRoutes {
    /// Those for clients, whose requests the cache node passes on.
    Clients,
    /// Those for the cache node itself.
    Copies,
}

/// The text of [`Welcome::Refused`] for a caller that has left the cluster. The caller recognises it, so it must stay the
/// same in all releases.
#[must_use]
pub fn refusal_of_removed(caller: NodeId) -> String {
    format!("node {caller} is not part of this cluster any longer")
}

/// The caller's answer to a challenge, which proves that it knows the cluster's secret. The secret is in the data
/// folder of each node. It is sent over a connection only to a node that joins.
#[must_use]
pub fn prove(secret: &Secret, challenge: Nonce, caller: NodeId, called: NodeId) -> Nonce {
    let nodes = [caller.get().to_le_bytes(), called.get().to_le_bytes()];
    secret.prove("skerry node port, answer to a challenge", &[challenge.as_bytes(), &nodes[0], &nodes[1]])
}

/// The answer to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Welcome {
    /// A challenge: the caller must send the result of [`prove`], and then gets another `Welcome`.
    Prove(Nonce),
    /// The tips of the called node, and the first shard in which it has found the caller's history to differ. The caller
    /// must send the first shard that either node has found, or `None`, and then gets another `Welcome`. Sent only to a
    /// caller that has sent tips.
    Compare { tips: Vec<Tip>, difference: Option<ShardId> },
    /// The caller may send requests.
    Come,
    /// The caller may send requests. Contains the caller's promises as this node remembers them. Sent only to a caller
    /// that introduced itself.
    Known(Vec<Promise>),
    /// The answer to [`Purpose::Http`], and to [`Purpose::Join`] if the caller is a member of the cluster.
    Cluster {
        /// Without the cluster's secret if `known_by_another_folder` or if the caller is a cache node.
        founding: Founding,
        /// The present members. All founders may have left.
        members: BTreeMap<NodeId, NodeAddress>,
        /// The cluster knows another data folder under the caller's id, so the caller must not join.
        known_by_another_folder: bool,
    },
    /// The answer to [`Purpose::Join`] if the caller is not a member of the cluster. It may be added later.
    NotYet,
    /// The connection is refused, for this reason.
    Refused(String),
}

/// Facts that were set when the cluster was founded or recovered. They are the same on all its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub cluster: ClusterId,
    pub timeline: Timeline,
    /// Number of shards.
    pub shards: u16,
    /// The nodes that founded the cluster.
    pub members: Vec<(NodeId, NodeAddress)>,
    /// After a recovery: whether edges send changes again that the lost core had acknowledged and this one lacks.
    #[serde(default)]
    pub replay_edges: bool,
    /// Known to all nodes of the cluster. `None` in a cluster that was founded before there were secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}
