//! Push: sends the outbox of each shard, and removes changes from it when the core's verdicts arrive.

use std::collections::BTreeSet;

use skerry_channel::limits as channel_limits;
use skerry_channel::message::{Hello, Push, Pushed, Refusal, SequenceRuns, Verdict, newest_protocol};
use skerry_channel::push::sender::{Acknowledged, Confirmed, Effect, Message, Sender, UnsentChange};
use skerry_model::problem::ProblemKind;
use skerry_model::{Incarnation, ShardId, Timeline, VersionId};
use skerry_store::{Direction, KeyRange, Limit};

use super::{Error, PendingChange, PendingPhase, Replica, Shard};
use crate::keys::cursor::{CursorRole, FeedPosition};
use crate::keys::head::Head;
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::keys::{self, DocumentId, OutboxSlot};

/// The result of an answer to a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushOutcome {
    /// None: this edge no longer waited for the answer.
    Nothing,
    /// The core has judged changes.
    Judged {
        /// How many it has accepted, now or before.
        accepted: usize,
        /// How many it has refused. They are stranded.
        refused: usize,
    },
    /// Another copy of this folder has written to the core, or a document has begun a new epoch. Unsent changes that the
    /// core does not have are reapplied, either at once or when newer content has arrived.
    Reapplied {
        /// How many changes were reapplied.
        again: usize,
        /// How many could not be reapplied. They are stranded.
        stranded: usize,
    },
    /// The core is on another timeline. The outbox is unchanged.
    OtherTimeline(Timeline),
    /// The core lacks changes that it had confirmed, but is on the same timeline. The outbox is unchanged.
    WentBack,
}

impl Replica {
    /// The hello, the first message of a connection.
    #[must_use]
    pub fn hello(&self) -> Hello {
        let (replica, incarnation) = (self.identity.replica.clone(), self.identity.incarnation);
        let (cluster, timeline) = self.identity.home.map(|home| (home.cluster, home.timeline)).unzip();
        Hello { protocol: newest_protocol(), replica, incarnation, timeline, secret: self.identity.secret, cluster }
    }

    /// Shards that have changes to send and no batch in flight.
    #[must_use]
    pub fn ready_shards(&self) -> Vec<ShardId> {
        let may_send = |shard: &Shard| !shard.sender.is_waiting() && shard.may_send();
        let ready = self.shards.iter().filter(|(_, shard)| shard.waiting > 0 && may_send(shard));
        ready.map(|(id, _)| *id).collect()
    }

    /// The next batch of a shard, of about `bytes`. Send it only after [`Replica::commit`] has returned. `None` if
    /// there is nothing to send or a batch is in flight.
    ///
    /// # Errors
    /// [`Error`].
    pub fn next_push(&mut self, id: ShardId, bytes: usize) -> Result<Option<Push>, Error> {
        let Some(home) = self.identity.home else { return Ok(None) };
        if self.shards.get(&id).is_none_or(|shard| !shard.may_send()) {
            return Ok(None);
        }
        let limit = Limit { rows: channel_limits::PUSH_CHANGES_MAX, bytes };
        let outbox = self.waiting(id, limit)?;
        let effect = self.step(id, Message::Ready { outbox: &outbox, timeline: home.timeline });
        match effect {
            Some(Effect::Send(push)) => Ok(Some(Push { secret: self.identity.secret, ..push })),
            _ => Ok(None),
        }
    }

    /// Handles the core's answer to a shard's batch.
    ///
    /// # Errors
    /// [`Error`].
    pub fn pushed(&mut self, id: ShardId, answer: Pushed) -> Result<PushOutcome, Error> {
        let (known, runs) = known_of(&answer);
        let sent = self.shards.get(&id).and_then(|shard| shard.sender.sent());
        // Only the comparison of chains needs the outbox, and then all of it.
        let outbox = match answer {
            Pushed::Elsewhere { .. } => self.waiting(id, Limit { rows: usize::MAX, bytes: usize::MAX })?,
            _ => Vec::new(),
        };
        match self.step(id, Message::Answered { answer, outbox: &outbox }) {
            Some(Effect::Settle { verdicts, confirmed }) => self.settle(id, verdicts, confirmed, runs.published),
            Some(Effect::Fork) => self.fork(id, sent, known, &runs),
            Some(Effect::EpochEnded) => self.follow_epoch(id, runs.published),
            Some(Effect::OtherTimeline(timeline)) => Ok(PushOutcome::OtherTimeline(timeline)),
            Some(Effect::WentBack) => Ok(PushOutcome::WentBack),
            Some(Effect::Send(_)) | None => Ok(PushOutcome::Nothing),
        }
    }

    /// Notes that a shard's batch gets no answer. It is sent again.
    pub fn push_lost(&mut self, id: ShardId) {
        let effect = self.step(id, Message::Lost);
        debug_assert!(effect.is_none(), "a lost batch asks for nothing");
    }

