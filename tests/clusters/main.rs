//! Clusters of real processes: the example of the README, failover, restarts, killed edges, lost and damaged folders,
//! full disks, a lost quorum, long snapshots, and documents that grow without end.

#[cfg(test)]
mod attachments;
#[cfg(test)]
mod audit;
#[cfg(test)]
mod authors;
#[cfg(test)]
mod browsers;
#[cfg(test)]
mod bulk_changes;
#[cfg(test)]
mod bulk_filters;
#[cfg(test)]
mod caches;
#[cfg(test)]
mod changes;
#[cfg(test)]
mod claims;
#[cfg(test)]
mod crowd;
#[cfg(test)]
mod cut;
#[cfg(test)]
mod damage;
#[cfg(test)]
mod disks;
#[cfg(test)]
mod divergence;
#[cfg(test)]
mod durability;
#[cfg(test)]
mod field;
#[cfg(test)]
mod fleet;
#[cfg(test)]
mod grants;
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
mod heavy;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod indexes;
#[cfg(test)]
mod input;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod ledger;
#[cfg(test)]
mod lifecycle;
#[cfg(test)]
mod lines;
#[cfg(test)]
mod link_claims;
#[cfg(test)]
mod link_deletions;
#[cfg(test)]
mod link_frames;
#[cfg(test)]
mod link_promises;
#[cfg(test)]
mod links;
#[cfg(test)]
mod membership;
#[cfg(test)]
mod mixed_releases;
#[cfg(test)]
mod moments;
#[cfg(test)]
mod moves;
#[cfg(test)]
mod network;
#[cfg(test)]
mod past;
#[cfg(test)]
mod plugins;
#[cfg(test)]
mod questions;
#[cfg(test)]
mod recover;
#[cfg(test)]
mod requests;
#[cfg(test)]
mod resets;
#[cfg(test)]
mod resolvers;
#[cfg(test)]
mod restore;
#[cfg(test)]
mod restore_fence;
#[cfg(test)]
mod schemas;
#[cfg(test)]
mod shares;
#[cfg(test)]
mod slow;
#[cfg(test)]
mod snapshot;
#[cfg(test)]
mod story;
#[cfg(test)]
mod stranded;
#[cfg(test)]
mod stuck;
#[cfg(test)]
mod sync;
#[cfg(test)]
mod text;
#[cfg(test)]
mod tills;
#[cfg(test)]
mod timeline;
#[cfg(test)]
mod transactions;
