//! Finds the leader of a shard and has it answer a request.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use skerry_model::NodeId;
use skerry_model::problem::{Outcome, Problem};
use tokio::time::{Instant, timeout_at};

use super::Node;
use super::members::answer_of_removed;
use super::refused::{Refused, unknown_outcome};
use super::shard::Shard;
use crate::consensus::network::call::{CallTraits, PeerCall, PeerReply};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::network::peers;
use crate::node::limits::LEADER_TIMEOUT;

/// What an operator can do about a shard without a leader.
pub(super) const HOW_TO_A_QUORUM: &str =
    "start its nodes that are down; if more than half of them are lost for good, see skerry recover";

/// How long to wait before looking for the leader again.
const LEADER_POLL: Duration = Duration::from_millis(20);
/// How often a node that waits for a leader's answer looks whether another node leads by now.
const REPLACED_POLL: Duration = Duration::from_millis(250);

impl Node {
    /// Has the shard's leader answer a request. If this node leads, `here` answers it. Otherwise `request` goes to the
    /// leader over the node port, and `answer` reads the result from the response. The leader must answer within
    /// `patience`.
    ///
    /// # Errors
    /// The problem that the leader reports, or a problem of kind `unavailable` if no leader was found or it did not
    /// answer.
    pub async fn at_leader<T, F>(
        &self,
        shard: &Shard,
        (lane, patience): (Lane, Duration),
        here: impl Fn() -> F,
        request: impl Fn() -> Request,
        answer: impl Fn(Response) -> Option<Result<T, Problem>>,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Refused>>,
    {
        self.call_at_leader(shard, (lane, patience), here, || request().into(), answer).await
    }

    /// Like [`Self::at_leader`], for any call.
    ///
    /// # Errors
    /// The problem that the leader reports, or a problem of kind `unavailable`.
    #[doc(hidden)]
    pub async fn call_at_leader<T, F>(
        &self,
        shard: &Shard,
        (lane, patience): (Lane, Duration),
        here: impl Fn() -> F,
        request: impl Fn() -> PeerCall,
        answer: impl Fn(Response) -> Option<Result<T, Problem>>,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Refused>>,
    {
        let (here, request, answer) = (&here, &request, &answer);
        self.with_leader(shard, |leader| async move {
            if leader == self.0.id {
                return here().await;
            }
            let call = request();
            let CallTraits { may_be_repeated, watches_leader } = call.traits();
            // Boxed, because each request copies its future several times, also at the leader.
            let call = Box::pin(self.0.peers.ask(leader, lane, shard.id, call, patience));
            let called = tokio::select! {
                biased;
                called = call => called.map(PeerReply::into_released),
                () = until_replaced(shard, leader), if watches_leader => {
                    Err(peers::Error::NoAnswer { node: leader, reason: "another node leads now".to_owned() })
                }
            };
            let answered = match called {
                Ok(Response::NotLeader(other)) => return Err(Refused::NotLeader(other)),
                Err(peers::Error::Unreachable { .. }) => return Err(Refused::NotLeader(None)),
                Ok(response) => answer(response),
                Err(peers::Error::NoAnswer { .. }) => None,
            };
            match answered {
                Some(answered) => answered.map_err(Refused::from),
                None if may_be_repeated => Err(Refused::NotLeader(None)),
                None => Err(unknown_outcome().into()),
            }
        })
        .await
    }

    /// Runs `act` against the shard's leader. If that node no longer leads, finds the new leader and tries again until
    /// [`LEADER_TIMEOUT`] is over.
    async fn with_leader<T, F>(&self, shard: &Shard, mut act: impl FnMut(NodeId) -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Refused>>,
    {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut hint = None;
        loop {
            let leader = match hint.take() {
                Some(leader) => leader,
                None => self.await_leader(shard, deadline).await?,
            };
            match act(leader).await {
                Ok(done) => {
                    shard.service.up(shard.id);
                    return Ok(done);
                }
                Err(Refused::Problem(problem)) => return Err(*problem),
                Err(Refused::NotLeader(other)) => {
                    hint = other.filter(|other| *other != leader);
                    if hint.is_none() {
                        tokio::time::sleep(LEADER_POLL).await;
                    }
                }
            }
            if Instant::now() >= deadline {
                return Err(self.no_leader(shard));
            }
        }
    }

    async fn await_leader(&self, shard: &Shard, deadline: Instant) -> Result<NodeId, Problem> {
        let mut metrics = shard.raft.metrics();
        loop {
            if let Some(leader) = metrics.borrow_and_update().current_leader {
                return Ok(leader);
            }
            match timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                _ => return Err(self.no_leader(shard)),
            }
        }
    }

    fn no_leader(&self, shard: &Shard) -> Problem {
        let detail = match self.is_removed() {
            true => answer_of_removed(self.0.id),
            false => format!("shard {} has no leader that this node can reach: {HOW_TO_A_QUORUM}", shard.id),
        };
        shard.service.down(shard.id, &detail);
        Problem::unavailable(Outcome::NotProposed, detail)
    }
}

/// Returns some time after another node has become the leader. In that time, a leader that has handed over can still
/// answer.
async fn until_replaced(shard: &Shard, leader: NodeId) {
    let term = shard.term();
    loop {
        let is_replaced = shard.term() > term && shard.leader().is_some_and(|other| other != leader);
        tokio::time::sleep(REPLACED_POLL).await;
        if is_replaced {
            return;
        }
    }
}
