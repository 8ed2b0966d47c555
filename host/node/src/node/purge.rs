//! Decides when a shard's log is purged. The last entries stay, for nodes that were offline for a short time. The
//! leader also keeps every entry that a reachable node still needs. Otherwise a node that takes a large snapshot would
//! find the entries after the snapshot purged, and would need one snapshot after another. If the log takes too much
//! disk space, entries are purged anyway.
//!
//! A log that is larger than the shard's state helps no offline node, because a snapshot is cheaper. So the log shrinks
//! with the state after documents were deleted, also on a node without further writes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use skerry_model::archive::WhenFull;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::time::Instant;

use super::Node;
use super::refused::Refused;
use super::shard::Shard;
use crate::consensus::snapshot::Thresholds;
use crate::env::executor::compute_apart;
use crate::node::limits::{LOG_BYTES_ALLOWED_MIN, LOG_BYTES_LOW_DIVISOR, LOG_OUTGROWN_FLUSH_PAUSE, PURGE_POLL};
use crate::shard::keys::archived;
use crate::shard::raft::RaftMetrics;
use crate::shard::read;

impl Node {
    /// Purges the entries that are not needed. If the log is too large but its effects are not flushed yet, starts a
    /// flush, so that a later call can purge them. `flushed_at` is the time of the last such flush.
    pub(crate) async fn cut_log(&self, shard: &Shard, flushed_at: &mut Instant) {
        let Thresholds { entries_kept, purge_entries_min, log_bytes_max, log_bytes_kept, kept_for, .. } =
            self.0.thresholds;
        let outgrown = self.outgrown(shard).await.unwrap_or_default();
        let metrics = shard.raft.metrics().borrow_watched().clone();
        let index = |id: Option<crate::shard::raft::LogId>| id.map_or(0, |id| id.index);
        let (flushed, purged, applied) = (index(metrics.snapshot), index(metrics.purged), index(metrics.last_applied));
        let divisor = if self.disk().is_low() { LOG_BYTES_LOW_DIVISOR } else { 1 };
        let is_large = shard.log.bytes() > log_bytes_max / divisor;
        let excess = shard.log.excess(log_bytes_kept / divisor).filter(|_| is_large).unwrap_or_default();
        let needed = needed_from(&metrics, kept_for).unwrap_or(u64::MAX);
        let excess = excess.max(outgrown.max(shard.unwanted.load(Ordering::Relaxed)).min(needed));
        let archived = self.archived(shard);
        let unneeded = flushed.saturating_sub(entries_kept).min(needed);
        // Entries whose effects are not flushed are never purged.
        let last = unneeded.max(excess).min(flushed).min(archived);
        let step = if excess > purged { 1 } else { purge_entries_min };
        if last >= purged + step {
            if last > needed {
                shard.cut.store(last, Ordering::Relaxed);
            }
            if let Err(fatal) = shard.raft.trigger().purge_log(last).await {
                tracing::debug!(shard = %shard.id, %fatal, "the log was not purged");
            }
        }
        let may_flush = is_large || flushed_at.elapsed() >= LOG_OUTGROWN_FLUSH_PAUSE;
        if excess > flushed && applied >= excess && may_flush {
            *flushed_at = Instant::now();
            if let Err(fatal) = shard.raft.trigger().snapshot().await {
                tracing::debug!(shard = %shard.id, %fatal, "the state was not flushed");
            }
        }
    }

