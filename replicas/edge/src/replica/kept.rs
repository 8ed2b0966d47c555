//! Acknowledged changes, which are kept in case the core is restored from older data that lacks them. They are kept until
//! the edge has run for a day. No clock ends that day early, neither a wrong one of the edge nor of the core.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_channel::change::Change;
use skerry_channel::reissue::{originals, with_originals};
use skerry_model::engine::Delta;
use skerry_model::env::Clock;
use skerry_store::Limit;

use super::{Error, Replica, stored_value};
use crate::keys::outbox::OutboxEntry;
use crate::keys::transaction::Positions;
use crate::keys::{self, DocumentId, KeyPart, OutboxSlot, Rows};
use crate::limits;
use crate::table::Table;

/// How long an edge has run since it was set up. After a restart, the count goes on from the newest row that has it.
#[derive(Debug, Clone, Copy)]
pub(super) struct RunningTime {
    /// In milliseconds, when the edge was last opened.
    before_ms: u64,
    /// The value of the counting clock at that time, in milliseconds.
    opened_ms: u64,
}

impl RunningTime {
    /// The keys of `rows` begin with a running time.
    pub(super) fn load<K: KeyPart, V: Serialize + DeserializeOwned>(
        table: &Table,
        rows: &Rows<(u64, K), V>,
        clock: &dyn Clock,
    ) -> Result<Self, Error> {
        let newest = table.database().last(&rows.all())?;
        let newest = newest.map(|(key, _)| rows.decode_key(&key)).transpose()?;
        Ok(Self { before_ms: newest.map_or(0, |(ran_ms, _)| ran_ms), opened_ms: clock.counted_ms() })
    }

    pub(super) fn now_ms(self, clock: &dyn Clock) -> u64 {
        self.before_ms.saturating_add(clock.counted_ms().saturating_sub(self.opened_ms))
    }
}

/// Names a kept change.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeptSlot {
    /// The running time at which the core acknowledged the change.
    pub(super) ran_ms: u64,
    pub(super) slot: OutboxSlot,
}

impl Replica {
    /// Lowers the limit for kept changes, until the replica is opened again. It is at most [`limits::KEPT_BYTES_MAX`].
    pub fn limit_kept(&mut self, bytes: u64) {
        self.kept_bytes_max = bytes.min(limits::KEPT_BYTES_MAX);
    }

    fn running_ms(&self) -> u64 {
        self.running.now_ms(self.clock.as_ref())
    }

    /// Takes an acknowledged change out of the outbox, and keeps its operation so that it can be reapplied.
    pub(super) fn keep(&mut self, place: &DocumentId, slot: OutboxSlot) -> Result<(), Error> {
        let Some(row_bytes) = self.outbox.release(&mut self.table, place, slot) else { return Ok(()) };
        if !self.keeps_delta(place) {
            return self.keep_entry(place, slot, &self.outbox.entry(&self.table, slot)?);
        }
        self.tally.kept_bytes += row_bytes as u64;
        let kept = self.kept_now(slot);
        mark_kept(&mut self.table, kept, true)
    }

    /// Keeps an acknowledged change that is not in the outbox.
    pub(super) fn keep_entry(
        &mut self,
        place: &DocumentId,
        slot: OutboxSlot,
        entry: &OutboxEntry,
    ) -> Result<(), Error> {
        let change = if self.keeps_delta(place) { entry.change.clone() } else { without_delta(entry) };
        let kept = self.kept_now(slot);
        self.put_kept(kept, &OutboxEntry { change, ..entry.clone() })
    }

    /// The delta of a JSON document names the version that its writer saw. With it, a change that is sent again merges with
    /// later changes instead of replacing them.
    fn keeps_delta(&self, place: &DocumentId) -> bool {
        self.engines.get(&place.collection).is_some_and(|engine| !engine.delta_is_everything())
    }

    fn kept_now(&mut self, slot: OutboxSlot) -> KeptSlot {
        let ran_ms = self.running_ms();
        self.oldest_kept_ms.get_or_insert(ran_ms);
        KeptSlot { ran_ms, slot }
    }

    pub(super) fn put_kept(&mut self, kept: KeptSlot, entry: &OutboxEntry) -> Result<(), Error> {
        let row = keys::change::encode(entry);
        self.tally.kept_bytes += row.len() as u64;
        self.table.put(keys::change::ROWS.key(kept.slot), row);
        mark_kept(&mut self.table, kept, true)
    }

