//! Runs evaluations: compiles their plugins, and limits how many run at once.

pub(crate) mod compiled;
pub mod limits;
mod permits;

pub use compiled::NodePlugins;
pub use permits::Evaluator;
pub(crate) use permits::Permit;
