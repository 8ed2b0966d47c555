//! Who has decided about [refused work](super::refused), and when. This small row stays for good. The content of work that was discarded,
//! wholly or in part, stays in a second row for the history window. A third row counts it against a quota of its writer.
//!
//! The audit log is no place for these records, because writers could displace its entries.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::refused::WorkFate;
use skerry_model::request::Address;
use skerry_model::{Nonce, Origin, Scn};
use skerry_store::{Batch, Direction, Limit, OrderedStore};

use super::RowKind;
use super::refused::{ListedWork, Room, counted_key, first_after, key};
use crate::shard::read::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkOutcome {
    Applied,
    /// A person has chosen some of its fields.
    AppliedInPart,
    /// Its edge has written it again, and the core has accepted that.
    Retried,
    Discarded,
}

/// Who decides about refused work, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decider {
    pub outcome: WorkOutcome,
    /// As a write rule would name them. Empty for a retry, which only the writer of the work can make.
    pub name: String,
    /// Whether the content stays for the history window.
    pub keeps_content: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecidedWork {
    pub id: Nonce,
    pub outcome: WorkOutcome,
    pub decider: String,
    pub scn: Scn,
    pub writer: String,
    pub replica: Origin,
    pub documents: Vec<Address>,
}

impl WorkOutcome {
    #[must_use]
    pub const fn drops_work(self) -> bool {
        matches!(self, Self::AppliedInPart | Self::Discarded)
    }
}

impl Decider {
    #[must_use]
    pub const fn by_retry() -> Self {
        Self { outcome: WorkOutcome::Retried, name: String::new(), keeps_content: false }
    }

    /// What the edge of the work is told.
    #[must_use]
    pub const fn fate(&self) -> WorkFate {
        match self.outcome {
            WorkOutcome::Applied | WorkOutcome::AppliedInPart | WorkOutcome::Retried => WorkFate::Applied,
            WorkOutcome::Discarded => WorkFate::Discarded,
        }
    }
}

impl DecidedWork {
    fn content_key(&self) -> Bytes {
        super::timed_key(RowKind::DiscardedWork, self.scn, self.id)
    }

    /// `None` once the history window or an erasure has removed it, and if it was never kept.
    ///
    /// # Errors
    /// When the row cannot be read, or decoded.
    pub fn content(&self, rows: &dyn OrderedStore) -> Result<Option<ListedWork>, Error> {
        Ok(rows.get(&self.content_key())?.map(|row| super::decode("discarded work", &row)).transpose()?)
    }
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, id: Nonce) -> Result<Option<DecidedWork>, Error> {
    Ok(rows.get(&key(RowKind::DecidedWork, id))?.map(|row| super::decode("decided work", &row)).transpose()?)
}

/// The first record after an id.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn next(rows: &dyn OrderedStore, after: Option<Nonce>) -> Result<Option<DecidedWork>, Error> {
    first_after(rows, RowKind::DecidedWork, after)
}

/// The first ids whose content was discarded before an SCN, and is still kept.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn kept_before(rows: &dyn OrderedStore, before: Scn, limit: Limit) -> Result<Vec<Nonce>, Error> {
    let found = rows.scan(&super::timed_keys(RowKind::DiscardedWork, Scn::ZERO, before), limit, Direction::Forward)?;
    found.iter().map(|(key, _)| Ok(super::decode_timed_key(RowKind::DiscardedWork, key)?.1)).collect()
}

/// Records the decision about an entry. The `room` is that of its writer. Where it is full, the earlier content stays.
pub(crate) fn record(batch: &mut Batch, listed: &ListedWork, decider: &Decider, scn: Scn, room: &mut Room) {
    let decided = DecidedWork {
        id: listed.id,
        outcome: decider.outcome,
        decider: if decider.name.is_empty() { &listed.writer } else { &decider.name }.clone(),
        scn,
        writer: listed.writer.clone(),
        replica: listed.replica.clone(),
        documents: listed.work.writes.iter().map(|write| write.at.clone()).collect(),
    };
    batch.put(key(RowKind::DecidedWork, listed.id), super::encode(&decided));
    if decider.keeps_content && room.take(&listed.work) {
        batch.put(decided.content_key(), super::encode(listed));
        batch.put(
            counted_key(RowKind::DiscardedByOwner, &listed.writer, listed.id),
            super::encode(&listed.work.bytes()),
        );
    }
}

/// What a writer may still have kept of discarded work.
pub(crate) fn room(rows: &dyn OrderedStore, writer: &str) -> Result<Room, Error> {
    Room::counted_in(rows, RowKind::DiscardedByOwner, writer)
}

pub(crate) fn delete_content(batch: &mut Batch, rows: &dyn OrderedStore, id: Nonce) -> Result<(), Error> {
    if let Some(decided) = read(rows, id)? {
        batch.delete(decided.content_key());
        batch.delete(counted_key(RowKind::DiscardedByOwner, &decided.writer, id));
    }
    Ok(())
}
