//! The network and the executor behind small interfaces, so that a whole cluster can run in one
//! deterministic simulation. Clock and randomness are in `skerry_model::env`.

pub mod executor;
pub mod limits;
pub mod network;
pub mod slots;
pub mod tls;
pub mod uptime;
