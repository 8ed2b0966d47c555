//! The visit of a transaction to a shard, on its leader: waits for the documents, evaluates them, and logs a Prepare or
//! the Commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Scn, VersionId};
use tokio::time::{Instant, timeout_at};

use super::TransactionService;
use super::plan::written_bytes;
use crate::documents::limits::EVALUATED_INLINE_BYTES_MAX;
use crate::documents::worker::{behind, panicked};
use crate::env::slots::HeldSlot;
use crate::evaluate::transaction::{PartEvaluation, PartRefusal, PlannedDocument, evaluate_part};
use crate::evaluate::{Context, storage_problem};
use crate::messages::transaction::{DocumentPlan, Role, Visit, Visited};
use crate::node::Shard;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::intents::Access;
use crate::shard::mistake::Mistake;
use crate::shard::read;
use crate::shard::transaction::{Answer, Attempt, Commit, ShardChange, later};
use crate::transactions::limits::{ATTEMPT_DEADLINE, DOCUMENT_WEIGHT_MIN, UNQUEUED_READS_MAX, VISIT_PATIENCE};

/// The documents of a visit, in the order of its plans.
type Accesses = Vec<(DocumentId, Access)>;

impl TransactionService {
    pub(super) async fn visit_here(&self, shard: &Shard, visit: &Visit) -> Result<Visited, Refused> {
        let node = &self.0.node;
        let give_up = Instant::now() + VISIT_PATIENCE;
        shard.propose_after(visit.after);
        for evaluations in 0.. {
            node.ensure_leads(shard).await?;
            if let Role::Coordinator { key: Some(key), .. } = &visit.role
                && let Some(stored) = self.stored_or_room(shard, key)?
            {
                return Ok(Visited::Answered(stored));
            }
            node.check_disk(shard)?;
            node.check_archive(shard)?;
            if deadline(&visit.role).is_some_and(|deadline| deadline <= node.next_scn(shard))
                || Instant::now() >= give_up
            {
                break;
            }
            let catalog = shard.state.catalog().version;
            let accesses = self.accesses(shard, &visit.documents).await?;
            let queues_reads = evaluations >= UNQUEUED_READS_MAX;
            let Ok(_slots) = timeout_at(give_up, self.hold(&accesses, queues_reads)).await else { break };
            if self.0.documents.locks(shard.id).meets(&with_access(&accesses, Access::Write), visit.locks) {
                return Ok(Visited::Locked);
            }
            let awaited = shard.await_intents(accesses.iter().map(|(document, access)| (document, *access)));
            let Ok(Ok(())) = timeout_at(give_up, awaited).await else { break };
            let context = self.0.documents.context(shard);
            if context.catalog.version != catalog {
                continue;
            }
            match self.evaluate(shard, context, visit, accesses).await? {
                Ok(evaluation) => {
                    if let Some(visited) = self.log(shard, &visit.role, evaluation).await? {
                        return Ok(visited);
                    }
                }
                Err(refusal) => self.confirm(shard, *refusal).await?,
            }
        }
        Ok(Visited::Late(node.next_scn(shard)))
    }

    async fn accesses(&self, shard: &Shard, documents: &[DocumentPlan]) -> Result<Accesses, Refused> {
        let mut accesses = Vec::with_capacity(documents.len());
        for DocumentPlan { at, writes, .. } in documents {
            let collection = self.0.documents.collection_here(shard, &at.collection).await?;
            accesses.push(((collection, at.key.clone()), if writes.is_empty() { Access::Read } else { Access::Write }));
        }
        Ok(accesses)
    }

    /// Waits for the slots of the written documents. If all transactions also queued for the documents that they only
    /// read, a document that everybody reads would let one transaction through at a time.
    async fn hold(&self, accesses: &Accesses, queues_reads: bool) -> Vec<HeldSlot<DocumentId>> {
        let documents = &self.0.documents;
        if queues_reads {
            return documents.hold_all(&accesses.iter().map(|(document, _)| document.clone()).collect()).await;
        }
        // Writers that wait already come first. Otherwise the intents of readers could keep them waiting for ever.
        for document in with_access(accesses, Access::Read) {
            drop(documents.hold(document).await);
        }
        documents.hold_all(&with_access(accesses, Access::Write)).await
    }

