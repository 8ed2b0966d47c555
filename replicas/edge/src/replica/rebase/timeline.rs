//! Follows a core that was restored from older data and is on a new timeline.
//!
//! The edge compares its changes with the position that the restored core has reached in each chain. It then copies the
//! core's content, and reapplies its unsent changes on top. Changes that the lost core had acknowledged and the
//! restored one lacks are stranded or sent again, as the core's operator chose.
//!
//! The welcome shows only the last incarnation under the present name. Where that leaves a doubt, the edge sends a probe,
//! whose response lists earlier incarnations too.
//!
//! A core with linked clusters gets changes back from them, which its watermarks do not show. So the edge first asks it which
//! of the doubtful changes its documents contain.
//!
//! Invariant: every change that this edge has stored is in the core's copy, in the outbox, or stranded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_channel::message::{Catalog, Collection, Push, Restored, Welcome};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::reissue;
use skerry_model::engine::Version;
use skerry_model::engine::reissue::ChangeName;
use skerry_model::request::Address;
use skerry_model::{CollectionId, ShardId};

use super::classify::{BeforeRestore, ChangeId, Evidence, Fate, Findings, LocalChange, RestoredCore, classify};
use crate::keys::cursor::{CopyMode, CursorRole, FeedPosition};
use crate::keys::identity::KnownCluster;
use crate::keys::outbox::{OutboxEntry, Withdrawal};
use crate::keys::stranded::Stranded;
use crate::keys::{DocumentId, OutboxSlot};
use crate::limits;
use crate::replica::kept::KeptSlot;
use crate::replica::known::ClusterView;
use crate::replica::outbox::EVERYTHING;
use crate::replica::stranded::{COLLECTION_GONE, RESTORED, refusal};
use crate::replica::upkeep::RowsLeft;
use crate::replica::{Error, PendingPhase, Replica};

const LOST: &str = "the core had accepted this change, but was then restored from data that lacks it";

/// A change that a restored core may have or not.
struct StoredChange {
    slot: OutboxSlot,
    entry: OutboxEntry,
    row: StoredAs,
}

enum StoredAs {
    Waiting(BeforeRestore),
    Accepted,
    Kept(KeptSlot),
    Stranded,
}

impl StoredAs {
    fn before_restore(&self) -> BeforeRestore {
        match self {
            Self::Waiting(before) => *before,
            Self::Accepted | Self::Kept(_) => BeforeRestore::Judged,
            Self::Stranded => BeforeRestore::Stranded,
        }
    }
}

impl Replica {
    /// The changes that a restored core may have or not, whatever its watermarks say. Each comes with its document, and
    /// with a version that the document includes exactly if it contains the change.
    ///
    /// # Errors
    /// [`Error`].
    pub fn doubtful_changes(&self, welcome: &Welcome) -> Result<Vec<(ChangeId, Address, Version)>, Error> {
        self.doubtful(welcome, |local| self.version_with(local))
    }

