//! The HTTP contract that core nodes and edges share: document routes, problem documents, request and response bodies,
//! the HTTP client, and the output of the command lines. This crate knows the data model and no storage.
//!
//! The feature `http` adds the server and the client, and `cli` the command lines.

#[cfg(feature = "http")]
pub mod access;
#[doc(hidden)]
pub mod attachments;
pub mod bodies;
#[cfg(feature = "http")]
pub mod cbor;
#[doc(hidden)]
pub mod claims;
#[cfg(feature = "cli")]
pub mod cli;
#[cfg(feature = "http")]
pub mod client;
#[cfg(feature = "http")]
pub mod conditions;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod custody;
#[cfg(feature = "http")]
pub mod dispatch;
pub mod documents;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod duration;
#[cfg(feature = "http")]
pub mod extract;
#[cfg(feature = "http")]
pub mod guard;
pub mod issuers;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod lifecycle;
pub mod limits;
#[cfg(feature = "http")]
pub mod listen;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod maintenance;
#[cfg(feature = "http")]
pub mod memory;
#[cfg(feature = "http")]
pub mod metrics;
#[cfg(feature = "http")]
pub mod open_files;
#[cfg(feature = "http")]
pub mod openapi;
#[cfg(feature = "http")]
pub mod origin;
#[cfg(feature = "http")]
mod parameters;
#[cfg(feature = "http")]
pub mod payload;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod priority;
pub mod problem;
pub mod proxy;
pub mod queries;
#[cfg(feature = "http")]
pub mod reconnect;
#[cfg(feature = "http")]
mod refusals;
#[doc(hidden)]
pub mod resolvers;
#[cfg(feature = "http")]
pub mod respond;
#[cfg(feature = "http")]
mod rounding;
#[cfg(feature = "http")]
pub mod routes;
#[doc(hidden)]
pub mod rules;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod sample;
pub mod schemas;
#[doc(hidden)]
pub mod selectors;
#[cfg(feature = "http")]
pub mod serve;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod settings;
mod settle;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod spool;
pub mod tasks;
#[cfg(feature = "http")]
mod tcp;
#[cfg(feature = "http")]
pub mod tickets;
pub mod transactions;
pub mod transport;
#[doc(hidden)]
pub mod undelete;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod users;
#[cfg(feature = "http")]
pub mod wait;
#[cfg(feature = "http")]
pub mod websocket;
#[cfg(feature = "http")]
pub mod wire;
