//! Pushes of edges: evaluated on the shard's leader and proposed like writes.
//!
//! A batch is compared with the watermark and proposed under the latch of its chain. It is evaluated before it has this
//! latch, so the evaluation can overlap the commit of the previous batch (`pipeline.rs`). The holder of a chain's latch never
//! waits for the latch of a document.
//!
//! The documents are latched and evaluated plugin by plugin, and those without a plugin last. So their other writers wait
//! for no plugin.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use skerry_channel::authority::{Authority, Scope};
use skerry_channel::change::{ChainMark, Change};
use skerry_channel::limits::INCARNATIONS_AHEAD_MAX;
use skerry_channel::message::{Push, Pushed, Refusal, owner};
use skerry_channel::push::receiver::{Judgement, Watermark, are_accepted, judge};
use skerry_channel::rights::{Right, Rights};
use skerry_channel::user::User;
use skerry_model::engine::json::operations;
use skerry_model::limits::RULE_INPUT_BYTES_MAX;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Origin, Secret, ShardId};
use tokio::time::timeout;

use super::SyncService;
use super::frames::failed;
use super::moves::is_closed;
use super::pipeline::PipelinedBatch;
use super::users::check_owner;
use crate::documents::latches::{Latching, plugin_order};
use crate::documents::write_path::{Footprint, LatchedWrite, Loader, WriteAttempt};
use crate::env::executor::compute;
use crate::env::slots::HeldSlot;
use crate::evaluate::refused::refuse_retries;
use crate::evaluate::{
    ByDocument, Context, Judged, PushEvaluation, WorkingDocument, by_document, check_changes, evaluate_push,
    judge_documents_within, storage_problem,
};
use crate::evaluator::limits::EVALUATION_THREADS;
use crate::node::Shard;
use crate::node::limits::EVALUATIONS_MAX;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::catalog::Catalog;
use crate::shard::format::Format;
use crate::shard::read;
use crate::sync::limits::{PUSH_LATCH_WAIT_MAX, PUSH_OPERATIONS_MAX, PUSH_PART_DOCUMENTS_MIN};

/// Names the pushes of one edge to one shard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChainId {
    shard: ShardId,
    edge: Origin,
}

