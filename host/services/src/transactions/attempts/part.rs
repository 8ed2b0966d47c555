//! What the leader of a shard logs for its part of a transaction.

use std::time::Duration;

use skerry_model::Scn;

use super::Logged;
use crate::documents::latches::Latching;
use crate::documents::write_path::WriteAttempt;
use crate::evaluate::WorkingDocument;
use crate::messages::transaction::Role;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::mistake::Mistake;
use crate::shard::record::Documents;
use crate::shard::transaction::{Attempt, Commit, DocumentOutcome, Part, Participants, RequestKey, ShardChange, later};

#[derive(Clone, Copy)]
pub(crate) enum PartLog<'a> {
    Prepare(Attempt),
    Commit(Option<&'a Participants>, Option<RequestKey>),
}

impl<'a> PartLog<'a> {
    /// The first participant sets the deadline, `time` after its `next` SCN.
    pub(crate) fn of(role: &'a Role, next: Scn, time: Duration) -> Self {
        match role {
            &Role::First { attempt: id, coordinator } => {
                Self::Prepare(Attempt { id, coordinator, deadline: later(next, time) })
            }
            Role::Middle(attempt) => Self::Prepare(*attempt),
            Role::Coordinator { participants, key } => Self::Commit(participants.as_ref(), *key),
        }
    }

    pub(crate) fn change(self, part: Part, outcomes: &[DocumentOutcome]) -> ShardChange {
        match self {
            Self::Prepare(attempt) => ShardChange::Prepare(attempt, part),
            Self::Commit(participants, key) => {
                let outcomes = if participants.is_some() || key.is_some() { outcomes.to_vec() } else { Vec::new() };
                ShardChange::Commit(Box::new(Commit { part, participants: participants.cloned(), key, outcomes }))
            }
        }
    }

    /// Logs a part of an edge or a link, which has only writes. It is refused if a precondition no longer holds.
    pub(crate) async fn propose(
        self,
        write: &WriteAttempt<'_>,
        writes: Documents,
        working: Vec<WorkingDocument>,
    ) -> Result<Logged, Refused> {
        // A participant keeps no merge documents in memory, because the attempt may still be aborted.
        let working = working.into_iter().filter(|_| matches!(self, Self::Commit(..)));
        let change = |writes| self.change(Part { writes, reads: Vec::new() }, &[]);
        Ok(self.logged(&write.propose_as(writes, working.collect::<Vec<_>>(), change).await?))
    }

    /// What the proposal of this record has come to.
    pub(crate) fn logged(self, proposed: &Proposed) -> Logged {
        match (proposed, self) {
            (Proposed::Installed(first), Self::Prepare(attempt)) => Logged::Prepared(attempt, first.scn, Vec::new()),
            (Proposed::Installed(_), Self::Commit(..)) => Logged::Committed,
            (Proposed::Stale, _) => Logged::Refused,
        }
    }
}

/// Whether the attempt has intents in other shards. Then it must not wait for a lock.
pub(crate) fn has_intents(role: &Role) -> bool {
    deadline(role).is_some()
}

/// How a part of an edge or a link takes its latches. `role` is `None` for a survey, which logs nothing.
pub(crate) fn latching(role: Option<&Role>) -> Latching {
    match role.is_some_and(has_intents) {
        true => Latching::Transaction { owner: None, latches_reads: false },
        false => Latching::Plain,
    }
}

/// Whether a record with the SCN `next` would miss the deadline.
pub(crate) fn is_late(role: &Role, next: Scn) -> bool {
    let is_unchecked = matches!(role, Role::Coordinator { .. }) && Mistake::NoDeadline.is_made();
    !is_unchecked && deadline(role).is_some_and(|deadline| deadline <= next)
}

fn deadline(role: &Role) -> Option<Scn> {
    match role {
        Role::First { .. } => None,
        Role::Middle(attempt) => Some(attempt.deadline),
        Role::Coordinator { participants, .. } => participants.as_ref().map(|it| it.attempt.deadline),
    }
}
