//! The network between core nodes, which has a port of its own (the node port). Each connection begins with a Hello.
//! After it both sides send CBOR frames, each after its length. A node has several connections to each peer, one per
//! [`message::Lane`], so that votes never wait behind log entries.
//!
//! - [`hello`]: the first messages on a connection; [`call`] and [`message`]: requests and answers after that;
//!   [`raft`]: those of Raft
//! - [`peers`]: calls to other nodes; [`adapter`]: the same for openraft
//! - [`server`]: answers other nodes; [`refusals`]: counts connections that it refused

pub mod adapter;
#[doc(hidden)]
pub mod call;
mod compat;
pub mod hello;
pub mod message;
pub mod peers;
pub mod raft;
pub mod refusals;
pub mod server;

mod notices;
pub mod wire;