impl SyncService {
    /// Evaluates an edge's push on the leader and proposes the result. If the result is too large for one record, or if
    /// a change belongs to an ended epoch, only the changes before are taken, and the edge sends the others again.
    #[doc(hidden)]
    pub async fn push_here_within(
        &self,
        shard: &Arc<Shard>,
        push: &Push,
        rights: &Arc<Rights>,
        user: Option<&User>,
    ) -> Result<Pushed, Refused> {
        if push.timeline != self.node.timeline() {
            return Ok(Pushed::OtherTimeline { timeline: self.node.timeline() });
        }
        let batch = self.pipelines.enter(push);
        if push.is_ahead && !has_judged(shard, push, push.start().sequence)? {
            batch.await_previous().await;
        }
        let (mut push, mut attempts) = (Arc::new(push.clone()), 0);
        while attempts < EVALUATIONS_MAX {
            // A repeated batch waits here for the first one, and is then recognised by the new watermark.
            if attempts > 0 || !batch.is_next() {
                let _latch = self.latch_chain(&push).await;
                if let Admission::Answer(answer) = self.admit_batch(shard, &push).await? {
                    return Ok(answer);
                }
            }
            let count = push.changes.len();
            match self.attempt_push(shard, &push, rights, user, &batch).await {
                Err(Refused::Problem(problem)) if problem.kind == ProblemKind::TooLarge && count > 1 => {
                    Arc::make_mut(&mut push).changes.truncate(count / 2);
                }
                Err(refused) => return Err(refused),
                Ok(PushStep::Answered(answer)) => return Ok(answer),
                Ok(PushStep::OnlyFirst(count)) => Arc::make_mut(&mut push).changes.truncate(count),
                Ok(PushStep::Stale) => attempts += 1,
            }
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the documents change too fast: try again").into())
    }

    pub(super) async fn latch_chain(&self, push: &Push) -> HeldSlot<ChainId> {
        self.chain_latches.hold(ChainId { shard: push.shard, edge: push.replica.clone() }).await
    }

    /// Compares a batch with the watermark. The caller holds the latch of the chain.
    pub(super) async fn admit_batch(&self, shard: &Arc<Shard>, push: &Push) -> Result<Admission, Refused> {
        self.node.ensure_leads(shard).await?;
        shard.await_chain(&push.replica).await?;
        if let Some(detail) = self.belongs_to_another(&push.replica, push.secret.as_ref())? {
            return Err(Problem::new(ProblemKind::Refused, detail).into());
        }
        let known = read::watermark(&shard.state.store(), &push.replica).map_err(|error| storage_problem(&error))?;
        let last = known.as_ref().map_or(0, |known| known.incarnation.number);
        if push.incarnation.number.saturating_sub(last) > INCARNATIONS_AHEAD_MAX {
            let detail = format!(
                "incarnation {} is more than {INCARNATIONS_AHEAD_MAX} ahead of {last}, the last one of {}",
                push.incarnation.number, push.replica
            );
            return Err(Problem::new(ProblemKind::Malformed, detail).into());
        }
        let answer = match judge(known.as_ref(), push) {
            // If the edge has stayed here after all, it reapplies its changes under a new incarnation.
            Judgement::Take(_) if is_closed(shard, push)? => Pushed::EpochEnded { published: None },
            Judgement::Take(end) => return Ok(Admission::Take { known, end }),
            Judgement::Answer(answer) => answer,
        };
        self.node.local_read_index(shard).await?;
        Ok(Admission::Answer(self.completed(shard, push, answer).await?))
    }

    async fn attempt_push(
        &self,
        shard: &Arc<Shard>,
        push: &Arc<Push>,
        rights: &Arc<Rights>,
        user: Option<&User>,
        batch: &PipelinedBatch<'_>,
    ) -> Result<PushStep, Refused> {
        let context = self.documents.context(shard);
        let decode = {
            let service = self.clone();
            let context = context.clone();
            let push = Arc::clone(push);
            let rights = Arc::clone(rights);
            let writer = user.cloned();
            move || service.decode_changes(&context, &push, &rights, writer.as_ref())
        };
        let decoded = compute(self.node.readers(), decode).await.ok_or_else(failed)??;
        let footprints = decoded.footprints();
        let judging = self.judge_groups((shard, &context), push, decoded, (&footprints, Latching::Plain));
        let (writes, judged) = match judging.await.map_err(for_edges)? {
            Continue(judged) => judged,
            Break(step) => return Ok(step),
        };
        let _latch = self.latch_chain(push).await;
        let evaluation = match self.conclude(shard, &context, push, user, judged).await? {
            Continue(evaluation) => evaluation,
            Break(step) => return Ok(step),
        };
        let watermark = &evaluation.effect().watermark;
        if are_accepted(&watermark.verdicts) {
            batch.announce(watermark.mark);
        }
        let (answer, (_, attempt)) = (watermark.judged(), writes.last().expect("a push has at least one group"));
        let Proposed::Installed(_) = attempt.propose(evaluation.documents, evaluation.working_documents).await? else {
            return Ok(PushStep::Stale);
        };
        Ok(PushStep::Answered(self.completed(shard, push, answer).await?))
    }

    /// Latches the documents of a batch and judges their changes, group by group.
    pub(super) async fn judge_groups<'a>(
        &'a self,
        (shard, context): (&'a Arc<Shard>, &Context),
        push: &Arc<Push>,
        DecodedBatch { groups, refused, operations, authority }: DecodedBatch,
        (footprints, latching): (&'a [Footprint], Latching),
    ) -> Result<ControlFlow<PushStep, (LatchedGroups<'a>, Vec<Judged>)>, Refused> {
        let (unmixed, mut writes, mut judged) = (unmixed_changes(&groups), Vec::new(), vec![refused]);
        for (group, footprint) in groups.into_iter().zip(footprints) {
            let latching = self.documents.begin_write(shard, footprint, latching);
            let write =
                if writes.is_empty() { Ok(latching.await) } else { timeout(PUSH_LATCH_WAIT_MAX, latching).await };
            let Ok(write) = write else { return Ok(Break(PushStep::OnlyFirst(unmixed))) };
            let write = write?;
            let attempt = write.attempt().await?;
            if attempt.context.catalog.version != context.catalog.version || has_judged(shard, push, push.first)? {
                return Ok(Break(PushStep::Stale));
            }
            let parts: Vec<_> = parts(group)
                .into_iter()
                .map(|part| self.judge_part(&attempt, (push, authority.clone()), &operations, part))
                .collect();
            for part in futures::future::join_all(parts).await {
                judged.push(part?);
            }
            if attempt.is_outdated().await {
                return Ok(Break(PushStep::Stale));
            }
            writes.push((write, attempt));
        }
        Ok(Continue((writes, judged)))
    }

    /// Combines the verdicts into a record, if the batch still continues the chain. The caller holds the latch of the chain.
    pub(super) async fn conclude(
        &self,
        shard: &Arc<Shard>,
        context: &Context,
        push: &Push,
        user: Option<&User>,
        judged: Vec<Judged>,
    ) -> Result<ControlFlow<PushStep, PushEvaluation>, Refused> {
        // Checked after the context was taken. A later step that closes the chain makes the record stale.
        let (known, end) = match self.admit_batch(shard, push).await? {
            Admission::Take { known, end } => (known, end),
            Admission::Answer(answer) => return Ok(Break(PushStep::Answered(answer))),
        };
        let mut evaluation = match evaluate_push(context, known.as_ref(), push, end, judged) {
            Ok(evaluation) => evaluation,
            Err(0) => {
                self.node.local_read_index(shard).await?;
                let answer = self.completed(shard, push, Pushed::EpochEnded { published: None }).await?;
                return Ok(Break(PushStep::Answered(answer)));
            }
            Err(ended) => return Ok(Break(PushStep::OnlyFirst(ended))),
        };
        let record = &mut evaluation.documents;
        record.documents = record.documents.drain(..).map(|effect| effect.by(user)).collect();
        if let Some(user) = user.and_then(User::signed_in) {
            // The node that took the request may have had older watermarks.
            check_owner(known.as_ref(), &push.replica, &user)?;
            record.push.iter_mut().for_each(|push| push.watermark.user = Some(user.clone()));
        }
        let effect = evaluation.effect();
        for span in &effect.reapplied {
            shard.await_chain(&span.replica).await?;
        }
        let taken = read::taken_before(&shard.state.store(), effect).map_err(|error| storage_problem(&error))?;
        let Some(runs) = taken else { return Ok(Continue(evaluation)) };
        self.node.local_read_index(shard).await?;
        Ok(Break(PushStep::Answered(effect.fork(runs))))
    }

    pub(super) fn decode_changes(
        &self,
        context: &Context,
        push: &Push,
        rights: &Arc<Rights>,
        writer: Option<&User>,
    ) -> Result<DecodedBatch, Problem> {
        let mut checked = check_changes(context, push)?;
        refuse_beyond(&mut checked, &context.catalog, rights);
        self.drop_claims(&mut checked, push.secret.as_ref())?;
        let count = |change: &Result<Change, _>| change.as_ref().map_or(0, |change| operations(&change.delta));
        let operations: Vec<_> = checked.iter().map(count).collect();
        if operations.iter().sum::<usize>() > PUSH_OPERATIONS_MAX && push.changes.len() > 1 {
            return Err(Problem::new(ProblemKind::TooLarge, "the push has too many operations"));
        }
        let (mut changes, mut refused) = by_document(checked);
        let rows = self.node.shard(push.shard).expect("the push was checked").state.store();
        refuse_retries((context, &rows), push, &mut changes, &mut refused).map_err(|error| storage_problem(&error))?;
        let authority = Authority::decode(writer.cloned(), Scope::of(rights));
        Ok(DecodedBatch { groups: by_plugin(&context.catalog, changes), refused, operations, authority })
    }

    /// Judges the changes of some documents of a push. `operations` has the number of operations in each change of the push.
    async fn judge_part(
        &self,
        attempt: &WriteAttempt<'_>,
        (push, authority): (&Arc<Push>, Authority),
        operations: &[usize],
        part: ByDocument,
    ) -> Result<Judged, Problem> {
        let sizes = attempt.stored_sizes(part.keys()).await?;
        // A rule sees the whole document for each change.
        let ruled = part.iter().filter(|(id, _)| attempt.context.catalog.rule_digest(id.0).is_some());
        let repeated: usize = ruled.map(|(id, changes)| (changes.len() - 1) * sizes.get(id).unwrap_or(&0)).sum();
        if repeated > RULE_INPUT_BYTES_MAX / 2 {
            return Err(Problem::new(ProblemKind::TooLarge, "the push has too much work for the write rule"));
        }
        let changed = |(at, change): &(usize, Change)| change.delta.0.len().max(operations[*at]);
        let weight =
            sizes.values().max().unwrap_or(&0) + repeated + part.values().flatten().map(changed).sum::<usize>();
        let permit = attempt.permit(part.keys(), weight).await?;
        let push = Arc::clone(push);
        let job = move |loader: &mut Loader| {
            let mut loaded = Vec::with_capacity(part.len());
            for (id, changes) in part {
                let new = if sizes.contains_key(&id) { None } else { WorkingDocument::unwritten(&loader.context, &id) };
                loaded.push((new.map_or_else(|| loader.load(&id), Ok)?, changes));
            }
            judge_documents_within(&loader.rows, &loader.context, &push, &authority, loaded)
        };
        attempt.evaluate(permit, job).await?
    }

    pub(super) async fn completed(&self, shard: &Shard, push: &Push, mut answer: Pushed) -> Result<Pushed, Problem> {
        if let Pushed::Judged { takes_ahead, .. } = &mut answer {
            // An older node would not notice that a batch was sent ahead.
            *takes_ahead = shard.state.catalog().format >= Format::LIGHT && self.pipelines.has_room();
        }
        let replica = push.replica.clone();
        shard
            .state
            .store()
            .read(move |rows| read::completed(rows, &replica, answer))
            .await
            .map_err(|error| storage_problem(&error))
    }

    /// The error for an edge that uses the name of another one, recognised by its secret. `None` if the name is free or
    /// its own.
    ///
    /// # Errors
    /// A [`Problem`] of the storage.
    pub(crate) fn belongs_to_another(
        &self,
        replica: &Origin,
        secret: Option<&Secret>,
    ) -> Result<Option<String>, Problem> {
        let own = secret.map(owner);
        for shard in self.node.shards() {
            let known = read::watermark(&shard.state.store(), replica).map_err(|error| storage_problem(&error))?;
            if known.and_then(|known| known.owner).is_some_and(|owner| Some(owner) != own) {
                return Ok(Some(format!("{replica} belongs to another edge: give this edge another name")));
            }
        }
        Ok(None)
    }

    /// Removes the field `original` from changes if it names another edge. With a false name there, the core would
    /// later take that edge's own changes for repeats.
    pub(super) fn drop_claims(
        &self,
        changes: &mut [Result<Change, Refusal>],
        secret: Option<&Secret>,
    ) -> Result<(), Problem> {
        let claimed = changes.iter().flatten().filter_map(|change| change.original.as_ref());
        for name in claimed.map(|original| original.replica.clone()).collect::<BTreeSet<_>>() {
            if self.belongs_to_another(&name, secret)?.is_some() {
                for change in changes.iter_mut().flatten() {
                    change.original.take_if(|original| original.replica == name);
                }
            }
        }
        Ok(())
    }
}

/// Whether the watermark has reached a sequence number in the incarnation of a batch.
fn has_judged(shard: &Shard, push: &Push, sequence: u64) -> Result<bool, Problem> {
    let known = read::watermark(&shard.state.store(), &push.replica).map_err(|error| storage_problem(&error))?;
    Ok(known.is_some_and(|known| known.incarnation == push.incarnation && known.mark.sequence >= sequence))
}

/// Older edges do not know the problems of locks.
pub(super) fn for_edges(refused: Refused) -> Refused {
    match refused {
        Refused::Problem(problem) if matches!(problem.kind, ProblemKind::Locked | ProblemKind::Deadlock) => {
            Problem { kind: ProblemKind::Overloaded, ..*problem }.into()
        }
        other => other,
    }
}

/// Refuses the changes that their sender has no right to make, as far as keys decide.
fn refuse_beyond(changes: &mut [Result<Change, Refusal>], catalog: &Catalog, rights: &Rights) {
    for checked in changes {
        let Ok(change) = checked else { continue };
        let Some((name, _)) = catalog.collection_by_id(change.collection) else { continue };
        let needed = Right::to_write(name.clone(), &change.key);
        if !rights.may_include(&needed) {
            let detail = format!("this edge lacks the right {needed}");
            *checked = Err(Refusal { kind: ProblemKind::NotAllowed.name().to_owned(), detail });
        }
    }
}

pub(super) struct DecodedBatch {
    /// The changes to each document. At least one group, in the order in which they are latched.
    pub(super) groups: Vec<ByDocument>,
    /// The verdicts that need no document.
    pub(super) refused: Judged,
    /// The number of operations in each change.
    pub(super) operations: Vec<usize>,
    pub(super) authority: Authority,
}

impl DecodedBatch {
    pub(super) fn footprints(&self) -> Vec<Footprint> {
        self.groups.iter().map(|group| Footprint::writing(group.keys().cloned())).collect()
    }
}

type LatchedGroups<'a> = Vec<(LatchedWrite<'a>, WriteAttempt<'a>)>;

/// The result of judging all changes of a push together.
pub(super) enum PushStep {
    Answered(Pushed),
    /// Nothing was taken, because the epoch of a change has ended or its document is busy. So many changes come before it.
    OnlyFirst(usize),
    /// The catalog, a document or the watermark has changed meanwhile.
    Stale,
}

/// The result of comparing a batch with the watermark.
pub(super) enum Admission {
    Take { known: Option<Watermark>, end: ChainMark },
    Answer(Pushed),
}

fn by_plugin(catalog: &Catalog, documents: ByDocument) -> Vec<ByDocument> {
    let mut groups = BTreeMap::<_, ByDocument>::new();
    for (id, changes) in documents {
        groups.entry(plugin_order(catalog, id.0)).or_default().insert(id, changes);
    }
    if groups.is_empty() { vec![ByDocument::new()] } else { groups.into_values().collect() }
}

/// The number of changes before a second group begins.
fn unmixed_changes(groups: &[ByDocument]) -> usize {
    let starts = groups.iter().filter_map(|group| group.values().flatten().map(|(at, _)| *at).min());
    starts.collect::<BTreeSet<_>>().into_iter().nth(1).unwrap_or(usize::MAX)
}

/// Splits a push into one part for each evaluation thread, with about the same number of documents in each. A small
/// push has fewer parts.
fn parts(documents: ByDocument) -> Vec<ByDocument> {
    let size = documents.len().div_ceil(EVALUATION_THREADS).max(PUSH_PART_DOCUMENTS_MIN);
    let mut parts = Vec::new();
    for (at, document) in documents.into_iter().enumerate() {
        if at % size == 0 {
            parts.push(ByDocument::new());
        }
        parts.last_mut().expect("the first document begins a part").insert(document.0, document.1);
    }
    parts
}
