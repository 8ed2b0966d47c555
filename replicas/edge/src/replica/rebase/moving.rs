//! Moves this edge to a cluster that is linked with its own.
//!
//! The two clusters give a collection different ids, and may have different numbers of shards. So the edge first stores all
//! its rows under the new ones. Then it follows the new cluster like a restored core (`timeline.rs`): it compares all
//! documents, and reapplies the changes that the new cluster lacks. `host/services/src/sync/moves.rs` explains why the edge must wait
//! for this.
//!
//! The move is one commit. So it needs as much memory as the documents whose collections get another id.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_channel::change::{Change, Original};
use skerry_channel::message::{Catalog, Collection, owner};
use skerry_model::ids::shard_of;
use skerry_model::{CollectionId, CollectionName, Epoch, Incarnation, Nonce, Secret, ShardId};
use skerry_store::KeyRange;

use super::classify::ChangeId;
use crate::keys::cursor::CursorRole;
use crate::keys::identity::KnownCluster;
use crate::keys::outbox::{OutboxEntry, Withdrawal};
use crate::keys::stranded::Stranded;
use crate::keys::{self, DocumentId, KeyPart, OutboxSlot, Rows};
use crate::replica::kept::KeptSlot;
use crate::replica::known::ClusterView;
use crate::replica::outbox::EVERYTHING;
use crate::replica::{Error, PendingChange, PendingPhase, Replica};

/// Set in the ids of collections that the new cluster lacks. No cluster counts that far.
const LEFT_BEHIND: u32 = 1 << 31;

/// Where the documents of the old cluster belong in the new one.
struct IdTranslation {
    /// The new id and the name of each collection that both clusters have, by its old id.
    shared: BTreeMap<CollectionId, (CollectionId, CollectionName)>,
    shards: u16,
}

impl IdTranslation {
    fn new(old: &ClusterView, new: &Catalog, shards: u16) -> Self {
        let pair = |new: &Collection| {
            let old = old.collection(&new.name).ok()?;
            // The edge may not have synced since the clusters were linked.
            let is_same =
                new.birth.is_some() && !old.is_local && old.birth.is_none_or(|birth| Some(birth) == new.birth);
            is_same.then(|| (old.id, (new.id, new.name.clone())))
        };
        Self { shared: new.collections.iter().filter_map(pair).collect(), shards }
    }

    fn collection(&self, old: CollectionId) -> CollectionId {
        self.shared.get(&old).map_or(CollectionId::new(old.get() | LEFT_BEHIND), |(new, _)| *new)
    }

    fn document(&self, old: DocumentId) -> DocumentId {
        DocumentId { collection: self.collection(old.collection), ..old }
    }
}

impl Replica {
    /// Stores all rows as they are called in the cluster `found`, which has this catalog.
    pub(super) fn translate_ids(&mut self, found: KnownCluster, catalog: &Catalog) -> Result<(), Error> {
        let ids = IdTranslation::new(&self.known, catalog, found.shards);

        self.pin_tickets()?;
        self.translate_changes(&ids)?;
        self.translate_documents(&keys::document::ROWS.all(), &ids)?;
        self.translate_documents(&keys::unsettled::ROWS.all(), &ids)?;
        self.translate_documents(&keys::withheld::ROWS.all(), &ids)?;
        self.translate_documents(&keys::history::ROWS.all(), &ids)?;
        self.translate_documents(&keys::deltas::ROWS.all(), &ids)?;
        for role in [CursorRole::Main, CursorRole::Joining] {
            self.take_rows(&role.rows())?;
        }
        self.delete_core_marks()?;

        let translated = |old: &Arc<Collection>| Collection { id: ids.collection(old.id), ..(**old).clone() };
        let old =
            Catalog { version: self.known.catalog, collections: self.known.collections().map(translated).collect() };
        self.known = Arc::new((*self.known).clone().with_catalog(&old));
        let deleted = std::mem::take(&mut self.identity.deleted).into_iter();
        self.identity.deleted = deleted.map(|(id, name)| (ids.collection(id), name)).collect();
        self.identity.move_to(found);
        self.changed = std::mem::take(&mut self.changed).into_iter().map(|place| ids.document(place)).collect();
        self.unsettled.clear();
        self.needs_whole_states.clear();
        self.live.clear();
        self.make_engines();
        self.load()
    }

