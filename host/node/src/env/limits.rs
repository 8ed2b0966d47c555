//! Limits of a node's connections.

use std::time::Duration;

/// How long a peer that owes answers may send nothing before the connection is closed. TCP alone may need minutes to
/// recover after a network failure.
pub const NODE_SILENCE_MAX: Duration = Duration::from_secs(5);
