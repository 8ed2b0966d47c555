//! Works on the queue of one document: evaluates all waiting writes, proposes the result as one change, answers the
//! writes, and begins again.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt as _;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{DocumentChange, Stamp, VersionState, Written};
use skerry_model::{CollectionName, DocumentKey, Epoch, Ordinal, PluginDigest, VersionId};

use super::DocumentService;
use super::queues::QueuedWrite;
use crate::documents::limits::EVALUATED_INLINE_BYTES_MAX;
use crate::evaluate::{
    Context, EvaluatedWrite, WorkingDocument, WriteEvaluation, etag, evaluate_writes, storage_problem,
};
use crate::node::Shard;
use crate::node::limits::EVALUATIONS_MAX;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::catalog::Collection;
use crate::shard::intents::Access;
use crate::shard::read;
use crate::shard::record::Documents;

impl DocumentService {
    /// Works on a document's queue until it is empty.
    pub(crate) async fn work(self, shard: Arc<Shard>, place: DocumentId) {
        let only = BTreeSet::from([place.clone()]);
        while !self.queues.end_if_empty(&place) {
            let turn = self.take_turn(shard.id, &only).await;
            let batch = self.queues.dequeue(&place);
            if let Err(problem) = turn {
                refuse(batch, &problem.into());
                continue;
            }
            // A panic must not end this task, or later writes would wait forever. The writes of this batch are answered
            // with an unknown outcome.
            let worked = AssertUnwindSafe(self.evaluate_batch(&shard, &place, batch)).catch_unwind().await;
            if worked.is_err() {
                tracing::error!(shard = %shard.id, key = %place.1, "writing a document failed because of a bug");
            }
        }
    }

    async fn evaluate_batch(&self, shard: &Arc<Shard>, place: &DocumentId, mut batch: Vec<QueuedWrite>) {
        // A client that went away before its write was evaluated no longer wants the write.
        batch.retain(|waiting| !waiting.answer.is_closed());
        if batch.is_empty() {
            return;
        }
        let mut evaluations = 0;
        while evaluations < EVALUATIONS_MAX {
            if let Err(refused) = self.node.ensure_leads(shard).await {
                return refuse(batch, &refused);
            }
            if let Err(problem) = shard.await_intents([(place, Access::Write)]).await {
                return refuse(batch, &problem.into());
            }
            let context = self.context(shard);
            let Some((name, collection)) = context.catalog.collection_by_id(place.0) else {
                let detail = "the collection was deleted while the write waited";
                return refuse(batch, &Problem::new(ProblemKind::CollectionNotFound, detail).into());
            };
            let (name, collection) = (name.clone(), collection.clone());
            let evaluated = match self.evaluate(shard, &context, &collection, place, &mut batch).await {
                Ok(evaluated) => evaluated,
                Err(problem) => return refuse(batch, &problem.into()),
            };
            let WriteEvaluation { working, effect, answers } = evaluated;
            let evaluated_over = working.as_ref().map(|working| working.head().map(|head| head.version));
            let outcome = match effect {
                Some(effect) => {
                    let documents = Documents { catalog: context.catalog.version, documents: vec![effect], push: None };
                    self.node.propose_documents(shard, documents).await
                }
                // Nothing is proposed, so the answers are reads and wait for the read index.
                None => self.unless_newer(shard, place, evaluated_over).await,
            };
            match outcome {
                Ok(Proposed::Stale) => {
                    // A transaction that only reads the document may have left an intent meanwhile. Such an evaluation
                    // is not counted. The loop still ends, because later transactions wait for this write.
                    let has_intents =
                        shard.state.intents().in_the_way(place.0, &place.1, Access::Write).next().is_some();
                    evaluations += usize::from(!has_intents);
                }
                Ok(Proposed::Installed(first)) => {
                    let applied =
                        AppliedWrites { documents: self, context: &context, name: &name, collection: &collection };
                    applied.finish(shard, place, first, working, answers, batch);
                    return;
                }
                Err(refused) => return refuse(batch, &refused),
            }
        }
        let problem = Problem::unavailable(Outcome::NotProposed, "the document changes too fast: try again");
        refuse(batch, &problem.into());
    }

    /// Waits for the read index. If the document then has another version than the one that was evaluated, the
    /// evaluation is stale.
    async fn unless_newer(
        &self,
        shard: &Shard,
        place: &DocumentId,
        evaluated_over: Option<Option<VersionId>>,
    ) -> Result<Proposed, Refused> {
        let is_same = match evaluated_over {
            Some(evaluated) => self.is_newest(shard, place, evaluated).await?,
            None => self.node.local_read_index(shard).await.map(|_| true)?,
        };
        Ok(if is_same { Proposed::Installed(VersionId::ZERO) } else { Proposed::Stale })
    }

    /// Whether a version is the newest one of its document, by a linearizable read on the leader.
    pub(crate) async fn is_newest(
        &self,
        shard: &Shard,
        place: &DocumentId,
        version: Option<VersionId>,
    ) -> Result<bool, Refused> {
        self.node.local_read_index(shard).await?;
        shard.await_intents([(place, Access::Read)]).await?;
        let head = read::head(&shard.state.store(), place.0, &place.1).map_err(|error| storage_problem(&error))?;
        Ok(head.map(|head| head.version) == version)
    }

