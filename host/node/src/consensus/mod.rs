//! Raft consensus on openraft: each shard is a Raft group of its own. This folder has the log and the state machine of
//! a group, its snapshots, and the network between nodes.
//!
//! [`identity`] and [`promises`] protect a cluster from nodes whose data folder was replaced or is an older copy.
//! [`divergence`] finds nodes that have committed different entries all the same.
//!
//! # How a node fails and returns
//!
//! | fault | defence |
//! |---|---|
//! | crash | The log replays the state that was not synced. So the log is purged only up to the synced state (`node/purge.rs`). |
//! | torn journal | The unsynced end is cut off before the database opens (`replicas/store/src/fjall/repair.rs`). |
//! | restart | The node does not vote for one election timeout, so it cannot break a lease that it acknowledged (`Node::may_vote`). |
//! | long absence | The leader sends a snapshot in resumable chunks, into a new generation of the shard's rows (`snapshot/mod.rs`). |
//! | damaged state database | The node rebuilds it from its log, or from the snapshot of any peer (`host/server/src/server/rebuild.rs`). |
//! | damaged log | The node does not start, because it may have acknowledged the lost entries. |
//! | emptied folder | Peers remember the folder's random id, and refuse another folder under the same node id (`identity.rs`). |
//! | older copy of the folder | Peers remember the node's progress. It does not campaign until it has caught up, and votes only for candidates that have its lost entries (`promises.rs`). |
//! | a majority has lost committed entries | Nodes compare their histories when they connect. One that differs from a quorum stops (`divergence.rs`). |
//! | full disk, wrong clock | The node hands over its leadership, but keeps following so that the quorum survives (`node/fitness.rs`). |
//! | divergence | Replicas compare a hash over all applied effects (`host/shard/src/shard/effects.rs`). A node that differs from a majority stops. |

pub mod divergence;
pub mod group;
pub mod identity;
pub mod limits;
pub mod log_store;
pub mod migration;
pub mod network;
pub mod promises;
pub mod quorum;
pub mod snapshot;
pub mod state_machine;
