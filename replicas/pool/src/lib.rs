//! The bounded resources of a server, such as memory, streams and threads. Each is a `Pool`, which its *tenants* share fairly.
//! Only Skerry's own crates use this crate.
//!
//! A pool has a *common part*, which one tenant may fill, and a *reserve* above it for the tenants that hold little. Tenants
//! that wait are served in turn, the one that holds least first. `ledger.rs` has the rules, and `tenant.rs` says who is a tenant.

#[doc(hidden)]
mod ledger;
#[doc(hidden)]
mod pool;
#[doc(hidden)]
mod tally;
#[doc(hidden)]
mod tenant;

#[doc(hidden)]
pub use self::{
    ledger::Size,
    pool::{Claim, Pool, PoolsByKey},
    tally::{PoolName, Tally},
    tenant::Tenant,
};
