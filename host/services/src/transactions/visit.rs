//! The visit of a transaction to a shard, on its leader: waits for the documents, evaluates them, and logs a Prepare or
//! the Commit.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

use skerry_channel::authority::Scope;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_store::ShardStore;
use tokio::time::{Instant, timeout_at};

use super::TransactionService;
use super::attempts::{PartLog, is_late};
use super::plan::written_bytes;
use crate::consensus::network::call::TransactionSender;
use crate::documents::latches::Latching;
use crate::documents::limits::EVALUATED_INLINE_BYTES_MAX;
use crate::documents::refused::not_listed;
use crate::documents::write_path::{Footprint, Loader, WriteAttempt, behind};
use crate::evaluate::storage_problem;
use crate::evaluate::transaction::{PartEvaluation, PartRefusal, PlannedDocument, evaluate_part_within};
use crate::messages::transaction::{DocumentPlan, Role, Visit, Visited};
use crate::node::Shard;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::keys::refused;
use crate::shard::mistake::SharedMistake;
use crate::shard::record::LinkNote;
use crate::shard::transaction::Answer;
use crate::shard::{DocumentId, read};
use crate::transactions::limits::{ATTEMPT_DEADLINE, DOCUMENT_WEIGHT_MIN, UNQUEUED_READS_MAX, VISIT_PATIENCE};

impl TransactionService {
    pub(super) async fn visit_here(
        &self,
        shard: &Shard,
        visit: &Visit,
        sender: &TransactionSender,
    ) -> Result<Visited, Refused> {
        let node = &self.0.node;
        let give_up = Instant::now() + VISIT_PATIENCE;
        shard.propose_after(visit.after);
        for evaluations in 0.. {
            node.ensure_leads(shard).await?;
            if let Role::Coordinator { key: Some(key), .. } = &visit.role
                && let Some(stored) = self.stored_or_room(shard, key).await?
            {
                return Ok(Visited::Answered(stored));
            }
            if is_late(&visit.role, node.next_scn(shard)) || Instant::now() >= give_up {
                break;
            }
            let catalog = shard.state.catalog().version;
            let ids = self.document_ids(shard, &visit.documents).await?;
            let footprint = footprint(&visit.documents, &ids);
            let latching =
                Latching::Transaction { owner: visit.locks, latches_reads: evaluations >= UNQUEUED_READS_MAX };
            let write = match timeout_at(give_up, self.0.documents.begin_write(shard, &footprint, latching)).await {
                Ok(Err(Refused::Problem(problem))) if problem.kind == ProblemKind::Locked => {
                    return Ok(Visited::Locked);
                }
                Ok(write) => write?,
                Err(_) => break,
            };
            let attempt = match timeout_at(give_up, write.attempt()).await {
                Ok(Err(Refused::Problem(_))) | Err(_) => break,
                Ok(attempt) => attempt?,
            };
            if attempt.context.catalog.version != catalog {
                continue;
            }
            attempt.context.catalog.restores.admit(visit.documents.iter().map(|plan| &plan.at.collection))?;
            if let Some(id) = sender.consumes.filter(|_| !SharedMistake::WorkCountsTwice.is_made())
                && refused::consumed(&shard.state.store(), id).map_err(|error| storage_problem(&error))?.is_some()
            {
                return Err(not_listed(id).into());
            }
            let evaluated = evaluate(&attempt, (visit, sender.scope.clone()), &footprint, ids).await?;
            if attempt.is_outdated().await {
                continue;
            }
            match evaluated {
                Ok(mut evaluation) => {
                    evaluation
                        .part
                        .writes
                        .notes
                        .extend(sender.consumes.map(|id| LinkNote::deciding(id, sender.decider.as_ref())));
                    if let Some(visited) = self.log(shard, &visit.role, evaluation).await? {
                        return Ok(visited);
                    }
                }
                Err(refusal) => self.confirm(shard, *refusal).await?,
            }
        }
        Ok(Visited::Late(node.next_scn(shard)))
    }

    async fn document_ids(&self, shard: &Shard, plans: &[DocumentPlan]) -> Result<Vec<DocumentId>, Refused> {
        let mut ids = Vec::with_capacity(plans.len());
        for DocumentPlan { at, .. } in plans {
            ids.push((self.0.documents.collection_here(shard, &at.collection).await?, at.key.clone()));
        }
        Ok(ids)
    }

