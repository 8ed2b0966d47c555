//! Stranded changes: people can list them, retry them, or discard them. Nothing else removes them. A person at the
//! core can decide too (`offers.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use skerry_channel::message::{Collection, Refusal};
use skerry_channel::push::joint::TRANSACTION_REFUSED;
use skerry_channel::push::verdicts::CHECK_BEFORE_RETRY;
use skerry_model::compat::reason::without_reason;
use skerry_model::problem::{ERASED, Problem, ProblemKind};
use skerry_model::{CollectionName, DocumentKey, ShardId};
use skerry_store::{Direction, Limit};

use super::outbox::EVERYTHING;
use super::{Error, PendingPhase, Replica, RequestError, stored_value};
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::keys::response::Remembered;
use crate::keys::stranded::Stranded;
use crate::keys::transaction::Positions;
use crate::keys::{self, DocumentId, OutboxSlot};
use crate::limits::STRANDED_PAGE_BYTES;

/// The kind of the refusal of a change whose collection was deleted or lost.
pub(super) const COLLECTION_GONE: &str = "collection-gone";
/// The kind of the refusal of a change that a restored core lacks.
pub(super) const RESTORED: &str = "restored";

/// In the core's refusal of a follow-up, these words stand before the hash or the number of the change that it lacks.
pub(super) const BUILDS_ON: &str = "builds on ";
/// In the reason of a follow-up, these words stand before the reason of the change that was refused first.
const FIRST_REASON: &str = "; the first refusal was: ";

/// The reason for a change whose verdict nobody knows.
pub(super) fn in_doubt() -> Refusal {
    let detail = format!("the core no longer knows whether it has this change: {CHECK_BEFORE_RETRY}");
    refusal(ProblemKind::Refused.name(), &detail)
}

pub(super) type StrandedRow = (OutboxSlot, Stranded);

/// The id of a stranded change: its shard and its position in the edge's order, as in `3.17`. It is never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StrandedId {
    shard: ShardId,
    position: u64,
}

impl fmt::Display for StrandedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.shard.get(), self.position)
    }
}

/// The text is not the id of a stranded change.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{found:?} is not an id of a stranded change, such as 3.17: `skerry-edge stranded list` shows them")]
pub struct BadId {
    found: String,
}

impl FromStr for StrandedId {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Self, BadId> {
        let numbers =
            text.split_once('.').and_then(|(shard, position)| Some((shard.parse().ok()?, position.parse().ok()?)));
        let named = numbers.map(|(shard, position)| Self { shard: ShardId::new(shard), position });
        named.ok_or_else(|| BadId { found: text.to_owned() })
    }
}

impl From<OutboxSlot> for StrandedId {
    fn from(OutboxSlot { shard, position }: OutboxSlot) -> Self {
        Self { shard, position }
    }
}

impl From<StrandedId> for OutboxSlot {
    fn from(StrandedId { shard, position }: StrandedId) -> Self {
        Self { shard, position }
    }
}

/// A stranded change, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrandedChange {
    /// Its id.
    pub id: StrandedId,
    /// The collection, even if it was deleted. `None` if its name is not known.
    pub collection: Option<CollectionName>,
    /// The document's key.
    pub key: DocumentKey,
    /// When the change was written, in milliseconds since 1970.
    pub time_ms: i64,
    /// What the write was to do.
    pub operation: Operation,
    /// Why the change is stranded.
    pub refusal: Refusal,
}

/// The result of retrying a stranded change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retried {
    /// The operation was applied to the present document, and is in the outbox as a new change.
    MadeAgain,
    /// The operation would change nothing, or the core has the change after all. It is no longer listed.
    Moot,
}

impl Replica {
    /// A page of stranded changes, in the order of their writing, beginning after `after`. It has at most
    /// `limit` changes and a few MiB. It is empty only at the end of the list. Of a transaction it has only the change
    /// that has caused the refusal: see [`Self::stranded_transaction`].
    ///
    /// # Errors
    /// [`Error`].
    pub fn stranded(&self, after: Option<StrandedId>, limit: usize) -> Result<Vec<StrandedChange>, Error> {
        let rows = keys::stranded::ROWS;
        let first_after = |shard: ShardId, position: Option<u64>| -> Result<_, Error> {
            let all = rows.within(&shard);
            let range = position.map_or(all.clone(), |position| {
                all.behind(rows.key(OutboxSlot { shard, position }), Direction::Forward)
            });
            let first = self.table.scan(&range, Limit::rows(1))?.pop();
            first.map(|(key, row)| Ok((rows.decode_key(&key)?, row))).transpose()
        };
        // The next row of each shard, by its position.
        let mut next = BTreeMap::new();
        for shard in self.shards_with_stranded()? {
            next.extend(
                first_after(shard, after.map(|after| after.position))?
                    .map(|(slot, row): (OutboxSlot, _)| ((slot.position, shard), row)),
            );
        }
        let (mut listed, mut bytes) = (Vec::new(), 0);
        while listed.len() < limit
            && bytes < STRANDED_PAGE_BYTES
            && let Some(((position, shard), row)) = next.pop_first()
        {
            next.extend(first_after(shard, Some(position))?.map(|(slot, row)| ((slot.position, shard), row)));
            let stranded = rows.decode(&row)?;
            if !stranded.is_unlisted {
                bytes += row.len();
                listed.push(self.described(OutboxSlot { shard, position }, stranded)?);
            }
        }
        Ok(listed)
    }

