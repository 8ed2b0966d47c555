//! Follows a core that was restored from older data and is on a new timeline.
//!
//! The edge compares its changes with the position that the restored core has reached in each chain. It then copies the
//! core's content, and reapplies its unsent changes on top. Changes that the lost core had acknowledged and the
//! restored one lacks are stranded or sent again, as the core's operator chose.
//!
//! A core with linked clusters gets changes back from them, which its watermarks do not show. So the edge first asks it which
//! of the doubtful changes its documents contain.
//!
//! Invariant: every change that this edge has stored is in the core's copy, in the outbox, or stranded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_channel::change::Change;
use skerry_channel::message::{Catalog, ChainProgress, Collection, Refusal, Restored, Verdict, Welcome};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::push::sender::Confirmed;
use skerry_model::engine::Version;
use skerry_model::request::Address;
use skerry_model::{CollectionId, Incarnation, ShardId, Writer};
use skerry_store::{Limit, Row};

use super::known::ClusterView;
use super::stranded::{COLLECTION_GONE, RESTORED};
use super::upkeep::RowsLeft;
use super::{Error, PendingChange, PendingPhase, Replica};
use crate::keys::cursor::{CopyMode, CursorRole, FeedPosition};
use crate::keys::identity::KnownCluster;
use crate::keys::outbox::{OutboxEntry, Withdrawal};
use crate::keys::{self, DocumentId, OutboxSlot};
use crate::limits;

pub(super) const EVERYTHING: Limit = Limit { rows: usize::MAX, bytes: usize::MAX };

/// Identifies a change of this edge by its position and its incarnation.
pub type ChangeId = (u64, Incarnation);

/// What the restored core has said about this edge's changes.
struct CoreProgress<'a> {
    /// How far it has come with the chain of each shard.
    chains: BTreeMap<ShardId, &'a ChainProgress>,
    /// Changes that came back through linked clusters.
    contained: &'a BTreeSet<ChangeId>,
}

impl<'a> CoreProgress<'a> {
    fn new(restored: &'a Restored, contained: &'a BTreeSet<ChangeId>) -> Self {
        let taken = (0..).map(ShardId::new).zip(&restored.confirmed);
        Self { chains: taken.filter_map(|(id, taken)| Some((id, taken.as_ref()?))).collect(), contained }
    }

    fn contains(&self, slot: OutboxSlot, entry: &OutboxEntry) -> bool {
        self.contained.contains(&(slot.position, entry.incarnation))
    }
}

/// What a restored core has of a change.
enum RestoredChange {
    /// Its content contains the change.
    InCore,
    /// It has refused the change, but this edge did not get the answer.
    Refused(Refusal),
    /// It does not have the change.
    Past,
    /// Unknown: the change was sent under an earlier name of this folder, and the core only reports on the present one.
    OfAnotherName,
}

impl Replica {
    /// The changes that a restored core may have or not, whatever its watermarks say. Each comes with its document, and
    /// with a version that the document includes exactly if it contains the change.
    ///
    /// # Errors
    /// [`Error`].
    pub fn doubtful_changes(&self, welcome: &Welcome) -> Result<Vec<(ChangeId, Address, Version)>, Error> {
        let (Some(restored), Some(home)) = (&welcome.restored, self.identity.home) else { return Ok(Vec::new()) };
        let nothing = BTreeSet::new();
        let reached = CoreProgress::new(restored, &nothing);
        let mut entries = self.entries(&keys::outbox::ROWS.all(), EVERYTHING)?;
        for (_, slot, entry) in self.acknowledged()? {
            let fate =
                if home.cluster == welcome.cluster { self.fate(slot, &entry, &reached)? } else { RestoredChange::Past };
            if matches!(fate, RestoredChange::Past | RestoredChange::OfAnotherName) {
                entries.push((slot, entry, 0));
            }
        }
        let mut doubtful = Vec::new();
        for (slot, entry, _) in entries {
            let Change { collection, key, sequence, delta, .. } = entry.change()?;
            let (Some(known), Some(engine)) = (self.known.by_id(collection), self.engines.get(&collection)) else {
                continue;
            };
            let cluster = self.identity.former_cluster(&entry.incarnation).unwrap_or(home.cluster);
            let writer = Writer::edge(self.identity.writer(&entry.incarnation), cluster);
            if let Some(version) = engine.version_with(&delta, &writer, (entry.incarnation.number, sequence)) {
                let at = Address { collection: known.name.clone(), key };
                doubtful.push(((slot.position, entry.incarnation), at, version));
            }
        }
        Ok(doubtful)
    }

