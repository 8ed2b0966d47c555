//! The steps of transactions, as a shard's log has them. `host/services/src/transactions/mod.rs` explains the protocol.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::automerge_id::AutomergeId;
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, DocumentChange};
use skerry_model::{Nonce, Ordinal, PluginDigest, Scn, ShardId, Timeline, VersionId};

use super::DocumentId;
use super::keys::compact;
use super::record::{Documents, FRAME};
use crate::shard::limits::DECISION_KEPT;

/// One of the changes that share a record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ShardChange {
    /// Writes outside a transaction.
    Documents(Documents),
    /// A participant leaves intents.
    Prepare(Attempt, Part),
    /// The coordinator installs its own part. With that, the whole transaction has committed.
    Commit(Box<Commit>),
    /// A participant installs its intents under the SCN of the commit.
    Settle { intents: IntentId, commit: Scn },
    /// A participant deletes the intents of an attempt that will never commit.
    Drop(IntentId),
    /// A request is refused for good: no later attempt under this key commits.
    Refuse(RequestKey, Problem),
}

/// One attempt to commit a transaction over several shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct Attempt {
    pub id: Nonce,
    /// The shard whose log decides.
    pub coordinator: ShardId,
    /// The attempt can commit only below this SCN.
    pub deadline: Scn,
}

impl Attempt {
    /// The SCN from which on the decision may be deleted.
    #[must_use]
    pub fn kept_until(&self) -> Scn {
        later(self.deadline, DECISION_KEPT)
    }
}

/// The SCN some time after another one.
#[must_use]
pub fn later(scn: Scn, time: Duration) -> Scn {
    Scn::at_millis(scn.millis().saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
}

/// The SCN some time before another one.
#[must_use]
pub fn earlier(scn: Scn, time: Duration) -> Scn {
    Scn::at_millis(scn.millis().saturating_sub(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
}

/// Names the intents of one attempt in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize_tuple, Deserialize_tuple)]
pub struct IntentId {
    /// The SCN of the record that left them.
    pub scn: Scn,
    pub attempt: Nonce,
}

/// The documents of a transaction in one shard.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct Part {
    pub writes: Documents,
    /// The documents that get no new version.
    pub reads: Vec<ReadVersion>,
}

/// A document that must still be at the version that a transaction has read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct ReadVersion {
    pub document: DocumentId,
    /// `None` if the document never existed.
    #[serde(with = "compact::optional")]
    pub version: Option<VersionId>,
}

#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct Commit {
    pub part: Part,
    /// `None` if the transaction has only this shard. Then there is no decision and no deadline.
    pub participants: Option<Participants>,
    /// The answer is stored under this key.
    pub key: Option<RequestKey>,
    /// The outcomes of this part. Empty if neither a decision nor an answer is stored.
    pub outcomes: Vec<DocumentOutcome>,
}

/// The other shards of a transaction, after they have left their intents.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct Participants {
    pub attempt: Attempt,
    /// The SCN of each shard's intents.
    pub intents: Vec<(ShardId, Scn)>,
    pub outcomes: Vec<DocumentOutcome>,
}

/// Identifies a request that may be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct RequestKey {
    /// A hash of the sender and the key.
    pub name: Nonce,
    /// A hash of the request.
    pub request: Nonce,
    /// Whether the stored answer counts towards [`KEYS_MAX`](crate::shard::limits::KEYS_MAX).
    pub is_counted: bool,
}

/// The result of a transaction that has committed.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct Answer {
    pub scn: Scn,
    pub documents: Vec<DocumentOutcome>,
    /// Set if a linked cluster has committed the transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
}

impl Answer {
    /// The answer to a commit. `first` is the first version that the coordinator has installed, and `own` are the
    /// outcomes of its part.
    #[must_use]
    pub fn new(first: VersionId, participants: Option<&Participants>, own: Vec<DocumentOutcome>) -> Self {
        let earlier = participants.into_iter().flat_map(|participants| participants.outcomes.iter().cloned());
        let own = own.into_iter().map(|outcome| outcome.logged_at(first.ordinal));
        Self { scn: first.scn, documents: earlier.chain(own).collect(), timeline: None }
    }

    /// The documents that the request has changed.
    #[doc(hidden)]
    pub fn written(&self) -> impl Iterator<Item = &Address> {
        let changed = self.documents.iter().filter(|it| it.change.is_some_and(|it| it != DocumentChange::Unchanged));
        changed.map(|outcome| &outcome.at)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_views(&self) -> bool {
        self.documents.iter().any(|outcome| outcome.view.is_some())
    }

    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        self.documents.iter().map(|outcome| FRAME / 4 + outcome.at.key.as_str().len() + outcome.read_bytes()).sum()
    }
}

/// What the answer to a transaction says about one document.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct DocumentOutcome {
    pub at: Address,
    /// `None` if the document does not exist after the transaction.
    pub version: Option<OutcomeVersion>,
    /// `None` if the document was not written.
    pub change: Option<DocumentChange>,
    /// `None` unless the client has asked for the document.
    pub view: Option<View>,
}

/// The version of a document after a transaction, with everything that the headers of an answer say about it.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct OutcomeVersion {
    pub id: OutcomeId,
    pub plugin: Option<PluginDigest>,
    pub policy: String,
    pub automerge: Option<AutomergeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutcomeId {
    /// The version existed before the transaction.
    Old(#[serde(with = "compact")] VersionId),
    /// The version has the SCN of the commit, and this place in the log. Until its part is logged, the place counts from
    /// the beginning of the part.
    New(Ordinal),
}

impl DocumentOutcome {
    /// The outcome once its part is in the log, with its first version at `first`.
    #[must_use]
    pub fn logged_at(mut self, first: Ordinal) -> Self {
        if let Some(OutcomeVersion { id: OutcomeId::New(ordinal), .. }) = &mut self.version {
            *ordinal = Ordinal { index: first.index, position: first.position + ordinal.position };
        }
        self
    }

    /// The length of the document in the answer.
    #[must_use]
    pub fn read_bytes(&self) -> usize {
        self.view.as_ref().map_or(0, |view| view.bytes().len())
    }
}

impl ShardChange {
    /// The new versions in this change. A Settle has none: they were in its Prepare.
    #[must_use]
    pub fn writes(&self) -> Option<&Documents> {
        match self {
            Self::Documents(documents) => Some(documents),
            Self::Prepare(_, part) => Some(&part.writes),
            Self::Commit(commit) => Some(&commit.part.writes),
            Self::Settle { .. } | Self::Drop(_) | Self::Refuse(..) => None,
        }
    }

    /// About how many bytes this takes in a record. The estimate is seldom too low.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        let of_part = |Part { writes, reads }: &Part| {
            let keys = reads.iter().map(|read| FRAME / 8 + read.document.1.as_str().len());
            writes.approximate_bytes() + keys.sum::<usize>()
        };
        match self {
            Self::Documents(documents) => documents.approximate_bytes(),
            Self::Prepare(_, part) => of_part(part),
            Self::Commit(commit) => {
                let earlier = commit.participants.iter().flat_map(|participants| &participants.outcomes);
                let bytes = |outcome: &DocumentOutcome| FRAME + outcome.at.key.as_str().len() + outcome.read_bytes();
                of_part(&commit.part) + earlier.chain(&commit.outcomes).map(bytes).sum::<usize>()
            }
            Self::Settle { .. } | Self::Drop(_) => FRAME,
            Self::Refuse(_, problem) => FRAME + problem.detail.len(),
        }
    }
}
