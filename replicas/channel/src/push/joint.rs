//! An edge's transactions: changes that the core accepts at one SCN, or refuses together.
//!
//! The changes of a transaction, its *members*, are ordinary changes in the chains of their shards. So repeats, forks,
//! epochs and restores work for each shard as in a plain [push](crate::push). But members travel only in a *joint push*,
//! which has one batch for each shard, its *part*. An older core cannot decode it, and so never takes half of it.
//!
//! A joint push carries many transactions. A single write between them counts as a transaction of one change. The core
//! follows a [`Plan`]: it accepts the first transactions, or it refuses them. All watermarks move in one commit.
//!
//! # Refusals
//!
//! Later changes to a document build on earlier ones. If the core went on behind a refused transaction, it would refuse
//! all transactions that share a document with it, and then those that share one with them. So it stops there, and the
//! edge reapplies its later changes.
//!
//! # Incomplete transactions
//!
//! An edge learns the fates of members shard by shard, and after a fork its knowledge is not exact. So it never concludes
//! from one member that the core should take the others. It sends them as an *incomplete* transaction, which the core
//! never merges. If the core has judged these members before, it answers as for any repeat. Otherwise it refuses them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skerry_model::ShardId;
use skerry_model::problem::{Problem, ProblemKind};

use super::sender::UnsentChange;
use super::verdicts::CHECK_BEFORE_RETRY;
use crate::bounded;
use crate::limits::{PUSH_BYTES_TARGET, PUSH_CHANGES_MAX, REFUSAL_CHARS_MAX, SHARDS_MAX, TRANSACTION_FRAMES_BYTES_MAX};
use crate::message::{Push, Refusal};

/// The kind of [`Refusal`] for a change that is refused because of another member of its transaction.
pub const TRANSACTION_REFUSED: &str = "transaction-refused";
/// The kind of [`Refusal`] for the members of an incomplete transaction.
pub const TRANSACTION_INCOMPLETE: &str = "transaction-incomplete";

/// Batches for several shards that are judged together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JointPush {
    /// In the order of their shards.
    #[serde(deserialize_with = "bounded::list::<SHARDS_MAX, _, _>")]
    pub parts: Vec<Push>,
    /// In the order in which they were written. Each change of the parts belongs to one of them.
    #[serde(deserialize_with = "bounded::list::<PUSH_CHANGES_MAX, _, _>")]
    pub transactions: Vec<EdgeTransaction>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeTransaction {
    /// The shard of each member. The member is the next change in the part of this shard.
    #[serde(deserialize_with = "bounded::list::<PUSH_CHANGES_MAX, _, _>")]
    pub shards: Vec<ShardId>,
    /// Whether the transaction had further members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

/// Collects the first transactions of an outbox.
#[derive(Debug)]
pub struct JointBuilder {
    bytes_left: usize,
    changes_left: usize,
    parts: BTreeMap<ShardId, Vec<UnsentChange>>,
    transactions: Vec<EdgeTransaction>,
}

/// What the core tries to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plan {
    /// Accept so many transactions, at least one.
    Accept(usize),
    /// Refuse one transaction for each cause, at least one.
    Refuse(Vec<Cause>),
}

/// Why a transaction is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    Member(ShardId, RefusedChange),
    Whole(Refusal),
}

/// What a shard's leader has found when it evaluated a part. Positions count from the beginning of the part.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The first change whose epoch has ended.
    pub ended: Option<usize>,
    /// In the order of their positions.
    pub refused: Vec<RefusedChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedChange {
    pub position: usize,
    /// As `collection/key`, for people.
    pub document: String,
    /// The previous change to the document in this part, if the refusal may depend on it.
    pub builds_on: Option<usize>,
    pub refusal: Refusal,
}

/// The result of [`decide`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextStep {
    Commit(Plan),
    /// The first transaction has a change of an ended epoch in each of these shards.
    Rebase(Vec<ShardId>),
}

