//! The body of `GET /v1/cluster/maintenance`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::{NodeId, ShardId};

pub const MAINTENANCE: &str = "/v1/cluster/maintenance";

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Maintenance {
    /// The jobs that wait or fail, on all nodes that answer.
    pub stalled: Vec<StalledJob>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StalledJob {
    pub name: String,
    pub node: NodeId,
    /// Missing for a job of the whole node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<ShardId>,
    pub reason: String,
    /// The time since the job last worked.
    pub stalled_ms: u64,
}
