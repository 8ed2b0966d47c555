//! Helpers that the tests share: a core without sockets, whole clusters in a deterministic simulation, and real
//! processes with free ports and temporary folders.

#![allow(missing_docs, reason = "nobody else builds on this crate, and most names speak for themselves")]
// The futures of a node are nested deeply.
#![recursion_limit = "256"]

pub mod checkers;
pub mod cities;
pub mod core;
pub mod counted;
pub mod crowd;
pub mod edge;
pub mod liar;
pub mod load;
pub mod mongodb;
pub mod processes;
pub mod simulation;
pub mod tills;
pub mod waits;
pub mod watching;

/// The component of the resolver in `tests/resolver`, which asks a person.
pub const ASKING_RESOLVER: &[u8] = include_bytes!("../../resolver/test-resolver.wasm");
/// The component of the write rule in `tests/rule`.
pub const RULE: &[u8] = include_bytes!("../../rule/test-rule.wasm");

/// Whether a key or a row has a text: plain, or as in an index entry, where each byte is one higher.
#[must_use]
pub fn shows_text(bytes: &[u8], text: &str) -> bool {
    let indexed = Vec::from_iter(text.bytes().map(|byte| byte + 1));
    [text.as_bytes(), &indexed].iter().any(|form| memchr::memmem::find(bytes, form).is_some())
}
