//! Measures Skerry and its peers on this machine in one run. `cargo xtask load` prints the results. The tests check no
//! times, and failed requests are printed too.

#[cfg(test)]
mod attachments;
#[cfg(test)]
mod beside;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod clusters;
#[cfg(test)]
mod couchdb;
#[cfg(test)]
mod deadlocks;
#[cfg(test)]
mod disk;
#[cfg(test)]
mod documents;
#[cfg(test)]
mod etcd;
#[cfg(test)]
mod failover;
#[cfg(test)]
mod fleet;
#[cfg(test)]
mod fusion;
#[cfg(test)]
mod goals;
#[cfg(test)]
mod growth;
#[cfg(test)]
#[path = "../../plugins/runtime/tests/runtime/guest.rs"]
#[allow(
    dead_code,
    clippy::unwrap_used,
    clippy::panic,
    reason = "components made by hand, shared with the runtime's own tests"
)]
mod guest;
#[cfg(test)]
mod idle;
#[cfg(test)]
mod languages;
#[cfg(test)]
mod life;
#[cfg(test)]
mod merges;
#[cfg(test)]
mod postgres;
#[cfg(test)]
mod pouchdb;
#[cfg(test)]
mod processor;
#[cfg(test)]
#[path = "../deploy/issuers/provider.rs"]
#[allow(dead_code, reason = "the identity provider of the tests for issuers")]
mod provider;
#[cfg(test)]
mod removals;
#[cfg(test)]
mod restore;
#[cfg(test)]
mod rights;
#[cfg(test)]
mod search;
#[cfg(test)]
mod speed;
#[cfg(test)]
mod sqlite;
#[cfg(test)]
mod sync;
#[cfg(test)]
mod tenants;
#[cfg(test)]
mod tills;
#[cfg(test)]
mod time;
#[cfg(test)]
mod tokens;
#[cfg(test)]
mod training;
#[cfg(test)]
mod transactions;
#[cfg(test)]
mod waiting;
#[cfg(test)]
mod writes;
