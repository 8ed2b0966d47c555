//! Commits an edge's transactions, on the node that got their joint push (`replicas/channel/src/push/joint.rs`).
//!
//! Each round has two steps:
//!
//! 1. An **attempt** logs the plan. One shard needs one plain record. Several shards use the two-phase commit of
//!    `transactions/mod.rs`, whose leaders also end the intents. The new watermark is among the intents of a participant,
//!    and no other batch of the edge is judged there until they end.
//! 2. A **survey** shows each leader its part and logs nothing. After a commit the parts are repeats, so the answer to the
//!    edge comes from the watermarks. Otherwise the leaders report their findings, which lead to the next plan. With one
//!    shard, the attempt itself tells all this.
//!
//! If the outcome of an attempt is unknown, the edge gets an error and repeats its request.

mod visit;

use std::sync::Arc;

use futures::future::try_join_all;
use skerry_api::access::Principal;
use skerry_channel::message::{Push, Pushed, Refusal};
use skerry_channel::push::joint::{Cause, JointPush, NextStep, Plan, decide};
use skerry_channel::rights::Rights;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Scn, ShardId};
use skerry_pool::Tenant;

use super::SyncService;
use super::limits::JOINT_ROUNDS_MAX;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::messages::sync::{JointPart, PartReply, PartStep};
use crate::messages::transaction::Role;
use crate::node::Shard;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::refused::unknown_outcome;
use crate::shard::format::Format;
use crate::shard::mistake::Mistake;
use crate::transactions::attempts::{self, Logged, PartVisit, VisitReply, Window};

/// The result of a round.
enum Round {
    /// The answers of some shards, at least one.
    Answered(Vec<(ShardId, Pushed)>),
    Next(Plan),
    /// The attempt has missed its deadline. A shard has reached this SCN.
    Late(Scn),
}

impl VisitReply for PartReply {
    fn logged(&mut self, _: bool) -> Logged {
        match self {
            Self::Prepared(attempt, scn) => Logged::Prepared(*attempt, *scn, Vec::new()),
            Self::Committed(_) => Logged::Committed,
            Self::Answered(_) | Self::Found { .. } | Self::Busy | Self::Late(_) => Logged::Refused,
        }
    }
}

impl SyncService {
    /// Returns an answer for each part of a checked joint push, or `None` if nothing of the part was judged.
    pub(super) async fn push_jointly(
        &self,
        joint: JointPush,
        sender: Principal,
    ) -> Result<Vec<Option<Pushed>>, Problem> {
        let timeline = self.node.timeline();
        if joint.parts[0].timeline != timeline {
            return Ok(vec![Some(Pushed::OtherTimeline { timeline }); joint.parts.len()]);
        }
        self.node.await_format(Format::QUERIES, "transactions of edges").await?;
        let (service, memory) = (self.clone(), self.answers.reserve(joint.bytes()).await?);
        // In a task of its own: a slow transaction must get its further rounds, even if the edge stops waiting.
        let judging = tokio::spawn(Tenant::carry(async move {
            let _memory = memory;
            let answers = service.judge_jointly(&joint, &sender).await?;
            let of = |part: &Push| answers.iter().find(|(shard, _)| *shard == part.shard).map(|(_, it)| it.clone());
            Ok(joint.parts.iter().map(of).collect())
        }));
        judging.await.unwrap_or_else(|_stopped| Err(unknown_outcome()))
    }