impl JointBuilder {
    /// A builder for about `bytes` of change frames.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let bytes_left = bytes.min(PUSH_BYTES_TARGET);
        Self { bytes_left, changes_left: PUSH_CHANGES_MAX, parts: BTreeMap::new(), transactions: Vec::new() }
    }

    /// Adds the next transaction. Returns `false` if it does not fit, or if it begins another incarnation in a shard. The
    /// first transaction always fits.
    pub fn add(&mut self, changes: Vec<(ShardId, UnsentChange)>, is_incomplete: bool) -> bool {
        let bytes: usize = changes.iter().map(|(_, unsent)| unsent.change.len()).sum();
        let continues = |(shard, unsent): &(ShardId, UnsentChange)| {
            self.parts.get(shard).is_none_or(|part| part[0].incarnation == unsent.incarnation)
        };
        let fits = bytes <= self.bytes_left && changes.len() <= self.changes_left && changes.iter().all(continues);
        if !fits && !self.transactions.is_empty() {
            return false;
        }
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.changes_left = self.changes_left.saturating_sub(changes.len());
        let shards = changes.iter().map(|(shard, _)| *shard).collect();
        self.transactions.push(EdgeTransaction { shards, is_incomplete });
        changes.into_iter().for_each(|(shard, unsent)| self.parts.entry(shard).or_default().push(unsent));
        true
    }

    /// `part` passes a shard's changes to its idle sender, as [`ReadyJoint`](super::sender::Message::ReadyJoint). Returns
    /// `None` if nothing was added.
    pub fn finish(self, mut part: impl FnMut(ShardId, &[UnsentChange]) -> Option<Push>) -> Option<JointPush> {
        let parts: Vec<_> = self.parts.iter().map(|(shard, changes)| part(*shard, changes)).collect::<Option<_>>()?;
        (!parts.is_empty()).then_some(JointPush { parts, transactions: self.transactions })
    }
}

impl JointPush {
    /// Checks that parts and transactions fit together. The other methods rely on this.
    ///
    /// # Errors
    /// A problem of the kind `malformed` or `too-large`.
    pub fn check(&self) -> Result<(), Problem> {
        let malformed = |rule| Err(Problem::new(ProblemKind::Malformed, format!("a joint push must have {rule}")));
        let Some(first) = self.parts.first() else { return malformed("at least one part") };
        let has_same_sender =
            |part: &Push| (&part.replica, part.timeline, part.secret) == (&first.replica, first.timeline, first.secret);
        if !self.parts.iter().all(|part| has_same_sender(part) && !part.is_ahead) {
            return malformed("the same replica, timeline and secret in all parts, and no part that is sent ahead");
        }
        if self.transactions.iter().any(|transaction| transaction.shards.is_empty()) {
            return malformed("at least one change in each transaction");
        }
        let named = self.owners().into_iter().map(|(shard, owners)| (shard, owners.len()));
        if !named.eq(self.parts.iter().map(|part| (part.shard, part.changes.len()))) {
            return malformed("its parts in the order of their shards, and each change in exactly one transaction");
        }
        let (count, bytes) = (self.parts.iter().map(|part| part.changes.len()).sum::<usize>(), self.bytes());
        if count > PUSH_CHANGES_MAX || bytes > TRANSACTION_FRAMES_BYTES_MAX {
            let detail = format!(
                "the joint push has {count} changes of {bytes} bytes, the limits are {PUSH_CHANGES_MAX} and \
                 {TRANSACTION_FRAMES_BYTES_MAX}"
            );
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        Ok(())
    }

    /// The size of all change frames.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.parts.iter().flat_map(|part| &part.changes).map(bytes::Bytes::len).sum()
    }

