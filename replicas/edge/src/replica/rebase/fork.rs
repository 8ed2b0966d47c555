//! Forks: the core has changes under this edge's name that this folder does not have. This happens if the folder was
//! restored from an older copy or cloned, or if the device was set up anew under its old name.
//!
//! 1. The core says which changes of this replica it has. The edge removes them from its outbox, and strands those that
//!    the core refused.
//! 2. The edge takes the next incarnation, waits until its feed has reached all that the core has published, and
//!    reapplies the other changes.
//! 3. A second fork within an hour means that two copies of the folder are in use. Then this one takes a new name, so
//!    that they no longer disturb each other.
//!
//! Each shard has its own chain. Unsent changes of other shards are sent under the incarnation that they were written
//! under. If the core does not take them, that shard forks too.

use std::sync::Arc;

use skerry_channel::message::SequenceRuns;
use skerry_channel::push::sender::{Acknowledged, Sender};
use skerry_model::engine::MergeDocument;
use skerry_model::{Incarnation, Nonce, Origin, ShardId};

use super::Classified;
use super::classify::{Evidence, Fate, classify};
use crate::keys::DocumentId;
use crate::replica::outbox::EVERYTHING;
use crate::replica::{Error, PushOutcome, Replica};
use crate::{keys, limits};

const NAME_IN_USE: &str = "another edge uses the name of this edge";

impl Replica {
    /// Handles a fork in a shard. `sent` is the incarnation of the batch that the core did not take, and `known` is the
    /// latest incarnation of this replica that the core has seen.
    pub(in crate::replica) fn fork(
        &mut self,
        id: ShardId,
        sent: Option<Incarnation>,
        known: Option<Incarnation>,
        runs: &SequenceRuns,
    ) -> Result<PushOutcome, Error> {
        let outdated = self.settle(self.classify_after_fork(id, runs)?)?;
        outdated.iter().try_for_each(|place| self.rebuild(place))?;
        self.store_core_marks(id);
        self.set_accepted_position(id, runs.published)?;
        // After a folder was copied, each shard may fork once for changes of the old incarnation. Only a fork under the
        // present incarnation can mean that two copies are in use.
        if sent == Some(self.identity.incarnation) && self.record_fork() && self.is_only_unsent_shard(id) {
            self.take_name(known, NAME_IN_USE)?;
        } else {
            self.take_incarnation(known);
            tracing::warn!(
                replica = %self.identity.replica, shard = id.get(), incarnation = self.identity.incarnation.number,
                "another copy of this edge's folder has written to the core: continuing under a new incarnation"
            );
        }
        self.reapply_after(id, runs.published)
    }

    fn classify_after_fork(&self, id: ShardId, runs: &SequenceRuns) -> Result<Vec<Classified>, Error> {
        let (unsent, present) = (self.outbox.unsent(&self.table, id, EVERYTHING)?, &self.identity.incarnation);
        let found = self.shards.get(&id).map(|shard| shard.sender.find(&unsent, runs, present)).unwrap_or_default();
        let mut classified = Vec::new();
        for ((slot, mut entry), found) in self.outbox.waiting(&self.table, id, EVERYTHING)?.into_iter().zip(found) {
            let local = self.local(slot, &entry)?;
            let fate = classify(&local, Evidence::Fork(runs, found));
            let change = local.change;
            // The feed may have brought another copy's change with this number.
            if local.is_by_number && fate != Fate::InCore {
                entry.covered = false;
            }
            classified.push((slot, entry, change, fate));
        }
        Ok(classified)
    }

    /// Notes the time of a fork. Returns `true` if the last one was less than an hour ago.
    fn record_fork(&mut self) -> bool {
        let now = self.clock.now_ms();
        let last = self.identity.forked_ms.replace(now);
        self.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&self.identity));
        last.is_some_and(|last| now.abs_diff(last) < limits::FORKS_WITHIN_MS)
    }

    /// Whether no other shard has unsent changes. The core may have taken some of those under the present name already,
    /// and would take them a second time under a new one.
    fn is_only_unsent_shard(&self, id: ShardId) -> bool {
        self.shards.keys().all(|other| *other == id || self.outbox.waiting_count(*other) == 0)
    }

    /// Continues under a new name. The caller must then reapply all unsent changes.
    pub(super) fn take_name(&mut self, known: Option<Incarnation>, reason: &str) -> Result<(), Error> {
        let before = self.identity.replica.clone();
        self.take_incarnation(known);
        self.identity = self.identity.clone().into_copy(self.identity.incarnation);
        self.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&self.identity));
        let replica = self.identity.replica.clone();
        tracing::warn!(%before, now = %replica, "{reason}: continuing under a new name");
        self.known = Arc::new((*self.known).clone().with_replica(replica.clone()));
        self.delete_core_marks()?;
        for (id, shard) in &mut self.shards {
            shard.sender = Sender::new(replica.clone(), *id, Acknowledged::default());
        }
        Ok(())
    }

    /// Continues under a new name and reapplies all unsent changes, because the name `taken` belongs to another edge.
    /// Either this device was set up anew, or somebody else has used its name. Does nothing if the replica has another
    /// name by now.
    ///
    /// # Errors
    /// [`Error`].
    pub fn leave_name(&mut self, taken: &Origin) -> Result<(), Error> {
        if self.identity.replica != *taken {
            return Ok(());
        }
        self.take_name(None, NAME_IN_USE)?;
        self.reapply_all_unsent()
    }

    /// Takes a later incarnation if a document contains operations of this replica that this folder has not made. The
    /// numbers of operations must only rise.
    pub(in crate::replica) fn skip_used_numbers(
        &mut self,
        shard: ShardId,
        place: &DocumentId,
        document: &dyn MergeDocument,
    ) {
        let Incarnation { number, nonce } = self.identity.incarnation;
        let last = document.last_operation(&self.author(place.collection).origin);
        if let Some((last, _)) = last.filter(|last| *last >= (number, self.next_sequence(shard))) {
            self.take_incarnation(Some(Incarnation { number: last, nonce }));
        }
    }

    /// Takes the incarnation after all those that this edge or the core has seen.
    pub(super) fn take_incarnation(&mut self, known: Option<Incarnation>) {
        let own = self.identity.incarnation;
        let last = known.map_or(own.number, |known| known.number.max(own.number));
        let number = last.saturating_add(1);
        self.identity.incarnation = Incarnation { number, nonce: Nonce::from_bytes(self.random.id()) };
        self.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&self.identity));
        self.shards.values_mut().for_each(|shard| shard.next_sequence = 1);
    }
}
