//! Runs resolvers, merge policies and write rules as WebAssembly components, the same way in the core and on every edge.
//!
//! A plugin gets no clock, no randomness, no input or output: a component that imports anything but types is refused.
//! Each call runs in a new instance under the limits of a [`RuntimeProfile`] and ends in one of three ways:
//!
//! - with a result;
//! - with a failure, the same on every replica that has the same profile;
//! - with an error which says that this host cannot run the plugin now.
//!
//! Only the stack depends on the host: a plugin with deeply nested calls can fail on one processor architecture and
//! work on another.
//!
//! Inside WebAssembly the crate has no compiler. It runs the byte code that a core has made (bytecode.rs).

#![allow(missing_docs, reason = "nobody else builds on this crate, and most names speak for themselves")]
#![forbid(unsafe_code)]

#[cfg_attr(target_family = "wasm", path = "without_alarm.rs")]
mod alarm;
#[cfg(not(target_family = "wasm"))]
mod backend;
mod bindings;
mod bytecode;
mod calls;
#[cfg(not(target_family = "wasm"))]
mod compile;
mod component;
mod engine;
mod error;
#[cfg(not(target_family = "wasm"))]
mod examples;
mod instance;
#[cfg(not(target_family = "wasm"))]
mod laws;
pub mod limits;
#[cfg(feature = "noise")]
pub mod noise;
#[cfg(not(target_family = "wasm"))]
mod plugins;
mod policy;
mod profile;
mod resolver;
#[cfg(not(target_family = "wasm"))]
pub mod standard;
#[cfg(not(target_family = "wasm"))]
mod weight;

#[cfg(not(target_family = "wasm"))]
pub use backend::Backend;
pub use calls::Calls;
#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
pub use compile::exports;
pub use component::CompiledPlugin;
pub use engine::Runtime;
pub use error::{Error, FAILURE_MARK};
#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
pub use examples::EmbeddedExamples;
#[cfg(not(target_family = "wasm"))]
pub use laws::{
    Candidate, CheckedPlugin, LawChecker, Refused, Samples, guest_conflicts, guest_resolution, handed, model_conflicts,
};
#[cfg(not(target_family = "wasm"))]
pub use plugins::Plugins;
pub use policy::CompiledPolicy;
pub use profile::{Feature, OperatorCosts, RuntimeProfile};
pub use resolver::{CompiledResolver, DocumentOutcome, ResolverOutcome};