    /// Evaluates the part. Only a small one with strict documents is evaluated on the tokio worker.
    async fn evaluate(
        &self,
        shard: &Shard,
        context: Context,
        visit: &Visit,
        accesses: Accesses,
    ) -> Result<Result<PartEvaluation, Box<PartRefusal>>, Problem> {
        let (documents, rows, catalog) = (&self.0.documents, shard.state.store(), Arc::clone(&context.catalog));
        let (mut weight, mut merges, mut plugins) = (0, false, BTreeSet::new());
        for (plan, ((id, key), access)) in visit.documents.iter().zip(&accesses) {
            let head = read::head(&rows, *id, key).map_err(|error| storage_problem(&error))?;
            let stored = head.map_or(0, |head| head.stored.bytes as usize);
            weight += DOCUMENT_WEIGHT_MIN + written_bytes(plan) + plan.writes.len().max(1) * stored;
            if let (Access::Write, Some((_, collection))) = (access, catalog.collection_by_id(*id)) {
                merges |= collection.policy.merges();
                plugins.extend(catalog.digest(&collection.policy));
            }
        }
        let is_inline = !merges && weight <= EVALUATED_INLINE_BYTES_MAX;
        let turn = if is_inline { None } else { Some(documents.evaluator().turn(plugins, weight).await) };
        let take_live = |((id, key), access): &(DocumentId, Access)| {
            (merges && *access == Access::Write).then(|| documents.take_live(*id, key)).flatten()
        };
        let live: Vec<_> = accesses.iter().map(take_live).collect();
        let (plans, read_bytes_left) = (Arc::clone(&visit.documents), visit.read_bytes_left);
        let job = move || {
            let planned = plans.iter().zip(live).map(|(plan, live)| {
                let collection = context.catalog.collection(&plan.at.collection).expect("the catalog has not changed");
                PlannedDocument { plan, collection, live }
            });
            evaluate_part(&rows, &context, planned.collect(), read_bytes_left)
        };
        match turn {
            None => Ok(job()),
            Some(turn) => documents.evaluator().run_in(turn, job).await.ok_or_else(panicked),
        }
    }

    /// Logs an evaluated part. `None` if a precondition no longer held.
    async fn log(&self, shard: &Shard, role: &Role, evaluation: PartEvaluation) -> Result<Option<Visited>, Refused> {
        let PartEvaluation { part, outcomes, live, folds } = evaluation;
        let (node, documents) = (&self.0.node, &self.0.documents);
        for (document, fold) in folds {
            documents.save_fold(shard, &document, Some(fold)).await;
        }
        let attempt = match role {
            Role::First { attempt, coordinator } => Attempt {
                id: *attempt,
                coordinator: *coordinator,
                deadline: later(node.next_scn(shard), ATTEMPT_DEADLINE),
            },
            Role::Middle(attempt) => *attempt,
            Role::Coordinator { participants, key } => {
                let stored = if participants.is_some() || key.is_some() { outcomes.clone() } else { Vec::new() };
                let commit = Commit { part, participants: participants.clone(), key: *key, outcomes: stored };
                let Some(first) = self.propose(shard, ShardChange::Commit(Box::new(commit))).await? else {
                    return Ok(None);
                };
                for (document, position, merge) in live {
                    documents.keep_live(shard.id, document, behind(first, position), merge);
                }
                return Ok(Some(Visited::Committed(Answer::new(first, participants.as_ref(), outcomes))));
            }
        };
        // The merge documents are not kept in memory, because the attempt may still be aborted.
        Ok(self.propose(shard, ShardChange::Prepare(attempt, part)).await?.map(|first| {
            let outcomes = outcomes.into_iter().map(|outcome| outcome.logged_at(first.ordinal)).collect();
            Visited::Prepared { attempt, scn: first.scn, outcomes }
        }))
    }

    /// Returns the id of the first new version, or `None` if the change was stale.
    async fn propose(&self, shard: &Shard, change: ShardChange) -> Result<Option<VersionId>, Refused> {
        Ok(match self.0.node.propose_change(shard, change).await? {
            Proposed::Installed(first) => Some(first),
            Proposed::Stale => None,
        })
    }

    /// Returns the refusal as an error if it is still valid. It is a read, so it waits for the read index.
    async fn confirm(&self, shard: &Shard, PartRefusal { problem, evaluated }: PartRefusal) -> Result<(), Refused> {
        let is_valid = matches!(problem.kind, ProblemKind::Unavailable | ProblemKind::Internal)
            || self.0.documents.is_newest(shard, &evaluated.document, evaluated.version).await?;
        if is_valid { Err(problem.into()) } else { Ok(()) }
    }
}

fn with_access(accesses: &Accesses, wanted: Access) -> BTreeSet<DocumentId> {
    accesses.iter().filter(|(_, access)| *access == wanted).map(|(document, _)| document.clone()).collect()
}

/// `None` if the attempt has no deadline yet, or needs none.
fn deadline(role: &Role) -> Option<Scn> {
    match role {
        Role::First { .. } => None,
        Role::Middle(attempt) => Some(attempt.deadline),
        Role::Coordinator { .. } if Mistake::NoDeadline.is_made() => None,
        Role::Coordinator { participants, .. } => {
            participants.as_ref().map(|participants| participants.attempt.deadline)
        }
    }
}