    /// Purges each log up to an index, and then rewrites this node's files without what was deleted. Waits for the archive and for
    /// reachable nodes. Returns `false` if the files cannot be rewritten now.
    #[doc(hidden)]
    pub async fn scrub(&self, indexes: &[u64]) -> Result<bool, skerry_store::Error> {
        for (shard, &applied) in self.shards().iter().zip(indexes) {
            shard.unwanted.store(applied, Ordering::Relaxed);
            // Only entries with flushed effects are purged, so then the files have all deletes too.
            if shard.raft.trigger().snapshot().await.is_err() {
                return Ok(false);
            }
            while shard.log.first_index() <= applied {
                tokio::time::sleep(PURGE_POLL).await;
            }
        }
        let log = self.catalog_shard().log.written_database().await;
        let stores: Vec<_> = self.shards().iter().map(|shard| shard.state.store()).collect();
        let scrub = move || stores.iter().try_fold(log.scrub()?, |is_done, rows| Ok(is_done && rows.scrub()?));
        compute_apart(self.readers(), scrub).await.unwrap_or(Ok(false))
    }

    /// If the log is larger than the state, the last entry to purge so that it is half as large.
    async fn outgrown(&self, shard: &Shard) -> Option<u64> {
        let bytes = Some(shard.log.bytes()).filter(|bytes| *bytes > LOG_BYTES_ALLOWED_MIN)?;
        let store = shard.state.store();
        let allowed = compute_apart(self.readers(), move || store.disk_bytes()).await?.max(LOG_BYTES_ALLOWED_MIN);
        shard.log.excess(allowed / 2).filter(|_| bytes > allowed)
    }

    /// The last entry that may be purged because the archive has it. The highest number if there is no archive, or if so
    /// many entries wait for it that the archive gets a gap.
    fn archived(&self, shard: &Shard) -> u64 {
        let catalog = shard.state.catalog();
        let is_given_up = || match catalog.when_full {
            WhenFull::Gap => self.disk().is_low() || self.is_archive_behind(),
            // The leader takes no writes then, and keeps its log for the archive.
            WhenFull::Refuse => self.disk().is_low() && !shard.raft.is_leader(),
        };
        if catalog.archive.is_none() || is_given_up() { u64::MAX } else { last_archived(shard) }
    }

    /// Whether too many log entries of this node wait for the archive.
    fn is_archive_behind(&self) -> bool {
        let waiting: u64 = self.shards().iter().map(|shard| shard.log.bytes_after(last_archived(shard))).sum();
        waiting > self.0.thresholds.waiting_bytes_max
    }

    /// Fails while this node takes no writes because too many wait for the archive.
    pub fn check_archive(&self, shard: &Shard) -> Result<(), Refused> {
        let catalog = shard.state.catalog();
        let Some(url) = catalog.archive.as_ref().filter(|_| catalog.when_full == WhenFull::Refuse) else {
            return Ok(());
        };
        if !self.is_archive_behind() {
            return Ok(());
        }
        if !shard.raft.is_leader() {
            return Err(Refused::NotLeader(shard.leader()));
        }
        let detail = format!(
            "the archive {url} does not keep up, and no write may be missing in it: check the store, or end the archive with \
             skerry backup archive --off"
        );
        Err(Problem::new(ProblemKind::Overloaded, detail).into())
    }
}

/// The last entry that the archive has. The highest number if nothing is archived yet.
fn last_archived(shard: &Shard) -> u64 {
    // An unreadable row stops the node elsewhere.
    let archived = archived::read::<read::Error>(&shard.state.store());
    archived.ok().flatten().map_or(u64::MAX, |archived| archived.index)
}

/// The last entry that every reachable node has; `None` if this node leads no reachable node. A node is reachable if
/// the leader has heard from it within `lately`. A node whose log is unknown counts as empty.
fn needed_from(metrics: &RaftMetrics, lately: Duration) -> Option<u64> {
    let replicated = metrics.replication.as_ref()?;
    let heard = metrics.heartbeat.as_ref()?;
    let is_there = |node| heard.get(node).copied().flatten().is_some_and(|at| at.into_inner().elapsed() <= lately);
    let matched = replicated.iter().filter(|(node, _)| **node != metrics.id && is_there(*node));
    matched.map(|(_, matched)| matched.as_ref().map_or(0, |matched| matched.index)).min()
}