    /// Notes that the connection to the core is lost, and with it all answers that had not arrived.
    pub fn connection_lost(&mut self) {
        let ids: Vec<_> = self.shards.keys().copied().collect();
        ids.into_iter().for_each(|id| self.push_lost(id));
    }

    fn step(&mut self, id: ShardId, message: Message<'_>) -> Option<Effect> {
        let replica = self.identity.replica.clone();
        let shard = self.shards.get_mut(&id)?;
        let sender = std::mem::replace(&mut shard.sender, Sender::new(replica, id, Acknowledged::default()));
        let (sender, effect) = sender.step(message);
        shard.sender = sender;
        effect
    }

    /// The first changes in a shard's outbox.
    pub(super) fn waiting(&self, id: ShardId, limit: Limit) -> Result<Vec<UnsentChange>, Error> {
        let entries = self.entries(&self.outbox(id), limit)?;
        entries.into_iter().map(|(_, entry, _)| Ok(entry.waiting()?)).collect()
    }

    /// The key range of a shard's outbox.
    fn outbox(&self, id: ShardId) -> KeyRange {
        let from = self.shards.get(&id).map_or(0, |shard| shard.waiting_from);
        let before = from.checked_sub(1).map(|position| keys::outbox::ROWS.key(OutboxSlot { shard: id, position }));
        let all = keys::outbox::ROWS.within(&id);
        before.map_or(all.clone(), |before| all.behind(before, Direction::Forward))
    }

    /// Rows of an outbox, with the sizes of their values.
    pub(super) fn entries(
        &self,
        range: &KeyRange,
        limit: Limit,
    ) -> Result<Vec<(OutboxSlot, OutboxEntry, usize)>, Error> {
        let rows = self.table.scan(range, limit)?;
        let decoded = rows.into_iter().map(|(key, value)| {
            Ok((keys::outbox::ROWS.decode_key(&key)?, keys::outbox::ROWS.decode(&value)?, value.len()))
        });
        decoded.collect()
    }

    /// Applies verdicts to the first changes in a shard's outbox.
    fn settle(
        &mut self,
        id: ShardId,
        verdicts: Vec<Verdict>,
        confirmed: Confirmed,
        published: Option<VersionId>,
    ) -> Result<PushOutcome, Error> {
        let entries = self.entries(&self.outbox(id), Limit::rows(verdicts.len()))?;
        let last = entries.last().map(|(slot, ..)| slot.position);
        let (mut accepted, mut refused) = (0, 0);
        let (mut to_rebuild, mut unwanted) = (BTreeSet::new(), BTreeSet::new());
        let mut forgotten = Vec::new();
        for ((slot, entry, bytes), verdict) in entries.into_iter().zip(verdicts) {
            let change = entry.change()?;
            let place = DocumentId { collection: change.collection, key: change.key };
            self.take_waiting(slot, bytes);
            if self.is_unwanted(&place) {
                unwanted.insert(place.clone());
            }
            match verdict {
                Verdict::Accepted | Verdict::Repeated => {
                    accepted += 1;
                    if self.head(&place)?.is_some_and(|head| head.epoch != change.epoch) {
                        // The document has come in a later epoch, which contains the change.
                        self.keep(place.collection, slot, &entry);
                        self.forget_pending(&place, slot);
                        to_rebuild.insert(place);
                    } else {
                        self.keep_until_published(&place, slot, &entry);
                    }
                }
                Verdict::Refused(refusal) => {
                    self.forget_pending(&place, slot);
                    let is_gone = refusal.kind == ProblemKind::DocumentNotFound.name();
                    if is_gone && entry.recreates {
                        forgotten.push((slot, entry));
                    } else if is_gone && entry.operation == Operation::Delete {
                        accepted += 1;
                    } else {
                        refused += 1;
                        self.strand(slot, entry, refusal);
                    }
                    to_rebuild.insert(place);
                }
            }
        }
        if let (Some(last), Some(shard)) = (last, self.shards.get_mut(&id)) {
            shard.waiting_from = last + 1;
        }
        self.confirm(id, confirmed);
        self.set_accepted_position(id, published);
        if !forgotten.is_empty() {
            refused += self.recreate(id, forgotten, published)?;
        }
        for place in to_rebuild {
            self.rebuild(&place)?;
        }
        for place in unwanted {
            self.delete_if_unwanted(&place)?;
        }
        Ok(PushOutcome::Judged { accepted, refused })
    }

