//! Flaws that databases of this kind are known for, one file for each. Every check runs twice in the same test run: it
//! passes on Skerry, and it fails on a small copy of the flaw that is made on purpose. So a check that cannot see its
//! flaw fails too.

#[cfg(test)]
mod exchange;
#[cfg(test)]
mod flawed;
#[cfg(test)]
mod v01_durable_vote;
#[cfg(test)]
mod v02_quorum;
#[cfg(test)]
mod v03_fencing;
#[cfg(test)]
mod v03_lease_after_restart;
#[cfg(test)]
mod v04_lock_across_io;
#[cfg(test)]
mod v05_lock_value;
#[cfg(test)]
mod v06_lock_and_block;
#[cfg(test)]
mod v07_deadlock_search;
#[cfg(test)]
mod v08_increments;
#[cfg(test)]
mod v09_minority;
#[cfg(test)]
mod v10_watermarks;
#[cfg(test)]
mod v11_shard_hash;
#[cfg(test)]
mod v12_half_merge;
#[cfg(test)]
mod v13_archive_order;
#[cfg(test)]
mod v14_history_in_memory;
#[cfg(test)]
mod v15_restore_point_over_gap;
