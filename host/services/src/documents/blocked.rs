//! A user can be blocked while a write of that user waits, for example for a lock. So the wait ends with another check.

use skerry_channel::user::User;
use skerry_model::problem::{Problem, ProblemKind};

use super::DocumentService;
use super::limits::BLOCK_RECHECK_AFTER;
use super::queues::QueuedWrite;
use crate::evaluate::storage_problem;
use crate::node::Node;
use crate::shard::keys::block::{self, Block, Subject};

/// Whether a subject is blocked, as far as this node has applied.
pub(crate) fn is_blocked(node: &Node, subject: &Subject) -> Result<bool, Problem> {
    let block = block::read(&node.catalog_shard().state.store(), subject).map_err(|error| storage_problem(&error))?;
    Ok(block.as_ref().is_some_and(Block::is_in_force))
}

/// The reason for refusing a blocked user. `None` for any other user.
pub(crate) fn block_of(node: &Node, user: &User) -> Result<Option<String>, Problem> {
    let is_blocked = is_blocked(node, &Subject::User(user.clone()))?;
    Ok(is_blocked.then(|| format!("an administrator has blocked the user {user}")))
}

impl DocumentService {
    /// Fails if the writer is a blocked user.
    pub(crate) fn check_unblocked(&self, writer: Option<&User>) -> Result<(), Problem> {
        let Some(user) = writer.and_then(User::signed_in) else { return Ok(()) };
        let Some(reason) = block_of(&self.node, &user)? else { return Ok(()) };
        Err(Problem::new(ProblemKind::Unauthenticated, format!("{reason}, and nothing was written")))
    }

    /// Checks only a write that has waited, because its request was checked just before.
    pub(super) fn check_queued(&self, write: &QueuedWrite) -> Result<(), Problem> {
        let writer = write.authority.encoded_writer();
        self.check_unblocked(writer.filter(|_| write.queued.elapsed() >= BLOCK_RECHECK_AFTER))
    }
}
