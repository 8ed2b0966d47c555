//! What a node tells the others about its maintenance jobs.

use serde::{Deserialize, Serialize};
use skerry_model::ShardId;

/// A job that waits, or whose last step has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledJob {
    pub name: String,
    /// `None` for a job of the whole node.
    pub shard: Option<ShardId>,
    pub reason: String,
    pub stalled_ms: u64,
}
