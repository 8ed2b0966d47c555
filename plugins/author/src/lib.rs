//! The commands for plugin authors: `skerry plugin new` creates a folder with a plugin, `build` builds its component,
//! `test` runs its tests, examples and laws, `try` runs it on one example file, and `simulate` on several replicas.

#![allow(missing_docs, reason = "nobody else builds on this crate, and most names speak for themselves")]
#![forbid(unsafe_code)]

pub mod examples;
mod javascript;
mod limits;
mod project;
pub mod simulation;

#[doc(hidden)]
pub use project::new_write_rule;
pub use project::{Error, Language, PluginKind, Project, new};
