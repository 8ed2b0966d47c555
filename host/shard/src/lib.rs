//! The state machine of a shard, and the evaluation of requests into its records.

#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a part of skerry-host, in which most names speak for themselves"
)]

pub mod evaluate;
pub mod messages;
pub mod shard;
