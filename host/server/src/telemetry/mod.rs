mod census;
pub(crate) mod fleet;
pub mod limits;
mod links;
pub mod logs;
pub(crate) mod maintenance;
pub mod metrics;
pub(crate) mod transactions;
