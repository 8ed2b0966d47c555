//! Whole clusters in deterministic simulation (`tests/harness/src/simulation`). `cargo xtask sim` runs more seeds, or
//! replays a single one.

#[cfg(test)]
mod archive;
#[cfg(test)]
mod batches;
#[cfg(test)]
mod copies;
#[cfg(test)]
#[cfg(debug_assertions)]
mod crews;
#[cfg(test)]
mod disks;
#[cfg(test)]
mod divergence;
#[cfg(test)]
mod edges;
#[cfg(test)]
mod effects;
#[cfg(test)]
mod history;
#[cfg(test)]
mod leases;
// Release builds have no switches for mistakes.
#[cfg(test)]
#[cfg(debug_assertions)]
mod link_mistakes;
#[cfg(test)]
mod membership;
#[cfg(test)]
mod old_work;
#[cfg(test)]
mod older_folders;
#[cfg(test)]
#[cfg(debug_assertions)]
mod queries;
#[cfg(test)]
mod rebuilds;
#[cfg(test)]
mod seeds;
#[cfg(test)]
mod snapshots;
#[cfg(test)]
mod transactions;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
