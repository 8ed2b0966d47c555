//! Commits a transaction of a client, on the node that runs it: begins new attempts until the outcome is certain.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use skerry_api::transactions::Marked;
use skerry_model::Scn;
use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::problem::{Outcome, Problem};
use tokio::time::{Instant, sleep, sleep_until};

use super::attempts::{self, AttemptFate, Logged, PartVisit, VisitReply, Window};
use super::keys::{self, MarkedAnswer, Repeatable};
use super::locks::HeldLocks;
use super::plan::{PartPlan, Plan};
use super::{TransactionService, unexpected_reply};
use crate::documents::limits::TRANSACTION_PATIENCE;
use crate::messages::transaction::{LockOwner, Role, TransactionReply, TransactionRequest, Verdict, Visit, Visited};
use crate::shard::keys::answer::StoredAnswer;
use crate::shard::transaction::{Answer, Attempt, RequestKey};
use crate::transactions::limits::{ATTEMPT_BYTES_MIN, ATTEMPT_PAUSE};

/// How one attempt has ended.
enum AttemptOutcome {
    Committed(Answer),
    /// Nobody knows whether it has committed.
    Unknown(Problem),
    /// It has not committed and never will.
    Aborted(AbortReason),
}

enum AbortReason {
    /// Another request with the same key came first.
    Answered(StoredAnswer),
    Locked,
    /// The next attempt may succeed if its records come after this SCN.
    Late(Scn),
    Failed(Problem),
}

/// The settings of one attempt.
#[derive(Clone, Copy)]
struct AttemptOptions {
    key: Option<RequestKey>,
    locks: Option<LockOwner>,
    window: Window,
}

impl TransactionService {
    /// Commits a transaction that has writes. `locks` are those that it holds already.
    pub(super) async fn commit_plan(
        &self,
        plan: &Plan,
        repeatable: Option<Repeatable>,
        mut locks: Option<HeldLocks>,
    ) -> MarkedAnswer {
        let give_up = Instant::now() + TRANSACTION_PATIENCE;
        let key = repeatable.map(|repeatable| repeatable.key);
        let mut window = Window::FIRST.behind(plan.parts().iter().map(|part| part.shard.state.progress().scn));
        // Set while an earlier attempt may have committed, or may still commit.
        let mut doubt = None;
        let problem = loop {
            let options = AttemptOptions { key, locks: locks.as_ref().map(HeldLocks::owner), window };
            match (self.attempt(plan, options).await, key) {
                (AttemptOutcome::Committed(answer), _) => return Marked::first(Ok(answer)),
                (AttemptOutcome::Unknown(problem), None) => return Marked::first(Err(problem)),
                (AttemptOutcome::Unknown(problem), Some(_)) => doubt = Some(problem),
                (AttemptOutcome::Aborted(AbortReason::Answered(stored)), Some(key)) => {
                    return keys::repeat(&key, stored);
                }
                (AttemptOutcome::Aborted(AbortReason::Answered(_)), None) => break unexpected_reply(),
                (AttemptOutcome::Aborted(AbortReason::Failed(problem)), _) => break problem,
                (AttemptOutcome::Aborted(AbortReason::Late(reached)), _) => window = window.behind([reached]),
                (AttemptOutcome::Aborted(AbortReason::Locked), _) => {
                    // Locks that a leader has lost must be taken again in their order.
                    drop(locks.take());
                    match self.lock_all(plan, |document| !document.writes.is_empty(), give_up).await {
                        Ok(held) => locks = Some(held),
                        Err(problem) => break problem,
                    }
                    let writer = plan.documents().find_map(|document| document.user.as_ref());
                    if let Err(problem) = self.0.documents.check_unblocked(writer) {
                        break problem;
                    }
                    continue;
                }
            }
            if Instant::now() >= give_up {
                let detail = "the transaction did not commit in time, and nothing was written: try again";
                break Problem::unavailable(Outcome::NotProposed, detail);
            }
            self.0.counts.restarts.fetch_add(1, Ordering::Relaxed);
            sleep(ATTEMPT_PAUSE).await;
        };
        drop(locks);
        match repeatable {
            Some(repeatable) => self.refuse(plan.coordinator(), repeatable, problem, doubt).await,
            None => Marked::first(Err(problem)),
        }
    }