    /// Follows a restored core to its timeline, or moves to a linked cluster. No changes of a shard are sent until its content has been copied.
    pub(super) fn follow(
        &mut self,
        found: KnownCluster,
        (restored, contained): (&Restored, &BTreeSet<ChangeId>),
        catalog: Catalog,
    ) -> Result<(), Error> {
        let reached = CoreProgress::new(restored, contained);
        let replay = restored.linked.map_or(restored.replay, |linked| linked.replay);
        if let Some(left) = self.identity.home.filter(|left| left.cluster != found.cluster) {
            tracing::warn!(from = %left.cluster, to = %found.cluster, "this edge moves to a linked cluster");
            self.renumber(found, &catalog)?;
        } else if let Some(left) = self.identity.home.replace(found) {
            self.identity.left.push(left.timeline);
            let over = self.identity.left.len().saturating_sub(limits::LEFT_TIMELINES_MAX);
            self.identity.left.drain(..over);
            tracing::warn!(
                from = %left.timeline, to = %found.timeline, replay,
                "the core has been restored: following it to its new timeline"
            );
        }
        let before = self.known.clone();
        // Answers that are still on their way come from the lost core.
        self.connection_lost();
        let known = reached.chains.values().map(|taken| taken.confirmed.incarnation).max_by_key(|known| known.number);
        self.take_incarnation(known);
        self.known = Arc::new((*before).clone().with_home(found));
        let mut touched = BTreeSet::new();
        self.settle_unsent(&reached, &mut touched)?;
        self.settle_acknowledged(&reached, replay, &mut touched)?;
        for id in self.shards.keys().copied().collect::<Vec<_>>() {
            if let Some(shard) = self.shards.get_mut(&id) {
                let last = reached.chains.get(&id).map(|taken| taken.confirmed);
                shard.sender = shard.sender.clone().to_restored(last);
            }
            self.store_core_marks(id);
        }
        self.live.clear();
        self.subscribe_whole();
        let subscription = self.subscribed.held.digest();
        for id in self.shards.keys().copied().collect::<Vec<_>>() {
            let cursor = Cursor { timeline: found.timeline, shard: id, subscription, position: Position::Start };
            let begins = FeedPosition::new(cursor, CopyMode::Compared);
            self.set_position(CursorRole::Main, id, FeedPosition { returning: true, ..begins });
        }
        let mut lost = lost_collections(&before, &catalog);
        lost.extend(self.reused_ids(&catalog));
        self.strand_of_lost_collections(&lost)?;
        self.replace_catalog(&catalog)?;
        // The restored core may have collections that were deleted later.
        let known = self.known.clone();
        self.vanished.retain(|id, _| known.by_id(*id).is_none());
        // Their rows are deleted at once, because their ids may now belong to other collections.
        for id in lost {
            let mut left = RowsLeft::all(id);
            while let Some(rest) = self.drop_rows(id, left)? {
                left = rest;
            }
        }
        for list in self.pending.values_mut() {
            list.sort_by_key(|pending| pending.slot.position);
        }
        touched.iter().try_for_each(|place| self.rebuild(place))
    }

