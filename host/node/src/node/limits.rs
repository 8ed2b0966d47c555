//! Limits of proposals, reads and leadership.

use std::time::Duration;

/// Bytes of records that one shard has proposed and not yet applied. Further ones wait.
pub const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// The memory budget lowers [`IN_FLIGHT_BYTES_MAX`], but not below this.
pub const IN_FLIGHT_BYTES_MIN: usize = 256 << 10;
/// How long a record waits until it may be in flight. After that, the answer is 429.
pub const IN_FLIGHT_PATIENCE: Duration = Duration::from_secs(5);
/// Changes to documents that share one log record. `GROUP_BYTES_MAX` bounds their bytes.
pub const GROUP_MAX: usize = 1_024;
/// Evaluated changes of one shard that wait for the next log record. Above that, the answer is 429.
pub const GROUP_QUEUE_MAX: usize = 4_096;
/// Milliseconds by which the clock of a core node may differ from the median of all core nodes. A node whose clock
/// differs more gives up leadership.
pub const CLOCKS_APART_MS_MAX: i64 = 500;
/// How long a node's clock must stay ahead after a jump before the node believes it. A single wrong reading must not
/// decide anything.
pub const CLOCK_JUMP_DOUBTED: Duration = Duration::from_secs(60);
/// How often a node tells each peer the time of its clock, so that all nodes can compare their clocks.
pub const CLOCK_TOLD_EVERY: Duration = Duration::from_secs(30);
/// How often a request is evaluated while other changes make its preconditions fail. After that the client is asked to
/// try again.
pub const EVALUATIONS_MAX: usize = 10;
/// How long a write waits until its record is applied. After that its outcome is reported as unknown.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request looks for the leader of a shard before it fails.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a linearizable read waits for the leader's answer, and then for this node to apply the log up to there.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a node asks again for a cut that it has not got.
#[doc(hidden)]
pub const CUT_PAUSE: Duration = Duration::from_millis(20);
/// A node that has served no read under its grant for this long gives it up. Writes then need not wait for the node.
pub const GRANT_UNUSED_MAX: Duration = Duration::from_secs(1);
/// How long a node may answer "nothing new" after it has asked the leaders of all shards how far their logs have come.
pub const IN_TOUCH: Duration = Duration::from_secs(5);
/// How long a node trusts its tokens and blocks after it has asked the leader of shard 0 how far the log has come.
#[doc(hidden)]
pub const ACCESS_STALENESS_MAX: Duration = Duration::from_secs(1);
/// A shard's log may have this many bytes, however small its state is.
pub const LOG_BYTES_ALLOWED_MIN: u64 = 8 << 20;
/// How often a log that is larger than its state causes a flush of the state.
pub const LOG_OUTGROWN_FLUSH_PAUSE: Duration = Duration::from_secs(10);
/// Both byte limits of the log are divided by this number while the disk is nearly full.
pub const LOG_BYTES_LOW_DIVISOR: u64 = 16;
/// How long a node waits for the answer when it checks whether another node is reachable.
pub const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node with a nearly full disk or a wrong clock lets others campaign first: as long as an election takes
/// them.
pub const LOW_CAMPAIGN_AFTER: Duration = Duration::from_secs(3);
/// A node whose disk has not finished a write to the log for this long hands over its leadership.
pub const DISK_HANGS_AFTER: Duration = Duration::from_secs(5);
/// How long a request waits for intents: their deadline, an election, and some time to spare.
pub const INTENT_WAIT_MAX: Duration = Duration::from_secs(6);
/// How often a scrub looks whether the log is purged.
pub(super) const PURGE_POLL: Duration = Duration::from_millis(500);

/// How long a maintenance job may find the cluster unavailable before operators hear of it. An election takes far less.
pub(super) const UNAVAILABLE_JOB_PATIENCE: Duration = Duration::from_secs(60);
/// The longest pause before a maintenance job that waits or has failed tries again.
pub(super) const STALLED_JOB_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);
/// How often the leader of shard 0 compares the wall clock with the retention clock.
pub(super) const RETENTION_CLOCK_PAUSE: Duration = Duration::from_secs(2);
/// How often it logs the time. The status shows no shorter gap.
pub(super) const RETENTION_CLOCK_LOGGED_EVERY: Duration = Duration::from_secs(60 * 60);