    /// Reads what is kept in memory of the stranded changes.
    pub(super) fn load_stranded(&mut self) -> Result<(), Error> {
        let (rows, mut listed, mut places) = (keys::stranded::ROWS, 0, BTreeSet::new());
        self.table.for_each(rows.all(), |key, row| {
            let Stranded { entry, is_unlisted, .. } = rows.decode(&row)?;
            listed += u64::from(!is_unlisted);
            places.insert((entry.place()?, rows.decode_key(&key)?.position));
            Ok::<_, Error>(())
        })?;
        (self.stranded, self.stranded_places) = (listed, Arc::new(places));
        Ok(())
    }

    /// An edge that has moved can have rows of shards that its cluster lacks.
    pub(super) fn shards_with_stranded(&self) -> Result<Vec<ShardId>, Error> {
        let (rows, mut shards) = (keys::stranded::ROWS, Vec::new());
        let mut range = rows.all();
        while let Some((key, _)) = self.table.scan(&range, Limit::rows(1))?.pop() {
            let OutboxSlot { shard, .. } = rows.decode_key(&key)?;
            shards.push(shard);
            range = range.behind(rows.key(OutboxSlot { shard, position: u64::MAX }), Direction::Forward);
        }
        Ok(shards)
    }

    /// The stranded changes to a document before a slot, the latest first.
    pub(super) fn stranded_before(&self, place: &DocumentId, slot: OutboxSlot) -> impl Iterator<Item = OutboxSlot> {
        let earlier = self.stranded_places.range((place.clone(), 0)..(place.clone(), slot.position));
        earlier.rev().map(move |(_, position)| OutboxSlot { position: *position, ..slot })
    }

    /// Why a change without effect is stranded: it deletes what a stranded change has written.
    pub(super) fn refusal_of_moot(&self, place: &DocumentId, slot: OutboxSlot, entry: &OutboxEntry) -> Option<Refusal> {
        let earlier = self.stranded_before(place, slot).next().filter(|_| entry.operation == Operation::Delete)?;
        let detail = format!("it deletes what the stranded change {} has written", StrandedId::from(earlier));
        Some(refusal(ProblemKind::DocumentNotFound.name(), &detail))
    }

    /// Sets [`Stranded::is_deleted`] in the changes to a document.
    pub(super) fn mark_deleted(&mut self, place: &DocumentId, shard: ShardId) -> Result<(), Error> {
        for slot in self.stranded_before(place, OutboxSlot { shard, position: u64::MAX }).collect::<Vec<_>>() {
            let Some(row) = self.stranded_row(slot.into())?.filter(|row| !row.is_deleted) else { break };
            let rows = keys::stranded::ROWS;
            self.table.put(rows.key(slot), rows.encode(&Stranded { is_deleted: true, ..row }));
        }
        Ok(())
    }

    /// One stranded change.
    ///
    /// # Errors
    /// [`RequestError`]; `Refused` when no stranded change has this id.
    pub fn stranded_one(&self, id: StrandedId) -> Result<StrandedChange, RequestError> {
        Ok(self.described(id.into(), self.stranded_row(id)?.ok_or_else(|| unknown(id))?)?)
    }

    /// All changes of the transaction to which a stranded change belongs. Empty for a single write.
    ///
    /// # Errors
    /// As for [`Self::stranded_one`].
    pub fn stranded_transaction(&self, id: StrandedId) -> Result<Vec<StrandedChange>, RequestError> {
        let members = self.stranded_with(id)?.1.into_iter().filter(|(_, row)| row.entry.ties.transaction.is_some());
        members.map(|(slot, row)| Ok(self.described(slot, row)?)).collect()
    }

