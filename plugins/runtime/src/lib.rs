//! Runs conflict resolvers and merge policies as WebAssembly components, the same way in the core and on every edge.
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

#![allow(missing_docs, reason = "nobody else builds on this crate, and most names speak for themselves")]
#![forbid(unsafe_code)]

mod alarm;
mod bindings;
mod calls;
mod component;
mod engine;
mod error;
mod instance;
mod laws;
pub mod limits;
#[cfg(feature = "noise")]
pub mod noise;
mod plugins;
mod policy;
mod profile;
mod resolver;
pub mod standard;
mod weight;

pub use calls::Calls;
pub use component::CompiledPlugin;
pub use engine::{Backend, Runtime};
pub use error::{Error, FAILURE_MARK};
pub use laws::{
    Candidate, CheckedPlugin, LawChecker, Refused, Samples, guest_conflicts, guest_resolution, handed, model_conflicts,
};
pub use plugins::Plugins;
pub use policy::CompiledPolicy;
pub use profile::{Feature, OperatorCosts, RuntimeProfile};
pub use resolver::{CompiledResolver, DocumentOutcome, ResolverOutcome};
