//! Messages about the edges that sync with a node.

use serde::{Deserialize, Serialize};
use skerry_channel::message::Report;
use skerry_model::VersionId;

/// What a node last heard of an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// In milliseconds since 1970.
    pub at_ms: u64,
    /// The last version that the edge had from each shard. `None` while it copies the shard.
    pub read: Vec<Option<VersionId>>,
    /// What the edge said about itself.
    pub report: Option<Report>,
}
