mod census;
pub mod limits;
mod links;
pub mod logs;
pub mod metrics;
pub(crate) mod transactions;
