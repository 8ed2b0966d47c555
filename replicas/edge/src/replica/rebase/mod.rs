//! Rebasing: writes changes again when they no longer fit the core's history.
//!
//! | trigger | cause | module |
//! |---|---|---|
//! | fork | another copy of this folder has written to the core | `fork` |
//! | new name | the folder was enrolled anew, or its name belongs to another edge | `fork` |
//! | restore | the core runs on older data | `timeline` |
//! | move | the edge syncs with a linked cluster | `moving`, then `timeline` |
//! | ended epoch | the document has begun a new history | `history` |
//! | purged tombstone | the core has forgotten the deleted document that a new one builds on | `history` |
//! | stub | a creation lacks the history of the deleted document | `../stubs.rs`, `whole` |
//! | stranded transaction | later changes build on its members | `whole` |
//! | retry | a person retries a stranded change | `retry` |
//!
//! Golden scripts are in `scripts`. The triggers share these steps:
//!
//! 1. `classify` decides for each change whether the core has it, and [`Replica::settle`] stores the result. The
//!    verdicts on a push take the same path.
//! 2. The edge waits until its feed has brought the core's content. Meanwhile it sends nothing to the shard.
//! 3. [`Replica::reapply_unsent`] writes each remaining change again, under a new number and with a `Strategy`. The new
//!    change names its original, so the core takes it once.
//!
//! # Create-only writes
//!
//! A write with `If-None-Match: *` keeps its condition under every trigger. If it is stranded, the later changes to its
//! document belong to a document that the core never had. The core refuses them, because they build on a change that it
//! lacks. So the edge must not merge them by content either ([`OutboxEntry::lost_creation`]).

mod bases;
pub(super) mod classify;
pub(super) mod content;
mod fork;
mod history;
mod moving;
mod retry;
mod strategy;
mod timeline;
mod whole;

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::change::{Change, Original};
use skerry_channel::push::verdicts::CHECK_BEFORE_RETRY;
use skerry_model::compat::reason::IF_COPIED;
use skerry_model::{Incarnation, Nonce, ShardId, VersionId};

use self::bases::Pending;
use self::classify::{Evidence, Fate, LocalChange, classify};
use self::strategy::{EarlierChanges, ReapplyOn, ReapplyResult};
use super::outbox::EVERYTHING;
use super::stranded::{RESTORED, in_doubt, refusal};
use super::{Error, PendingChange, PendingPhase, PushOutcome, Replica};
use crate::keys::cursor::{CursorRole, FeedPosition};
use crate::keys::outbox::{Operation, OutboxEntry, Withdrawal};
use crate::keys::{DocumentId, OutboxSlot};

/// A waiting change with its decoded frame and its fate.
pub(super) type Classified = (OutboxSlot, OutboxEntry, Change, Fate);

impl Replica {
    /// Collects what [`classify()`] needs to know of a change.
    pub(super) fn local<'a>(&'a self, slot: OutboxSlot, entry: &'a OutboxEntry) -> Result<LocalChange<'a>, Error> {
        let change = entry.change()?;
        let is_by_number = self.engines.get(&change.collection).is_some_and(|engine| engine.delta_is_everything());
        Ok(LocalChange { identity: &self.identity, slot, entry, change, is_by_number })
    }

    /// Stores the fates of waiting changes. Returns the documents whose views must be computed again.
    pub(super) fn settle(&mut self, changes: Vec<Classified>) -> Result<BTreeSet<DocumentId>, Error> {
        let mut outdated = BTreeSet::new();
        let mut with_bases = BTreeSet::new();
        for (slot, mut entry, Change { collection, key, epoch, .. }, fate) in changes {
            let place = DocumentId { collection, key };
            if matches!(fate, Fate::Refused(_)) && with_bases.insert(place.clone()) {
                self.save_whole_bases(&place)?;
            }
            if outdated.contains(&place) || with_bases.contains(&place) {
                // Stranding this change or an earlier one may have completed the entry.
                let OutboxEntry { lost_creation, operation, seen, .. } = self.outbox.entry(&self.table, slot)?;
                entry = OutboxEntry { lost_creation, operation, seen, ..entry };
            }
            match fate {
                _ if entry.is_placeholder() => self.outbox.remove(&mut self.table, &place, slot),
                // The document has come in a later epoch, which contains the change.
                Fate::InCore if self.head(&place)?.is_some_and(|head| head.epoch != epoch) => {
                    self.keep(&place, slot)?;
                    outdated.insert(place);
                }
                Fate::InCore if entry.covered || self.known.by_id(collection).is_none() => {
                    self.keep(&place, slot)?;
                }
                // Readers see the change until the feed brings it.
                Fate::InCore => {
                    let accepted = PendingChange { slot, phase: PendingPhase::Accepted };
                    self.outbox.set_state(&mut self.table, &place, accepted, false);
                }
                Fate::Refused(refusal) => {
                    self.strand(slot, entry, refusal)?;
                    outdated.insert(place);
                }
                Fate::Moot => {
                    match self.refusal_of_moot(&place, slot, &entry) {
                        Some(refusal) => self.strand(slot, entry, refusal)?,
                        None => self.outbox.remove(&mut self.table, &place, slot),
                    }
                    outdated.insert(place);
                }
                Fate::Missing => self.put_waiting(&place, slot, &entry),
                Fate::NumberUsed => self.put_waiting(&place, slot, &self.with_unique_original(slot, entry)?),
                Fate::Renumbered => {
                    self.put_waiting(&place, slot, &OutboxEntry { withdrawn: Some(Withdrawal::Renumbered), ..entry });
                }
                Fate::Unknown => {
                    self.put_waiting(&place, slot, &OutboxEntry { withdrawn: Some(Withdrawal::Forgotten), ..entry });
                }
            }
        }
        Ok(outdated)
    }