    /// The plan to try before anything is known of the documents.
    #[must_use]
    pub fn first_plan(&self) -> Plan {
        let run = |is_incomplete| self.transactions.iter().take_while(|it| it.is_incomplete == is_incomplete).count();
        match run(true) {
            0 => Plan::Accept(run(false)),
            incomplete => {
                let detail =
                    format!("another change of its transaction could not be sent with it: {CHECK_BEFORE_RETRY}");
                let refusal = Refusal { kind: TRANSACTION_INCOMPLETE.to_owned(), detail };
                Plan::Refuse(vec![Cause::Whole(refusal); incomplete])
            }
        }
    }

    /// The parts of the first `count` transactions.
    #[must_use]
    pub fn prefix(&self, count: usize) -> Vec<Push> {
        let mut parts = self.parts.clone();
        for (part, owners) in parts.iter_mut().zip(self.owners().values()) {
            part.changes.truncate(owners.partition_point(|owner| *owner < count));
        }
        parts.retain(|part| !part.changes.is_empty());
        parts
    }

    /// The refusal of each change that [`Plan::Refuse`] covers in a shard.
    #[must_use]
    pub fn refusals(&self, shard: ShardId, causes: &[Cause]) -> Vec<Refusal> {
        let owners = self.owners().remove(&shard).unwrap_or_default();
        let refusal = |(position, cause): (usize, &Cause)| match cause {
            Cause::Whole(refusal) => refusal.clone(),
            Cause::Member(of, refused) if (*of, refused.position) == (shard, position) => refused.refusal.clone(),
            Cause::Member(_, RefusedChange { document, refusal, .. }) => {
                let detail = format!("its transaction was refused because of {document}: {}", refusal.detail);
                Refusal {
                    kind: TRANSACTION_REFUSED.to_owned(),
                    detail: detail.chars().take(REFUSAL_CHARS_MAX).collect(),
                }
            }
        };
        owners.into_iter().map_while(|owner| causes.get(owner)).enumerate().map(refusal).collect()
    }

    /// For each change of each shard, the index of its transaction.
    fn owners(&self) -> BTreeMap<ShardId, Vec<usize>> {
        let mut owners = BTreeMap::<_, Vec<_>>::new();
        for (index, transaction) in self.transactions.iter().enumerate() {
            transaction.shards.iter().for_each(|shard| owners.entry(*shard).or_default().push(index));
        }
        owners
    }
}

impl Plan {
    /// The number of transactions that it judges.
    #[must_use]
    pub const fn count(&self) -> usize {
        match self {
            Self::Accept(count) => *count,
            Self::Refuse(causes) => causes.len(),
        }
    }
}

/// What follows from the findings on the first `count` transactions.
#[must_use]
pub fn decide(joint: &JointPush, count: usize, findings: &[(ShardId, Findings)]) -> NextStep {
    let (owners, mut acceptable) = (joint.owners(), count);
    let (mut causes, mut rebased) = (BTreeMap::new(), Vec::new());
    for (shard, Findings { ended, refused }) in findings {
        let owners = &owners[shard];
        let hindered = ended.iter().copied().chain(refused.iter().map(|refused| refused.position));
        acceptable = hindered.map(|position| owners[position]).fold(acceptable, usize::min);
        rebased.extend(ended.filter(|position| owners[*position] == 0).map(|_| *shard));
        for change in refused {
            let owner = owners[change.position];
            // Such a change may be accepted once the edge has reapplied it without the earlier transaction.
            let is_member = |previous: usize| joint.transactions[owners[previous]].shards.len() > 1;
            if owner == 0 || !change.builds_on.is_some_and(is_member) {
                causes.entry(owner).or_insert_with(|| Cause::Member(*shard, change.clone()));
            }
        }
    }
    if acceptable > 0 {
        NextStep::Commit(Plan::Accept(acceptable))
    } else if rebased.is_empty() {
        NextStep::Commit(Plan::Refuse((0..count).map_while(|index| causes.remove(&index)).collect()))
    } else {
        NextStep::Rebase(rebased)
    }
}
