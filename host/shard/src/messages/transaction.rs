//! The requests that nodes send each other for transactions, and the answers (`host/services/src/transactions/mod.rs`).

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_channel::user::User;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Conditions, Read, WriteRequest, Written};
use skerry_model::{NodeId, Nonce, Scn, ShardId, VersionId};

use super::Lane;
use crate::shard::keys::answer::StoredAnswer;
use crate::shard::keys::decision::Decision;
use crate::shard::transaction::{Answer, Attempt, DocumentOutcome, IntentId, Participants, RequestKey};

/// A request for the leader of a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum TransactionRequest {
    /// Evaluate and log the shard's part of a transaction.
    Visit(Arc<Visit>),
    /// Store a refusal under this key, unless it has an answer already.
    Refuse(RequestKey, Problem),
    /// Delete the intents of an attempt that will never commit.
    Drop(IntentId),
    /// For the coordinator: take the log past the deadline, and say whether the attempt has committed.
    Decide(Attempt),
    /// Lock these documents. If the answer is that the owner still waits, it keeps its place and asks again.
    Lock(LockOwner, Vec<Address>),
    /// The owner still needs its locks.
    KeepLocks(LockOwner),
    Unlock(LockOwner),
    /// For the leader of shard 0: all long waits for the locks of a shard.
    Waits(ShardId, Vec<LockWait>),
}

impl TransactionRequest {
    /// Whether the request may be handled twice. A visit must not: a refused transaction could commit the second time.
    #[must_use]
    pub const fn may_be_repeated(&self) -> bool {
        !matches!(self, Self::Visit(_))
    }

    /// Requests that end the waits of others must never queue behind them.
    #[must_use]
    pub const fn lane(&self) -> Lane {
        match self {
            Self::Visit(_) | Self::Refuse(..) | Self::Lock(..) => Lane::Bulk,
            Self::Drop(_) | Self::Decide(_) | Self::KeepLocks(_) | Self::Unlock(_) | Self::Waits(..) => Lane::Control,
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum TransactionReply {
    Visited(Visited),
    /// Answers `Refuse` with what the key has now.
    Stored(StoredAnswer),
    Decided(Verdict),
    /// Answers `Lock`: whether the owner has all the locks.
    Locked(bool),
    /// Answers `Waits` with the owners that must give up.
    Victims(Vec<LockOwner>),
    /// Answers `Drop`, `KeepLocks` and `Unlock`.
    Done,
}

/// What a transaction demands of one document.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct DocumentPlan {
    pub at: Address,
    /// Whether the answer contains the document.
    pub is_asked: bool,
    /// The conditions of a `check`. Each write has its own.
    pub conditions: Conditions,
    /// What earlier requests of the transaction have read. `None` if they have not read the document.
    pub seen: Option<SeenVersion>,
    pub writes: Vec<WriteRequest>,
    /// The user who writes. Since format 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<User>,
}

impl DocumentPlan {
    /// A plan that demands nothing yet.
    #[must_use]
    pub fn new(at: Address) -> Self {
        Self { at, is_asked: false, conditions: Conditions::default(), seen: None, writes: Vec::new(), user: None }
    }
}

/// The newest version of a document when a transaction read it. It may be a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeenVersion {
    NeverWritten,
    Version(VersionId),
}

impl From<Option<VersionId>> for SeenVersion {
    fn from(newest: Option<VersionId>) -> Self {
        newest.map_or(Self::NeverWritten, Self::Version)
    }
}

/// The visit of a transaction to one of its shards.
#[derive(Debug, Serialize_tuple, Deserialize_tuple)]
pub struct Visit {
    pub documents: Arc<[DocumentPlan]>,
    pub role: Role,
    /// The record must get a higher SCN than this.
    pub after: Scn,
    /// The locks of this owner do not stand in the way.
    pub locks: Option<LockOwner>,
    /// How many more bytes of documents the answer may have.
    pub read_bytes_left: usize,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Role {
    /// The first participant, which sets the deadline.
    First {
        attempt: Nonce,
        coordinator: ShardId,
    },
    Middle(Attempt),
    Coordinator {
        participants: Option<Participants>,
        key: Option<RequestKey>,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Visited {
    /// The participant has left intents with this SCN.
    Prepared {
        attempt: Attempt,
        scn: Scn,
        outcomes: Vec<DocumentOutcome>,
    },
    Committed(Answer),
    /// The key has an answer already. Nothing was changed, as in all the following cases.
    Answered(StoredAnswer),
    /// Another transaction has locked a document.
    Locked,
    /// The deadline has passed, or others have kept the documents busy for too long. The shard has reached this SCN.
    Late(Scn),
}

/// What became of an attempt whose deadline has passed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Verdict {
    Committed(Decision),
    Aborted,
    /// A decision may have been deleted by now. Then all participants have installed their intents, so any intent that
    /// still stands can be dropped.
    Forgotten,
}

/// Somebody who holds locks or waits for one. A younger owner is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize_tuple, Deserialize_tuple)]
pub struct LockOwner {
    /// In milliseconds since 1970.
    pub began_ms: u64,
    pub node: NodeId,
    pub number: u64,
    /// Whether a client decides which locks come next. All other owners take their locks in one order, so every
    /// deadlock includes such a client.
    pub is_client: bool,
}

impl LockOwner {
    pub fn older_by(self, age: Duration) -> Self {
        Self { began_ms: self.began_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)), ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct LockWait {
    pub waiter: LockOwner,
    pub holder: LockOwner,
}

/// A request in a transaction of several requests, for the node that keeps it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum OpenRequest {
    /// Only a sender that may write the document may lock it.
    Read {
        at: Address,
        may_lock: bool,
    },
    Write(Address, WriteRequest),
    Commit,
    Abort,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum OpenReply {
    Read(Read),
    Written(Written),
    Committed(Answer),
    Aborted,
    /// The node has no such transaction of this sender. It may have committed.
    NotOpen,
}