    /// The changes of a shard that are stranded because the core was restored.
    pub(super) fn stranded_by_restore(&self, shard: ShardId) -> Result<Vec<(OutboxSlot, Stranded)>, Error> {
        let mut found = Vec::new();
        self.table.for_each(keys::stranded::ROWS.within(&shard), |key, row| {
            let stranded = keys::stranded::ROWS.decode(&row)?;
            if stranded.refusal.kind == RESTORED {
                found.push((keys::stranded::ROWS.decode_key(&key)?, stranded));
            }
            Ok::<_, Error>(())
        })?;
        Ok(found)
    }

    fn described(&self, slot: OutboxSlot, stranded: Stranded) -> Result<StrandedChange, Error> {
        let present = self.collection_of(&stranded)?.map(|known| known.name.clone());
        let Stranded { entry, refusal, collection, .. } = stranded;
        let change = entry.change()?;
        Ok(StrandedChange {
            id: slot.into(),
            collection: collection.or(present),
            key: change.key,
            time_ms: change.time_ms,
            operation: entry.operation,
            refusal,
        })
    }

    /// The stranded changes at these positions, in their order.
    pub(super) fn stranded_at(&self, positions: Positions) -> Result<Vec<StrandedRow>, Error> {
        let (rows, mut found) = (keys::stranded::ROWS, Vec::new());
        for shard in self.shards.keys().filter(|_| self.stranded > 0) {
            for (key, row) in self.table.scan(&positions.keys(&rows, *shard), EVERYTHING)? {
                found.push((rows.decode_key(&key)?, rows.decode(&row)?));
            }
        }
        found.sort_by_key(|(slot, _)| slot.position);
        Ok(found)
    }

    /// A stranded change with the other members of its transaction.
    pub(super) fn stranded_with(&self, id: StrandedId) -> Result<(Positions, Vec<StrandedRow>), RequestError> {
        let row = self.stranded_row(id)?.ok_or_else(|| unknown(id))?;
        Ok(match row.entry.ties.transaction {
            Some(transaction) => (transaction, self.stranded_at(transaction)?),
            None => (row.entry.positions(id.into()), vec![(id.into(), row)]),
        })
    }

    /// The collection of a stranded change, if it still exists. The id alone does not tell, because a restored core gives the
    /// ids of lost collections to new ones.
    pub(super) fn collection_of(&self, stranded: &Stranded) -> Result<Option<Arc<Collection>>, Error> {
        let is_same = |known: &&Arc<Collection>| match &stranded.collection {
            Some(name) => *name == known.name,
            None => stranded.refusal.kind != COLLECTION_GONE,
        };
        Ok(self.known.by_id(stranded.entry.place()?.collection).filter(is_same).cloned())
    }

    /// Takes a change out of the outbox, and keeps it until a person retries or discards it.
    pub(super) fn strand(&mut self, slot: OutboxSlot, entry: OutboxEntry, mut reason: Refusal) -> Result<(), Error> {
        let place = entry.place()?;
        self.outbox.remove(&mut self.table, &place, slot);
        if entry.is_placeholder() {
            return Ok(());
        }
        self.broken.extend(entry.ties.transaction);
        if entry.is_sole_creation() {
            self.mark_lost_creation(&place, slot.position)?;
        }
        // The core can only say that the change builds on one that it lacks.
        if let Some(position) = entry.lost_creation.filter(|_| reason.kind == ProblemKind::Refused.name()) {
            let Problem { kind, detail, .. } = follows_lost_creation(slot.shard, position);
            reason = refusal(kind.name(), &detail);
        }
        if let Some((cause, _)) = reason.detail.split_once(BUILDS_ON)
            && let Some(earlier) = self.stranded_before(&place, slot).next().map(StrandedId::from)
            && let Some(Stranded { refusal: Refusal { detail, .. }, .. }) = self.stranded_row(earlier)?
        {
            let first = without_reason(detail.split_once(FIRST_REASON).map_or(&*detail, |(_, first)| first).to_owned());
            reason.detail = format!("{cause}{BUILDS_ON}the stranded change {earlier}{FIRST_REASON}{first}");
        }
        if reason.kind != TRANSACTION_REFUSED {
            tracing::warn!(
                shard = slot.shard.get(),
                position = slot.position,
                kind = reason.kind,
                detail = reason.detail,
                "a change was refused and is stranded"
            );
        }
        let known = self.known.by_id(place.collection).map(|collection| collection.name.clone());
        let collection = known.or_else(|| self.identity.deleted.get(&place.collection).cloned());
        let last = self.outbox.last_of(&place).filter(|last| last.slot.position > slot.position);
        let is_deleted = last
            .map(|last| self.outbox.entry(&self.table, last.slot))
            .transpose()?
            .is_some_and(|last| last.operation == Operation::Delete);
        let stranded = Stranded { entry, refusal: reason, collection, in_core: None, is_unlisted: false, is_deleted };
        let stranded = self.join_keystrokes(&place, (slot, stranded))?;
        Arc::make_mut(&mut self.stranded_places).insert((place.clone(), slot.position));
        self.table.put(keys::stranded::ROWS.key(slot), keys::stranded::ROWS.encode(&stranded));
        self.stranded += 1;
        self.offer_again();
        if stranded.refusal.kind == ERASED || self.stored(&place)?.is_erased() { self.erase(&place) } else { Ok(()) }
    }

