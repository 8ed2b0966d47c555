//! The changes and transactions that edges push.

use skerry_channel::change::Change;
use skerry_channel::message::{Push, Pushed, Refusal, Verdict};
use skerry_channel::push::joint::{Findings, JointPush, NextStep, Plan, RefusedChange, decide};
use skerry_channel::push::receiver::{Judgement, judge};
use skerry_host::evaluate::{
    Judged, PushEvaluation, WorkingDocument, by_document, check_changes, evaluate_push, judge_documents_within,
};
use skerry_host::shard::read;
use skerry_host::shard::record::Effect;
use skerry_model::DocumentKey;

use super::Core;

const WORKS: &str = "simulated storage works";

enum Evaluated {
    /// Nothing must be logged.
    Answered(Box<Pushed>),
    /// The change at this position belongs to an epoch that has ended.
    Ended(usize),
    Judged(Box<PushEvaluation>),
}

impl Core {
    /// Judges a batch of an edge's changes.
    pub fn push(&mut self, push: &Push) -> Pushed {
        match self.evaluate(push, None) {
            Evaluated::Answered(answer) => *answer,
            Evaluated::Ended(0) => self.completed(push, Pushed::EpochEnded { published: None }),
            Evaluated::Ended(ended) => self.push(&Push { changes: push.changes[..ended].to_vec(), ..push.clone() }),
            Evaluated::Judged(evaluation) => self.log_push(push, *evaluation),
        }
    }

    /// Accepts or refuses the first transactions of an edge. They must all belong to one shard.
    pub fn push_jointly(&mut self, joint: &JointPush) -> Pushed {
        let mut plan = joint.first_plan();
        loop {
            let parts = joint.prefix(plan.count());
            assert_eq!(parts.len(), 1, "the transactions belong to several shards");
            let part = &parts[0];
            let refusals =
                if let Plan::Refuse(causes) = &plan { Some(joint.refusals(part.shard, causes)) } else { None };
            let findings = match self.evaluate(part, refusals.as_deref()) {
                Evaluated::Answered(answer) => return *answer,
                Evaluated::Ended(ended) => Findings { ended: Some(ended), refused: Vec::new() },
                Evaluated::Judged(evaluation) => {
                    let refused = refused_changes(part, &evaluation.effect().watermark.verdicts);
                    if refusals.is_some() || refused.is_empty() {
                        return self.log_push(part, *evaluation);
                    }
                    Findings { ended: None, refused }
                }
            };
            plan = match decide(joint, plan.count(), &[(part.shard, findings)]) {
                NextStep::Commit(next) => next,
                NextStep::Rebase(_) => return self.completed(part, Pushed::EpochEnded { published: None }),
            };
        }
    }

    /// With `refusals`, the changes get these verdicts.
    fn evaluate(&self, push: &Push, refusals: Option<&[Refusal]>) -> Evaluated {
        let context = self.context();
        let rows = &*self.shards[usize::from(push.shard.get())].rows;
        let known = read::watermark(rows, &push.replica).expect(WORKS);
        let end = match judge(known.as_ref(), push) {
            Judgement::Take(end) => end,
            Judgement::Answer(answer) => return Evaluated::Answered(self.completed(push, answer).into()),
        };
        let judged = match refusals {
            Some(refusals) => vec![Judged::refusing(decoded(push).into_iter().map(Ok).collect(), refusals)],
            None => {
                let (changes, refused) =
                    by_document(check_changes(&context, push).expect("its catalog is never behind"));
                let load = |((id, key), changes): ((_, DocumentKey), _)| {
                    let (_, collection) = context.catalog.collection_by_id(id).expect("it was just found");
                    (WorkingDocument::load(rows, &context, collection, &key, None).expect(WORKS).0, changes)
                };
                let documents = changes.into_iter().map(load).collect();
                vec![
                    refused,
                    judge_documents_within(rows, &context, push, &self.edges, documents).expect("the resolver runs"),
                ]
            }
        };
        match evaluate_push(&context, known.as_ref(), push, end, judged) {
            Ok(evaluation) => Evaluated::Judged(evaluation.into()),
            Err(ended) => Evaluated::Ended(ended),
        }
    }

    fn log_push(&mut self, push: &Push, evaluation: PushEvaluation) -> Pushed {
        let shard = &mut self.shards[usize::from(push.shard.get())];
        let effect = evaluation.effect().clone();
        if let Some(runs) = read::taken_before(&*shard.rows, &effect).expect(WORKS) {
            return effect.fork(runs);
        }
        shard.propose(self.now_ms, Effect::Documents(vec![evaluation.documents]));
        self.completed(push, effect.watermark.judged())
    }

    fn completed(&self, push: &Push, answer: Pushed) -> Pushed {
        read::completed(&*self.shards[usize::from(push.shard.get())].rows, &push.replica, answer).expect(WORKS)
    }
}

fn decoded(push: &Push) -> Vec<Change> {
    push.changes.iter().map(|frame| Change::decode(frame).expect("a test edge sends no damaged change")).collect()
}

fn refused_changes(push: &Push, verdicts: &[Verdict]) -> Vec<RefusedChange> {
    let changes = decoded(push);
    let refused = verdicts.iter().enumerate().filter_map(|(position, verdict)| {
        let Verdict::Refused(refusal) = verdict else { return None };
        let Change { collection, key, .. } = &changes[position];
        let builds_on = changes[..position].iter().rposition(|it| it.collection == *collection && it.key == *key);
        Some(RefusedChange { position, document: key.to_string(), builds_on, refusal: refusal.clone() })
    });
    refused.collect()
}