    /// What the restored core has of a change, found by its incarnation and number alone.
    fn fate(&self, slot: OutboxSlot, entry: &OutboxEntry, reached: &CoreProgress<'_>) -> Result<RestoredChange, Error> {
        if reached.contains(slot, entry) {
            return Ok(RestoredChange::InCore);
        }
        // The watermarks of this cluster say nothing about the changes that another one has taken.
        if self.identity.former_cluster(&entry.incarnation).is_some() {
            return Ok(RestoredChange::Past);
        }
        if *self.identity.writer(&entry.incarnation) != self.identity.replica {
            return Ok(RestoredChange::OfAnotherName);
        }
        let sequence = entry.change()?.sequence;
        let Some(taken) = reached.chains.get(&slot.shard) else { return Ok(RestoredChange::Past) };
        let Confirmed { incarnation, mark } = taken.confirmed;
        // Once the core has taken a change of a later incarnation, it takes none of an earlier one.
        let is_within = entry.incarnation.number < incarnation.number
            || (entry.incarnation == incarnation && sequence <= mark.sequence);
        Ok(match taken.verdict(&entry.incarnation, sequence) {
            _ if !is_within => RestoredChange::Past,
            Some(Verdict::Refused(refusal)) => RestoredChange::Refused(refusal.clone()),
            Some(Verdict::Accepted | Verdict::Repeated) | None => RestoredChange::InCore,
        })
    }

    /// Removes changes from the outbox that the restored core has judged, although the answers were lost. Their chain
    /// shows how far that is, since a copy of this folder may have used the same numbers.
    fn settle_unsent(&mut self, reached: &CoreProgress<'_>, touched: &mut BTreeSet<DocumentId>) -> Result<(), Error> {
        for id in self.shards.keys().copied().collect::<Vec<_>>() {
            let entries = self.entries(&keys::outbox::ROWS.within(&id), EVERYTHING)?;
            // Changes that returned to the outbox after an earlier restore are no longer on a chain. Only their numbers
            // count.
            let (replayed, written): (Vec<_>, Vec<_>) = entries.into_iter().partition(|(_, entry, _)| entry.replayed);
            let waiting: Result<Vec<_>, _> = written.iter().map(|(_, entry, _)| entry.waiting()).collect();
            let waiting = waiting?;
            let on_chain = match (self.shards.get(&id), reached.chains.get(&id)) {
                (Some(shard), Some(taken)) => shard.sender.reached(&waiting, &taken.confirmed),
                (None, _) | (_, None) => 0,
            };
            let written = written.into_iter().enumerate().map(|(at, entry)| (at < on_chain, entry));
            for (may_be_within, (slot, entry, bytes)) in replayed.into_iter().map(|entry| (true, entry)).chain(written)
            {
                let may_be_there = may_be_within || reached.contains(slot, &entry);
                let fate = if may_be_there { self.fate(slot, &entry, reached)? } else { RestoredChange::Past };
                let place = entry.place()?;
                touched.insert(place.clone());
                if let RestoredChange::Past | RestoredChange::OfAnotherName = fate {
                    // The restored core may lack a change that the lost core had.
                    let withdrawn = entry.withdrawn.filter(|reason| *reason != Withdrawal::Renumbered);
                    self.table.put(
                        keys::outbox::ROWS.key(slot),
                        keys::outbox::ROWS.encode(&OutboxEntry { covered: false, withdrawn, ..entry }),
                    );
                    continue;
                }
                self.take_waiting(slot, bytes);
                match fate {
                    RestoredChange::Refused(refusal) => {
                        self.forget_pending(&place, slot);
                        self.strand(slot, entry, refusal);
                    }
                    // Readers see the change until the copy brings it, because later changes may build on it.
                    RestoredChange::InCore | RestoredChange::Past | RestoredChange::OfAnotherName => {
                        self.keep_until_published(&place, slot, &entry)
                    }
                }
            }
        }
        Ok(())
    }

    /// The changes that the lost core has acknowledged, in their order. Those that it has also published come with their rows.
    fn acknowledged(&self) -> Result<Vec<(Option<Row>, OutboxSlot, OutboxEntry)>, Error> {
        let mut acknowledged = Vec::new();
        self.table.for_each(keys::accepted::ROWS.all(), |key, value| {
            acknowledged.push((None, keys::accepted::ROWS.decode_key(&key)?, keys::accepted::ROWS.decode(&value)?));
            Ok::<_, Error>(())
        })?;
        self.table.for_each(keys::kept::ROWS.all(), |key, row| {
            let (_, slot) = keys::kept::ROWS.decode_key(&key)?;
            let entry = keys::kept::ROWS.decode(&row)?;
            acknowledged.push((Some((key, row)), slot, entry));
            Ok::<_, Error>(())
        })?;
        acknowledged.sort_by_key(|(_, slot, _)| slot.position);
        Ok(acknowledged)
    }