    /// Like [`Self::doubtful_changes`], but only for documents with a reissue, and each reissue is replaced by its originals. Of an ended
    /// epoch, the core knows only a writer's last change. If that change is an original, the core also has the writer's earlier changes.
    ///
    /// # Errors
    /// [`Error`].
    #[doc(hidden)]
    pub fn doubtful_originals(&self, welcome: &Welcome) -> Result<Vec<(ChangeId, Address, Version)>, Error> {
        let originals = |local: &LocalChange<'_>| {
            Vec::from_iter(
                reissue::originals(&local.entry.change).into_iter().flat_map(ChangeName::versions_to_look_up),
            )
        };
        let reissued = BTreeSet::from_iter(self.doubtful(welcome, originals)?.into_iter().map(|(_, at, _)| at));
        if reissued.is_empty() {
            return Ok(Vec::new());
        }
        let mut chains = self.doubtful(welcome, |local| match originals(local) {
            named if named.is_empty() => Vec::from_iter(self.version_with(local)),
            named => named,
        })?;
        chains.retain(|(_, at, _)| reissued.contains(at));
        Ok(chains)
    }

    pub(super) fn version_with(&self, LocalChange { entry, change, .. }: &LocalChange<'_>) -> Option<Version> {
        let (writer, number) =
            (self.identity.author_of(&entry.incarnation), (entry.incarnation.number, change.sequence));
        self.engines.get(&change.collection)?.version_with(&change.delta, &writer, number)
    }

    fn doubtful<V: IntoIterator<Item = Version>>(
        &self,
        welcome: &Welcome,
        versions: impl Fn(&LocalChange<'_>) -> V,
    ) -> Result<Vec<(ChangeId, Address, Version)>, Error> {
        let (Some(restored), Some(home)) = (&welcome.restored, self.identity.home) else { return Ok(Vec::new()) };
        let nothing = Findings::default();
        let (core, changes) = self.compare_with(restored, &nothing)?;
        let mut doubtful = Vec::new();
        for StoredChange { slot, entry, row } in changes {
            let local = self.local(slot, &entry)?;
            let is_doubtful = match row {
                StoredAs::Waiting(_) => true,
                StoredAs::Accepted | StoredAs::Kept(_) => {
                    let fate = classify(&local, Evidence::Restore(&core, BeforeRestore::Judged));
                    home.cluster != welcome.cluster || matches!(fate, Fate::Missing | Fate::Unknown)
                }
                // A document that knows changes by their numbers would take any later change for this one.
                StoredAs::Stranded => false,
            };
            let Some(known) = self.known.by_id(local.change.collection).filter(|_| is_doubtful) else { continue };
            let at = Address { collection: known.name.clone(), key: local.change.key.clone() };
            let id = (slot.position, entry.incarnation);
            doubtful.extend(versions(&local).into_iter().map(|version| (id, at.clone(), version)));
        }
        Ok(doubtful)
    }

    /// The probes to send to a restored core, because its welcome does not show whether it has some changes.
    pub(crate) fn probes(&self, welcome: &Welcome) -> Result<Vec<Push>, Error> {
        let is_home = self.identity.home.is_some_and(|home| home.cluster == welcome.cluster);
        let Some(restored) = welcome.restored.as_ref().filter(|_| is_home) else { return Ok(Vec::new()) };
        let nothing = Findings::default();
        let (core, changes) = self.compare_with(restored, &nothing)?;
        let mut chains = BTreeSet::new();
        for StoredChange { slot, entry, row } in changes {
            let names = core.names_in_doubt(&self.local(slot, &entry)?, row.before_restore());
            chains.extend(names.into_iter().map(|name| (name, slot.shard)));
        }
        let probe = |(name, shard)| Push { secret: self.identity.secret, ..Push::probe(name, welcome.timeline, shard) };
        Ok(chains.into_iter().map(probe).collect())
    }

    /// Follows a restored core to its timeline, or moves to a linked cluster. No changes of a shard are sent until its
    /// content has been copied.
    pub(in crate::replica) fn follow(
        &mut self,
        found: KnownCluster,
        restored: &Restored,
        findings: &Findings,
        catalog: Catalog,
    ) -> Result<(), Error> {
        self.forget_all_departed();
        for place in self.outbox.documents(&self.table, |_| true)? {
            self.save_whole_bases(&place)?;
        }
        if let Some(left) = self.identity.home.filter(|left| left.cluster != found.cluster) {
            tracing::warn!(from = %left.cluster, to = %found.cluster, "this edge moves to a linked cluster");
            if !restored.linked.is_some_and(|linked| linked.has_lineages) {
                self.forget_ended_epochs()?;
            }
            self.translate_ids(found, &catalog)?;
        } else if let Some(left) = self.identity.home.replace(found) {
            self.identity.left.push(left.timeline);
            let over = self.identity.left.len().saturating_sub(limits::LEFT_TIMELINES_MAX);
            self.identity.left.drain(..over);
            tracing::warn!(
                from = %left.timeline, to = %found.timeline, replay = replays(restored),
                "the core has been restored: following it to its new timeline"
            );
        }
        let (core, changes) = self.compare_with(restored, findings)?;
        let before = self.known.clone();
        // Answers that are still on their way come from the lost core.
        self.connection_lost();
        let known = core.chains.values().map(|taken| taken.confirmed.incarnation).max_by_key(|known| known.number);
        self.take_incarnation(known);
        self.known = Arc::new((*before).clone().with_home(found));
        let takes_name = self.needs_new_name(&core, &changes)?;
        let touched = self.settle_restored(&core, changes, takes_name)?;
        for id in self.shards.keys().copied().collect::<Vec<_>>() {
            if let Some(shard) = self.shards.get_mut(&id) {
                let last = core.chains.get(&id).map(|taken| taken.confirmed);
                (shard.sender, shard.went_back) = (shard.sender.clone().to_restored(last), false);
            }
            self.store_core_marks(id);
        }
        self.live.clear();
        self.subscribe_whole();
        let subscription = self.subscribed.digest();
        for id in self.shards.keys().copied().collect::<Vec<_>>() {
            let cursor = Cursor { timeline: found.timeline, shard: id, subscription, position: Position::Start };
            let begins = FeedPosition::new(cursor, CopyMode::Compared);
            self.set_position(CursorRole::Main, id, FeedPosition { returning: true, ..begins });
        }
        let mut lost = lost_collections(&before, &catalog);
        lost.extend(self.reused_ids(&catalog)?);
        let detail = "the core was restored or is another one, and does not have the collection";
        self.strand_unsent(|place| lost.contains(&place.collection), &refusal(COLLECTION_GONE, detail))?;
        self.keep_transactions_whole()?;
        self.replace_catalog(&catalog)?;
        // The restored core may have collections that were deleted later.
        let known = self.known.clone();
        self.vanished.retain(|id, _| known.by_id(*id).is_none());
        // Their rows are deleted at once, because their ids may now belong to other collections.
        for id in lost {
            let mut left = RowsLeft::all(id);
            while let Some(rest) = self.drop_rows(left)? {
                left = rest;
            }
        }
        touched.iter().try_for_each(|place| self.rebuild(place))?;
        if takes_name {
            self.take_name(None, "a linked cluster that is away may have operations that the restore has lost")?;
        }
        Ok(())
    }

    /// A state keeps only the latest incarnation of a writer. If a link brought lost operations back, they would count in some
    /// documents and not in others, and nobody could tell in which.
    fn needs_new_name(&self, core: &RestoredCore<'_>, changes: &[StoredChange]) -> Result<bool, Error> {
        // Replayed operations replace the lost ones, and may need the rights of the present name.
        let has_merge_policy = self.engines.values().any(|it| it.delta_is_everything() && it.plugin().is_some());
        if !core.cancels_originals || (core.replay && has_merge_policy) {
            return Ok(false);
        }
        for change in changes.iter().filter(|change| change.row.before_restore() == BeforeRestore::Judged) {
            let local = self.local(change.slot, &change.entry)?;
            let fate = classify(&local, Evidence::Restore(core, BeforeRestore::Judged));
            if local.has_present_writer() && matches!(fate, Fate::Missing | Fate::Unknown) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The evidence of a restored core, and the changes to classify with it, in the order of writing.
    fn compare_with<'a>(
        &self,
        restored: &'a Restored,
        findings: &'a Findings,
    ) -> Result<(RestoredCore<'a>, Vec<StoredChange>), Error> {
        let chains = (0..).map(ShardId::new).zip(&restored.confirmed);
        let chains: BTreeMap<_, _> = chains.filter_map(|(id, chain)| Some((id, chain.as_ref()?))).collect();
        let mut changes = Vec::new();
        for (id, shard) in &self.shards {
            // Changes that returned to the outbox after an earlier restore are no longer on a chain. For the others only
            // the chain counts, since a copy of this folder may have used the same numbers.
            let waiting = self.outbox.waiting(&self.table, *id, EVERYTHING)?;
            let (replayed, written): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|(_, entry)| entry.replayed);
            let unsent = written.iter().map(|(_, entry)| entry.waiting()).collect::<Result<Vec<_>, _>>()?;
            let judged =
                replayed.len() + chains.get(id).map_or(0, |chain| shard.sender.reached(&unsent, &chain.confirmed));
            for (at, (slot, entry)) in replayed.into_iter().chain(written).enumerate() {
                let before = if entry.replayed {
                    BeforeRestore::Judged
                } else if at < judged {
                    BeforeRestore::Unanswered
                } else {
                    BeforeRestore::Unsent
                };
                changes.push(StoredChange { slot, entry, row: StoredAs::Waiting(before) });
            }
            for (slot, Stranded { entry, .. }) in self.stranded_by_restore(*id)? {
                changes.push(StoredChange { slot, entry, row: StoredAs::Stranded });
            }
        }
        for slot in self.outbox.all_slots(PendingPhase::Accepted) {
            changes.push(StoredChange { slot, entry: self.outbox.entry(&self.table, slot)?, row: StoredAs::Accepted });
        }
        for kept in self.kept_slots(usize::MAX)? {
            changes.push(StoredChange { slot: kept.slot, entry: self.kept_entry(kept)?, row: StoredAs::Kept(kept) });
        }
        changes.sort_by_key(|change| change.slot.position);
        let mut own: BTreeSet<_> = changes.iter().map(|change| change.entry.incarnation).collect();
        own.extend(self.shards.values().filter_map(|shard| Some(shard.sender.heard().confirmed?.incarnation)));
        let own_chains = chains.iter().filter(|(_, chain)| own.contains(&chain.confirmed.incarnation));
        let own_chains = own_chains.map(|(id, _)| *id).collect();
        let cancels_originals = restored.linked.is_some_and(|linked| linked.cancels_originals);
        Ok((RestoredCore { chains, own_chains, findings, replay: replays(restored), cancels_originals }, changes))
    }

    /// Stores what a restored core has of each change. Returns the documents whose views must be computed again.
    fn settle_restored(
        &mut self,
        core: &RestoredCore<'_>,
        changes: Vec<StoredChange>,
        takes_name: bool,
    ) -> Result<BTreeSet<DocumentId>, Error> {
        let (mut waiting, mut stranded, mut touched) = (Vec::new(), Vec::new(), BTreeSet::new());
        for StoredChange { slot, mut entry, row } in changes {
            let local = self.local(slot, &entry)?;
            let (place, fate) = (local.place(), classify(&local, Evidence::Restore(core, row.before_restore())));
            let is_recognizable = !local.is_by_number
                || self.identity.former_cluster(&entry.incarnation).is_some()
                || (takes_name && local.has_present_writer());
            let is_reissued = core.cancels_originals && fate != Fate::InCore && is_recognizable;
            let change = local.change;
            if is_reissued && entry.withdrawn != Some(Withdrawal::Forgotten) {
                entry.withdrawn = Some(Withdrawal::Reissued);
            }
            let fate = match (row, fate) {
                (StoredAs::Stranded, _) if self.identity.former_cluster(&entry.incarnation).is_some() => continue,
                (StoredAs::Stranded, fate) => {
                    stranded.push((slot, (fate != Fate::Unknown).then_some(fate == Fate::InCore)));
                    continue;
                }
                (StoredAs::Waiting(_), Fate::Missing | Fate::Unknown) => {
                    // These notes were about the lost core.
                    entry.covered = false;
                    entry.withdrawn.take_if(|reason| *reason == Withdrawal::Renumbered);
                    Fate::Missing
                }
                (StoredAs::Waiting(_), fate) => fate,
                (StoredAs::Accepted | StoredAs::Kept(_), Fate::InCore) => continue,
                // The acknowledgement no longer holds, so the change waits again.
                (acknowledged, fate) => {
                    if let StoredAs::Kept(kept) = acknowledged {
                        self.forget_kept(kept)?;
                    }
                    (entry.covered, entry.replayed) = (false, true);
                    self.put_waiting(&place, slot, &entry);
                    match fate {
                        Fate::Missing if !core.replay => {
                            stranded.push((slot, Some(false)));
                            Fate::Refused(refusal(RESTORED, LOST))
                        }
                        Fate::Unknown => Fate::Refused(refusal(RESTORED, &self.doubt_about(&entry))),
                        fate => fate,
                    }
                }
            };
            waiting.push((slot, entry, change, fate));
            touched.insert(place);
        }
        let transactions: BTreeSet<_> = waiting.iter().filter_map(|(_, entry, ..)| entry.ties.transaction).collect();
        self.settle(waiting)?;
        transactions.into_iter().try_for_each(|transaction| self.reduce_to_missing(transaction))?;
        stranded.into_iter().try_for_each(|(slot, in_core)| self.set_in_core(slot, in_core))?;
        Ok(touched)
    }

    fn doubt_about(&self, entry: &OutboxEntry) -> String {
        let has_same_name = *self.identity.writer(&entry.incarnation) == self.identity.replica;
        let name = if has_same_name { "" } else { " under an earlier name of this folder" };
        format!(
            "the core had accepted this change{name}, but was then restored from older data: check whether it still \
             has the change"
        )
    }

    /// Ids of deleted collections with pending changes, which a restored core may have given to other collections.
    fn reused_ids(&self, catalog: &Catalog) -> Result<BTreeSet<CollectionId>, Error> {
        let is_restored = |id: &CollectionId| {
            catalog
                .collections
                .iter()
                .any(|found| found.id == *id && self.identity.deleted.get(id) == Some(&found.name))
        };
        let orphans = self.outbox.documents(&self.table, |place| self.known.by_id(place.collection).is_none())?;
        Ok(orphans.into_iter().map(|place| place.collection).filter(|id| !is_restored(id)).collect())
    }
}

fn replays(restored: &Restored) -> bool {
    restored.linked.map_or(restored.replay, |linked| linked.replay)
}

/// Collections that a restored core lacks, or whose id, name or engine differs there.
fn lost_collections(before: &ClusterView, catalog: &Catalog) -> BTreeSet<CollectionId> {
    let kind = |collection: &Collection| collection.policy.engine(collection.world);
    let is_same =
        |one: &Collection, other: &Collection| one.id == other.id && one.name == other.name && kind(one) == kind(other);
    let lost = before.collections().filter(|known| !catalog.collections.iter().any(|found| is_same(known, found)));
    lost.map(|collection| collection.id).collect()
}
