//! The requests that nodes send each other after the Hello, and the answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::message::{Push, Pushed};
use skerry_channel::rights::Rights;
use skerry_channel::token::TokenId;
use skerry_channel::user::User;
use skerry_model::plugin::PluginCalls;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Conditions, WriteRequest, Written};
use skerry_model::transaction::TransactionId;
use skerry_model::{CatalogVersion, NodeId, Origin, PluginDigest, PluginName, Scn, ShardId, TokenName};

use super::raft::{
    AppendRejection, AppendRequest, HeartbeatResponse, TransferRejection, TransferRequest, VoteRequest, VoteResponse,
};
use crate::consensus::promises::Promise;
use crate::consensus::snapshot;
use crate::fusion::hot::Waits;
use crate::fusion::{self, ReaderRequest};
use crate::messages::access::{EdgeChange, EdgeChanged, IssuerChange};
use crate::messages::link::{LinkReply, LinkRequest};
use crate::messages::plugin::Deployment;
use crate::messages::sync::{Contact, JointPart, PartReply, PartStep};
use crate::messages::transaction::{OpenReply, OpenRequest, TransactionReply, TransactionRequest};
use crate::shard::catalog::CatalogStep;
use crate::shard::keys::archived::ArchivedLog;
use crate::shard::keys::audit::AuditEntry;
use crate::shard::keys::token::StoredToken;
use crate::shard::raft::{LogId, NodeAddress};

pub use crate::messages::Lane;

/// A request on a connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct Call {
    /// Counts the requests of this connection. The answer has the same number.
    pub id: u64,
    pub shard: ShardId,
    pub request: Request,
}

/// The answer to a [`Call`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Reply {
    /// [`Call::id`] of the request.
    pub id: u64,
    pub response: Response,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    Vote(VoteRequest),
    /// Asks whether the node would vote for the sender, before the sender starts an election.
    PreVote(VoteRequest),
    Heartbeat(AppendRequest),
    /// Log entries. The requests of one connection are handled in order.
    Append(AppendRequest),
    TransferLeader(TransferRequest),
    /// A part of a snapshot, sent by the leader.
    Snapshot(snapshot::Part),
    /// Asks the leader for the log index that a linearizable read must have applied.
    ReadIndex,
    /// Makes sure that no later record of the shard gets this SCN or a lower one. Answered like `ReadIndex`.
    PassScn(Scn),
    /// Asks the leader to archive the shard up to this SCN at once.
    Archive(Scn),
    /// Asks for the segment of the archive that follows these entries, since the leader's log begins later.
    StoreSegment(ArchivedLog),
    /// A client's write, forwarded to the leader.
    Write(Address, WriteRequest),
    /// The same from a user. Since format 14.
    WriteAs(User, Address, WriteRequest),
    /// A step of a transaction, for the leader.
    Transaction(TransactionRequest),
    /// A request in an open transaction, with the name of its sender, for the node that keeps the transaction.
    Open(Arc<str>, TransactionId, OpenRequest),
    /// An edge's push, with the rights of its sender, forwarded to the leader.
    Push(Push, Rights),
    /// The same from a user. Since format 14.
    PushAs(User, Push, Rights),
    /// A step of an edge's transactions, for the leader. Since format 14.
    JointPart(Arc<JointPart>, PartStep),
    /// Work for the links with other clusters.
    Link(LinkRequest),
    /// A step of the catalog, for the leader of shard 0.
    Catalog(CatalogStep),
    /// The same, but only if its collection meets the conditions. Since format 12.
    CatalogIf(CatalogStep, Box<Conditions>),
    /// A token to create, or to revoke if it is `None`, for the leader of shard 0.
    Token(TokenId, Option<Box<StoredToken>>),
    /// An entry of the audit log, for the leader of shard 0.
    Audit(Box<AuditEntry>),
    /// An edge to enrol, block or unblock, for the leader of shard 0.
    Edge(Box<EdgeChange>),
    /// For the leader of shard 0. Answered like `Token`. Since format 14.
    Issuer(TokenName, IssuerChange),
    /// A plugin to stage and activate, for the leader of shard 0.
    Deploy(PluginName, Bytes),
    /// Asks whether the node has stored and compiled a version of a plugin.
    HasPlugin(PluginDigest),
    /// Asks how the node's calls of these plugin versions ended.
    PluginCalls(Vec<PluginDigest>),
    /// Asks the leader to hand the leadership over to this node.
    HandOver(NodeId),
    /// Asks whether the node must not lead the shard: its disk is nearly full, its clock is wrong, or its peers cannot
    /// reach it.
    #[serde(rename = "IsLowOnDisk")]
    MustNotLead,
    /// The sender's promises, for the receiver to remember.
    Promise(NodeId, Vec<Promise>),
    /// A node that reads documents without asking for each read.
    Reader(NodeId, ReaderRequest),
    /// Asks for the documents that keep reads and writes of the node waiting.
    HotDocuments,
    /// Asks which edges the node has heard of.
    Contacts,
    /// Asks how the node is doing.
    Health,
    /// Asks the node to copy all shards anew. Answered like `Health`.
    Recopy,
    /// Asks for the next part of a snapshot, which `node` needs before it can start.
    Fetch {
        node: NodeId,
        /// The snapshot that is being fetched and the number of the next chunk. `None` to begin.
        at: Option<(LogId, u64)>,
    },
}

