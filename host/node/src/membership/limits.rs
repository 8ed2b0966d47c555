//! Limits of membership changes and upgrades.

use std::time::Duration;

/// How long a leader that hands over a shard waits until the other node leads it.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader counts a node as reachable if the node answered within this time.
pub const HEARD_WITHIN: Duration = Duration::from_secs(2);
/// How often a leader compares the members of its Raft group with the members that the catalog wants.
pub const STEER_PAUSE: Duration = Duration::from_millis(500);
/// How long a node waits before it stops, so that its last answers reach the network.
pub const STOP_GRACE: Duration = Duration::from_millis(100);
/// How often the leader of shard 0 looks whether all nodes can read a newer format. It is short, because a new cluster
/// begins with the oldest format.
pub const UPGRADE_PAUSE: Duration = Duration::from_millis(100);
/// How often a node tries to copy one shard anew.
pub const RECOPY_ATTEMPTS_MAX: usize = 20;
