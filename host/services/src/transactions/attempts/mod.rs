//! The two-phase commit, for clients, edges and links. `transactions/mod.rs` explains the protocol.
//!
//! [`CommitAttempt`] decides whom to visit in which role, and when intents may be dropped. [`commit`] carries that out. On the
//! leader, [`PartLog`] turns a role and a part into the change to log. A caller only evaluates its parts, and decides what follows
//! an attempt that did not commit.

mod machine;
mod part;
#[cfg(test)]
mod script;

use skerry_model::problem::{Outcome, Problem};
use skerry_model::{Nonce, ShardId};
use skerry_pool::Tenant;
use tokio::time::Instant;

use self::machine::{AttemptEnd, CommitAttempt};
pub(crate) use self::machine::{Logged, PartVisit, Window};
pub(crate) use self::part::{PartLog, has_intents, is_late, latching};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::documents::DocumentService;
use crate::messages::transaction::TransactionRequest;
use crate::node::Node;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::refused::unknown_outcome;
use crate::shard::transaction::{Attempt, IntentId, ShardChange};

/// The reply of a leader to a visit.
pub(crate) trait VisitReply: Send + 'static {
    /// What the leader has logged. Called once, so it may take the outcomes out of the reply.
    fn logged(&mut self, is_coordinator: bool) -> Logged;
}

/// An attempt that has ended.
pub(crate) struct Attempted<R> {
    /// The replies of the participants before the last visit, in their order.
    pub(crate) earlier: Vec<R>,
    /// The reply to the last visit: that of the coordinator, or of the participant that has aborted the attempt.
    pub(crate) last: Result<R, Problem>,
    pub(crate) fate: AttemptFate,
}

pub(crate) enum AttemptFate {
    Committed,
    /// It has not committed and never will.
    Aborted,
    /// If it has left intents, their coordinator can tell the outcome from the given time on.
    InDoubt(Option<(Attempt, Instant)>),
}

/// Visits the leaders of `shards` in their order, until one aborts the attempt or the last one decides.
///
/// An attempt with intents runs in a task of its own. So it ends even if its caller goes away, and leaves no intents behind.
pub(crate) async fn commit<R: VisitReply, F: Future<Output = Result<R, Problem>> + Send + 'static>(
    documents: &DocumentService,
    shards: Vec<ShardId>,
    window: Window,
    visit: impl FnMut(PartVisit) -> F + Send + 'static,
) -> Attempted<R> {
    let is_alone = shards.len() == 1;
    let attempt = CommitAttempt::new(|| attempt_id(documents), shards, window);
    let visits = visit_all(documents.node().clone(), attempt, visit);
    if is_alone {
        return visits.await;
    }
    let stopped = |_| Attempted { earlier: Vec::new(), last: Err(unknown_outcome()), fate: AttemptFate::InDoubt(None) };
    tokio::spawn(Tenant::carry(visits)).await.unwrap_or_else(stopped)
}

async fn visit_all<R: VisitReply, F: Future<Output = Result<R, Problem>>>(
    node: Node,
    mut attempt: CommitAttempt,
    mut visit: impl FnMut(PartVisit) -> F,
) -> Attempted<R> {
    let (mut earlier, mut deadline) = (Vec::new(), None);
    loop {
        let next = attempt.next();
        let (is_coordinator, time) = (next.is_coordinator(), next.window.time);
        let mut reply = visit(next).await;
        let logged = match &mut reply {
            Ok(reply) => reply.logged(is_coordinator),
            Err(problem) if problem.outcome == Some(Outcome::Unknown) => Logged::Unknown,
            Err(_) => Logged::Refused,
        };
        if matches!(logged, Logged::Prepared(..)) {
            deadline.get_or_insert_with(|| Instant::now() + time);
        }
        let fate = match attempt.record(logged) {
            None => {
                earlier.extend(reply);
                continue;
            }
            Some(AttemptEnd::Committed) => AttemptFate::Committed,
            Some(AttemptEnd::InDoubt(attempt)) => AttemptFate::InDoubt(attempt.zip(deadline)),
            Some(AttemptEnd::Aborted(intents)) => {
                intents.into_iter().for_each(|(shard, id)| drop(tokio::spawn(drop_intents(node.clone(), shard, id))));
                AttemptFate::Aborted
            }
        };
        return Attempted { earlier, last: reply, fate };
    }
}

/// Differs from all others in the cluster.
fn attempt_id(documents: &DocumentService) -> Nonce {
    let unique = documents.lock_owner(false);
    let hash = blake3::hash(format!("{} {} {}", unique.node, unique.began_ms, unique.number).as_bytes());
    Nonce::from_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// Has the intents of an aborted attempt deleted. If that fails, their leader does it at the deadline.
async fn drop_intents(node: Node, shard: ShardId, id: IntentId) {
    let shard = node.shard(shard).expect("this node has visited the shard");
    let here = || async {
        node.ensure_leads(shard).await?;
        node.propose_change(shard, ShardChange::Drop(id)).await.map(drop)
    };
    let asked = || Request::Transaction(TransactionRequest::Drop(id));
    let answer = |response| if let Response::Transaction(reply) = response { Some(reply.map(drop)) } else { None };
    if let Err(problem) = node.at_leader(shard, (Lane::Control, PROPOSAL_TIMEOUT), here, asked, answer).await {
        tracing::debug!(shard = %shard.id, %problem, "intents stay until their deadline");
    }
}