    /// Notes that a linked cluster has heard of this edge's wish to move there.
    pub(crate) fn note_move(&mut self) {
        let own = Some(self.identity.incarnation.number);
        if std::mem::replace(&mut self.identity.asked_to_move, own) != own {
            self.put_identity();
        }
    }

    /// Takes the news that edges with this name have `moved`. If one is a copy of this folder, it may have delivered the unsent changes
    /// of its incarnations, under names that this cluster would not recognize. So they are stranded instead of being reapplied.
    pub(crate) fn follow_moved_copies(&mut self, moved: &[(Option<Nonce>, u32)]) -> Result<(), Error> {
        let own = self.identity.secret.as_ref().map(owner);
        let of_copy = moved.iter().find(|(owner, up_to)| *owner == own && Some(*up_to) > self.identity.asked_to_move);
        let Some((_, up_to)) = of_copy else { return Ok(()) };
        for slot in self.outbox.all_slots(PendingPhase::Waiting).collect::<Vec<_>>() {
            let entry = self.outbox.entry(&self.table, slot)?;
            if entry.incarnation.number <= *up_to && entry.withdrawn.is_none() {
                self.put_waiting(
                    &entry.place()?,
                    slot,
                    &OutboxEntry { withdrawn: Some(Withdrawal::Forgotten), ..entry },
                );
            }
        }
        Ok(())
    }

    /// The kept changes with their rows. With `only_ended`, those to documents that have begun a new epoch since.
    fn kept_changes(&self, only_ended: bool) -> Result<Vec<(KeptSlot, OutboxEntry)>, Error> {
        let mut found = Vec::new();
        for kept in self.kept_slots(usize::MAX)? {
            let entry = self.kept_entry(kept)?;
            let epoch = entry.change()?.epoch;
            if !only_ended || self.head(&entry.place()?)?.is_some_and(|head| head.epoch != epoch) {
                found.push((kept, entry));
            }
        }
        Ok(found)
    }

    /// See [`Lookup::ended`](skerry_channel::message::Lookup::ended). An edge that moves names the epochs of all acknowledged
    /// changes, because one may have ended since its last sync.
    pub(crate) fn ended_epochs(&self, is_move: bool) -> Result<BTreeMap<ChangeId, Epoch>, Error> {
        let kept = self.kept_changes(!is_move)?.into_iter().map(|(kept, entry)| (kept.slot, entry));
        let accepted = if is_move { self.entries_in(PendingPhase::Accepted)? } else { Vec::new() };
        epochs_of(kept.chain(accepted))
    }

    /// The epochs of the waiting changes whose verdicts may have been lost.
    pub(crate) fn unanswered_epochs(&self) -> Result<BTreeMap<ChangeId, Epoch>, Error> {
        let waiting = self.entries_in(PendingPhase::Waiting)?.into_iter();
        epochs_of(waiting.filter(|(slot, _)| self.identity.may_have_sent(slot.position)))
    }

    fn entries_in(&self, phase: PendingPhase) -> Result<Vec<(OutboxSlot, OutboxEntry)>, Error> {
        self.outbox.all_slots(phase).map(|slot| Ok((slot, self.outbox.entry(&self.table, slot)?))).collect()
    }

    /// The documents of an older core contain the changes of their ended epochs, but can no longer tell.
    pub(super) fn forget_ended_epochs(&mut self) -> Result<(), Error> {
        for (kept, entry) in self.kept_changes(true)? {
            self.forget_kept(kept)?;
            self.leave_transaction(&entry)?;
        }
        Ok(())
    }

