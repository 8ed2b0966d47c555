mod census;
mod links;
pub mod logs;
pub mod metrics;
pub(crate) mod transactions;
