//! Limits of attachments at the core.

use std::time::Duration;

/// How often a row is read again because another request has changed it.
pub(super) const ROW_CHANGES_MAX: usize = 8;
/// Parts that stay in memory for readers on slow lines.
pub(super) const BEGUN_PARTS_MAX: usize = 8;
/// How often a leader looks for unnamed files. A shorter history shortens it.
pub(super) const COLLECTION_PAUSE_MAX: Duration = Duration::from_secs(60 * 60);
/// Every so many collections also list the store, to find objects without a row.
pub(super) const COLLECTIONS_PER_LISTING: u64 = 24;
/// How long an upload in one request may take. Until its end, its objects have no row.
pub(super) const UPLOAD_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// How often a node looks for erasures, and for changes of its links.
pub(super) const POLL: Duration = Duration::from_secs(1);
/// The pause before a linked cluster is offered files again that have failed.
pub(super) const LINK_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// A request verifies no further file after this time.
pub(super) const VERIFICATION_STEP: Duration = Duration::from_secs(1);
/// How long another node may take to open a new store.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// Documents that a verification reads at once.
pub(super) const VERIFIED_DOCUMENTS_STEP: usize = 64;
/// How long a link may fail to copy files, or may take for one page of their feed, before both sides call it behind.
pub(super) const LINK_LAG_TOLERATED: Duration = Duration::from_secs(10);
/// How often both sides of a link are told again whether its files are behind.
pub(super) const LINK_LAG_REPEATED_EVERY: Duration = Duration::from_secs(10);
/// How long a write waits for the copies of the files that it names. A maintenance job copies the rest.
pub(super) const COPY_WAIT_MAX: Duration = Duration::from_secs(3);
/// How often a leader looks for the sources of requested copies.
pub(super) const COPY_REQUEST_POLL: Duration = Duration::from_secs(3);
