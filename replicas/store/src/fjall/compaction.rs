//! Decides which tables of a keyspace are merged, and merges them. There are three kinds of compaction:
//!
//! - Within level 0, while its tables are too small to be worth a rewrite of the next level.
//! - Leveled, as fjall chooses it. It follows the size of the levels, so a keyspace without writes would keep its garbage.
//! - Full, which drops all garbage. It runs once a fixed share of the keyspace is garbage, or once scans have skipped as
//!   many tombstones as the keyspace has rows. So its cost is proportional to its gain.
//!
//! A keyspace has one compaction at a time. Only during a long full compaction, its writer merges level 0 itself.
//!
//! fjall's own workers act only after writes, and with sizes that are fixed at creation. The price of scheduling compactions here is a pinned
//! version of fjall, whose hidden calls must be checked at each update.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use lsm_tree::compaction::{Leveled, PullDown};
use lsm_tree::{AbstractTree as _, CompressionType, Table};

use super::garbage::{self, Garbage};
use super::keyspace::FjallKeyspace;
use crate::limits;

const LAST_LEVEL: u8 = 6;

pub(super) struct Compaction {
    table_bytes: u64,
    garbage: Garbage,
    /// By scans, since the last full compaction.
    tombstones_skipped: u64,
    /// Deleted blobs that the last full compaction has left, because most of their files is in use.
    stale_bytes_kept: u64,
}

impl Compaction {
    pub(super) fn new(table_bytes: u64) -> Self {
        Self { table_bytes, garbage: Garbage::default(), tombstones_skipped: 0, stale_bytes_kept: 0 }
    }

    /// Returns whether there may be more to do.
    pub(super) fn step(&mut self, keyspace: &FjallKeyspace, now: Instant) -> lsm_tree::Result<bool> {
        // Deleting files takes long. They are deleted with this list, and so not under a lock that readers need.
        let _files = keyspace.tree().current_version();
        let has_worked = self.merge_levels(keyspace)? || self.collect_garbage(keyspace, now)?;
        keyspace.drop_old_versions()?;
        Ok(has_worked)
    }

    fn merge_levels(&self, keyspace: &FjallKeyspace) -> lsm_tree::Result<bool> {
        let (tree, version) = (keyspace.tree(), keyspace.tree().current_version());
        let next = next_level(keyspace, 0);
        let next_bytes = version.level(next.into()).map_or(0, |level| level.size());
        let runs = version.l0().iter().map(|run| bytes_with_blobs(run)).collect::<Result<Vec<_>, _>>()?;
        let is_due = runs.len() >= limits::RUNS_UNMERGED.into();
        if is_due && self.stays_in_level_0(&runs, next_bytes) {
            merge_level_0(keyspace)?;
            return Ok(true);
        }
        let leveled =
            Leveled::default().with_table_target_size(self.table_bytes).with_l0_threshold(limits::RUNS_UNMERGED);
        tree.compact(Arc::new(leveled), keyspace.oldest_snapshot())?;
        let has_changed = tree.current_version().id() != version.id();
        if is_due && !has_changed {
            // fjall looks only at the fullest level, and may find nothing to merge there. Writers would wait for ever.
            tree.compact(Arc::new(PullDown(0, next)), keyspace.oldest_snapshot())?;
        }
        Ok(is_due || has_changed)
    }

    /// `runs` are sizes, newest first. Growing to `all` in steps of `new` has rewritten all² / 2 new bytes. The total is
    /// lowest if level 0 moves on when that equals one rewrite of the next level.
    fn stays_in_level_0(&self, runs: &[u64], next_level_bytes: u64) -> bool {
        let (all, new) = (runs.iter().sum::<u64>(), runs.iter().rev().skip(1).sum::<u64>());
        all < self.table_bytes && all * all < next_level_bytes.saturating_mul(2 * new)
    }

    fn collect_garbage(&mut self, keyspace: &FjallKeyspace, now: Instant) -> lsm_tree::Result<bool> {
        let tree = keyspace.tree();
        // A snapshot would keep the old files beside the new ones.
        if tree.get_highest_persisted_seqno() >= Some(keyspace.oldest_snapshot()) {
            return Ok(false);
        }
        let tables: Vec<Table> = tree.current_version().iter_tables().cloned().collect();
        let (is_quiet, bytes) = (keyspace.is_quiet(now), tree.disk_space());
        let mut is_due = (is_quiet || bytes <= self.small_bytes_max()) && self.slows_scans(keyspace, &tables)?;
        if is_quiet && !is_due {
            let block_bytes = tree.tree_config().data_block_size_policy[0].into();
            let Some(hidden) = self.garbage.estimate(&tables, block_bytes)? else { return Ok(true) };
            self.stale_bytes_kept = self.stale_bytes_kept.min(tree.stale_blob_bytes());
            let stale = tree.stale_blob_bytes() - self.stale_bytes_kept;
            is_due = is_worthwhile(hidden + stale + compressible_bytes(keyspace, &tables), bytes);
        }
        if !is_due || !has_room(keyspace) {
            return Ok(false);
        }
        drop(tables);
        self.compact_fully(keyspace)?;
        Ok(true)
    }

