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

impl DocumentService {
    /// Fails if the writer is a blocked user.
    pub(crate) fn check_unblocked(&self, writer: Option<&User>) -> Result<(), Problem> {
        let Some(user) = writer.and_then(User::signed_in) else { return Ok(()) };
        if is_blocked(&self.node, &Subject::User(user.clone()))? {
            let detail = format!("an administrator has blocked the user {user}, and nothing was written");
            return Err(Problem::new(ProblemKind::Unauthenticated, detail));
        }
        Ok(())
    }

    /// Checks only a write that has waited, because its request was checked just before.
    pub(super) fn check_queued(&self, write: &QueuedWrite) -> Result<(), Problem> {
        let writer = write.authority.encoded_writer();
        self.check_unblocked(writer.filter(|_| write.queued.elapsed() >= BLOCK_RECHECK_AFTER))
    }
}
