//! Replicas converge to the same documents, in any order of writes, syncs and failures. No sockets and no processes are
//! involved.

#[cfg(test)]
mod clocks;
#[cfg(test)]
mod copies;
#[cfg(test)]
mod create_only;
#[cfg(test)]
mod cuts;
#[cfg(test)]
mod detours;
#[cfg(test)]
mod duplicates;
#[cfg(test)]
mod echoes;
#[cfg(test)]
mod epochs;
#[cfg(test)]
mod lives;
#[cfg(test)]
mod questions;
#[cfg(test)]
mod rejoin;
#[cfg(test)]
mod replicas;
#[cfg(test)]
mod restores;
#[cfg(test)]
mod revisions;
#[cfg(test)]
mod sales;
#[cfg(test)]
mod states;
#[cfg(test)]
mod world;