    /// The last slow scan stands for all since the last call.
    fn slows_scans(&mut self, keyspace: &FjallKeyspace, tables: &[Table]) -> lsm_tree::Result<bool> {
        if let Some((scans, range)) = keyspace.take_slow_scans() {
            let tombstones = garbage::tombstones_in(tables, &range)?;
            if tombstones >= limits::SLOW_SCAN_TOMBSTONES_MIN {
                self.tombstones_skipped += scans * tombstones;
            }
        }
        Ok(self.tombstones_skipped > tables.iter().map(|table| table.metadata.item_count).sum())
    }

    fn compact_fully(&mut self, keyspace: &FjallKeyspace) -> lsm_tree::Result<()> {
        let (tree, bytes_before) = (keyspace.tree(), keyspace.tree().disk_space());
        self.merge_all(keyspace)?;
        keyspace.drop_old_versions()?;
        // The first pass only finds the deleted blobs.
        if is_worthwhile(tree.stale_blob_bytes(), tree.disk_space()) && has_room(keyspace) {
            self.merge_all(keyspace)?;
            self.stale_bytes_kept = tree.stale_blob_bytes();
        }
        self.tombstones_skipped = 0;
        tracing::debug!(keyspace = keyspace.name(), bytes_before, bytes = tree.disk_space(), "garbage was dropped");
        Ok(())
    }

    /// Drops all garbage, however little it is. Returns `false` if that must wait.
    pub(super) fn scrub(&mut self, keyspace: &FjallKeyspace) -> lsm_tree::Result<bool> {
        let tree = keyspace.tree();
        if tree.get_highest_persisted_seqno() >= Some(keyspace.oldest_snapshot())
            || !keyspace.has_room_for(tree.disk_space())
        {
            return Ok(false);
        }
        super::scrub::scrub(tree, || self.merge_all(keyspace).and_then(|()| keyspace.drop_old_versions()))?;
        self.tombstones_skipped = 0;
        Ok(true)
    }

    /// A small keyspace is merged in one step, which excludes all other merges. A large one is merged level by level.
    fn merge_all(&self, keyspace: &FjallKeyspace) -> lsm_tree::Result<()> {
        let tree = keyspace.tree();
        if tree.disk_space() <= self.small_bytes_max() {
            return tree.major_compact(self.table_bytes, keyspace.oldest_snapshot());
        }
        let mut upper = 0;
        while upper < LAST_LEVEL {
            let lower = next_level(keyspace, upper);
            // Level 0 gets an empty level if there is one, so that it is soon free for the writer.
            let lower = if upper == 0 { (lower - 1).max(1) } else { lower };
            tree.compact(Arc::new(PullDown(upper, lower)), keyspace.oldest_snapshot())?;
            keyspace.is_compacting_fully.store(lower < LAST_LEVEL, Ordering::Relaxed);
            upper = lower;
        }
        Ok(())
    }

    fn small_bytes_max(&self) -> u64 {
        self.table_bytes * limits::SMALL_KEYSPACE_TABLES_MAX
    }
}

/// The first level below `upper` that has tables, or else the last level.
fn next_level(keyspace: &FjallKeyspace, upper: u8) -> u8 {
    let has_tables = |level: &u8| keyspace.tree().level_table_count((*level).into()) > Some(0);
    (upper + 1..LAST_LEVEL).find(has_tables).unwrap_or(LAST_LEVEL)
}

pub(super) fn merge_level_0(keyspace: &FjallKeyspace) -> lsm_tree::Result<()> {
    // The result becomes the newest run, so no other run may be added meanwhile.
    let _no_flush = keyspace.tree().get_flush_lock();
    keyspace.tree().compact(Arc::new(PullDown(0, 0)), keyspace.oldest_snapshot())
}

fn is_worthwhile(garbage_bytes: u64, bytes: u64) -> bool {
    garbage_bytes >= limits::GARBAGE_BYTES_MIN.max(bytes / 100 * limits::GARBAGE_PERCENT_MAX)
}

fn bytes_with_blobs(tables: &[Table]) -> lsm_tree::Result<u64> {
    tables.iter().map(|table| Ok(table.metadata.file_size + table.referenced_blob_bytes()?)).sum()
}

/// Half of the tables that an earlier release has written, if this one compresses all tables.
fn compressible_bytes(keyspace: &FjallKeyspace, tables: &[Table]) -> u64 {
    if keyspace.tree().tree_config().data_block_compression_policy.contains(&CompressionType::None) {
        return 0;
    }
    let plain = tables.iter().filter(|table| table.metadata.data_block_compression == CompressionType::None);
    plain.map(|table| table.metadata.file_size / 2).sum()
}

/// A full compaction writes all tables again before it deletes the old ones, and so the blob files of which at least a
/// quarter is deleted.
fn has_room(keyspace: &FjallKeyspace) -> bool {
    let tree = keyspace.tree();
    let tables: u64 = tree.current_version().iter_levels().map(|level| level.size()).sum();
    let stale = tree.stale_blob_bytes();
    let written = (tables + 3 * stale).min(tree.disk_space().saturating_sub(stale));
    keyspace.has_room_for(written)
}