    async fn judge_jointly(&self, joint: &JointPush, sender: &Principal) -> Result<Vec<(ShardId, Pushed)>, Problem> {
        let reached = joint.parts.iter().map(|part| self.checked_shard(part.shard).state.progress().scn);
        let mut window = Window::FIRST.behind(reached);
        let mut plan = joint.first_plan();
        for _ in 0..JOINT_ROUNDS_MAX {
            plan = match self.round(joint, &plan, sender, window).await {
                Ok(Round::Answered(answers)) => return Ok(answers),
                Ok(Round::Next(next)) => next,
                Ok(Round::Late(_)) if window.is_longest() => break,
                Ok(Round::Late(reached)) => {
                    window = window.longer(reached);
                    halved(plan)
                }
                Err(problem) if problem.kind != ProblemKind::TooLarge => return Err(problem),
                Err(_) if plan.count() > 1 => halved(plan),
                Err(Problem { kind, detail, .. }) => {
                    Plan::Refuse(vec![Cause::Whole(Refusal { kind: kind.name().to_owned(), detail })])
                }
            };
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the documents of the transactions are busy: try again"))
    }

    async fn round(
        &self,
        joint: &JointPush,
        plan: &Plan,
        sender: &Principal,
        window: Window,
    ) -> Result<Round, Problem> {
        let part = |push: Push| {
            let refusals =
                if let Plan::Refuse(causes) = plan { Some(joint.refusals(push.shard, causes)) } else { None };
            Arc::new(JointPart {
                push: Arc::new(push),
                rights: Rights::clone(&sender.rights),
                user: self.documents.forwarded(sender.authority()).encoded_writer().cloned(),
                refusals,
            })
        };
        let parts: Vec<_> = joint.prefix(plan.count()).into_iter().map(part).collect();
        let replies = match self.attempt_jointly(&parts, window).await? {
            PartReply::Late(reached) => return Ok(Round::Late(reached)),
            reply if parts.len() == 1 => vec![reply],
            _ => {
                let surveys: Vec<_> = parts.iter().map(|part| self.visit(part, PartStep::Survey)).collect();
                try_join_all(surveys).await?
            }
        };
        let (mut answers, mut findings, mut positions) = (Vec::new(), Vec::new(), Vec::new());
        for (part, reply) in parts.iter().zip(replies) {
            match reply {
                PartReply::Committed(answer) | PartReply::Answered(answer) => answers.push((part.push.shard, answer)),
                PartReply::Found { findings: found, published } => {
                    findings.push((part.push.shard, found));
                    positions.push((part.push.shard, Pushed::EpochEnded { published }));
                }
                PartReply::Busy | PartReply::Late(_) | PartReply::Prepared(..) => {}
            }
        }
        if !answers.is_empty() {
            return Ok(Round::Answered(answers));
        }
        let Plan::Accept(count) = plan else { return Ok(Round::Next(plan.clone())) };
        Ok(match decide(joint, *count, &findings) {
            NextStep::Commit(next) => Round::Next(next),
            NextStep::Rebase(shards) => {
                positions.retain(|(shard, _)| shards.contains(shard));
                Round::Answered(positions)
            }
        })
    }

    /// Visits the leaders in the order of their shards. Returns the reply of the last one that it has visited.
    async fn attempt_jointly(&self, parts: &[Arc<JointPart>], window: Window) -> Result<PartReply, Problem> {
        let (service, shards, parts) = (self.clone(), parts.iter().map(|it| it.push.shard).collect(), parts.to_vec());
        let visit = move |PartVisit { part, mut role, window: Window { after, time }, .. }| {
            if Mistake::PartsCommitAlone.is_made() {
                role = Role::Coordinator { participants: None, key: None };
            }
            let (service, part) = (service.clone(), Arc::clone(&parts[part]));
            async move { service.visit(&part, PartStep::Log { role, after, time }).await }
        };
        attempts::commit(&self.documents, shards, window, visit).await.last
    }

    async fn visit(&self, part: &Arc<JointPart>, step: PartStep) -> Result<PartReply, Problem> {
        let shard = self.checked_shard(part.push.shard);
        let here = || self.visit_here(shard, part, &step);
        let asked = || Request::JointPart(Arc::clone(part), step.clone());
        let answer = |response| if let Response::JointPart(reply) = response { Some(*reply) } else { None };
        self.node.at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, asked, answer).await
    }

    fn checked_shard(&self, id: ShardId) -> &Arc<Shard> {
        self.node.shard(id).expect("the shard of each part was checked")
    }
}

/// The same plan for half as many transactions, but at least one.
fn halved(plan: Plan) -> Plan {
    let count = plan.count().div_ceil(2);
    match plan {
        Plan::Accept(_) => Plan::Accept(count),
        Plan::Refuse(causes) => Plan::Refuse(causes[..count].to_vec()),
    }
}
