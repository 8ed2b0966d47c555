//! Evaluates small writes to strict documents in batches. The writes that reach a shard in one turn of the scheduler share
//! one task, one visit to a reader thread and one proposal.
//!
//! A batch never waits for a document, and makes only one attempt. A write moves to the queue of its document if that
//! document is busy or large, if the write is refused, or if the proposal is stale.

use std::sync::Arc;

use futures::future::join_all;
use skerry_model::VersionId;
use skerry_model::request::DocumentChange;
use skerry_store::OrderedStore;

use super::DocumentService;
use super::latches::Latching;
use super::limits::{BATCHED_BYTES_MAX, BATCHED_WRITES_MAX};
use super::queues::QueuedWrite;
use super::worker::{Stamps, refuse};
use super::write_path::{Footprint, WriteAttempt, behind};
use crate::env::slots::HeldSlot;
use crate::evaluate::{Context, WorkingDocument, evaluate_writes_within};
use crate::node::Shard;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::intents::Access;
use crate::shard::record::DocumentEffect;
use crate::shard::{DocumentId, read};

/// The writes of a shard that wait for their batch.
pub(super) type NextBatch = parking_lot::Mutex<Vec<(DocumentId, QueuedWrite)>>;

struct BatchedWrite {
    id: DocumentId,
    write: QueuedWrite,
    _latch: HeldSlot<DocumentId>,
}

/// A write that makes exactly one version.
type Accepted = (BatchedWrite, DocumentChange);

impl DocumentService {
    /// Starts a write in another task, so that the writes of other clients go on if this client goes away.
    pub(super) fn submit(&self, shard: &Arc<Shard>, id: DocumentId, write: QueuedWrite) {
        if !shard.state.catalog().is_light(id.0) || write.bytes > BATCHED_BYTES_MAX {
            return self.enqueue(shard, id, write);
        }
        let mut next = self.batches[usize::from(shard.id.get())].lock();
        next.push((id, write));
        // Each task takes at most one full batch.
        if next.len() % BATCHED_WRITES_MAX == 1 {
            tokio::spawn(self.clone().run_batch(Arc::clone(shard)));
        }
    }

    async fn run_batch(self, shard: Arc<Shard>) {
        tokio::task::yield_now().await;
        let mut writes = {
            let mut next = self.batches[usize::from(shard.id.get())].lock();
            let count = next.len().min(BATCHED_WRITES_MAX);
            next.drain(..count).collect::<Vec<_>>()
        };
        if let Err(refused) = self.attempt_batch(&shard, &mut writes).await {
            refuse(writes.into_iter().map(|(_, write)| write), &refused);
        }
    }

    /// Takes all writes, unless the shard refuses them.
    async fn attempt_batch(
        &self,
        shard: &Arc<Shard>,
        writes: &mut Vec<(DocumentId, QueuedWrite)>,
    ) -> Result<(), Refused> {
        // Each write takes its own latch below.
        let footprint = Footprint::default();
        let begun = self.begin_write(shard, &footprint, Latching::Plain).await?;
        let attempt = begun.attempt().await?;
        let mut latched = Vec::with_capacity(writes.len());
        for (id, write) in std::mem::take(writes).into_iter().filter(|(_, write)| !write.answer.is_closed()) {
            match self.latch_if_idle(shard, &id) {
                Some(_latch) => latched.push(BatchedWrite { id, write, _latch }),
                None => self.enqueue(shard, id, write),
            }
        }
        if latched.is_empty() {
            return Ok(());
        }
        let (rows, context) = (shard.state.store(), attempt.context.clone());
        let evaluation = rows.read(move |rows| {
            let outcomes: Vec<_> = latched.iter().map(|batched| evaluate(rows, &context, batched)).collect();
            (latched, outcomes)
        });
        let (latched, outcomes) = evaluation.await;
        let (mut accepted, mut effects) = (Vec::with_capacity(latched.len()), Vec::with_capacity(latched.len()));
        for (batched, outcome) in latched.into_iter().zip(outcomes) {
            match outcome {
                Some((change, effect)) => {
                    accepted.push((batched, change));
                    effects.push(effect);
                }
                None => self.enqueue(shard, batched.id, batched.write),
            }
        }
        if shard.grants.are_in_force() {
            // A write must not wait for a node that holds a read lease on another document.
            let alone = |(write, effect)| self.propose_batch(shard, &attempt, vec![write], vec![effect]);
            let proposals: Vec<_> = accepted.into_iter().zip(effects).map(alone).collect();
            join_all(proposals).await;
        } else {
            self.propose_batch(shard, &attempt, accepted, effects).await;
        }
        Ok(())
    }

    /// The latch of a document that has no other writer, no lock and no intent.
    fn latch_if_idle(&self, shard: &Shard, id: &DocumentId) -> Option<HeldSlot<DocumentId>> {
        let latch = self.slots.try_hold(id.clone())?;
        let is_locked = self.locks(shard.id).table.lock().is_locked(id, None);
        let has_intent = shard.state.intents().in_the_way(id.0, &id.1, Access::Write).next().is_some();
        (!is_locked && !has_intent && !self.queues.has(id)).then_some(latch)
    }

    async fn propose_batch(
        &self,
        shard: &Arc<Shard>,
        attempt: &WriteAttempt<'_>,
        accepted: Vec<Accepted>,
        effects: Vec<DocumentEffect>,
    ) {
        match attempt.propose(attempt.record(effects), None).await {
            Ok(Proposed::Installed(first)) => {
                (0..).zip(accepted).for_each(|(at, write)| respond(&attempt.context, write, behind(first, at)));
            }
            Ok(Proposed::Stale) => {
                accepted.into_iter().for_each(|(stale, _)| self.enqueue(shard, stale.id, stale.write))
            }
            Err(refused) => refuse(accepted.into_iter().map(|(batched, _)| batched.write), &refused),
        }
    }
}

/// `None` if the write needs the queue of its document, which also reports all problems.
fn evaluate(
    rows: &dyn OrderedStore,
    context: &Context,
    batched: &BatchedWrite,
) -> Option<(DocumentChange, DocumentEffect)> {
    let ((id, key), requests) = (&batched.id, [&batched.write.request]);
    let (_, collection) = context.catalog.collection_by_id(*id).filter(|_| context.catalog.is_light(*id))?;
    let stored = read::stored_head(rows, *id, key).ok()?;
    if stored.as_ref().is_some_and(|stored| stored.head.stored.bytes as usize > BATCHED_BYTES_MAX) {
        return None;
    }
    let working = WorkingDocument::strict_with_head(rows, collection, key, stored, &requests).ok()?;
    let writes = [(&batched.write.request, &batched.write.authority)];
    let mut evaluation = evaluate_writes_within(rows, context, collection, working, &writes);
    Some((evaluation.answers.pop()?.ok()?.change, evaluation.effect?.by(batched.write.authority.encoded_writer())))
}

fn respond(context: &Context, (BatchedWrite { id, write, _latch: latch }, change): Accepted, version: VersionId) {
    drop(latch);
    let (name, collection) =
        context.catalog.collection_by_id(id.0).expect("the write was evaluated under this catalog");
    tracing::trace!(collection = %name, ?change, "a write was applied");
    let stamps = Stamps { context, collection, key: &id.1, epoch: None };
    // A client that went away needs no answer.
    let _ = write.answer.send(Ok(stamps.written(change, Some(version), None)));
}
