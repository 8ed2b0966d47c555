//! Works on the queue of one document: evaluates all waiting writes, proposes the result as one change, answers the
//! writes, and begins again.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt as _;
use skerry_channel::authority::Authority;
use skerry_channel::user::User;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{DocumentChange, Stamp, VersionState, WriteRequest, Written};
use skerry_model::{DocumentKey, Epoch, PluginDigest, VersionId};

use super::DocumentService;
use super::latches::Latching;
use super::limits::EVALUATED_INLINE_BYTES_MAX;
use super::queues::QueuedWrite;
use super::write_path::{Footprint, LatchedWrite, Loader, WriteAttempt, behind, collection_deleted};
use crate::evaluate::{
    Context, EvaluatedWrite, WorkingDocument, WriteEvaluation, etag, evaluate_writes_within, storage_problem,
};
use crate::node::Shard;
use crate::node::limits::EVALUATIONS_MAX;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::catalog::Collection;
use crate::shard::intents::Access;
use crate::shard::record::DocumentEffect;
use crate::shard::{DocumentId, read};

/// The responses to the first writes of a batch.
type Responses = Vec<Result<Written, Problem>>;

impl DocumentService {
    /// Adds a write to the queue of its document, which has a task of its own.
    pub(super) fn enqueue(&self, shard: &Arc<Shard>, id: DocumentId, write: QueuedWrite) {
        if self.queues.enqueue(id.clone(), write) {
            tokio::spawn(self.clone().work(Arc::clone(shard), id));
        }
    }

    /// Works on a document's queue until it is empty.
    async fn work(self, shard: Arc<Shard>, id: DocumentId) {
        let footprint = Footprint::writing([id.clone()]);
        while !self.queues.end_if_empty(&id) {
            let write = self.begin_write(&shard, &footprint, Latching::Plain).await;
            let mut batch = self.queues.dequeue(&id);
            // A client that went away before its write was evaluated no longer wants the write.
            batch.retain(|waiting| !waiting.answer.is_closed());
            let Some(tenant) = batch.first().map(|first| first.tenant.clone()) else { continue };
            let writing = tenant.scope(async { self.write_batch(&write?, &id, &mut batch).await });
            // A panic must not end this task, or later writes would wait forever. The writes of this batch are answered
            // with an unknown outcome.
            match AssertUnwindSafe(writing).catch_unwind().await {
                Ok(Ok(responses)) => {
                    self.queues.requeue(&id, batch.split_off(responses.len()));
                    for (waiting, response) in batch.into_iter().zip(responses) {
                        let _ = waiting.answer.send(response.map_err(Refused::from));
                    }
                }
                Ok(Err(refused)) => refuse(batch, &refused),
                Err(_) => tracing::error!(shard = %shard.id, key = %id.1, "writing a document failed because of a bug"),
            }
        }
    }

