//! Starts a core node or a cache node, and serves its HTTP interface and metrics.

#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a part of skerry-host, in which most names speak for themselves"
)]

pub mod api;
pub mod cache;
pub mod server;
pub mod telemetry;

// The modules of the crates below have the same path in every part of the host.
use skerry_host_fusion as fusion;
use skerry_host_node::{consensus, env, membership, node};
use skerry_host_services::{
    access, archive, attachments, documents, evaluator, lifecycle, links, plugins, queries, sync, transactions,
};
use skerry_host_shard::{evaluate, messages, shard};