    /// Gives a change an original that nobody else has, so that the core does not take it for a repeat.
    fn with_unique_original(&self, slot: OutboxSlot, entry: OutboxEntry) -> Result<OutboxEntry, Error> {
        let local = self.local(slot, &entry)?;
        let incarnation = Incarnation { nonce: Nonce::from_bytes(self.random.id()), ..entry.incarnation };
        let renamed = Change { original: Some(Original { incarnation, ..local.number() }), ..local.change };
        Ok(entry.clone().with_change(&renamed).unwrap_or(entry))
    }

    /// Reapplies the unsent changes of a shard once its feed has reached `published`.
    fn reapply_after(&mut self, id: ShardId, published: Option<VersionId>) -> Result<PushOutcome, Error> {
        let standing = self.shards.get(&id).map(|shard| shard.standing.clone());
        let Some(standing) = standing.filter(|standing| !standing.has_come_to(published)) else {
            return self.reapply_unsent(id);
        };
        self.set_position(CursorRole::Main, id, FeedPosition { reapply_after: published, ..standing });
        Ok(PushOutcome::Reapplied { again: 0, stranded: 0 })
    }

    /// Reapplies the unsent changes of all shards. A shard that waits for content of the core does so when that arrives.
    pub(super) fn reapply_all_unsent(&mut self) -> Result<(), Error> {
        let ready = self.shards.iter().filter(|(_, shard)| shard.may_send());
        ready
            .map(|(id, _)| *id)
            .collect::<Vec<_>>()
            .into_iter()
            .try_for_each(|id| self.reapply_unsent(id).map(drop))?;
        self.keep_transactions_whole()
    }

    /// Reapplies the unsent changes of a shard under the present incarnation, on top of what the core has published and
    /// accepted.
    pub(super) fn reapply_unsent(&mut self, id: ShardId) -> Result<PushOutcome, Error> {
        let entries = self.outbox.waiting(&self.table, id, EVERYTHING)?;
        let mut documents = BTreeMap::<DocumentId, EarlierChanges>::new();
        let mut originals = BTreeMap::<DocumentId, Vec<Pending>>::new();
        for (slot, entry) in &entries {
            let place = entry.place()?;
            if !originals.contains_key(&place) {
                originals.insert(place.clone(), self.pending_of(&place)?);
            }
            self.outbox.remove(&mut self.table, &place, *slot);
            self.live.forget(&place);
            documents.entry(place).or_default().last_position = slot.position;
        }
        self.restart_numbers(id, &entries, documents.keys())?;
        // The state in an unsent change may contain an operation that a restore has lost. Another copy of the folder may
        // have used the number of the lost operation since.
        for (_, lost) in self.stranded_by_restore(id)? {
            documents.entry(lost.entry.place()?).and_modify(|earlier| earlier.numbers.end());
        }
        let (mut again, mut stranded) = (0, 0);
        for (slot, mut entry) in entries {
            let place = entry.place()?;
            let earlier = documents.entry(place.clone()).or_default();
            earlier.lost_creation.take_if(|_| entry.create_only);
            entry.lost_creation = entry.lost_creation.or(earlier.lost_creation);
            let originals = originals.get_mut(&place).expect("each document has its changes");
            match self.reapply_with_base(&place, (slot, &mut entry), earlier, originals)? {
                ReapplyResult::Made(document, mut made) => {
                    self.outdate_over_stub(&place, &mut made)?;
                    again += 1;
                    earlier.add(document, &entry.change()?.delta, &made.change()?.delta);
                    self.put_waiting(&place, slot, &made);
                    self.use_sequence(id);
                }
                ReapplyResult::Moot => {}
                ReapplyResult::Stranded(refusal) => {
                    stranded += 1;
                    if entry.is_sole_creation() {
                        earlier.lost_creation = Some(slot.position);
                    }
                    self.strand(slot, entry, refusal)?;
                }
            }
            if slot.position == earlier.last_position {
                // A merge document takes many times the memory of its content.
                *earlier = EarlierChanges::default();
            }
        }
        documents.into_keys().try_for_each(|place| self.end_recreation(&place).and_then(|()| self.rebuild(&place)))?;
        Ok(PushOutcome::Reapplied { again, stranded })
    }

