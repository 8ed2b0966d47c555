//! Sends transactions. A joint push carries them to all their shards at once, with the single writes between them
//! ([`skerry_channel::push::joint`]).

use std::collections::BTreeSet;

use skerry_channel::limits::PUSH_CHANGES_MAX;
use skerry_channel::message::Pushed;
use skerry_channel::push::joint::{JointBuilder, JointPush};
use skerry_channel::push::sender::Message;
use skerry_model::ShardId;

use super::stranded::refusal;
use super::transaction::check_frames;
use super::{Error, PendingPhase, PushOutcome, Replica, RequestError};
use crate::keys::OutboxSlot;
use crate::keys::transaction::Positions;

impl Replica {
    /// The oldest transaction that is the next to be sent in all its shards.
    pub(crate) fn ready_transaction(&self) -> Result<Option<Positions>, Error> {
        let heads = self.shards.keys().filter(|id| self.may_send(**id)).filter_map(|id| self.outbox.first_waiting(*id));
        let heads: Vec<_> = heads.filter(|slot| !self.outbox.is_plain(*slot)).collect();
        let transactions = heads.iter().map(|head| self.positions_of(*head)).collect::<Result<BTreeSet<_>, _>>()?;
        Ok(transactions.into_iter().find(|transaction| {
            let is_next = |shard| heads.iter().any(|head| head.shard == shard && transaction.contains(*head));
            self.outbox.waiting_at(*transaction).iter().all(|member| is_next(member.shard))
        }))
    }

    /// Whether the [ready](Self::ready_transaction) write or transaction cannot be sent as it is.
    pub(crate) fn is_next_outdated(&self) -> Result<bool, Error> {
        let members = self.ready_transaction()?.map(|ready| self.outbox.waiting_at(ready)).unwrap_or_default();
        Ok(members.into_iter().any(|member| self.outbox.is_outdated(member)))
    }

    /// The next transactions, of about `bytes`. Send them only after [`Replica::commit`] has returned. `None` if each
    /// transaction must wait for earlier changes or for a batch in flight.
    ///
    /// # Errors
    /// [`RequestError`]; `Refused` if the core is too old for transactions. They stay in the outbox.
    pub fn next_joint_push(&mut self, bytes: usize) -> Result<Option<JointPush>, RequestError> {
        let (Some(home), Some(ready)) = (self.identity.home, self.ready_transaction()?) else { return Ok(None) };
        self.check_core_takes_transactions()?;
        let mut open: BTreeSet<_> =
            self.shards.keys().copied().filter(|id| self.may_send(*id) && !self.is_pushing(*id)).collect();
        let slots = open.iter().flat_map(|id| self.outbox.slots(*id, PendingPhase::Waiting).take(PUSH_CHANGES_MAX));
        let mut slots: Vec<_> = slots.collect();
        slots.sort_by_key(|slot| slot.position);
        let (mut builder, mut passed) = (JointBuilder::new(bytes), 0);
        for slot in slots {
            if slot.position <= passed {
                continue;
            }
            let positions = self.positions_of(slot)?;
            let members = self.outbox.waiting_at(positions);
            passed = positions.last;
            let must_wait = |member: &OutboxSlot| !open.contains(&member.shard) || self.outbox.is_outdated(*member);
            if positions < ready || members.iter().any(must_wait) {
                open.retain(|id| members.iter().all(|member| member.shard != *id));
                continue;
            }
            let unsent = |member: &OutboxSlot| Ok((member.shard, self.outbox.entry(&self.table, *member)?.waiting()?));
            let changes = members.iter().map(unsent).collect::<Result<Vec<_>, Error>>()?;
            // A rebase can make the changes larger.
            if positions == ready
                && let Err(problem) = check_frames(changes.iter().map(|(_, unsent)| unsent.change.len()).sum())
            {
                self.strand_waiting(positions, &refusal(problem.kind.name(), &problem.detail))?;
                self.keep_transactions_whole()?;
                return Ok(None);
            }
            let is_incomplete = !self.outbox.is_plain(slot) && self.size_of(positions)? != Some(members.len());
            if !builder.add(changes, is_incomplete) {
                break;
            }
        }
        Ok(builder.finish(|shard, outbox| self.batch(shard, Message::ReadyJoint { outbox, timeline: home.timeline })))
    }

    /// Handles the core's answers to the parts of a joint push. A part without an answer is sent again.
    ///
    /// # Errors
    /// [`Error`].
    pub fn joint_pushed(&mut self, answers: Vec<(ShardId, Option<Pushed>)>) -> Result<Vec<PushOutcome>, Error> {
        let mut outcomes = Vec::new();
        for (shard, answer) in answers {
            match answer {
                Some(answer) => outcomes.push(self.take_answer(shard, answer)?),
                None => self.push_lost(shard),
            }
        }
        self.keep_transactions_whole()?;
        Ok(outcomes)
    }
}
