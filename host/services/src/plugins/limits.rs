//! Limits of the deployment, review and audit of plugins.

use std::time::Duration;

use crate::consensus::limits::NODE_BULK_SILENCE_MAX;

/// How often a node checks whether a plugin version fails on too many documents.
pub const HEALTH_PAUSE: Duration = Duration::from_secs(1);
/// Documents whose views a shard's leader computes again before it rests, after a plugin has changed.
pub const REVIEW_STEP: usize = 50;
/// How long a shard's leader rests after [`REVIEW_STEP`] new views, and after `SCAN_STEP` documents that it has
/// looked at.
pub const REVIEW_PAUSE: Duration = Duration::from_millis(100);
/// How long the leader waits after an error before it continues the review.
pub const REVIEW_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a follower rests between two rounds of its audit.
pub const AUDIT_PAUSE: Duration = Duration::from_secs(1);
/// Plugin inputs that a node keeps because replicas computed different views from them.
pub const AUDIT_INPUTS_MAX: usize = 16;
/// A view can take many calls of a resolver. The inputs of this many are recorded: those of the last calls.
pub const RECORDED_CALLS_MAX: usize = 4;
/// Plugin versions whose byte code a node keeps.
pub const BYTECODES_KEPT_MAX: usize = 16;
/// Documents of the cluster from which the law check makes cases.
pub const LAW_SAMPLES_MAX: usize = 64;
/// Bytes of the conflicts or the state of such a document. Larger ones are left out.
pub const LAW_SAMPLE_BYTES_MAX: usize = 64 << 10;
/// Documents that a node looks at to find documents for the law check.
pub const LAW_SAMPLED_MAX: usize = 2_000;
/// How long a dry run may compare documents.
pub const DRY_RUN_TIME_MAX: Duration = Duration::from_secs(30);
/// Documents that a dry run looks at.
pub const DRY_RUN_DOCUMENTS_MAX: usize = 10_000;
/// Documents that a dry run shows as examples of changed views.
pub const DRY_RUN_EXAMPLES: usize = 5;
/// Versions of all collections among which the dry run of a write rule looks for those of its collection.
pub const DRY_RUN_FEED_MAX: usize = 200_000;
/// Refused writes that such a dry run shows.
pub const DRY_RUN_REFUSALS: usize = 20;
/// How long a node may take to store and compile a plugin before the plugin is activated.
pub const STAGE_TIMEOUT: Duration = Duration::from_secs(30);

const _: () = assert!(NODE_BULK_SILENCE_MAX.as_secs() > STAGE_TIMEOUT.as_secs());

/// For one page of the documents that a wrong resolver has affected: the heads that are read, and the documents that are loaded.
pub(super) const AFFECTED_HEADS_STEP: usize = 10_000;
pub(super) const AFFECTED_LOADED_STEP: usize = 200;
