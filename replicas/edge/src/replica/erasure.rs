//! Removes the content of erased documents. The edge hears of an erasure from the feed, from a refusal, or by asking about its
//! stranded changes.
//!
//! A stranded change becomes a notice without content. An unsent one is a link in a hash chain, so it stays until the core has
//! refused it. Then the kept changes are deleted, and the database scrubs its files.

use std::collections::BTreeSet;

use skerry_channel::change::Change;
use skerry_channel::message::Refusal;
use skerry_model::Epoch;
use skerry_model::engine::Delta;
use skerry_model::problem::ERASED;
use skerry_model::request::Address;

use super::stored::StoredDocument;
use super::{Error, Replica};
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::keys::stranded::{self, Stranded};
use crate::keys::{DocumentId, OutboxSlot, erased};
use crate::limits;

/// When the next scrub is, by [`Clock::counted_ms`](skerry_model::env::Clock::counted_ms).
#[derive(Clone, Copy)]
pub(super) struct ScrubSchedule {
    is_wanted: bool,
    earliest_ms: u64,
}

impl ScrubSchedule {
    /// The last run may have left one undone.
    pub(super) const AT_START: Self = Self { is_wanted: true, earliest_ms: 0 };
}

impl StoredDocument {
    pub(super) fn is_erased(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.epoch == Epoch::ERASED)
    }
}

impl Replica {
    /// Makes notices of the stranded changes to an erased document, and schedules the rest.
    pub(super) fn erase(&mut self, place: &DocumentId) -> Result<(), Error> {
        for (slot, row) in self.stranded_with_content(place)? {
            let change = Change { delta: Delta::default(), ..row.entry.change()? };
            let entry = OutboxEntry { operation: Operation::Nothing, seen: None, ..row.entry }.with_change(&change)?;
            let notice = Stranded { entry, refusal: Refusal::erased(), ..row };
            self.table.put(stranded::ROWS.key(slot), stranded::ROWS.encode(&notice));
        }
        self.live.forget(place);
        self.table.put(erased::ROWS.key(place), erased::ROWS.encode(&()));
        self.scrub.is_wanted = true;
        Ok(())
    }

    pub(super) fn stranded_with_content(&self, place: &DocumentId) -> Result<Vec<(OutboxSlot, Stranded)>, Error> {
        let mut found = Vec::new();
        for &(_, position) in self.stranded_places.range((place.clone(), 0)..=(place.clone(), u64::MAX)) {
            for slot in self.shards_with_stranded()?.into_iter().map(|shard| OutboxSlot { shard, position }) {
                if let Some(row) = self.stranded_row(slot.into())?
                    && (row.refusal.kind != ERASED || !row.entry.change()?.delta.0.is_empty())
                    && self.collection_of(&row)?.is_some()
                {
                    found.push((slot, row));
                }
            }
        }
        Ok(found)
    }

    /// The documents with stranded changes that this edge no longer holds, so that no feed would tell of their erasure.
    pub(crate) fn stranded_without_document(&self) -> Result<Vec<Address>, Error> {
        let mut found = Vec::new();
        for (place, _) in self.stranded_places.iter() {
            let at = self.address_of(place).filter(|at| found.last() != Some(at));
            if at.is_some() && self.head(place)?.is_none() {
                found.extend(at);
            }
        }
        Ok(found)
    }

    pub(crate) fn take_erased(&mut self, at: &Address) -> Result<(), Error> {
        match self.place_of(at) {
            Some(place) if !self.stranded_with_content(&place)?.is_empty() => self.erase(&place),
            _ => Ok(()),
        }
    }

    /// Returns `true` if it needs a commit, and then another call.
    pub(super) fn scrub_if_due(&mut self) -> Result<bool, Error> {
        let now_ms = self.clock.counted_ms();
        if !self.scrub.is_wanted || now_ms < self.scrub.earliest_ms {
            return Ok(false);
        }
        let (mut places, mut has_pending) = (BTreeSet::new(), false);
        self.table.for_each(erased::ROWS.all(), |key, _| {
            let place = erased::ROWS.decode_key(&key)?;
            has_pending |= self.outbox.last_of(&place).is_some();
            places.insert(place);
            Ok::<_, Error>(())
        })?;
        self.scrub.is_wanted = !places.is_empty();
        if places.is_empty() || has_pending {
            return Ok(false);
        }
        for kept in self.kept_slots(usize::MAX)? {
            if places.contains(&self.kept_entry(kept)?.place()?)
                && let Some(transaction) = self.forget_kept(kept)?
            {
                self.set_size(transaction, 0);
            }
        }
        if self.table.staged_bytes() > 0 {
            return Ok(true);
        }
        self.scrub.earliest_ms = now_ms + limits::SCRUB_PAUSE_MS;
        if self.table.database().scrub()? {
            places.iter().for_each(|place| self.table.delete(erased::ROWS.key(place)));
        }
        Ok(false)
    }
}
