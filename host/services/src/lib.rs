//! The services of a core node: documents, queries, transactions, sync, links, plugins, access and the archive.

#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a part of skerry-host, in which most names speak for themselves"
)]

pub mod access;
pub mod archive;
#[doc(hidden)]
pub mod attachments;
pub mod documents;
pub mod evaluator;
#[doc(hidden)]
pub mod lifecycle;
pub mod links;
pub mod plugins;
mod proxy;
pub mod queries;
pub mod sync;
pub mod transactions;

// The modules of the crates below have the same path in every part of the host.
use skerry_host_fusion as fusion;
use skerry_host_node::{consensus, env, lost_quorum, membership, node};
use skerry_host_shard::{evaluate, messages, shard};
