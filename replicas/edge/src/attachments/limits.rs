//! Limits of attachments at an edge.

use std::time::Duration;

pub(super) const CACHE_BYTES_DEFAULT: u64 = 1 << 30;
/// A file counts at least this much in the cache, which limits their number.
pub(super) const FILE_WEIGHT_MIN: u64 = 64 << 10;
/// Larger files have a queue of their own, so that a video holds up no photos.
pub(super) const SMALL_FILE_BYTES_MAX: u64 = 16 << 20;
/// Files of eager collections that wait for their download. The next review finds further ones.
pub(super) const WANTED_MAX: usize = 10_000;
/// A transfer is tried again after a quarter of the time that it has waited, within these bounds.
pub(super) const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(60)];
/// The pause of a queue after the core or the disk has failed.
pub(super) const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// How often all files are compared with their documents.
pub(super) const REVIEW_EVERY: Duration = Duration::from_secs(60 * 60);
/// The shortest time between two such reviews.
pub(super) const REVIEW_PAUSE_MIN: Duration = Duration::from_secs(5);
/// A file counts as new until the edge has run for this long, whatever the clock does.
pub(super) const NEW_FOR_MS: u64 = 60 * 60 * 1000;
/// On a full disk, a half-attached file may be evicted after this time without a further part.
pub(super) const ARRIVAL_PAUSE_MS_MAX: u64 = 60_000;
/// How often the core is asked whether the former documents of kept files are erased.
pub(super) const INQUIRY_EVERY: Duration = Duration::from_secs(5 * 60);
/// A review stores the running time of a kept file once it has grown by this much.
pub(super) const RUNNING_STEP_MS: u64 = 10 * 60 * 1000;