    /// Returns acknowledged changes that the restored core lacks to the outbox, or strands them.
    fn settle_acknowledged(
        &mut self,
        reached: &CoreProgress<'_>,
        replay: bool,
        touched: &mut BTreeSet<DocumentId>,
    ) -> Result<(), Error> {
        for (kept, slot, entry) in self.acknowledged()? {
            let place = entry.place()?;
            let fate = self.fate(slot, &entry, reached)?;
            match kept {
                _ if matches!(fate, RestoredChange::InCore) => continue,
                Some((key, row)) => self.forget_kept(key, &row),
                None => {
                    self.table.delete(keys::accepted::ROWS.key(slot));
                    self.forget_pending(&place, slot);
                    touched.insert(place.clone());
                }
            }
            let strand = |detail: &str| Refusal { kind: RESTORED.to_owned(), detail: detail.to_owned() };
            match fate {
                RestoredChange::InCore => {}
                RestoredChange::Refused(refusal) => self.strand(slot, entry, refusal),
                RestoredChange::Past if replay => {
                    self.put_waiting(&place, slot, &OutboxEntry { covered: false, replayed: true, ..entry });
                    touched.insert(place);
                }
                RestoredChange::Past => {
                    let detail = "the core had accepted this change, but was then restored from data that lacks it";
                    self.strand(slot, entry, strand(detail));
                }
                RestoredChange::OfAnotherName => {
                    let detail = "the core had accepted this change under an earlier name of this folder, but was then \
                                  restored from older data: check whether it still has the change";
                    self.strand(slot, entry, strand(detail));
                }
            }
        }
        Ok(())
    }

    /// Ids of deleted collections with pending changes, which a restored core may have given to other collections.
    fn reused_ids(&self, catalog: &Catalog) -> BTreeSet<CollectionId> {
        let is_restored = |id: &CollectionId| {
            catalog
                .collections
                .iter()
                .any(|found| found.id == *id && self.identity.deleted.get(id) == Some(&found.name))
        };
        let ids = self.pending.keys().map(|place| place.collection);
        ids.filter(|id| self.known.by_id(*id).is_none() && !is_restored(id)).collect()
    }

    /// Strands all unsent changes of these collections.
    fn strand_of_lost_collections(&mut self, lost: &BTreeSet<CollectionId>) -> Result<(), Error> {
        let of_lost = self.pending.iter().filter(|(place, _)| lost.contains(&place.collection));
        let of_lost: Vec<(DocumentId, Vec<PendingChange>)> =
            of_lost.map(|(place, list)| (place.clone(), list.clone())).collect();
        for (place, list) in of_lost {
            for pending in list.into_iter().filter(|pending| pending.phase == PendingPhase::Waiting) {
                let entry = self.entry(pending)?;
                let bytes = keys::outbox::ROWS.encode(&entry).len();
                self.take_waiting(pending.slot, bytes);
                self.forget_pending(&place, pending.slot);
                let detail = "the core was restored or is another one, and does not have the collection".to_owned();
                self.strand(pending.slot, entry, Refusal { kind: COLLECTION_GONE.to_owned(), detail });
            }
        }
        Ok(())
    }
}

/// Collections that a restored core lacks, or whose id, name or engine differs there.
fn lost_collections(before: &ClusterView, catalog: &Catalog) -> BTreeSet<CollectionId> {
    let kind = |collection: &Collection| collection.policy.engine(collection.world);
    let is_same =
        |one: &Collection, other: &Collection| one.id == other.id && one.name == other.name && kind(one) == kind(other);
    let lost = before.collections().filter(|known| !catalog.collections.iter().any(|found| is_same(known, found)));
    lost.map(|collection| collection.id).collect()
}
