//! Push: sends the outbox of each shard, and removes changes from it when the core's verdicts arrive.

use std::collections::BTreeSet;

use skerry_channel::limits as channel_limits;
use skerry_channel::message::{Hello, Push, Pushed, SequenceRuns, Verdict, newest_protocol};
use skerry_channel::push::sender::{Acknowledged, Confirmed, Effect, Message, Sender};
use skerry_model::problem::ProblemKind;
use skerry_model::{Incarnation, ShardId, Timeline, VersionId};
use skerry_store::Limit;

use super::rebase::classify::{Evidence, Fate, classify};
use super::{Error, Replica, Shard};
use crate::keys;
use crate::keys::cursor::{CursorRole, FeedPosition};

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

    /// Shards that have single writes to send and no batch in flight. Transactions go with [`Replica::next_joint_push`].
    #[must_use]
    pub fn ready_shards(&self) -> Vec<ShardId> {
        let may_send = |shard: &Shard| !shard.sender.is_waiting() && shard.may_send();
        let has_plain = |id| self.outbox.first_waiting(id).is_some_and(|slot| self.outbox.is_plain(slot));
        let ready = self.shards.iter().filter(|(id, shard)| has_plain(**id) && may_send(shard));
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
        let outbox = self.outbox.plain_after(&self.table, id, 0, limit)?;
        Ok(self.batch(id, Message::Ready { outbox: &outbox, timeline: home.timeline }))
    }

    /// The batch behind those in flight. `None` if there is nothing to send, or if it must wait for their verdicts.
    pub(crate) fn push_ahead(&mut self, id: ShardId, bytes: usize) -> Result<Option<Push>, Error> {
        let sent = self.shards.get(&id).filter(|shard| shard.may_send()).and_then(|shard| shard.sender.ahead_after());
        let (Some(home), Some(sent)) = (self.identity.home, sent) else { return Ok(None) };
        let limit = Limit { rows: channel_limits::PUSH_CHANGES_MAX, bytes };
        let outbox = self.outbox.plain_after(&self.table, id, sent, limit)?;
        Ok(self.batch(id, Message::ReadyAhead { outbox: &outbox, timeline: home.timeline }))
    }

    pub(super) fn batch(&mut self, id: ShardId, ready: Message<'_>) -> Option<Push> {
        let Some(Effect::Send(push)) = self.step(id, ready) else { return None };
        self.unsent_from = self.tally.next_position;
        if self.identity.unsent_from.take().is_some() {
            self.put_identity();
        }
        Some(Push { secret: self.identity.secret, ..push })
    }

    /// Whether the core has lost changes of this edge, and the next push will show whether it still lacks them.
    pub(crate) fn doubts_core(&self) -> bool {
        self.shards.iter().any(|(id, shard)| shard.went_back && self.outbox.waiting_count(*id) > 0)
            && self.shards.values().all(|shard| shard.may_send())
    }

    /// Whether a batch of the shard is in flight.
    pub(crate) fn is_pushing(&self, id: ShardId) -> bool {
        self.shards.get(&id).is_some_and(|shard| shard.sender.is_waiting())
    }

    /// Handles the core's answer to the oldest batch in flight of a shard.
    ///
    /// # Errors
    /// [`Error`].
    pub fn pushed(&mut self, id: ShardId, answer: Pushed) -> Result<PushOutcome, Error> {
        let outcome = self.take_answer(id, answer)?;
        self.keep_transactions_whole()?;
        Ok(outcome)
    }

    pub(super) fn take_answer(&mut self, id: ShardId, answer: Pushed) -> Result<PushOutcome, Error> {
        let (known, runs) = known_of(&answer);
        let sent = self.shards.get(&id).and_then(|shard| shard.sender.sent());
        let outbox = match self.shards.get(&id).map_or(0, |shard| shard.sender.compared(&answer)) {
            0 => Vec::new(),
            rows => self.outbox.unsent(&self.table, id, Limit::rows(rows))?,
        };
        let effect = self.step(id, Message::Answered { answer, outbox: &outbox });
        if let Some((shard, effect)) = self.shards.get_mut(&id).zip(effect.as_ref()) {
            shard.went_back = matches!(effect, Effect::WentBack);
        }
        match effect {
            Some(Effect::Settle { verdicts, confirmed }) => self.take_verdicts(id, verdicts, confirmed, runs.published),
            Some(Effect::Fork) => self.fork(id, sent, known, &runs),
            Some(Effect::EpochEnded) => self.follow_epoch(id, runs.published),
            Some(Effect::OtherTimeline(timeline)) => Ok(PushOutcome::OtherTimeline(timeline)),
            Some(Effect::WentBack) => Ok(PushOutcome::WentBack),
            Some(Effect::Send(_)) | None => Ok(PushOutcome::Nothing),
        }
    }

    /// Notes that a shard's batches get no answer. They are sent again.
    pub fn push_lost(&mut self, id: ShardId) {
        let effect = self.step(id, Message::Lost);
        debug_assert!(effect.is_none(), "a lost batch asks for nothing");
    }

    /// Notes that the connection to the core is lost, and with it all answers that had not arrived.
    pub fn connection_lost(&mut self) {
        let ids: Vec<_> = self.shards.keys().copied().collect();
        ids.into_iter().for_each(|id| self.push_lost(id));
        if self.identity.unsent_from.replace(self.unsent_from).is_none() {
            self.put_identity();
        }
    }

    fn step(&mut self, id: ShardId, message: Message<'_>) -> Option<Effect> {
        let replica = self.identity.replica.clone();
        let shard = self.shards.get_mut(&id)?;
        let sender = std::mem::replace(&mut shard.sender, Sender::new(replica, id, Acknowledged::default()));
        let (sender, effect) = sender.step(message);
        shard.sender = sender;
        effect
    }

    /// Applies verdicts to the first changes in a shard's outbox.
    fn take_verdicts(
        &mut self,
        id: ShardId,
        verdicts: Vec<Verdict>,
        confirmed: Confirmed,
        published: Option<VersionId>,
    ) -> Result<PushOutcome, Error> {
        let entries = self.outbox.waiting(&self.table, id, Limit::rows(verdicts.len()))?;
        let (mut accepted, mut refused, mut forgotten) = (0, 0, BTreeSet::new());
        let (mut classified, mut purged, mut unwanted) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for ((slot, entry), verdict) in entries.into_iter().zip(verdicts) {
            let local = self.local(slot, &entry)?;
            let (fate, place) = (classify(&local, Evidence::Verdict(&verdict)), local.place());
            match &fate {
                // A retry of the transaction must not build on the purged tombstone again.
                Fate::Refused(refusal) if entry.recreates && refusal.kind == ProblemKind::DocumentNotFound.name() => {
                    refused += 1;
                    forgotten.insert(place.clone());
                }
                Fate::Refused(_) => refused += 1,
                Fate::NumberUsed => purged.extend([place.clone()]),
                _ => accepted += 1,
            }
            if self.is_unwanted(&place) {
                unwanted.insert(place);
            }
            let change = local.change;
            classified.push((slot, entry, change, fate));
        }
        let outdated = self.settle(classified)?;
        self.confirm(id, confirmed);
        self.set_accepted_position(id, published)?;
        self.forget_purged(&forgotten, published)?;
        if !purged.is_empty() {
            refused += self.follow_purge(id, &purged, published)?;
        }
        for place in outdated {
            self.rebuild(&place)?;
        }
        for place in unwanted {
            self.delete_if_unwanted(&place)?;
        }
        Ok(PushOutcome::Judged { accepted, refused })
    }

    /// Notes that the feed has every accepted change of this shard up to the version `published`. The feed may have passed that
    /// version already, and no further batch may come.
    pub(super) fn set_accepted_position(&mut self, id: ShardId, published: Option<VersionId>) -> Result<(), Error> {
        let standing = self.shards.get(&id).map(|shard| shard.standing.clone());
        if let Some(standing) = standing.filter(|standing| standing.accepted < published) {
            self.set_position(CursorRole::Main, id, FeedPosition { accepted: published, ..standing });
        }
        self.release_accepted(id, false)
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
