//! Raft, the network between core nodes, and the membership of a cluster.

#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a part of skerry-host, in which most names speak for themselves"
)]

pub mod consensus;
pub mod env;
pub mod lost_quorum;
pub mod membership;
pub mod node;

// The modules of the crates below have the same path in every part of the host.
use skerry_host_fusion as fusion;
use skerry_host_shard::{evaluate, messages, shard};
