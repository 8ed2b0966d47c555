//! Raft consensus on openraft: each shard is a Raft group of its own. This folder has the log and the state machine of
//! a group, its snapshots, and the network between nodes.
//!
//! [`identity`] and [`promises`] protect a cluster from nodes whose data folder was replaced or is an older copy.
//! [`divergence`] finds nodes that have committed different entries all the same.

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
