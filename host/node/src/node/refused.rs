//! Why a node refuses a request.

use skerry_model::NodeId;
use skerry_model::problem::{Outcome, Problem};

#[derive(Debug, Clone)]
pub enum Refused {
    /// This node does not lead the shard, and nothing was done. Names the leader if it is known.
    NotLeader(Option<NodeId>),
    /// The request failed, and this is the answer to the client.
    Problem(Box<Problem>),
}

impl From<Problem> for Refused {
    fn from(problem: Problem) -> Self {
        Self::Problem(Box::new(problem))
    }
}

/// The leader did not answer a request that may have changed something.
pub fn unknown_outcome() -> Problem {
    Problem::unavailable(
        Outcome::Unknown,
        "the leader did not answer: check whether the write was applied before you repeat it",
    )
}