    /// Logs an evaluated part. `None` if a precondition no longer held.
    async fn log(&self, shard: &Shard, role: &Role, evaluation: PartEvaluation) -> Result<Option<Visited>, Refused> {
        let PartEvaluation { part, outcomes, live, .. } = evaluation;
        let (node, documents) = (&self.0.node, &self.0.documents);
        let log = PartLog::of(role, node.next_scn(shard), ATTEMPT_DEADLINE);
        let Proposed::Installed(first) = node.propose_change(shard, log.change(part, &outcomes)).await? else {
            return Ok(None);
        };
        Ok(Some(match log {
            // The merge documents are not kept in memory, because the attempt may still be aborted.
            PartLog::Prepare(attempt) => {
                let outcomes = outcomes.into_iter().map(|outcome| outcome.logged_at(first.ordinal)).collect();
                Visited::Prepared { attempt, scn: first.scn, outcomes }
            }
            PartLog::Commit(participants, _) => {
                for (document, position, merge) in live {
                    documents.keep_live(shard.id, document, behind(first, position), merge);
                }
                Visited::Committed(Answer::new(first, participants, outcomes))
            }
        }))
    }

    /// Returns the refusal as an error if it is still valid. It is a read, so it waits for the read index.
    async fn confirm(&self, shard: &Shard, PartRefusal { problem, evaluated }: PartRefusal) -> Result<(), Refused> {
        let is_valid = matches!(problem.kind, ProblemKind::Unavailable | ProblemKind::Internal)
            || self.0.documents.is_newest(shard, &evaluated.document, evaluated.version).await?;
        if is_valid { Err(problem.into()) } else { Ok(()) }
    }
}

fn footprint(plans: &[DocumentPlan], ids: &[DocumentId]) -> Footprint {
    let mut footprint = Footprint::default();
    for (plan, id) in plans.iter().zip(ids) {
        let documents = if plan.writes.is_empty() { &mut footprint.reads } else { &mut footprint.writes };
        documents.insert(id.clone());
    }
    footprint
}

/// Evaluates the part. A small one with strict documents needs no permit, and stays on the reader thread.
async fn evaluate(
    attempt: &WriteAttempt<'_>,
    (visit, scope): (&Visit, Scope),
    footprint: &Footprint,
    ids: Vec<DocumentId>,
) -> Result<Result<PartEvaluation, Box<PartRefusal>>, Problem> {
    let catalog = &attempt.context.catalog;
    let are_light = footprint.writes.iter().all(|id| catalog.is_light(id.0));
    let (plans, read_bytes_left) = (Arc::clone(&visit.documents), visit.read_bytes_left);
    let weighed = (Arc::clone(&plans), ids.clone());
    let job = move |loader: &mut Loader| {
        let planned = plans.iter().zip(&ids).map(|(plan, id)| {
            let (_, collection) = loader.context.catalog.collection_by_id(id.0).expect("the catalog has not changed");
            let live = (collection.policy.merges() && !plan.writes.is_empty()).then(|| loader.take_live(id)).flatten();
            PlannedDocument { plan, collection, live }
        });
        let mut evaluation =
            evaluate_part_within(&loader.rows, &loader.context, &scope, planned.collect(), read_bytes_left)?;
        loader.folds.append(&mut evaluation.folds);
        Ok(evaluation)
    };
    let mut loader = attempt.loader();
    let weigh = move |rows: &ShardStore| {
        let mut weight = 0;
        for (plan, id) in weighed.0.iter().zip(&weighed.1) {
            let head = read::head(rows, id.0, &id.1).map_err(|error| storage_problem(&error))?;
            let stored = head.map_or(0, |head| head.stored.bytes as usize);
            weight += DOCUMENT_WEIGHT_MIN + written_bytes(plan) + plan.writes.len().max(1) * stored;
        }
        let is_light = are_light && weight <= EVALUATED_INLINE_BYTES_MAX;
        Ok::<_, Problem>(if is_light { Break(job(&mut loader)) } else { Continue((weight, job)) })
    };
    match attempt.shard.state.store().read(weigh).await? {
        Break(evaluated) => Ok(evaluated),
        Continue((weight, job)) => attempt.evaluate(attempt.permit(&footprint.writes, weight).await?, job).await,
    }
}
