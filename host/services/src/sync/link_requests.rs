//! Sends a [`LinkRequest`] to the leader of its shard, for a link or for an edge that moves.

use std::time::Duration;

use skerry_model::problem::{Outcome, Problem, ProblemKind};

use crate::consensus::network::message::{Lane, Request, Response};
use crate::messages::link::{LinkReply, LinkRequest};
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::refused::Refused;
use crate::node::{Node, Shard};

/// Has the leader of a shard answer a request. `here` answers it on this node.
pub(crate) async fn ask_leader<F: Future<Output = Result<LinkReply, Refused>>>(
    node: &Node,
    shard: &Shard,
    request: &LinkRequest,
    here: impl Fn() -> F,
) -> Result<LinkReply, Problem> {
    const PATIENCE: Duration = PROPOSAL_TIMEOUT.saturating_mul(3);
    let answer = |response| if let Response::Link(reply) = response { Some(*reply) } else { None };
    node.at_leader(shard, (Lane::Bulk, PATIENCE), here, || Request::Link(request.clone()), answer).await
}

pub(crate) fn changing() -> Problem {
    Problem::unavailable(Outcome::NotProposed, "the collections or documents are changing: try again")
}

pub(crate) fn unexpected() -> Problem {
    Problem::new(ProblemKind::Internal, "the leader has sent an unexpected answer")
}