    /// Lets a shard count from 1, under an incarnation that neither these changes nor their documents have used.
    fn restart_numbers<'a>(
        &mut self,
        id: ShardId,
        entries: &[(OutboxSlot, OutboxEntry)],
        documents: impl Iterator<Item = &'a DocumentId>,
    ) -> Result<(), Error> {
        if entries.iter().any(|(_, entry)| entry.incarnation == self.identity.incarnation) {
            self.take_incarnation(None);
        }
        self.shards.entry(id).and_modify(|shard| shard.next_sequence = 1);
        for place in documents {
            if let Some(engine) = self.engines.get(&place.collection).cloned().filter(|it| it.delta_is_everything()) {
                let (_, published) = self.published(place, engine.as_ref())?;
                self.skip_used_numbers(id, place, published.as_ref());
            }
        }
        Ok(())
    }

    /// Whole bases can be large, so the `originals` of a document get them only once one of them would be stranded.
    fn reapply_with_base(
        &mut self,
        place: &DocumentId,
        (slot, entry): (OutboxSlot, &mut OutboxEntry),
        earlier: &mut EarlierChanges,
        originals: &mut [Pending],
    ) -> Result<ReapplyResult, Error> {
        let at = originals.binary_search_by_key(&slot.position, |(pending, _)| pending.slot.position);
        let at = at.expect("the change was pending");
        let take_base = |entry: &mut OutboxEntry, (_, original): &Pending| {
            entry.operation = original.operation.clone();
            entry.seen = original.seen.clone();
        };
        take_base(entry, &originals[at]);
        let result = self.reapply_if_missing(place, slot, entry, earlier)?;
        if !matches!(result, ReapplyResult::Stranded(_)) || std::mem::replace(&mut earlier.has_bases, true) {
            return Ok(result);
        }
        let is_blind_splice = matches!(entry.operation, Operation::Operate { .. }) && entry.seen.is_none();
        self.add_whole_bases(place, originals)?;
        take_base(entry, &originals[at]);
        if is_blind_splice && entry.seen.is_some() {
            self.reapply_if_missing(place, slot, entry, earlier)
        } else {
            Ok(result)
        }
    }

    fn reapply_if_missing(
        &mut self,
        place: &DocumentId,
        slot: OutboxSlot,
        entry: &OutboxEntry,
        earlier: &mut EarlierChanges,
    ) -> Result<ReapplyResult, Error> {
        if entry.withdrawn.is_some_and(|reason| reason != Withdrawal::Reissued) || entry.ties.outdated.is_some() {
            // Later changes to the document contain the effect of this one, so they cannot be renumbered.
            earlier.numbers.end();
        }
        if entry.is_placeholder() {
            return Ok(ReapplyResult::Moot);
        }
        let local = self.local(slot, entry)?;
        let result = match classify(&local, Evidence::Notes) {
            Fate::InCore | Fate::Renumbered => {
                self.keep_entry(place, slot, entry)?;
                return Ok(ReapplyResult::Moot);
            }
            Fate::Unknown => ReapplyResult::Stranded(in_doubt()),
            Fate::Refused(refusal) => ReapplyResult::Stranded(refusal),
            Fate::Moot => ReapplyResult::Moot,
            Fate::Missing | Fate::NumberUsed => match self.reapply(place, &local, ReapplyOn::Seen(earlier))? {
                // The cause may be this very transaction, which another copy of the folder has sent.
                ReapplyResult::Stranded(cause) if entry.ties.transaction.is_some() => {
                    let detail = format!("{}; {IF_COPIED}, {CHECK_BEFORE_RETRY}", cause.detail);
                    ReapplyResult::Stranded(refusal(&cause.kind, &detail))
                }
                result => result,
            },
        };
        if matches!(result, ReapplyResult::Moot) {
            // Another edge may still send the creation of the document again.
            let is_lost_delete = entry.replayed && entry.operation == Operation::Delete;
            if is_lost_delete && earlier.document.is_none() && self.head(place)?.is_none() {
                let detail = "the restored core does not have the document: retry if another edge brings it back";
                return Ok(ReapplyResult::Stranded(refusal(RESTORED, detail)));
            }
            if let Some(refusal) = self.refusal_of_moot(place, slot, entry) {
                return Ok(ReapplyResult::Stranded(refusal));
            }
            tracing::info!(shard = slot.shard.get(), key = %place.key, "a reapplied change has no effect");
            self.leave_transaction(entry)?;
        }
        Ok(result)
    }
}
