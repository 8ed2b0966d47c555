//! The sync protocol between an edge and its core: message formats, and push and pull as pure machines.
//! The crate knows nothing of HTTP, storage, tokio or merge engines. Here, deltas and versions are only bytes.

#![allow(missing_docs, reason = "nobody else builds on this crate, and most names speak for themselves")]

#[doc(hidden)]
pub mod authority;
pub mod automerge;
mod bounded;
#[doc(hidden)]
pub mod call;
pub mod change;
pub mod checked;
pub mod clock;
mod compact;
mod compat;
mod compression;
#[doc(hidden)]
pub mod creation;
pub mod echo;
#[cfg(not(target_family = "wasm"))]
pub mod edge_key;
pub mod enrolment;
#[doc(hidden)]
pub mod envelope;
pub mod frame;
#[cfg(test)]
mod golden;
pub mod limits;
pub mod message;
#[doc(hidden)]
pub mod mistake;
pub mod pace;
pub mod patch;
pub mod pull;
pub mod push;
#[doc(hidden)]
pub mod refused;
pub mod reissue;
pub mod rights;
#[cfg(test)]
mod script;
pub mod selection;
pub mod subscription;
pub mod token;
pub mod user;
