//! Keeps transactions whole, although each shard is judged and rebased by itself.
//!
//! A step that strands one member ends by stranding the others. They may be in the middle of another shard's hash chain,
//! behind batches whose verdicts are unknown. That shard cannot be rebased yet, so they leave placeholders.
//!
//! Later changes build on the stranded members, and the core would refuse them one after the other. So they are reapplied.
//! The exceptions are those to the document that has caused the refusal, and to documents that the transaction has created.
//! They are stranded, as after a single write.

use std::collections::BTreeSet;

use skerry_channel::message::Refusal;
use skerry_channel::push::joint::{TRANSACTION_INCOMPLETE, TRANSACTION_REFUSED};
use skerry_channel::refused::{ALREADY_DECIDED, LISTED_ELSEWHERE};
use skerry_model::ShardId;

use crate::keys::outbox::{OutboxEntry, Outdated, Ties};
use crate::keys::stranded::Stranded;
use crate::keys::transaction::Positions;
use crate::keys::{self, DocumentId, OutboxSlot};
use crate::replica::outbox::EVERYTHING;
use crate::replica::stranded::{RESTORED, follows_lost_creation, refusal};
use crate::replica::{Error, PendingPhase, Replica, Shard};

impl Replica {
    /// Must end every step that can strand a change or take one out of the outbox.
    pub(crate) fn keep_transactions_whole(&mut self) -> Result<(), Error> {
        loop {
            let mut touched = BTreeSet::new();
            while let Some(transaction) = self.broken.first().copied() {
                self.strand_whole(transaction, &mut touched)?;
                self.broken.remove(&transaction);
            }
            for place in touched {
                self.rebuild(&place)?;
                self.delete_if_unwanted(&place)?;
            }
            if !self.broken.is_empty() {
                continue;
            }
            let Some(shard) = self.outdated_shard()? else { return Ok(()) };
            self.take_incarnation(None);
            self.reapply_unsent(shard)?;
        }
    }

