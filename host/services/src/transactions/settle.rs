//! Ends intents and deletes old decisions, on the leader of each shard. Every node has a replica of every shard, so a
//! leader usually learns from its own rows what the other shards have logged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use skerry_model::problem::Problem;
use skerry_model::{Scn, ShardId};
use skerry_store::{Direction, Limit};
use tokio::time::{Instant, sleep};

use super::{TransactionService, unexpected_reply};
use crate::env::executor::compute;
use crate::evaluate::limits::GROUP_BYTES_MAX;
use crate::evaluate::storage_problem;
use crate::membership::limits::STEER_PAUSE;
use crate::messages::transaction::{TransactionReply, TransactionRequest, Verdict};
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::keys::decision::{self, Decision};
use crate::shard::keys::header;
use crate::shard::limits::DECISION_KEPT;
use crate::shard::read;
use crate::shard::record::Effect;
use crate::shard::transaction::{Attempt, IntentId, ShardChange, earlier};
use crate::transactions::limits::{ATTEMPT_DEADLINE, DECISIONS_FORGOTTEN, SETTLE_PAUSE};

/// Intents that this node has seen standing.
struct WatchedIntents {
    attempt: Attempt,
    since: Instant,
    /// The last log index of the coordinator at which there was no decision.
    undecided_at: Option<u64>,
}

/// Why intents can end now.
enum IntentsEnd {
    Decided(Decision),
    /// Their deadline has passed. The coordinator must say whether there is a decision.
    Overdue,
}

impl TransactionService {
    /// Settles or drops the intents of a shard while this node leads it. Runs until the node stops.
    pub async fn end_intents(self, shard: Arc<Shard>) {
        let node = &self.0.node;
        let mut intents = shard.state.watch_intents();
        let mut progress: Vec<_> = node.shards().iter().map(|shard| shard.state.watch()).collect();
        let mut watched: BTreeMap<IntentId, WatchedIntents> = BTreeMap::new();
        let (mut ending, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            {
                let standing = intents.borrow_and_update();
                watched.retain(|id, _| standing.standing().contains_key(id));
                for (id, standing) in standing.standing() {
                    let new =
                        || WatchedIntents { attempt: standing.attempt, since: Instant::now(), undecided_at: None };
                    watched.entry(*id).or_insert_with(new);
                }
            }
            let leads = shard.raft.is_leader();
            let indexes: Vec<_> = progress.iter_mut().map(|progress| progress.borrow_and_update().index).collect();
            for (id, intents) in watched.iter_mut().filter(|_| leads) {
                let index = indexes[usize::from(intents.attempt.coordinator.get())];
                if !busy.contains(id)
                    && let Some(end) = self.can_end(*id, intents, index)
                {
                    busy.insert(*id);
                    ending.push(self.end(&shard, *id, intents.attempt, end));
                }
            }
            let coordinators = progress.iter_mut().map(|progress| progress.changed().boxed());
            tokio::select! {
                biased;
                Some(id) = ending.next() => {
                    busy.remove(&id);
                    // Most changes of one record end together.
                    while let Some(Some(id)) = ending.next().now_or_never() {
                        busy.remove(&id);
                    }
                }
                _ = intents.changed(), if leads || watched.is_empty() => {}
                _ = futures::future::select_all(coordinators), if leads && !watched.is_empty() => {}
                () = sleep(SETTLE_PAUSE), if !watched.is_empty() => {}
            }
        }
    }

    /// `index` is how far this node has applied the coordinator's log.
    fn can_end(&self, id: IntentId, intents: &mut WatchedIntents, index: u64) -> Option<IntentsEnd> {
        let WatchedIntents { attempt, since, undecided_at } = intents;
        if *undecided_at != Some(index) {
            let rows = self.coordinator(attempt).state.store();
            match decision::read::<read::Error>(&rows, attempt) {
                Ok(Some(decision)) => return Some(IntentsEnd::Decided(decision)),
                Ok(None) => *undecided_at = Some(index),
                Err(error) => tracing::warn!(%error, "a decision cannot be read"),
            }
        }
        let time = Duration::from_millis(attempt.deadline.millis().saturating_sub(id.scn.millis()));
        // The wall clock alone is not enough: after a wrong clock, SCNs can be far ahead of it.
        let is_overdue =
            since.elapsed() >= time.max(ATTEMPT_DEADLINE) || self.0.node.clock().now_ms() >= attempt.deadline.millis();
        is_overdue.then_some(IntentsEnd::Overdue)
    }

