//! Real processes under faults. Nodes are killed, paused, cut off, slowed down and replaced, their disks run full, and
//! leaderships are transferred. Clients record all answers meanwhile. Afterwards one order of the requests must explain
//! all answers, and no acknowledged write may be missing.
//!
//! There are two clusters. `storm.rs` runs nodes on the loopback, with a proxy in front of each. `namespaces.rs` runs
//! each node in a network namespace of its own, with mutual TLS, so that packets get lost below TCP. `transfers.rs` has a
//! cluster and a check of its own, for transactions, and `cities.rs` has three linked clusters.
//!
//! Environment variables:
//! - `SKERRY_CHAOS_SECONDS`: how long a run takes. Every fault happens at least once, even if that takes longer.
//! - `SKERRY_CHAOS_SEED`: repeats the choices of an earlier run. The processes themselves may still behave differently.
//! - `SKERRY_CHAOS_KEEP`: a folder that gets the nodes' data if a run fails.
//!
//! Full disks need the right to mount a tmpfs, and the second cluster the right to create namespaces. Without these
//! rights they are left out.

#[cfg(test)]
mod choices;
#[cfg(test)]
mod cities;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod command;
#[cfg(test)]
mod disk;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod links;
#[cfg(test)]
mod lists;
#[cfg(test)]
mod membership;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod namespaces;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod network;
#[cfg(test)]
mod node;
#[cfg(test)]
mod places;
#[cfg(test)]
mod registers;
#[cfg(test)]
mod run;
#[cfg(test)]
mod storm;
#[cfg(test)]
mod transfers;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod wire;