    /// The oldest kept changes, at most `most`.
    pub(super) fn kept_slots(&self, most: usize) -> Result<Vec<KeptSlot>, Error> {
        let (rows, mut slots) = (keys::kept::ROWS, Vec::new());
        // A scan from the first key would pass all rows that were deleted lately.
        let range = rows.all().starting_at(rows.prefix(&self.oldest_kept_ms.unwrap_or(0)));
        for (key, row) in self.table.scan(&range, Limit::rows(most))? {
            let (ran_ms, page) = rows.decode_key(&key)?;
            slots.extend(page.slots(rows.decode(&row)?).map(|slot| KeptSlot { ran_ms, slot }).take(most - slots.len()));
        }
        Ok(slots)
    }

    /// A kept change, without the notes that were for its way to the core.
    pub(super) fn kept_entry(&self, KeptSlot { slot, .. }: KeptSlot) -> Result<OutboxEntry, Error> {
        let entry = self.outbox.entry(&self.table, slot)?;
        Ok(OutboxEntry {
            covered: true,
            replayed: false,
            withdrawn: None,
            lost_creation: None,
            replaced: false,
            ties: entry.ties.membership(),
            ..entry
        })
    }

    /// Deletes some of the kept changes that are too old or exceed the limit in bytes. Returns `true` if more may have
    /// to be deleted.
    pub(super) fn delete_old_kept(&mut self) -> Result<bool, Error> {
        if !self.oldest_kept_ms.is_some_and(|oldest| self.must_delete(oldest)) {
            return Ok(false);
        }
        let (oldest, bytes_before) = (self.kept_slots(limits::UPKEEP_STEPS_MAX)?, self.tally.kept_bytes);
        self.oldest_kept_ms = None;
        for kept in oldest {
            self.oldest_kept_ms = Some(kept.ran_ms);
            if !self.must_delete(kept.ran_ms) {
                return Ok(false);
            }
            if let Some(transaction) = self.forget_kept(kept)? {
                self.set_size(transaction, 0);
            }
            if bytes_before - self.tally.kept_bytes >= limits::SCAN_STEP_BYTES as u64 {
                break;
            }
        }
        Ok(self.oldest_kept_ms.is_some())
    }

    fn must_delete(&self, oldest_ms: u64) -> bool {
        self.running_ms().saturating_sub(oldest_ms) >= limits::KEPT_MS || self.tally.kept_bytes > self.kept_bytes_max
    }

    /// Returns the transaction of the change.
    pub(super) fn forget_kept(&mut self, kept: KeptSlot) -> Result<Option<Positions>, Error> {
        let key = keys::change::ROWS.key(kept.slot);
        let row = self.table.get(&key)?;
        let row_bytes = row.as_ref().map_or(0, Bytes::len);
        self.tally.kept_bytes = self.tally.kept_bytes.saturating_sub(row_bytes as u64);
        self.table.delete(key);
        mark_kept(&mut self.table, kept, false)?;
        Ok(row.map(|row| keys::change::ROWS.decode(&row)).transpose()?.and_then(|row| row.0.ties.transaction))
    }
}

/// Sets or clears the bit of a kept change.
pub(super) fn mark_kept(table: &mut Table, KeptSlot { ran_ms, slot }: KeptSlot, is_kept: bool) -> Result<(), Error> {
    let (rows, key) = (keys::kept::ROWS, (ran_ms, slot.page()));
    let bits = stored_value(table, &rows, key)?.unwrap_or(0);
    match if is_kept { bits | slot.bit() } else { bits & !slot.bit() } {
        0 => table.delete(rows.key(key)),
        bits => table.put(rows.key(key), rows.encode(&bits)),
    }
    Ok(())
}

/// The change's frame without its delta: the core has it already, or has lost the version that it builds on.
fn without_delta(entry: &OutboxEntry) -> Bytes {
    let stripped = entry.change().ok().and_then(|change| Change { delta: Delta::default(), ..change }.encode().ok());
    stripped
        .and_then(|frame| with_originals(frame, &originals(&entry.change)).ok())
        .unwrap_or_else(|| entry.change.clone())
}
