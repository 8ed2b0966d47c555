//! Limits of erasure, expiry and fading.

use std::time::Duration;

/// How often a node looks whether an erasure needs work.
pub(super) const ERASURE_POLL: Duration = Duration::from_secs(2);
/// The longest rest between two rewrites of a node's files. A shorter history shortens it.
pub(super) const SCRUB_REST_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The longest wait before a postponed rewrite is tried again.
pub(super) const SCRUB_RETRY_MAX: Duration = Duration::from_secs(10 * 60);
/// Erasures that a status lists.
pub(super) const ERASURES_LISTED: usize = 20;
/// Edges that a status names. It counts the others.
pub(super) const EDGES_LISTED: usize = 1_000;
/// How often a leader looks for expired documents. A shorter history shortens it.
pub(super) const EXPIRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Documents that an expiry reads and deletes at once.
pub(super) const EXPIRY_STEP: u32 = 256;
/// For each further step of a round that looks for times east of UTC, the next such round waits this long.
pub(super) const LOOK_AHEAD_REST_MS: u64 = 1_000;
/// Paused expiries that the status of the job names. It counts the others.
pub(super) const PAUSES_LISTED: usize = 10;
/// A hundred years.
pub(super) const EXPIRY_SECONDS_MAX: u64 = 36_525 * 24 * 60 * 60;
/// How often a leader looks for removed values. A shorter rejoin window shortens it.
pub(super) const FADING_PAUSE_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// The shortest pause of an expiry or of the fading.
pub(super) const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Documents of deleted collections that one record erases.
pub(super) const ERASED_AT_ONCE: usize = 256;
/// How long the status of erasures waits for one store or backup.
pub(super) const PLACE_STATUS_TIMEOUT: Duration = Duration::from_secs(8);