    fn translate_changes(&mut self, ids: &IdTranslation) -> Result<(), Error> {
        for phase in PendingPhase::ALL {
            for slot in self.outbox.all_slots(phase).collect::<Vec<_>>() {
                let entry = self.outbox.entry(&self.table, slot)?;
                self.outbox.remove(&mut self.table, &entry.place()?, slot);
                let (slot, entry) = self.translated(slot, entry, ids)?;
                self.outbox.put(&mut self.table, &entry.place()?, PendingChange { slot, phase }, &entry);
            }
        }
        for kept in self.kept_slots(usize::MAX)? {
            let (slot, entry) = self.translated(kept.slot, self.kept_entry(kept)?, ids)?;
            self.forget_kept(kept)?;
            self.put_kept(KeptSlot { slot, ..kept }, &entry)?;
        }
        for (slot, stranded) in self.take_rows(&keys::stranded::ROWS)? {
            let (slot, entry) = self.translated(slot, stranded.entry, ids)?;
            self.table
                .put(keys::stranded::ROWS.key(slot), keys::stranded::ROWS.encode(&Stranded { entry, ..stranded }));
        }
        self.load_stranded()
    }

    fn translated(
        &self,
        slot: OutboxSlot,
        entry: OutboxEntry,
        ids: &IdTranslation,
    ) -> Result<(OutboxSlot, OutboxEntry), Error> {
        let change = entry.change()?;
        let name = ids.shared.get(&change.collection).map(|(_, name)| name);
        let shard = name.map_or(ShardId::new(0), |name| shard_of(name, &change.key, ids.shards));
        let Original { replica, incarnation, sequence } = self.local(slot, &entry)?.original();
        // Each old shard has counted from 1. Its changes must not look like repeats of those of another shard.
        let nonce = nonce_in(incarnation.nonce, slot.shard);
        let original = Some(Original { replica, incarnation: Incarnation { nonce, ..incarnation }, sequence });
        let change =
            entry.with_change(&Change { collection: ids.collection(change.collection), original, ..change })?;
        Ok((OutboxSlot { shard, ..slot }, change))
    }

    /// Translates the rows of one kind, whose keys begin with the id of a collection.
    fn translate_documents(&mut self, all: &KeyRange, ids: &IdTranslation) -> Result<(), Error> {
        let mut moved: Vec<(Bytes, Bytes, Bytes)> = Vec::new();
        self.table.for_each(all.clone(), |old, row| {
            let new = keys::in_other_collection(&old, |id| ids.collection(id))?;
            moved.extend((new != old).then_some((old, new, row)));
            Ok::<_, Error>(())
        })?;
        // The new key of one row can be the old key of another.
        moved.iter().for_each(|(old, ..)| self.table.delete(old.clone()));
        moved.into_iter().for_each(|(_, new, row)| self.table.put(new, row));
        Ok(())
    }

    /// Deletes all rows of one kind, and returns them.
    fn take_rows<K: KeyPart, V: Serialize + DeserializeOwned>(
        &mut self,
        rows: &Rows<K, V>,
    ) -> Result<Vec<(K, V)>, Error> {
        let mut taken = Vec::new();
        for (key, row) in self.table.scan(&rows.all(), EVERYTHING)? {
            taken.push((rows.decode_key(&key)?, rows.decode(&row)?));
            self.table.delete(key);
        }
        Ok(taken)
    }
}

fn epochs_of(changes: impl Iterator<Item = (OutboxSlot, OutboxEntry)>) -> Result<BTreeMap<ChangeId, Epoch>, Error> {
    changes.map(|(slot, entry)| Ok(((slot.position, entry.incarnation), entry.change()?.epoch))).collect()
}

/// A nonce that stands for an incarnation in one shard.
fn nonce_in(nonce: Nonce, shard: ShardId) -> Nonce {
    Secret::new(nonce)
        .prove("skerry edge, an incarnation in a shard of an earlier cluster", &[&shard.get().to_be_bytes()])
}
