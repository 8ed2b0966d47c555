//! Group commit. Changes that are evaluated while a record is being replicated share the next record. So a busy shard
//! pays for a record, its replication and its installation only once for many writes. An idle shard waits for nothing.

use std::sync::Arc;

use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{Ordinal, VersionId};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::timeout;

use super::Node;
use super::grants::{Closed, Gate};
use super::propose::{Proposed, late, stopping, write};
use super::refused::Refused;
use super::shard::Shard;
use crate::consensus::network::adapter::Lease as _;
use crate::evaluate::limits::GROUP_BYTES_MAX;
use crate::fusion::slots::{Slot, Touched};
use crate::node::limits::{GROUP_MAX, PROPOSAL_TIMEOUT};
use crate::shard::record::{Applied, Documents, Effect, Record};
use crate::shard::transaction::ShardChange;

/// An evaluated change that waits for the next record.
pub struct Submission {
    change: ShardChange,
    closed: Closed,
    bytes: usize,
    answer: oneshot::Sender<Result<Proposed, Refused>>,
    _in_flight: OwnedSemaphorePermit,
}

impl Node {
    /// Proposes a change to a shard that this node leads, and waits until it is applied here. A Settle closes no documents:
    /// readers wait for its intents instead.
    pub async fn propose_change(&self, shard: &Shard, change: ShardChange) -> Result<Proposed, Refused> {
        let bytes = change.approximate_bytes();
        let in_flight = shard.reserve_in_flight(bytes).await?;
        let closed = self.close_documents(shard, change.writes()).await?;
        let (answer, answered) = oneshot::channel();
        let submission = Submission { change, closed, bytes, answer, _in_flight: in_flight };
        match shard.submissions.try_send(submission) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => {
                let detail = format!("too many writes wait in shard {}: try again", shard.id);
                return Err(Problem::new(ProblemKind::Overloaded, detail).into());
            }
            Err(TrySendError::Closed(_)) => return Err(stopping().into()),
        }
        let outcome = match timeout(PROPOSAL_TIMEOUT, answered).await {
            Ok(Ok(proposed)) => proposed,
            Ok(Err(_stopped)) => Err(stopping().into()),
            Err(_elapsed) => Err(late().into()),
        };
        shard.proposals.count(&outcome);
        outcome
    }

    async fn close_documents(&self, shard: &Shard, writes: Option<&Documents>) -> Result<Closed, Refused> {
        let catalog = shard.state.catalog();
        // Without its collection the change is stale, and changes nothing.
        let changed = || {
            let changed = writes.into_iter().flat_map(|writes| &writes.documents);
            changed.filter_map(|effect| Some((catalog.collection_by_id(effect.collection)?.0, &effect.key)))
        };
        let slots = changed().map(|(collection, key)| Slot::of(collection, key));
        let closed = self.close(shard, Touched::Slots(slots.collect())).await?;
        if let (Some((reader, time)), Some((collection, key))) = (closed.waited(), changed().next()) {
            let at = Address { collection: collection.clone(), key: key.clone() };
            self.0.hot.write_waited(at, reader, time, shard.grants.now());
        }
        Ok(closed)
    }

    /// Puts submitted changes into records and proposes them. Runs until the node stops.
    /// One record is in flight at a time: with two, each carries half as many changes and costs the same.
    pub async fn gather(self, shard: Arc<Shard>, mut submissions: mpsc::Receiver<Submission>) {
        let mut next = None;
        while let Some(first) = first(&mut next, &mut submissions).await {
            let group = gather_behind(first, &mut next, &mut submissions);
            self.propose_group(&shard, group).await;
        }
    }

    async fn propose_group(&self, shard: &Shard, mut group: Vec<Submission>) {
        // A caller that stopped waiting was told that the outcome is unknown. Proposing its change now would only be
        // late.
        group.retain(|submission| !submission.answer.is_closed());
        // Documents that were closed in an earlier term may be open again.
        let term = group.iter().map(|submission| submission.closed.term()).max();
        for late in group.extract_if(.., |submission| Some(submission.closed.term()) < term) {
            let _ = late.answer.send(Err(Refused::NotLeader(shard.leader())));
        }
        let mut answers = Vec::with_capacity(group.len());
        let mut changes = Vec::with_capacity(group.len());
        // The bytes of the changes count as in flight until the record is applied.
        let mut rooms = Vec::with_capacity(group.len());
        let mut closed = Vec::with_capacity(group.len());
        for Submission { change, closed: own, answer, _in_flight, .. } in group {
            changes.push(change);
            closed.push(own);
            answers.push(answer);
            rooms.push(_in_flight);
        }
        if changes.is_empty() {
            return;
        }
        let record = Record::new(shard.state.catalog().format, self.next_scn(shard), Effect::of_changes(changes));
        let written = write(&shard.raft, shard.id, record.encode(), Gate::Closed(closed)).await;
        for (at, answer) in answers.into_iter().enumerate() {
            // A caller that stopped waiting needs no answer.
            let _ = answer.send(proposed(&written, at));
        }
    }
}

/// The result of the change at position `at` of its record.
fn proposed(written: &Result<(Applied, u64), Refused>, at: usize) -> Result<Proposed, Refused> {
    match written {
        Ok((Applied::Documents { scn, first }, index)) => Ok(match first.get(at).copied().flatten() {
            Some(position) => {
                Proposed::Installed(VersionId { scn: *scn, ordinal: Ordinal { index: *index, position } })
            }
            None => Proposed::Stale,
        }),
        Ok(_) => Ok(Proposed::Stale),
        Err(refused) => Err(refused.clone()),
    }
}

async fn first(next: &mut Option<Submission>, submissions: &mut mpsc::Receiver<Submission>) -> Option<Submission> {
    match next.take() {
        Some(next) => Some(next),
        None => submissions.recv().await,
    }
}

/// Takes waiting changes that fit into one record with `first`. The first one that does not fit begins the next record.
fn gather_behind(
    first: Submission,
    next: &mut Option<Submission>,
    submissions: &mut mpsc::Receiver<Submission>,
) -> Vec<Submission> {
    let mut bytes = first.bytes;
    let mut group = vec![first];
    while group.len() < GROUP_MAX {
        let Ok(submission) = submissions.try_recv() else { break };
        bytes += submission.bytes;
        if bytes > GROUP_BYTES_MAX {
            *next = Some(submission);
            break;
        }
        group.push(submission);
    }
    group
}