    /// Settles or drops intents.
    async fn end(&self, shard: &Shard, id: IntentId, attempt: Attempt, end: IntentsEnd) -> IntentId {
        let ended = async {
            let decision = match end {
                IntentsEnd::Decided(decision) => Some(decision),
                IntentsEnd::Overdue => self.ask_for_decision(attempt).await?,
            };
            let change = match decision.filter(|decision| decision.intents.contains(&(shard.id, id.scn))) {
                Some(decision) => {
                    shard.propose_after(decision.answer.scn);
                    ShardChange::Settle { intents: id, commit: decision.answer.scn }
                }
                None => ShardChange::Drop(id),
            };
            self.0.node.ensure_leads(shard).await?;
            self.0.node.propose_change(shard, change).await
        };
        if let Err(refused) = ended.await {
            tracing::debug!(shard = %shard.id, ?refused, "intents were not ended; trying again");
            sleep(SETTLE_PAUSE).await;
        }
        id
    }

    async fn ask_for_decision(&self, attempt: Attempt) -> Result<Option<Decision>, Problem> {
        match self.ask(self.coordinator(&attempt), TransactionRequest::Decide(attempt)).await? {
            TransactionReply::Decided(Verdict::Committed(decision)) => Ok(Some(decision)),
            TransactionReply::Decided(Verdict::Aborted | Verdict::Forgotten) => Ok(None),
            _ => Err(unexpected_reply()),
        }
    }

    fn coordinator(&self, attempt: &Attempt) -> &Shard {
        self.0.node.shard(attempt.coordinator).expect("the number of shards never changes")
    }

    /// Takes the coordinator's log past the deadline of an attempt. After that its outcome cannot change.
    pub(super) async fn decide_here(&self, shard: &Shard, attempt: &Attempt) -> Result<Verdict, Refused> {
        self.0.node.follow_scn(shard, attempt.deadline).await?;
        let rows = shard.state.store();
        let verdict = || {
            if let Some(decision) = decision::read::<read::Error>(&rows, attempt)? {
                return Ok(Verdict::Committed(decision));
            }
            // Read after the decision, and from the rows: the progress may not show yet that the decision was deleted.
            let header = rows.get(&header::key())?.map(|row| header::decode(&row)).transpose()?.unwrap_or_default();
            Ok(if header.scn < attempt.kept_until() { Verdict::Aborted } else { Verdict::Forgotten })
        };
        Ok(verdict().map_err(|error: read::Error| storage_problem(&error))?)
    }

    /// Deletes the old decisions and answers of a shard while this node leads it. Runs until the node stops.
    pub async fn forget_old(self, shard: Arc<Shard>) {
        let node = self.0.node.clone();
        let new_job = move |shard| Forgetting { service: self.clone(), shard, oldest: Scn::ZERO };
        node.maintain_shard(Duty::DeleteResponses, &shard, STEER_PAUSE, new_job).await;
    }

    /// Deletes the oldest decisions whose participants have all settled. Returns whether there may be more.
    async fn forget_decisions(&self, shard: &Shard, oldest: &mut Scn) -> Result<bool, Refused> {
        let node = &self.0.node;
        if node.shards().len() == 1 {
            return Ok(false);
        }
        let old = decision::between(*oldest, earlier(node.next_scn(shard), DECISION_KEPT));
        let (rows, limit) = (shard.state.store(), Limit { rows: DECISIONS_FORGOTTEN, bytes: GROUP_BYTES_MAX });
        let found = compute(node.readers(), move || {
            let found = rows.scan(&old, limit, Direction::Forward)?;
            let decisions: Result<Vec<_>, _> = found.iter().map(|(_, row)| decision::decode(row)).collect();
            Ok((decisions?, limit.is_reached_by(&found)))
        });
        let Some(found) = found.await else { return Ok(false) };
        let (decisions, more) = found.map_err(|error: read::Error| storage_problem(&error))?;
        let progress: Vec<_> = node.shards().iter().map(|shard| shard.state.progress()).collect();
        let of = |shard: ShardId| progress[usize::from(shard.get())];
        let has_settled =
            |decision: &&Decision| decision.intents.iter().all(|(shard, scn)| of(*shard).resolved >= *scn);
        let settled: Vec<_> = decisions.iter().take_while(has_settled).collect();
        let Some(last) = settled.last() else { return Ok(false) };
        // In a cut at any SCN, the decision is only missing if all its intents are settled.
        let participants = settled.iter().flat_map(|decision| &decision.intents);
        participants.for_each(|(participant, _)| shard.propose_after(of(*participant).scn));
        node.ensure_leads(shard).await?;
        node.propose(shard, Effect::ForgetDecisions(settled.iter().map(|decision| decision.attempt).collect())).await?;
        *oldest = last.attempt.deadline;
        Ok(more)
    }
}

struct Forgetting {
    service: TransactionService,
    shard: Arc<Shard>,
    /// No decision has an earlier deadline. Searching from here skips the deleted rows.
    oldest: Scn,
}

impl Job for Forgetting {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let has_decisions = self.service.forget_decisions(&self.shard, &mut self.oldest).await?;
            let has_answers = self.service.forget_answers(&self.shard).await?;
            Ok(Step::more_if(has_decisions || has_answers))
        })
    }
}
