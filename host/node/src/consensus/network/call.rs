//! Every request that a node can send to another one, and how its sender treats a missing response.
//! `compat.rs` has the form on the wire.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skerry_channel::authority::{Authority, Scope};
use skerry_model::Nonce;
use skerry_model::request::{Address, Conditions, ETag, WriteRequest};
use skerry_model::transaction::TransactionId;

use super::message::{Request, Response};
use crate::messages::link::LinkRequest;
use crate::messages::maintenance::StalledJob;
use crate::messages::sync::{FrameCall, FrameSlice, PartStep};
use crate::messages::transaction::{OpenRequest, TransactionRequest};
use crate::shard::DocumentId;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::catalog::change::CatalogChange;
use crate::shard::keys::decided::Decider;
use crate::shard::keys::erasure::ErasureScope;
use crate::shard::log_effect::RepeatableEffect;

#[derive(Debug)]
pub enum PeerCall {
    /// A released request for which there is no variant below. `PeerCall::from` chooses the right one.
    Base(Request),
    /// A client's write, for the leader.
    Write { authority: Authority, at: Address, request: WriteRequest },
    /// A client's undelete, for the leader.
    Undelete { authority: Authority, request: Box<Undelete> },
    /// A step of a transaction, for the leader.
    Transaction { sender: TransactionSender, request: TransactionRequest },
    /// A request in an open transaction, for the node that keeps it. Only its `owner` may use the transaction.
    Open { owner: Arc<str>, authority: Authority, id: TransactionId, request: OpenRequest },
    /// For the leader of shard 0. The collection of the change must meet the conditions.
    ChangeCatalog { change: CatalogChange, conditions: Option<Box<Conditions>> },
    /// The leader logs an effect, and responds with the index of its record.
    Log(RepeatableEffect),
    /// The leader erases documents, and responds with a log index that has the erasure.
    Erase { scope: ErasureScope, documents: Vec<DocumentId> },
    /// Any node checks that it can read a store of attachments.
    ProbeStore(Box<FileStore>),
    /// Asks any node for its maintenance jobs that wait or fail.
    StalledJobs,
    /// Asks any node about a frame that a client sends or receives in several requests.
    Frame(Box<FrameCall>),
}

#[derive(Debug)]
pub enum PeerReply {
    Base(Response),
    StalledJobs(Vec<StalledJob>),
    /// `None` if the node has none of the wanted bytes.
    Frame(Option<FrameSlice>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undelete {
    pub at: Address,
    /// The version that the delete has ended.
    pub deleted: ETag,
    pub is_dry_run: bool,
}

/// For whom a leader takes a step of a transaction. The plan of each written document has the signature.
#[derive(Debug, Clone, PartialEq)]
pub struct TransactionSender {
    pub scope: Scope,
    /// The refused work that the transaction applies.
    pub consumes: Option<Nonce>,
    /// Who applies it. Since format 17.
    pub decider: Option<Decider>,
}

/// What the sender of a call does while the leader is silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallTraits {
    /// Whether it may send the call again. If not, the outcome is unknown.
    pub may_be_repeated: bool,
    /// Whether it stops waiting once another node leads, because other requests wait for this one.
    pub watches_leader: bool,
}

const ONCE: CallTraits = CallTraits { may_be_repeated: false, watches_leader: false };
const REPEATED: CallTraits = CallTraits { may_be_repeated: true, watches_leader: false };

const fn urgent(may_be_repeated: bool) -> CallTraits {
    CallTraits { may_be_repeated, watches_leader: true }
}

impl PeerCall {
    #[must_use]
    pub const fn traits(&self) -> CallTraits {
        match self {
            Self::Base(request) => request.traits(),
            Self::Transaction { request, .. } => urgent(request.may_be_repeated()),
            Self::Write { .. } | Self::Undelete { .. } | Self::Open { .. } | Self::ChangeCatalog { .. } => ONCE,
            Self::Log(_) | Self::Erase { .. } => urgent(true),
            Self::ProbeStore(_) | Self::StalledJobs | Self::Frame(_) => REPEATED,
        }
    }
}

impl Request {
    pub(super) const fn traits(&self) -> CallTraits {
        match self {
            Self::ReadIndex | Self::JointPart(_, PartStep::Survey) => urgent(true),
            Self::JointPart(..) => urgent(false),
            Self::Transaction(request) => urgent(request.may_be_repeated()),
            Self::Link(LinkRequest::MergePart { .. }) => ONCE,
            Self::PassScn(_) | Self::Archive(_) | Self::Link(_) => REPEATED,
            Self::Write(..)
            | Self::WriteAs(..)
            | Self::Open(..)
            | Self::Push(..)
            | Self::PushAs(..)
            | Self::Catalog(_)
            | Self::CatalogIf(..)
            | Self::Token(..)
            | Self::Audit(_)
            | Self::Edge(_)
            | Self::Issuer(..)
            | Self::Deploy(..) => ONCE,
            // These go to one particular node, and their senders decide about repeating them.
            Self::Vote(_)
            | Self::PreVote(_)
            | Self::Heartbeat(_)
            | Self::Append(_)
            | Self::TransferLeader(_)
            | Self::Snapshot(_)
            | Self::StoreSegment(_)
            | Self::HasPlugin(_)
            | Self::PluginCalls(_)
            | Self::HandOver(_)
            | Self::MustNotLead
            | Self::Promise(..)
            | Self::Reader(..)
            | Self::HotDocuments
            | Self::Contacts
            | Self::Health
            | Self::Recopy
            | Self::Fetch { .. } => ONCE,
        }
    }
}