    /// Applies the operations of refused changes to new documents, because the core has forgotten the deleted ones. The
    /// unsent changes of the shard are reapplied with them, so that all stay in their order. Returns how many changes
    /// were stranded.
    fn recreate(
        &mut self,
        id: ShardId,
        refused: Vec<(OutboxSlot, OutboxEntry)>,
        published: Option<VersionId>,
    ) -> Result<usize, Error> {
        for (slot, entry) in refused {
            let place = entry.place()?;
            // A newer document may have arrived since the core has answered. It stays.
            let is_old = |head: &Head| head.view.is_none() || published.is_none_or(|newest| head.version <= newest);
            if let Some(left) = self.head(&place)?.filter(is_old) {
                self.forget_published(&place, left.epoch);
            }
            // The core has judged the change under its old number.
            let change = self.with_unique_original(&entry)?;
            self.put_waiting(&place, slot, &OutboxEntry { change, ..entry });
        }
        match self.reapply_unsent(id)? {
            PushOutcome::Reapplied { stranded, .. } => Ok(stranded),
            _ => Ok(0),
        }
    }

    /// Reapplies the unsent changes of a shard, because the first one belongs to an epoch of its document that has ended.
    fn follow_epoch(&mut self, id: ShardId, published: Option<VersionId>) -> Result<PushOutcome, Error> {
        let Some((_, first, _)) = self.entries(&self.outbox(id), Limit::rows(1))?.pop() else {
            return Ok(PushOutcome::Nothing);
        };
        let place = first.place()?;
        if self.is_unwanted(&place) {
            let detail = "the document has begun a new history, which this edge does not subscribe to";
            let refusal = Refusal { kind: ProblemKind::Refused.name().to_owned(), detail: detail.to_owned() };
            for (slot, entry, bytes) in self.entries(&self.outbox(id), Limit { rows: usize::MAX, bytes: usize::MAX })? {
                if entry.place()? == place {
                    self.take_waiting(slot, bytes);
                    self.forget_pending(&place, slot);
                    self.strand(slot, entry, refusal.clone());
                }
            }
            self.rebuild(&place)?;
            self.delete_if_unwanted(&place)?;
        } else if let Some(collection) = self.known.by_id(place.collection)
            && !self.subscribed.held.covers(&collection.name, &place.key)
        {
            // The main feed must bring the document before the change can be reapplied.
            self.compare_whole();
        }
        self.take_incarnation(None);
        self.reapply_after(id, published)
    }

    /// Marks a change as accepted. It stays pending until the feed has brought it, so that it does not disappear from
    /// the view in the meantime.
    pub(super) fn keep_until_published(&mut self, place: &DocumentId, slot: OutboxSlot, entry: &OutboxEntry) {
        if entry.covered || self.known.by_id(place.collection).is_none() {
            self.keep(place.collection, slot, entry);
            return self.forget_pending(place, slot);
        }
        self.table.put(keys::accepted::ROWS.key(slot), keys::accepted::ROWS.encode(entry));
        let accepted = PendingChange { slot, phase: PendingPhase::Accepted };
        let pending = self.pending.get_mut(place).and_then(|list| list.iter_mut().find(|pending| pending.slot == slot));
        if let Some(pending) = pending {
            *pending = accepted;
        }
        if let Some(shard) = self.shards.get_mut(&slot.shard) {
            shard.accepted.insert(slot.position, place.clone());
        }
    }

    /// Notes that the feed has every accepted change of this shard up to the version `published`.
    pub(super) fn set_accepted_position(&mut self, id: ShardId, published: Option<VersionId>) {
        let standing = self.shards.get(&id).map(|shard| shard.standing.clone());
        if let Some(standing) = standing.filter(|standing| standing.accepted < published) {
            self.set_position(CursorRole::Main, id, FeedPosition { accepted: published, ..standing });
        }
    }

    /// Stores the marks that the core has confirmed for a shard.
    pub(super) fn store_core_marks(&mut self, id: ShardId) {
        if let Some(shard) = self.shards.get(&id) {
            self.table.put(keys::heard::ROWS.key(id), keys::heard::ROWS.encode(&shard.sender.heard()));
        }
    }

    fn confirm(&mut self, id: ShardId, confirmed: Confirmed) {
        self.store_core_marks(id);
        let incarnation = self.identity.incarnation;
        if let Some(shard) = self.shards.get_mut(&id)
            && confirmed.incarnation == incarnation
        {
            shard.next_sequence = shard.next_sequence.max(confirmed.mark.sequence + 1);
        }
    }
}

/// What an answer says about the core's knowledge of this replica.
fn known_of(answer: &Pushed) -> (Option<Incarnation>, SequenceRuns) {
    match answer {
        Pushed::Fork { incarnation, runs } => (Some(*incarnation), runs.clone()),
        Pushed::Elsewhere { incarnation, runs, .. } => (*incarnation, runs.clone()),
        Pushed::Judged { published, .. } | Pushed::EpochEnded { published } => {
            (None, SequenceRuns { published: *published, ..SequenceRuns::default() })
        }
        Pushed::OtherTimeline { .. } => (None, SequenceRuns::default()),
    }
}
