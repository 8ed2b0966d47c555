//! One attempt of a two-phase commit, on the node that runs it.
//!
//! Invariants: intents are dropped only if the coordinator has certainly not committed. The Commit names all intents, and each
//! record follows those before it. Knows nothing of the network, storage or the time. Golden scripts: `scripts`.

use std::time::Duration;

use skerry_model::{Nonce, Scn, ShardId};

use crate::messages::transaction::Role;
use crate::shard::mistake::Mistake;
use crate::shard::transaction::{Attempt, DocumentOutcome, IntentId, Participants};
use crate::transactions::limits::{ATTEMPT_DEADLINE, ATTEMPT_DEADLINE_MAX};

/// The SCNs that an attempt may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Window {
    /// All its records get a higher SCN.
    pub(crate) after: Scn,
    /// From the first intent to the deadline.
    pub(crate) time: Duration,
}

impl Window {
    /// The window of a first attempt.
    pub(crate) const FIRST: Self = Self { after: Scn::ZERO, time: ATTEMPT_DEADLINE };

    /// The same time, after the SCNs that some shards have reached. Otherwise the deadline could be behind one of them.
    pub(crate) fn behind(self, reached: impl IntoIterator<Item = Scn>) -> Self {
        Self { after: reached.into_iter().fold(self.after, Scn::max), ..self }
    }

    /// The window after a late attempt. A transaction that is always late would block its outbox or link for ever.
    pub(crate) fn longer(self, reached: Scn) -> Self {
        Self { time: ATTEMPT_DEADLINE_MAX.min(self.time * 3), ..self.behind([reached]) }
    }

    pub(crate) fn is_longest(self) -> bool {
        self.time >= ATTEMPT_DEADLINE_MAX
    }
}

/// The next leader to visit.
pub(crate) struct PartVisit {
    /// The position of its shard in the attempt.
    pub(crate) part: usize,
    pub(crate) role: Role,
    pub(crate) window: Window,
    /// The bytes of documents in the outcomes of the earlier parts.
    pub(crate) read_bytes: usize,
}

impl PartVisit {
    pub(crate) const fn is_coordinator(&self) -> bool {
        matches!(self.role, Role::Coordinator { .. })
    }
}

/// What a visit has left in the log of its shard.
#[derive(Debug)]
pub(crate) enum Logged {
    /// Intents with this SCN. The decision stores the outcomes.
    Prepared(Attempt, Scn, Vec<DocumentOutcome>),
    /// Nothing, because the part of this participant changes nothing.
    Empty,
    Committed,
    /// Certainly nothing.
    Refused,
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum AttemptEnd {
    Committed,
    /// These intents can be dropped.
    Aborted(Vec<(ShardId, IntentId)>),
    /// The coordinator may have committed, or may still commit. `None` if no intents were left.
    InDoubt(Option<Attempt>),
}

pub(super) struct CommitAttempt {
    /// `None` with only one shard.
    id: Option<Nonce>,
    /// The last one is the coordinator.
    shards: Vec<ShardId>,
    visited: usize,
    window: Window,
    /// `None` before the first intents.
    prepared: Option<Participants>,
}

impl CommitAttempt {
    pub(super) fn new(id: impl FnOnce() -> Nonce, shards: Vec<ShardId>, window: Window) -> Self {
        assert!(!shards.is_empty(), "a transaction has a shard");
        assert!(shards.is_sorted_by(|a, b| a < b) || Mistake::Unordered.is_made(), "another order could deadlock");
        Self { id: (shards.len() > 1).then(id), shards, visited: 0, window, prepared: None }
    }

    pub(super) fn next(&self) -> PartVisit {
        assert!(self.visited < self.shards.len(), "the attempt has not ended");
        let role = match (&self.prepared, self.id.filter(|_| !self.is_at_coordinator())) {
            (participants, None) => Role::Coordinator { participants: participants.clone(), key: None },
            (None, Some(attempt)) => Role::First { attempt, coordinator: self.shards[self.shards.len() - 1] },
            (Some(participants), Some(_)) => Role::Middle(participants.attempt),
        };
        let read_bytes = self.prepared.iter().flat_map(|it| &it.outcomes).map(DocumentOutcome::read_bytes).sum();
        PartVisit { part: self.visited, role, window: self.window, read_bytes }
    }

    /// Takes the result of the [next](Self::next) visit. `None` if another one follows.
    pub(super) fn record(&mut self, logged: Logged) -> Option<AttemptEnd> {
        assert!(self.visited < self.shards.len(), "the attempt has not ended");
        let end = match (self.is_at_coordinator(), logged) {
            (false, Logged::Prepared(attempt, scn, outcomes)) => {
                let first = || Participants { attempt, intents: Vec::new(), outcomes: Vec::new() };
                let participants = self.prepared.get_or_insert_with(first);
                participants.intents.push((self.shards[self.visited], scn));
                participants.outcomes.extend(outcomes);
                self.window = self.window.behind([scn]);
                None
            }
            (false, Logged::Empty) => None,
            // A participant that has not answered may have intents. No decision names them, so they end at their deadline.
            (false, Logged::Committed | Logged::Refused | Logged::Unknown) | (true, Logged::Refused) => {
                Some(AttemptEnd::Aborted(self.intents()))
            }
            (true, Logged::Committed) => Some(AttemptEnd::Committed),
            (true, Logged::Prepared(..) | Logged::Empty | Logged::Unknown) => {
                Some(AttemptEnd::InDoubt(self.prepared.as_ref().map(|participants| participants.attempt)))
            }
        };
        self.visited = if end.is_some() { self.shards.len() } else { self.visited + 1 };
        end
    }

    fn is_at_coordinator(&self) -> bool {
        self.visited + 1 == self.shards.len()
    }

    fn intents(&self) -> Vec<(ShardId, IntentId)> {
        let Some(Participants { attempt, intents, .. }) = &self.prepared else { return Vec::new() };
        intents.iter().map(|&(shard, scn)| (shard, IntentId { scn, attempt: attempt.id })).collect()
    }
}
