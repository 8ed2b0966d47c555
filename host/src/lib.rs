//! The Skerry core node and the `skerry` command line (ARCHITECTURE.md has the map).

#![allow(missing_docs, reason = "nobody else builds on this crate, and most names speak for themselves")]

pub mod access;
pub mod api;
pub mod archive;
pub mod cache;
pub mod cli;
pub mod consensus;
pub mod documents;
pub mod env;
pub mod evaluate;
pub mod fusion;
pub mod limits;
pub mod links;
pub mod lost_quorum;
pub mod membership;
pub mod node;
pub mod plugins;
pub mod server;
pub mod shard;
pub mod sync;
pub mod telemetry;
pub mod transactions;
