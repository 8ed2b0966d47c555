//! The `skerry` command line, and the modules of a core node from the crates in `host` (ARCHITECTURE.md has the map).
//!
//! Programs rely on the paths under `skerry_host`. An item that moves between modules keeps its path here.

#![allow(missing_docs, reason = "most names speak for themselves")]

pub mod cli;

pub use skerry_host_fusion as fusion;
pub use skerry_host_node::{lost_quorum, membership, node};
pub use skerry_host_server::{api, cache, server, telemetry};
pub use skerry_host_services::{access, archive, documents, evaluator, links, plugins, queries, sync, transactions};
#[doc(hidden)]
pub use skerry_host_services::{attachments, lifecycle};
pub use skerry_host_shard::{messages, shard};

pub mod consensus {
    pub use skerry_host_node::consensus::*;

    pub mod network {
        pub use skerry_host_node::consensus::network::*;
        pub use skerry_host_shard::messages::{link, transaction};

        pub mod message {
            pub use skerry_host_node::consensus::network::message::*;
            pub use skerry_host_shard::messages::access::{EdgeAction, EdgeChange, EdgeChanged};
            pub use skerry_host_shard::messages::plugin::Deployment;
            pub use skerry_host_shard::messages::sync::Contact;
        }
    }
}

pub mod env {
    pub use skerry_host_node::env::*;
    pub use skerry_host_shard::shard::runtime;
}

pub mod evaluate {
    pub use skerry_host_shard::evaluate::*;

    pub mod plugins {
        pub use skerry_host_services::evaluator::{Evaluator, NodePlugins};
        pub use skerry_host_shard::evaluate::Health;
    }
}

/// All limits of a core node. The limits that clients meet are in `skerry_model::limits`.
pub mod limits {
    pub use skerry_host_fusion::limits::*;
    pub use skerry_host_node::consensus::limits::*;
    pub use skerry_host_node::env::limits::*;
    pub use skerry_host_node::membership::limits::*;
    pub use skerry_host_node::node::limits::*;
    pub use skerry_host_server::api::limits::*;
    pub use skerry_host_server::cache::limits::*;
    pub use skerry_host_server::server::limits::*;
    pub use skerry_host_server::telemetry::limits::*;
    pub use skerry_host_services::access::limits::*;
    pub use skerry_host_services::archive::limits::*;
    pub use skerry_host_services::documents::limits::*;
    pub use skerry_host_services::evaluator::limits::*;
    pub use skerry_host_services::links::limits::*;
    pub use skerry_host_services::plugins::limits::*;
    pub use skerry_host_services::queries::limits::*;
    pub use skerry_host_services::sync::limits::*;
    pub use skerry_host_services::transactions::limits::*;
    pub use skerry_host_shard::evaluate::limits::*;
    pub use skerry_host_shard::shard::limits::*;
}
