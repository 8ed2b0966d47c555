//! Commits a transaction, on the node that runs it: visits its shards, and begins again until the outcome is certain.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use skerry_api::transactions::Marked;
use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Nonce, Scn};
use tokio::time::{Instant, sleep, sleep_until};

use super::attempts::drop_intents;
use super::keys::{self, MarkedAnswer, Repeatable};
use super::locks::HeldLocks;
use super::plan::{PartPlan, Plan};
use super::{TransactionService, unexpected_reply};
use crate::documents::limits::TRANSACTION_PATIENCE;
use crate::messages::transaction::{LockOwner, Role, TransactionReply, TransactionRequest, Verdict, Visit, Visited};
use crate::node::Shard;
use crate::node::refused::unknown_outcome;
use crate::shard::keys::answer::StoredAnswer;
use crate::shard::transaction::{Answer, Attempt, DocumentOutcome, Participants, RequestKey};
use crate::transactions::limits::{ATTEMPT_BYTES_MIN, ATTEMPT_DEADLINE, ATTEMPT_PAUSE};

/// How one attempt has ended.
enum Attempted {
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
    /// All records of the attempt get a higher SCN than this.
    after: Scn,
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
        // The deadline must also be ahead of the shard with the highest SCN.
        let mut after = plan.parts().iter().map(|part| part.shard.state.progress().scn).fold(Scn::ZERO, Scn::max);
        // Set while an earlier attempt may have committed, or may still commit.
        let mut doubt = None;
        let problem = loop {
            let options = AttemptOptions { key, locks: locks.as_ref().map(HeldLocks::owner), after };
            match (self.attempt(plan, options).await, key) {
                (Attempted::Committed(answer), _) => return Marked::first(Ok(answer)),
                (Attempted::Unknown(problem), None) => return Marked::first(Err(problem)),
                (Attempted::Unknown(problem), Some(_)) => doubt = Some(problem),
                (Attempted::Aborted(AbortReason::Answered(stored)), Some(key)) => {
                    return keys::repeat(&key, stored, doubt.is_some());
                }
                (Attempted::Aborted(AbortReason::Answered(_)), None) => break unexpected_reply(),
                (Attempted::Aborted(AbortReason::Failed(problem)), _) => break problem,
                (Attempted::Aborted(AbortReason::Late(reached)), _) => after = after.max(reached),
                (Attempted::Aborted(AbortReason::Locked), _) => {
                    // Locks that a leader has lost must be taken again in their order.
                    drop(locks.take());
                    match self.lock_all(plan, |document| !document.writes.is_empty(), give_up).await {
                        Ok(held) => locks = Some(held),
                        Err(problem) => break problem,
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
            Some(repeatable) => self.refuse(&plan.coordinator_and_others().0.shard, repeatable, problem, doubt).await,
            None => Marked::first(Err(problem)),
        }
    }

    async fn attempt(&self, plan: &Plan, options: AttemptOptions) -> Attempted {
        if plan.parts().len() == 1 {
            return self.visit_all(plan, options).await;
        }
        let bytes = u32::try_from(plan.bytes().clamp(ATTEMPT_BYTES_MIN, 2 * TRANSACTION_BYTES_MAX));
        let Ok(room) = Arc::clone(&self.0.attempts).try_acquire_many_owned(bytes.expect("limits.rs keeps it small"))
        else {
            let problem = Problem::new(ProblemKind::Overloaded, "this node runs too many transactions: try again");
            return Attempted::Aborted(AbortReason::Failed(problem));
        };
        // In a task of its own: if the client goes away, the intents must not stand until their deadline.
        let (service, plan) = (self.clone(), plan.clone());
        let attempt = tokio::spawn(async move {
            let _room = room;
            service.visit_all(&plan, options).await
        });
        attempt.await.unwrap_or_else(|_stopped| Attempted::Unknown(unknown_outcome()))
    }

    async fn visit_all(&self, plan: &Plan, options: AttemptOptions) -> Attempted {
        let (coordinator, others) = plan.coordinator_and_others();
        let mut progress = AttemptProgress { options, prepared: None };
        let mut attempted = None;
        for part in others {
            if let Err(reason) = self.prepare(part, &coordinator.shard, &mut progress).await {
                attempted = Some(Attempted::Aborted(reason));
                break;
            }
        }
        let attempted = match attempted {
            Some(aborted) => aborted,
            None => self.decide(coordinator, &progress).await,
        };
        if let (Attempted::Aborted(_), Some((participants, _))) = (&attempted, progress.prepared) {
            drop_intents(&self.0.node, Some(participants));
        }
        attempted
    }

    async fn prepare(
        &self,
        part: &PartPlan,
        coordinator: &Shard,
        progress: &mut AttemptProgress,
    ) -> Result<(), AbortReason> {
        let role = match &progress.prepared {
            None => Role::First { attempt: Nonce::from_bytes(self.0.random.id()), coordinator: coordinator.id },
            Some((participants, _)) => Role::Middle(participants.attempt),
        };
        match self.visit(part, role, progress).await {
            Ok(Visited::Prepared { attempt, scn, outcomes }) => {
                progress.add(attempt, (&part.shard, scn), outcomes);
                Ok(())
            }
            Ok(visited) => Err(abort_reason(visited)),
            // The participant may have left intents. No decision will name them, so they are dropped at their deadline.
            Err(problem) if problem.outcome == Some(Outcome::Unknown) => Err(AbortReason::Late(Scn::ZERO)),
            Err(problem) => Err(AbortReason::Failed(problem)),
        }
    }

    async fn decide(&self, coordinator: &PartPlan, progress: &AttemptProgress) -> Attempted {
        let participants = progress.prepared.as_ref().map(|(participants, _)| participants.clone());
        let role = Role::Coordinator { participants, key: progress.options.key };
        let doubt = match self.visit(coordinator, role, progress).await {
            Ok(Visited::Committed(answer)) => return Attempted::Committed(answer),
            Ok(visited) => return Attempted::Aborted(abort_reason(visited)),
            Err(problem) if problem.outcome == Some(Outcome::Unknown) => problem,
            Err(problem) => return Attempted::Aborted(AbortReason::Failed(problem)),
        };
        let Some((participants, deadline)) = &progress.prepared else { return Attempted::Unknown(doubt) };
        // An earlier question would push the coordinator's SCN ahead of the time.
        sleep_until(*deadline).await;
        match self.ask(&coordinator.shard, TransactionRequest::Decide(participants.attempt)).await {
            Ok(TransactionReply::Decided(Verdict::Committed(decision))) => Attempted::Committed(decision.answer),
            Ok(TransactionReply::Decided(Verdict::Aborted)) => {
                Attempted::Aborted(AbortReason::Late(participants.attempt.deadline))
            }
            _ => Attempted::Unknown(doubt),
        }
    }

    async fn visit(&self, part: &PartPlan, role: Role, progress: &AttemptProgress) -> Result<Visited, Problem> {
        let AttemptOptions { locks, after, .. } = progress.options;
        let read = progress.prepared.iter().flat_map(|(participants, _)| &participants.outcomes);
        let read_bytes_left = TRANSACTION_BYTES_MAX.saturating_sub(read.map(DocumentOutcome::read_bytes).sum());
        let visit = Visit { documents: Arc::clone(&part.documents), role, after, locks, read_bytes_left };
        match self.ask(&part.shard, TransactionRequest::Visit(Arc::new(visit))).await? {
            TransactionReply::Visited(visited) => Ok(visited),
            _ => Err(unexpected_reply()),
        }
    }
}

struct AttemptProgress {
    options: AttemptOptions,
    /// The participants that have left intents, and when the deadline has passed. `None` before the first one.
    prepared: Option<(Participants, Instant)>,
}

impl AttemptProgress {
    fn add(&mut self, attempt: Attempt, (shard, scn): (&Shard, Scn), outcomes: Vec<DocumentOutcome>) {
        let first =
            || (Participants { attempt, intents: Vec::new(), outcomes: Vec::new() }, Instant::now() + ATTEMPT_DEADLINE);
        let (participants, _) = self.prepared.get_or_insert_with(first);
        participants.intents.push((shard.id, scn));
        participants.outcomes.extend(outcomes);
        self.options.after = scn;
    }
}

/// Why a leader has logged nothing.
fn abort_reason(visited: Visited) -> AbortReason {
    match visited {
        Visited::Answered(stored) => AbortReason::Answered(stored),
        Visited::Locked => AbortReason::Locked,
        Visited::Late(reached) => AbortReason::Late(reached),
        Visited::Prepared { .. } | Visited::Committed(_) => AbortReason::Failed(unexpected_reply()),
    }
}