impl Request {
    /// Whether a request for a leader may be sent again if it got no answer.
    #[must_use]
    pub const fn may_be_repeated(&self) -> bool {
        self.traits().may_be_repeated
    }

    /// The Raft term of the request. A receiver with a lower term adopts it. `None` if the request has no term.
    #[must_use]
    pub fn term(&self) -> Option<u64> {
        let vote = match self {
            Self::Vote(request) | Self::PreVote(request) => &request.vote,
            Self::Heartbeat(entries) | Self::Append(entries) => &entries.vote,
            Self::TransferLeader(transfer) => &transfer.from_leader,
            Self::Snapshot(snapshot::Part::Begin { vote, .. } | snapshot::Part::End { vote, .. }) => vote,
            _ => return None,
        };
        Some(vote.leader_id.term)
    }
}

/// The answer to a [`Request`]. Most variants answer the request with a similar name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Response {
    /// Answers `Vote` and `PreVote`.
    Vote(VoteResponse),
    Heartbeat(HeartbeatResponse),
    /// The last entry that the follower now shares with the leader.
    Append(Result<Option<LogId>, AppendRejection>),
    TransferLeader(Result<(), TransferRejection>),
    Snapshot(snapshot::Reply),
    ReadIndex(u64),
    /// The leader has begun. Says why its last attempt failed, if it did.
    Archived(Option<String>),
    /// What the archive has with the new segment. `None` if this node does not have the entries either.
    SegmentStored(Result<Option<ArchivedLog>, String>),
    /// This node has the entries, and is still uploading their segment. Since format 13.
    SegmentUploading,
    Written(Box<Result<Written, Problem>>),
    Transaction(Box<Result<TransactionReply, Problem>>),
    Open(Box<Result<OpenReply, Problem>>),
    Pushed(Box<Result<Pushed, Problem>>),
    JointPart(Box<Result<PartReply, Problem>>),
    Link(Box<Result<LinkReply, Problem>>),
    /// The catalog version that contains the step.
    Catalog(Box<Result<CatalogVersion, Problem>>),
    /// The index of the log entry that contains the change.
    Token(Box<Result<u64, Problem>>),
    Edge(Box<Result<EdgeChanged, Problem>>),
    Audited(Box<Result<(), Problem>>),
    Deployed(Box<Result<Deployment, Problem>>),
    /// The error is the reason why the node does not have the plugin.
    HasPlugin(Result<(), String>),
    /// In the order of the versions in the request.
    PluginCalls(Vec<PluginCalls>),
    /// The leader has begun to hand over the leadership.
    HandedOver,
    #[serde(rename = "IsLowOnDisk")]
    MustNotLead(bool),
    /// All promises of the sender that this node remembers.
    /// Also has the addresses at which this node reaches others. So nodes find each other that got new addresses while they
    /// were not connected.
    Promised(Vec<Promise>, BTreeMap<NodeId, NodeAddress>),
    Reader(fusion::Reply),
    /// The longest waits first.
    HotDocuments(Vec<(Address, Waits)>),
    Contacts(Vec<(Origin, Contact)>),
    Health(HealthReport),
    /// `None` if this node has no rows of the shard yet.
    Fetched(Option<snapshot::Part>),
    /// This node is not the leader and has done nothing. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// The request failed, for this reason. It may have been carried out in part.
    Failed(String),
}

/// What a node says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The index of the last applied log entry of each shard.
    pub applied: Vec<u64>,
    /// In bytes. `None` if the system does not tell it.
    pub disk_free: Option<u64>,
    pub disk_low: bool,
    pub disk_hangs: bool,
    /// `None` if the clock is near enough to those of the other nodes.
    pub clock_ahead_ms: Option<i64>,
    /// Whether it copies its shards anew.
    #[serde(default)]
    pub is_recopying: bool,
}