    async fn evaluate(
        &self,
        shard: &Arc<Shard>,
        context: &Context,
        collection: &Collection,
        place: &DocumentId,
        batch: &mut [QueuedWrite],
    ) -> Result<WriteEvaluation, Problem> {
        let mut strict = None;
        if !collection.policy.merges() {
            let requests: Vec<_> = batch.iter().map(|waiting| &waiting.request).collect();
            let working = WorkingDocument::load_strict(&shard.state.store(), collection, &place.1, &requests)?;
            let weight = batch.iter().map(|waiting| waiting.bytes + working.stored_bytes()).sum::<usize>();
            if weight <= EVALUATED_INLINE_BYTES_MAX {
                return Ok(evaluate_writes(&shard.state.store(), context, collection, working, &requests));
            }
            strict = Some((working, None));
        }
        let head = read::head(&shard.state.store(), place.0, &place.1).map_err(|error| storage_problem(&error))?;
        let stored = head.map_or(0, |head| head.stored.bytes as usize);
        let weight = batch.iter().map(|waiting| waiting.bytes + stored).sum::<usize>();
        let gone = futures::future::join_all(batch.iter_mut().map(|waiting| waiting.answer.closed()));
        let plugins = context.catalog.digest(&collection.policy).into_iter().collect();
        let turn = tokio::select! {
            biased;
            turn = self.evaluator.turn(plugins, weight) => turn,
            _ = gone => return Err(Problem::new(ProblemKind::Overloaded, "nobody waits for this write any more")),
        };
        let requests: Vec<_> = batch.iter().map(|waiting| waiting.request.clone()).collect();
        let live = self.live.take(place.0, &place.1);
        let (rows, key) = (shard.state.store(), place.1.clone());
        let (context, collection) = (context.clone(), collection.clone());
        let job = move || {
            let requests: Vec<_> = requests.iter().collect();
            let (working, fold) = match strict {
                Some(loaded) => loaded,
                None => WorkingDocument::load(&rows, &context, &collection, &key, live)?,
            };
            Ok((evaluate_writes(&rows, &context, &collection, working, &requests), fold))
        };
        let computed = self.evaluator.run_in(turn, job).await;
        let (evaluated, fold) = computed.unwrap_or_else(|| Err(panicked()))?;
        self.save_fold(shard, place, fold).await;
        Ok(evaluated)
    }
}

/// The version that is `position` places after the first version of a change.
pub(crate) fn behind(first: VersionId, position: u32) -> VersionId {
    let ordinal = Ordinal { index: first.ordinal.index, position: first.ordinal.position + position };
    VersionId { scn: first.scn, ordinal }
}

pub(crate) fn panicked() -> Problem {
    Problem::new(ProblemKind::Internal, "loading the document failed because of a bug; it has not changed")
}

/// Gives all waiting writes the same answer.
fn refuse(batch: Vec<QueuedWrite>, refused: &Refused) {
    for waiting in batch {
        let refused = match refused {
            Refused::NotLeader(leader) => Refused::NotLeader(*leader),
            Refused::Problem(problem) => Refused::Problem(problem.clone()),
        };
        // A client that went away needs no answer.
        let _ = waiting.answer.send(Err(refused));
    }
}

struct AppliedWrites<'a> {
    documents: &'a DocumentService,
    context: &'a Context,
    name: &'a CollectionName,
    collection: &'a Collection,
}

impl AppliedWrites<'_> {
    /// Answers the writes that were evaluated, queues the others again, and keeps the document in memory.
    fn finish(
        &self,
        shard: &Shard,
        place: &DocumentId,
        first: VersionId,
        working: Option<WorkingDocument>,
        answers: Vec<Result<EvaluatedWrite, Problem>>,
        batch: Vec<QueuedWrite>,
    ) {
        let made = answers.iter().flatten().filter_map(|pending| pending.position).max();
        let id = |position: usize| behind(first, u32::try_from(position).expect("a record has few versions"));
        let before = working.as_ref().and_then(|working| working.head().map(|head| head.version));
        let newest = made.map(id).or(before);
        let active = self.context.catalog.digest(&self.collection.policy);
        // The answer to a write that changed nothing names the version that was stored before.
        let stored = working.as_ref().and_then(WorkingDocument::plugin);
        let epoch = working.as_ref().map(WorkingDocument::epoch);
        let mut waiting = batch.into_iter();
        for answer in answers {
            let asked = waiting.next().expect("there is at most one answer for each request");
            let answer = answer.map(|pending| match pending.position {
                Some(position) => self.written(&place.1, pending, (Some(id(position)), active, epoch)),
                None => self.written(&place.1, pending, (before, stored, epoch)),
            });
            let _ = asked.answer.send(answer.map_err(Refused::from));
        }
        self.documents.queues.requeue(place, waiting.collect());
        if let (Some(version), Some(document)) = (newest, working.and_then(WorkingDocument::into_merge)) {
            self.documents.live.put(shard.id, place.0, place.1.clone(), version, document);
        }
    }

    fn written(
        &self,
        key: &DocumentKey,
        pending: EvaluatedWrite,
        (version, plugin, epoch): (Option<VersionId>, Option<PluginDigest>, Option<Epoch>),
    ) -> Written {
        let scn = |version: VersionId| format!("{}.{}", self.context.timeline, version.scn);
        let is_deleted = pending.change == DocumentChange::Deleted;
        let stamp = version.filter(|_| !is_deleted).map(|version| Stamp {
            etag: etag(self.context.timeline, version, plugin),
            scn: Some(scn(version)),
            policy: self.context.catalog.describe(&self.collection.policy),
            state: VersionState::Committed,
            automerge: epoch.and_then(|epoch| self.context.automerge_id(self.collection, key, epoch)),
        });
        tracing::trace!(collection = %self.name, change = ?pending.change, "a write was applied");
        Written { change: pending.change, stamp, deleted_at: version.filter(|_| is_deleted).map(scn) }
    }
}
