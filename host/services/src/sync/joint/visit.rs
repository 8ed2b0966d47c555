//! One part of a joint push, on its shard's leader. It is evaluated like a plain batch (`sync/push.rs`), but logged only
//! if all its changes get the verdict that the plan wants.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::change::Change;
use skerry_channel::message::{Push, Verdict};
use skerry_channel::push::joint::{Findings, RefusedChange};
use skerry_model::problem::{Outcome, Problem, ProblemKind};

use crate::documents::write_path::WriteAttempt;
use crate::env::executor::compute;
use crate::evaluate::{ByDocument, Context, Judged, PushEvaluation, storage_problem};
use crate::messages::sync::{JointPart, PartReply, PartStep};
use crate::messages::transaction::Role;
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;
use crate::shard::read;
use crate::sync::SyncService;
use crate::sync::frames::failed;
use crate::sync::push::{Admission, DecodedBatch, PushStep, for_edges};
use crate::transactions::attempts::{Logged, PartLog, has_intents, is_late, latching};

impl SyncService {
    /// Takes a step for one part of a joint push, as the leader of its shard.
    pub fn visit_here<'a>(
        &'a self,
        shard: &'a Arc<Shard>,
        part: &'a Arc<JointPart>,
        step: &'a PartStep,
    ) -> BoxFuture<'a, Result<PartReply, Refused>> {
        Box::pin(async move {
            let latch = self.latch_chain(&part.push).await;
            if let Admission::Answer(answer) = self.admit_batch(shard, &part.push).await? {
                return Ok(PartReply::Answered(answer));
            }
            drop(latch);
            match self.evaluate_part(shard, part, step).await {
                // The survey then waits for the lock.
                Err(Refused::Problem(problem))
                    if problem.kind == ProblemKind::Locked && role(step).is_some_and(has_intents) =>
                {
                    Ok(PartReply::Busy)
                }
                Ok(PartReply::Busy) if role(step).is_some_and(|role| is_late(role, self.node.next_scn(shard))) => {
                    Ok(PartReply::Late(self.node.next_scn(shard)))
                }
                reply => reply.map_err(for_edges),
            }
        })
    }

    async fn evaluate_part(
        &self,
        shard: &Arc<Shard>,
        part: &Arc<JointPart>,
        step: &PartStep,
    ) -> Result<PartReply, Refused> {
        let (context, push) = (self.documents.context(shard), &part.push);
        let decode = {
            let (service, context, part) = (self.clone(), context.clone(), Arc::clone(part));
            move || service.decode_part(&context, &part)
        };
        let decoded = compute(self.node.readers(), decode).await.ok_or_else(failed)??;
        let footprints = decoded.footprints();
        let judging = self.judge_groups((shard, &context), push, decoded, (&footprints, latching(role(step))));
        let Continue((writes, judged)) = judging.await? else { return Ok(PartReply::Busy) };
        let _latch = self.latch_chain(push).await;
        let evaluation = match self.conclude(shard, &context, push, part.user.as_ref(), judged).await? {
            Continue(evaluation) => evaluation,
            Break(PushStep::Answered(answer)) => return Ok(PartReply::Answered(answer)),
            Break(PushStep::OnlyFirst(ended)) => {
                return self.report(shard, Findings { ended: Some(ended), refused: Vec::new() }).await;
            }
            Break(PushStep::Stale) => return Ok(PartReply::Busy),
        };
        let unplanned = if part.refusals.is_some() { &[][..] } else { &evaluation.effect().watermark.verdicts };
        let refused = refused_changes(&context.catalog, push, unplanned);
        match step {
            PartStep::Log { role, after, time } if refused.is_empty() => {
                let (_, attempt) = writes.last().expect("a push has at least one group");
                shard.propose_after(*after);
                self.log_part(attempt, push, (role, *time), evaluation).await
            }
            _ => self.report(shard, Findings { ended: None, refused }).await,
        }
    }

    fn decode_part(&self, context: &Context, part: &JointPart) -> Result<DecodedBatch, Problem> {
        let JointPart { push, rights, refusals, user } = part;
        // The released message owns its rights, so they cannot be shared.
        let rights = Arc::new(rights.clone());
        let Some(refusals) = refusals else {
            let decoded = self.decode_changes(context, push, &rights, user.as_ref())?;
            let catalog = &context.catalog;
            let documents = decoded.groups.iter().flat_map(ByDocument::keys);
            let admitted = catalog.restores.admit(documents.filter_map(|id| Some(catalog.collection_by_id(id.0)?.0)));
            return admitted
                .map(|()| decoded)
                .map_err(|fence| Problem::unavailable(Outcome::NotProposed, fence.detail));
        };
        let mut changes: Vec<_> = push.changes.iter().filter_map(|frame| Change::decode(frame).ok().map(Ok)).collect();
        self.drop_claims(&mut changes, push.secret.as_ref())?;
        let refused = Judged::refusing(changes, refusals);
        let authority = Authority::decode(user.clone(), Scope::of(&rights));
        Ok(DecodedBatch { groups: vec![ByDocument::new()], refused, operations: Vec::new(), authority })
    }

    /// Findings are a read, so they wait for the read index.
    async fn report(&self, shard: &Shard, findings: Findings) -> Result<PartReply, Refused> {
        self.node.local_read_index(shard).await?;
        let published = read::newest_change(&shard.state.store()).map_err(|error| storage_problem(&error))?;
        Ok(PartReply::Found { findings, published })
    }

    async fn log_part(
        &self,
        write: &WriteAttempt<'_>,
        push: &Push,
        (role, time): (&Role, Duration),
        evaluation: PushEvaluation,
    ) -> Result<PartReply, Refused> {
        let (shard, judged) = (write.shard, evaluation.effect().watermark.judged());
        let PushEvaluation { documents, working_documents } = evaluation;
        let logged = match PartLog::of(role, self.node.next_scn(shard), time) {
            // Only linked clusters need a Commit, which tells them that the documents belong together.
            log @ PartLog::Commit(None, _) if !write.context.catalog.links_transactions() => {
                log.logged(&write.propose(documents, working_documents).await?)
            }
            log => log.propose(write, documents, working_documents).await?,
        };
        // After any other error, the intents of the participants would be dropped.
        let in_doubt = |problem: Problem| Problem::unavailable(Outcome::Unknown, problem.detail);
        Ok(match logged {
            Logged::Prepared(attempt, scn, _) => PartReply::Prepared(attempt, scn),
            Logged::Committed => PartReply::Committed(self.completed(shard, push, judged).await.map_err(in_doubt)?),
            _ => PartReply::Busy,
        })
    }
}

/// `None` for a survey.
const fn role(step: &PartStep) -> Option<&Role> {
    if let PartStep::Log { role, .. } = step { Some(role) } else { None }
}

fn refused_changes(catalog: &Catalog, push: &Push, verdicts: &[Verdict]) -> Vec<RefusedChange> {
    let name = |(collection, key): DocumentId| match catalog.collection_by_id(collection) {
        Some((collection, _)) => format!("{collection}/{key}"),
        None => key.to_string(),
    };
    let end = verdicts.iter().rposition(|verdict| matches!(verdict, Verdict::Refused(_))).map_or(0, |last| last + 1);
    let mut last_changes = BTreeMap::new();
    let mut refused = Vec::new();
    for (position, (verdict, frame)) in verdicts[..end].iter().zip(&push.changes).enumerate() {
        let id = Change::decode(frame).ok().map(|change| (change.collection, change.key));
        let builds_on = id.clone().and_then(|id| last_changes.insert(id, position));
        if let Verdict::Refused(refusal) = verdict {
            let document = id.map_or_else(|| "a damaged change".to_owned(), name);
            refused.push(RefusedChange { position, document, builds_on, refusal: refusal.clone() });
        }
    }
    refused
}
