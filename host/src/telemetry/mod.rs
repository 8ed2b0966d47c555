mod census;
pub mod logs;
pub mod metrics;
