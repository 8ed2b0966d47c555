//! The requests and responses that the services of different nodes exchange. The network between nodes only carries them.

pub mod access;
pub mod link;
#[doc(hidden)]
pub mod maintenance;
pub mod plugin;
pub mod sync;
pub mod transaction;

use serde::{Deserialize, Serialize};

/// The connection that a request is sent on. A node has one connection per lane to each peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Lane {
    /// Small and urgent requests: votes, heartbeats, read indexes. They never wait behind large ones.
    Control,
    /// Log entries, pipelined in order.
    Append,
    /// Snapshots, and requests of clients that are forwarded to a leader.
    Bulk,
}
