//! The types that openraft works with: a command, its result, ids and addresses. openraft does not know what a command
//! contains. The leader encodes it once, and log and network carry its bytes.

use std::fmt;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use serde::{Deserialize, Serialize};
use skerry_model::ids::NodeId;

use super::record::Applied;
use crate::shard::runtime::Runtime;

openraft::declare_raft_types!(
    /// The types of every Raft group of a cluster.
    pub TypeConfig:
        D = Command,
        R = Applied,
        NodeId = NodeId,
        Node = NodeAddress,
        LeaderId = leader_id_std::LeaderId<u64, NodeId>,
        AsyncRuntime = Runtime,
);

/// A handle on one Raft group with state machine `S`.
pub type Raft<S> = openraft::Raft<TypeConfig, S>;
/// The state of a Raft group, as reported by this node.
pub type RaftMetrics = openraft::RaftMetrics<TypeConfig>;
/// One entry of a group's log.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// Term and index of an entry.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// The candidate that a node has voted for, and whether a quorum has voted for it too.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// The term in which a leader was elected.
pub type LeaderTerm = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
/// The voters and learners of a group.
pub type Membership = openraft::Membership<NodeId, NodeAddress>;
/// A membership with the log entry that set it.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// The part of the log that a snapshot covers.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
/// The last purged entry and the last entry of a group's log.
pub type LogState = openraft::storage::LogState<TypeConfig>;

/// One encoded record of a shard's log. Cloning shares the bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Command(Bytes);

impl Command {
    #[must_use]
    pub fn new(record: impl Into<Bytes>) -> Self {
        Self(record.into())
    }

    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({self})")
    }
}

/// The addresses of a core node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeAddress {
    /// The node port, as `host:port`.
    pub node: String,
    /// The base URL of the HTTP interface.
    pub http: String,
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record may be megabytes long, so log lines and errors must not repeat it.
    #[test]
    fn commands_print_their_length_only() {
        let command = Command::new(vec![7; 1 << 20]);
        assert_eq!(command.to_string(), "1048576 bytes");
        assert_eq!(format!("{command:?}"), "Command(1048576 bytes)");
    }

    #[test]
    fn commands_are_encoded_as_one_byte_string() {
        let command = Command::new(vec![7, 8]);
        let mut encoded = Vec::new();
        ciborium::into_writer(&command, &mut encoded).unwrap();
        assert_eq!(encoded, [0x42, 7, 8]);
        assert_eq!(ciborium::from_reader::<Command, _>(&*encoded).unwrap(), command);
    }
}
