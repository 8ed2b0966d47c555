//! Acknowledged changes, which are kept in case the core is restored from older data that lacks them. They are kept until
//! the edge has run for a day. No clock ends that day early, neither a wrong one of the edge nor of the core.

use bytes::Bytes;
use skerry_channel::change::Change;
use skerry_model::ShardId;
use skerry_model::engine::Delta;
use skerry_model::env::Clock;
use skerry_store::{Direction, KeyRange, Limit};

use super::{Error, Replica};
use crate::keys::outbox::OutboxEntry;
use crate::keys::{self, DocumentId, OutboxSlot};
use crate::limits;
use crate::table::Table;

/// How long an edge has run since it was set up. After a restart, the count goes on from the newest kept change.
#[derive(Debug, Clone, Copy)]
pub(super) struct RunningTime {
    /// In milliseconds, when the edge was last opened.
    before_ms: u64,
    /// The value of the counting clock at that time, in milliseconds.
    opened_ms: u64,
}

impl RunningTime {
    pub(super) fn load(table: &Table, clock: &dyn Clock) -> Result<Self, Error> {
        let newest = table.database().scan(&keys::kept::ROWS.all(), Limit::rows(1), Direction::Backward)?.pop();
        let newest = newest.map(|(key, _)| keys::kept::ROWS.decode_key(&key)).transpose()?;
        Ok(Self { before_ms: newest.map_or(0, |(ran_ms, _)| ran_ms), opened_ms: clock.counted_ms() })
    }

    fn at(self, counted_ms: u64) -> u64 {
        self.before_ms.saturating_add(counted_ms.saturating_sub(self.opened_ms))
    }
}

impl Replica {
    /// Lowers the limit for kept changes, until the replica is opened again. It is at most [`limits::KEPT_BYTES_MAX`].
    pub fn limit_kept(&mut self, bytes: u64) {
        self.kept_bytes_max = bytes.min(limits::KEPT_BYTES_MAX);
    }

    /// Takes an acknowledged change out of the outbox, and keeps its operation so that it can be reapplied.
    pub(super) fn keep(&mut self, place: &DocumentId, slot: OutboxSlot, entry: &OutboxEntry) {
        self.outbox.remove(&mut self.table, place, slot);
        let now = self.running.at(self.clock.counted_ms());
        // The delta of a JSON document names the version that its writer saw. With it, a change that is sent again merges
        // with later changes instead of replacing them.
        let names_base = self.engines.get(&place.collection).is_some_and(|engine| !engine.delta_is_everything());
        let row = keys::kept::ROWS.encode(&OutboxEntry {
            change: if names_base { entry.change.clone() } else { without_delta(entry) },
            covered: true,
            replayed: false,
            withdrawn: None,
            lost_creation: None,
            replaced: false,
            ..entry.clone()
        });
        self.tally.kept_bytes += row.len() as u64;
        self.table.put(keys::kept::ROWS.key((now, slot)), row);
        self.oldest_kept_ms.get_or_insert(now);
    }

    /// Deletes some of the kept changes that are too old or exceed the limit in bytes. Returns `true` if more may have
    /// to be deleted.
    pub(super) fn delete_old_kept(&mut self) -> Result<bool, Error> {
        let now = self.running.at(self.clock.counted_ms());
        let is_old = |at: u64| now.saturating_sub(at) >= limits::KEPT_MS;
        let bytes_max = self.kept_bytes_max;
        let too_many = |tally: &keys::tally::RowCounts| tally.kept_bytes > bytes_max;
        if !self.oldest_kept_ms.is_some_and(is_old) && !too_many(&self.tally) {
            return Ok(false);
        }
        let limit = Limit { rows: limits::UPKEEP_STEPS_MAX, bytes: limits::SCAN_STEP_BYTES };
        let rows = self.table.scan(&kept_since(self.oldest_kept_ms.unwrap_or(0)), limit)?;
        let (mut first_remaining, mut last_deleted) = (None, None);
        for (key, row) in &rows {
            let (at, _) = keys::kept::ROWS.decode_key(key)?;
            if !is_old(at) && !too_many(&self.tally) {
                first_remaining = Some(at);
                break;
            }
            self.forget_kept(key.clone(), row);
            last_deleted = Some(at);
        }
        self.oldest_kept_ms = first_remaining.or(last_deleted);
        Ok(last_deleted.is_some() && first_remaining.is_none())
    }

    pub(super) fn forget_kept(&mut self, key: Bytes, row: &Bytes) {
        self.table.delete(key);
        self.tally.kept_bytes = self.tally.kept_bytes.saturating_sub(row.len() as u64);
    }
}

/// The keys of the changes that were kept at this running time or later. A scan from the first key would pass all rows that
/// were deleted lately.
fn kept_since(ms: u64) -> KeyRange {
    let last = OutboxSlot { shard: ShardId::new(u16::MAX), position: u64::MAX };
    match ms.checked_sub(1) {
        Some(before) => keys::kept::ROWS.all().behind(keys::kept::ROWS.key((before, last)), Direction::Forward),
        None => keys::kept::ROWS.all(),
    }
}

/// The change's frame without its delta: the core has it already, or has lost the version that it builds on.
fn without_delta(entry: &OutboxEntry) -> Bytes {
    let stripped = entry.change().ok().and_then(|change| Change { delta: Delta::default(), ..change }.encode().ok());
    stripped.unwrap_or_else(|| entry.change.clone())
}
