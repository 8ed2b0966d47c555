//! The messages of Raft as nodes send them, and their conversions from and to the types of openraft.
//!
//! Nodes of different releases work together, so the names of these fields and variants must not change with openraft.
//! Votes, log ids and entries have the encoding of the stored log. The tests have golden bytes for all of them.

use openraft::raft;
use serde::{Deserialize, Serialize};
use skerry_model::NodeId;

use crate::shard::raft::{Entry, LogId, TypeConfig, Vote};

#[cfg(test)]
mod tests;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VoteRequest {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    /// The leader of the previous term has handed over to the candidate, so its lease does not prevent the vote.
    #[serde(default)]
    pub leadership_transfer: bool,
}

impl VoteRequest {
    /// The request for a voter whose present vote is `own`. A term has only one leader, so a voter that follows the
    /// leader of the previous term knows who has handed over.
    #[must_use]
    pub fn for_voter(self, own: Vote) -> raft::VoteRequest<TypeConfig> {
        let Self { vote, last_log_id, leadership_transfer } = self;
        let follows_previous = own.committed && vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        let leadership_transfer_from = (leadership_transfer && follows_previous).then_some(own);
        raft::VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VoteResponse {
    pub vote: Vote,
    pub vote_granted: bool,
    pub last_log_id: Option<LogId>,
}

impl From<raft::VoteResponse<TypeConfig>> for VoteResponse {
    fn from(raft::VoteResponse { vote, vote_granted, last_log_id }: raft::VoteResponse<TypeConfig>) -> Self {
        Self { vote, vote_granted, last_log_id }
    }
}

impl From<VoteResponse> for raft::VoteResponse<TypeConfig> {
    fn from(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse) -> Self {
        Self { vote, vote_granted, last_log_id }
    }
}

/// Log entries, or a heartbeat if there are none.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AppendRequest {
    pub vote: Vote,
    pub prev_log_id: Option<LogId>,
    pub entries: Vec<Entry>,
    pub leader_commit: Option<LogId>,
}

impl From<raft::AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(request: raft::AppendEntriesRequest<TypeConfig>) -> Self {
        let raft::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        Self { vote, prev_log_id, entries, leader_commit }
    }
}

impl From<AppendRequest> for raft::AppendEntriesRequest<TypeConfig> {
    fn from(AppendRequest { vote, prev_log_id, entries, leader_commit }: AppendRequest) -> Self {
        Self { vote, prev_log_id, entries, leader_commit }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum AppendRejection {
    /// The follower lacks this entry, which precedes those of the request.
    Conflict(LogId),
    HigherVote(Vote),
}

impl From<raft::AppendError<TypeConfig>> for AppendRejection {
    fn from(error: raft::AppendError<TypeConfig>) -> Self {
        match error {
            // Without the hint, the leader finds the last common entry by a binary search.
            raft::AppendError::Conflict { log_id, hint: _ } => Self::Conflict(log_id),
            raft::AppendError::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

impl From<AppendRejection> for raft::AppendError<TypeConfig> {
    fn from(rejection: AppendRejection) -> Self {
        match rejection {
            AppendRejection::Conflict(log_id) => Self::Conflict { log_id, hint: None },
            AppendRejection::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum HeartbeatResponse {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl HeartbeatResponse {
    /// The result of a heartbeat that named the entry `previous`. `None` for a conflict although it named no entry.
    #[must_use]
    pub fn into_result(self, previous: Option<LogId>) -> Option<raft::AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(previous),
            Self::Conflict => Err(AppendRejection::Conflict(previous?).into()),
            Self::HigherVote(vote) => Err(raft::AppendError::HigherVote(vote)),
        })
    }
}

impl From<raft::AppendResult<TypeConfig>> for HeartbeatResponse {
    fn from(result: raft::AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(raft::AppendError::Conflict { .. }) => Self::Conflict,
            Err(raft::AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// The leader hands over to another node, and tells all voters.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TransferRequest {
    pub from_leader: Vote,
    pub to_node_id: NodeId,
    pub last_log_id: Option<LogId>,
}

impl From<raft::TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: raft::TransferLeaderRequest<TypeConfig>) -> Self {
        let (from_leader, to_node_id) = (*request.from_leader(), *request.to_node_id());
        Self { from_leader, to_node_id, last_log_id: request.last_log_id().copied() }
    }
}

impl From<TransferRequest> for raft::TransferLeaderRequest<TypeConfig> {
    fn from(request: TransferRequest) -> Self {
        Self::new(request.from_leader, request.to_node_id, request.last_log_id)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum TransferRejection {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl From<raft::TransferLeaderError<TypeConfig>> for TransferRejection {
    fn from(error: raft::TransferLeaderError<TypeConfig>) -> Self {
        match error {
            raft::TransferLeaderError::VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            raft::TransferLeaderError::LogNotFlushed { expected, actual } => Self::LogNotFlushed { expected, actual },
        }
    }
}

impl From<TransferRejection> for raft::TransferLeaderError<TypeConfig> {
    fn from(rejection: TransferRejection) -> Self {
        match rejection {
            TransferRejection::VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            TransferRejection::LogNotFlushed { expected, actual } => Self::LogNotFlushed { expected, actual },
        }
    }
}