    /// A shard whose next write or transaction has an outdated change there, and none that waits for the history of a stub.
    fn outdated_shard(&self) -> Result<Option<ShardId>, Error> {
        for id in self.shards.keys().copied().filter(|id| self.may_send(*id)) {
            let Some(first) = self.outbox.first_waiting(id).filter(|slot| !self.outbox.is_plain(*slot)) else {
                continue;
            };
            let next = self.outbox.waiting_at(self.positions_of(first)?);
            let (mut is_outdated, mut must_wait) = (false, false);
            for slot in next.into_iter().filter(|slot| slot.shard == id && self.outbox.is_outdated(*slot)) {
                let entry = self.outbox.entry(&self.table, slot)?;
                is_outdated = true;
                must_wait |= !entry.is_placeholder() && self.awaits_history(&entry.place()?)?;
            }
            if is_outdated && !must_wait {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    pub(in crate::replica) fn may_send(&self, id: ShardId) -> bool {
        self.shards.get(&id).is_some_and(Shard::may_send)
    }

    /// Strands all members, and lists only the one with the cause. `touched` gets their documents.
    fn strand_whole(&mut self, transaction: Positions, touched: &mut BTreeSet<DocumentId>) -> Result<(), Error> {
        let stranded = self.stranded_at(transaction)?.into_iter();
        let listed = stranded.min_by_key(|(slot, row)| (row.is_unlisted, !is_cause(&row.refusal), slot.position));
        let Some((listed, Stranded { refusal: cause, .. })) = listed else { return Ok(()) };
        let reason = if cause.kind == RESTORED { cause } else { refusal(TRANSACTION_REFUSED, &cause.detail) };
        self.strand_waiting(transaction, &reason)?;
        if Some(self.stranded_at(transaction)?.len()) < self.size_of(transaction)? {
            self.strand_acknowledged(transaction, &reason)?;
        }
        for (slot, row) in self.stranded_at(transaction)? {
            let place = row.entry.place()?;
            if !concerns_document(&row.refusal) {
                self.outdate_later(&place, slot)?;
            }
            if slot != listed && !row.is_unlisted {
                let rows = keys::stranded::ROWS;
                self.table.put(rows.key(slot), rows.encode(&Stranded { is_unlisted: true, ..row }));
                self.stranded -= 1;
            }
            touched.insert(place);
        }
        Ok(())
    }

    pub(in crate::replica) fn strand_waiting(&mut self, transaction: Positions, reason: &Refusal) -> Result<(), Error> {
        for slot in self.outbox.waiting_at(transaction) {
            self.save_whole_bases(&self.outbox.entry(&self.table, slot)?.place()?)?;
            let entry = self.outbox.entry(&self.table, slot)?;
            self.strand(slot, entry.clone(), reason.clone())?;
            if self.may_send(slot.shard) {
                self.outdate(slot, entry, Outdated::Placeholder)?;
            }
        }
        Ok(())
    }

    /// After a fork, one shard may remember the verdict that another one has forgotten.
    fn strand_acknowledged(&mut self, transaction: Positions, reason: &Refusal) -> Result<(), Error> {
        let (rows, mut members) = (keys::change::ROWS, Vec::new());
        for shard in self.shards.keys() {
            for (key, row) in self.table.scan(&transaction.keys(&rows, *shard), EVERYTHING)? {
                members.push((rows.decode_key(&key)?, rows.decode(&row)?.0));
            }
        }
        for kept in self.kept_slots(usize::MAX)?.into_iter().filter(|kept| transaction.contains(kept.slot)) {
            self.forget_kept(kept)?;
        }
        members.retain(|(_, entry)| !entry.is_placeholder());
        members.into_iter().try_for_each(|(slot, entry)| self.strand(slot, entry, reason.clone()))
    }

    /// The core would refuse this member. Until then, readers would see its transaction without it.
    pub(in crate::replica) fn strand_orphan(
        &mut self,
        slot: OutboxSlot,
        entry: OutboxEntry,
        creation: u64,
    ) -> Result<(), Error> {
        // A rebase or a verdict is about to decide.
        if !self.may_send(slot.shard) || (self.is_pushing(slot.shard) && !self.outbox.is_outdated(slot)) {
            return Ok(());
        }
        let cause = follows_lost_creation(slot.shard, creation);
        self.strand(slot, entry.clone(), refusal(cause.kind.name(), &cause.detail))?;
        self.outdate(slot, entry, Outdated::Placeholder)
    }

    pub(in crate::replica) fn mark_misfit(&mut self, place: &DocumentId, slot: OutboxSlot, entry: OutboxEntry) {
        if !entry.ties.is_misfit {
            self.put_waiting(place, slot, &OutboxEntry { ties: Ties { is_misfit: true, ..entry.ties }, ..entry });
        }
    }

    fn outdate_later(&mut self, place: &DocumentId, stranded: OutboxSlot) -> Result<(), Error> {
        for later in self.outbox.of(place).into_iter().filter(|pending| pending.slot.position > stranded.position) {
            if later.phase == PendingPhase::Waiting && !self.outbox.is_outdated(later.slot) {
                self.outdate(later.slot, self.outbox.entry(&self.table, later.slot)?, Outdated::Dependent)?;
            }
        }
        Ok(())
    }

    fn outdate(&mut self, slot: OutboxSlot, entry: OutboxEntry, reason: Outdated) -> Result<(), Error> {
        let (place, ties) = (entry.place()?, Ties { outdated: Some(reason), ..entry.ties });
        self.put_waiting(&place, slot, &OutboxEntry { ties, ..entry });
        Ok(())
    }

    /// A link carries each shard by itself. So after a restore or a move, the core can have a part of a transaction. The
    /// other members then complete it.
    pub(super) fn reduce_to_missing(&mut self, transaction: Positions) -> Result<(), Error> {
        let missing = self.outbox.waiting_at(transaction).len() + self.stranded_at(transaction)?.len();
        if missing > 0 && self.size_of(transaction)?.is_some() {
            self.set_size(transaction, missing);
        }
        Ok(())
    }

    /// Notes that a transaction no longer needs this change.
    pub(super) fn leave_transaction(&mut self, entry: &OutboxEntry) -> Result<(), Error> {
        if let Some(transaction) = entry.ties.transaction
            && let Some(size) = self.size_of(transaction)?
        {
            self.set_size(transaction, size - 1);
        }
        Ok(())
    }
}

/// Whether the core would refuse the later changes to a member's document for the same reason. It would not if it has refused only a
/// retry, because the work is decided already or is listed in another cluster.
fn concerns_document(refusal: &Refusal) -> bool {
    is_cause(refusal) && ![ALREADY_DECIDED, LISTED_ELSEWHERE].contains(&refusal.kind.as_str())
}

/// Whether a member is stranded for a reason of its own.
fn is_cause(refusal: &Refusal) -> bool {
    ![TRANSACTION_REFUSED, TRANSACTION_INCOMPLETE].contains(&refusal.kind.as_str())
}