    /// Sets [`OutboxEntry::lost_creation`] in the changes from `position` up to the next create-only write.
    fn mark_lost_creation(&mut self, place: &DocumentId, position: u64) -> Result<(), Error> {
        for pending in self.outbox.of(place).into_iter().filter(|pending| pending.slot.position > position) {
            let entry = self.outbox.entry(&self.table, pending.slot)?;
            if entry.create_only {
                break;
            }
            self.outbox.put(&mut self.table, place, pending, &OutboxEntry { lost_creation: Some(position), ..entry });
        }
        Ok(())
    }

    /// Strands all unsent changes of some documents.
    pub(super) fn strand_unsent(&mut self, of: impl Fn(&DocumentId) -> bool, reason: &Refusal) -> Result<(), Error> {
        for place in self.outbox.documents(&self.table, of)? {
            self.save_whole_bases(&place)?;
            for pending in self.outbox.of(&place).into_iter().filter(|pending| pending.phase == PendingPhase::Waiting) {
                self.strand(pending.slot, self.outbox.entry(&self.table, pending.slot)?, reason.clone())?;
            }
        }
        Ok(())
    }

    /// Only for a deliberate mistake.
    pub(super) fn drop_unsent(&mut self, place: &DocumentId) -> Result<(), Error> {
        let (unsent, reason) = (self.outbox.of(place), Refusal { kind: String::new(), detail: String::new() });
        self.strand_unsent(|other| other == place, &reason)?;
        unsent.into_iter().for_each(|pending| drop(self.discard_stranded(pending.slot.into())));
        self.rebuild(place)
    }

    pub(super) fn set_in_core(&mut self, slot: OutboxSlot, in_core: Option<bool>) -> Result<(), Error> {
        if let Some(stranded) = self.stranded_row(slot.into())? {
            self.table
                .put(keys::stranded::ROWS.key(slot), keys::stranded::ROWS.encode(&Stranded { in_core, ..stranded }));
        }
        Ok(())
    }

    /// Deletes a stranded change, with the other changes of its transaction.
    ///
    /// # Errors
    /// [`RequestError`]; `Refused` when no stranded change has this id.
    pub fn discard_stranded(&mut self, id: StrandedId) -> Result<(), RequestError> {
        let (positions, members) = self.stranded_with(id)?;
        tracing::info!(%id, "a stranded change was discarded");
        self.withdraw(self.ticket(&members)?);
        self.forget_stranded(positions, &members);
        Ok(())
    }

    pub(super) fn forget_stranded(&mut self, positions: Positions, members: &[StrandedRow]) {
        self.unstrand(members);
        self.set_size(positions, 0);
        self.remember_decision(positions, &Remembered::Discarded);
    }

    pub(super) fn stranded_row(&self, id: StrandedId) -> Result<Option<Stranded>, Error> {
        stored_value(&self.table, &keys::stranded::ROWS, OutboxSlot::from(id))
    }

    pub(super) fn unstrand(&mut self, members: &[StrandedRow]) {
        for (slot, row) in members {
            self.table.delete(keys::stranded::ROWS.key(slot));
            if let Ok(place) = row.entry.place() {
                Arc::make_mut(&mut self.stranded_places).remove(&(place, slot.position));
            }
        }
        self.stranded = self.stranded.saturating_sub(1);
    }
}

pub(super) fn refusal(kind: &str, detail: &str) -> Refusal {
    Refusal { kind: kind.to_owned(), detail: detail.to_owned() }
}

pub(super) fn follows_lost_creation(shard: ShardId, position: u64) -> Problem {
    let detail =
        format!("the change follows the create-only write {}, which was stranded", StrandedId { shard, position });
    Problem::new(ProblemKind::PreconditionFailed, detail)
}

fn unknown(id: StrandedId) -> Problem {
    Problem::new(ProblemKind::StrandedNotFound, format!("this edge has no stranded change {id}"))
}
