//! The bodies about the retention clock, and about the backups and stores that a cluster answers for.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bodies::Backup;

/// `GET` shows the [`RetentionTime`].
pub const CLOCK: &str = "/v1/cluster/clock";
/// `POST` lets the time count that has passed without the cluster.
pub const CLOCK_CONFIRMATION: &str = "/v1/cluster/clock/confirmation";
/// `GET` lists the [`Places`], and `DELETE` with `?url=` forgets one.
pub const PLACES: &str = "/v1/backups/places";
/// `POST` makes a [`RollCall`] in the archive.
pub const ROLL_CALL: &str = "/v1/backups/roll-call";

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RetentionTime {
    /// The present for all deletion by age, in milliseconds since 1970. It lags while a jump of the clock is not confirmed.
    pub retention_time: i64,
}

/// The single backups, former archives and former stores of attachments that erasures must reach.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Places {
    pub places: Vec<KnownPlace>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct KnownPlace {
    pub url: String,
    /// `backups` or `store`.
    pub kind: String,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RollCall {
    /// Why the cluster must leave the other timelines of its archive alone. Missing if it may prune them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rival: Option<String>,
}

/// A single backup that was just made.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MadeBackup {
    #[serde(flatten)]
    pub backup: Backup,
    /// The attachments that it lacks, because their store has lost them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lacking_count: usize,
    /// One sentence for each of the first of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacking: Vec<String>,
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}