    async fn attempt(&self, plan: &Plan, AttemptOptions { key, locks, window }: AttemptOptions) -> AttemptOutcome {
        let bytes = plan.bytes().clamp(ATTEMPT_BYTES_MIN, 2 * TRANSACTION_BYTES_MAX);
        let full = || self.0.attempts.refusal("this node runs too many transactions: try again");
        let reserve = || self.0.attempts.try_take(bytes).ok_or_else(full);
        let room = match (plan.parts().len() > 1).then(reserve).transpose() {
            Ok(room) => room,
            Err(problem) => return AttemptOutcome::Aborted(AbortReason::Failed(problem)),
        };
        let (service, parts) = (self.clone(), plan.clone());
        let visit = move |PartVisit { part, mut role, window, read_bytes }| {
            let _until_the_last_visit = &room;
            if let Role::Coordinator { key: stored_under, .. } = &mut role {
                *stored_under = key;
            }
            let service = service.clone();
            let PartPlan { shard, documents, sender } = parts.parts()[part].clone();
            let read_bytes_left = TRANSACTION_BYTES_MAX.saturating_sub(read_bytes);
            let visit = Arc::new(Visit { documents, role, after: window.after, locks, read_bytes_left });
            async move {
                match service.ask_within(&shard, sender, TransactionRequest::Visit(visit)).await? {
                    TransactionReply::Visited(visited) => Ok(visited),
                    _ => Err(unexpected_reply()),
                }
            }
        };
        let shards = plan.parts().iter().map(|part| part.shard.id).collect();
        let attempted = attempts::commit(&self.0.documents, shards, window, visit).await;
        AttemptOutcome::Aborted(match (attempted.fate, attempted.last) {
            (AttemptFate::Committed, Ok(Visited::Committed(answer))) => return AttemptOutcome::Committed(answer),
            (AttemptFate::InDoubt(intents), last) => {
                return self.resolve(plan, intents, last.err().unwrap_or_else(unexpected_reply)).await;
            }
            (_, Ok(Visited::Answered(stored))) => AbortReason::Answered(stored),
            (_, Ok(Visited::Locked)) => AbortReason::Locked,
            (_, Ok(Visited::Late(reached))) => AbortReason::Late(reached),
            (_, Ok(Visited::Prepared { .. } | Visited::Committed(_))) => AbortReason::Failed(unexpected_reply()),
            (_, Err(problem)) if problem.outcome == Some(Outcome::Unknown) => AbortReason::Late(Scn::ZERO),
            (_, Err(problem)) => AbortReason::Failed(problem),
        })
    }

    /// Asks the coordinator for the outcome of an attempt in doubt. If it was aborted, the leaders drop its overdue intents.
    async fn resolve(&self, plan: &Plan, intents: Option<(Attempt, Instant)>, doubt: Problem) -> AttemptOutcome {
        let Some((attempt, deadline)) = intents else { return AttemptOutcome::Unknown(doubt) };
        // An earlier question would push the coordinator's SCN ahead of the time.
        sleep_until(deadline).await;
        match self.ask(plan.coordinator(), TransactionRequest::Decide(attempt)).await {
            Ok(TransactionReply::Decided(Verdict::Committed(decision))) => AttemptOutcome::Committed(decision.answer),
            Ok(TransactionReply::Decided(Verdict::Aborted)) => {
                AttemptOutcome::Aborted(AbortReason::Late(attempt.deadline))
            }
            _ => AttemptOutcome::Unknown(doubt),
        }
    }
}

impl VisitReply for Visited {
    fn logged(&mut self, _: bool) -> Logged {
        match self {
            Self::Prepared { attempt, scn, outcomes } => Logged::Prepared(*attempt, *scn, std::mem::take(outcomes)),
            Self::Committed(_) => Logged::Committed,
            Self::Answered(_) | Self::Locked | Self::Late(_) => Logged::Refused,
        }
    }
}