    async fn write_batch(
        &self,
        write: &LatchedWrite<'_>,
        id: &DocumentId,
        batch: &mut [QueuedWrite],
    ) -> Result<Responses, Refused> {
        let mut evaluations = 0;
        while evaluations < EVALUATIONS_MAX {
            let attempt = write.attempt().await?;
            if let Some(responses) = self.try_batch(&attempt, id, batch).await? {
                return Ok(responses);
            }
            // A transaction that only reads the document may have left an intent meanwhile. Such an evaluation is not
            // counted. The loop still ends, because later transactions wait for this write.
            let has_intents = attempt.shard.state.intents().in_the_way(id.0, &id.1, Access::Write).next().is_some();
            evaluations += usize::from(!has_intents);
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the document changes too fast: try again").into())
    }

    /// `None` if the evaluation was stale.
    async fn try_batch(
        &self,
        attempt: &WriteAttempt<'_>,
        id: &DocumentId,
        batch: &mut [QueuedWrite],
    ) -> Result<Option<Responses>, Refused> {
        let context = &attempt.context;
        let (name, collection) = context.catalog.collection_by_id(id.0).ok_or_else(collection_deleted)?;
        let WriteEvaluation { working, effect, answers } = evaluate(attempt, collection, id, batch).await?;
        // The writes of blocked users move to the front and get their refusals. The others are evaluated again.
        if batch.iter().any(|write| self.check_queued(write).is_err()) {
            batch.sort_by_cached_key(|write| self.check_queued(write).is_ok());
            return Ok(Some(batch.iter().map_while(|write| self.check_queued(write).err()).map(Err).collect()));
        }
        let effect = effect.map(|effect| with_users(effect, batch, &answers));
        let before = working.as_ref().and_then(WorkingDocument::head).map(|head| head.version);
        // If nothing is proposed, the responses are reads and wait for the read index.
        if effect.is_none() {
            if working.is_none() {
                self.node.local_read_index(attempt.shard).await?;
            } else if !self.is_newest(attempt.shard, id, before).await? {
                return Ok(None);
            }
        }
        let stored_plugin = working.as_ref().and_then(WorkingDocument::plugin);
        let stamps = Stamps { context, collection, key: &id.1, epoch: working.as_ref().map(WorkingDocument::epoch) };
        let Proposed::Installed(first) = attempt.propose(attempt.record(effect), working).await? else {
            return Ok(None);
        };
        let written = |write: EvaluatedWrite| {
            tracing::trace!(collection = %name, change = ?write.change, "a write was applied");
            // The response to a write that changed nothing names the version that was stored before.
            let Some(position) = write.position else { return stamps.written(write.change, before, stored_plugin) };
            let version = behind(first, u32::try_from(position).expect("a record has few versions"));
            stamps.written(write.change, Some(version), context.catalog.digest(&collection.policy))
        };
        Ok(Some(answers.into_iter().map(|answer| answer.map(written)).collect()))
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
        let (rows, (collection, key)) = (shard.state.store(), place.clone());
        let head =
            rows.read(move |rows| read::head(rows, collection, &key)).await.map_err(|error| storage_problem(&error))?;
        Ok(head.map(|head| head.version) == version)
    }
}

async fn evaluate(
    attempt: &WriteAttempt<'_>,
    collection: &Collection,
    id: &DocumentId,
    batch: &mut [QueuedWrite],
) -> Result<WriteEvaluation, Problem> {
    let (rows, (of, key)) = (attempt.shard.state.store(), id.clone());
    let head =
        rows.read(move |rows| read::stored_head(rows, of, &key)).await.map_err(|error| storage_problem(&error))?;
    let stored = head.as_ref().map_or(0, |stored| stored.head.stored.bytes as usize);
    let weight = batch.iter().map(|waiting| waiting.bytes + stored).sum::<usize>();
    if attempt.context.catalog.is_light(id.0) && weight <= EVALUATED_INLINE_BYTES_MAX {
        let writes: Vec<_> = batch.iter().map(QueuedWrite::for_evaluation).collect();
        let (context, collection, key) = (attempt.context.clone(), collection.clone(), id.1.clone());
        let evaluation = rows.read(move |rows| {
            let requests: Vec<_> = writes.iter().map(|(request, _)| request).collect();
            let working = WorkingDocument::strict_with_head(rows, &collection, &key, head, &requests)?;
            Ok::<_, Problem>(evaluate_writes_within(rows, &context, &collection, working, &borrowed(&writes)))
        });
        return evaluation.await;
    }
    let gone = futures::future::join_all(batch.iter_mut().map(|waiting| waiting.answer.closed()));
    let permit = tokio::select! {
        biased;
        permit = attempt.permit([id], weight) => permit?,
        _ = gone => return Err(Problem::new(ProblemKind::Overloaded, "nobody waits for this write any more")),
    };
    let writes: Vec<_> = batch.iter().map(QueuedWrite::for_evaluation).collect();
    let (id, collection) = (id.clone(), collection.clone());
    let job = move |loader: &mut Loader| {
        let working = loader.load(&id)?;
        Ok(evaluate_writes_within(&loader.rows, &loader.context, &collection, working, &borrowed(&writes)))
    };
    attempt.evaluate(permit, job).await?
}

fn borrowed(writes: &[(WriteRequest, Authority)]) -> Vec<(&WriteRequest, &Authority)> {
    writes.iter().map(|(request, authority)| (request, authority)).collect()
}

/// Names the writer of each write in the version that it has made.
fn with_users(
    mut effect: DocumentEffect,
    batch: &[QueuedWrite],
    answers: &[Result<EvaluatedWrite, Problem>],
) -> DocumentEffect {
    for (write, answer) in batch.iter().zip(answers) {
        if let (Some(user), Ok(EvaluatedWrite { change, position: Some(position) })) =
            (write.authority.encoded_writer().and_then(User::stored), answer)
            && *change != DocumentChange::Unchanged
        {
            effect.users.resize(effect.versions.len(), None);
            effect.users[*position] = Some(user.clone());
        }
    }
    effect
}

/// Gives all waiting writes the same answer.
pub(super) fn refuse(batch: impl IntoIterator<Item = QueuedWrite>, refused: &Refused) {
    for waiting in batch {
        let refused = match refused {
            Refused::NotLeader(leader) => Refused::NotLeader(*leader),
            Refused::Problem(problem) => Refused::Problem(problem.clone()),
        };
        // A client that went away needs no answer.
        let _ = waiting.answer.send(Err(refused));
    }
}

/// Describes the versions of one document for responses.
pub(super) struct Stamps<'a> {
    pub(super) context: &'a Context,
    pub(super) collection: &'a Collection,
    pub(super) key: &'a DocumentKey,
    pub(super) epoch: Option<Epoch>,
}

impl Stamps<'_> {
    pub(super) fn written(
        &self,
        change: DocumentChange,
        version: Option<VersionId>,
        plugin: Option<PluginDigest>,
    ) -> Written {
        let scn = |version: VersionId| format!("{}.{}", self.context.timeline, version.scn);
        let is_deleted = change == DocumentChange::Deleted;
        let stamp = version.filter(|_| !is_deleted).map(|version| Stamp {
            etag: etag(self.context.timeline, version, plugin),
            scn: Some(scn(version)),
            policy: self.context.catalog.describe(&self.collection.policy),
            state: VersionState::Committed,
            automerge: self.epoch.and_then(|epoch| self.context.automerge_id(self.collection, self.key, epoch)),
        });
        Written { change, stamp, deleted_at: version.filter(|_| is_deleted).map(scn) }
    }
}
