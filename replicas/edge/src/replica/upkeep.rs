//! Background work after a change of the catalog: fetching plugins, computing views again, and deleting the rows of
//! deleted collections. It is done in small steps between other work.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_channel::message::Catalog;
use skerry_model::policy::Policy;
use skerry_model::{CollectionId, PluginDigest, PluginName};
use skerry_store::{Direction, KeyRange, Limit};

use super::known::ClusterView;
use super::{Error, PendingPhase, Replica};
use crate::keys::{self, DocumentId, Rows};
use crate::limits;

/// Where the deletion of a collection's rows continues. A scan from the beginning would have to skip all deleted rows again.
pub(super) enum RowsLeft {
    /// These provisional views, and then all heads.
    Provisional(KeyRange),
    Heads(KeyRange),
}

impl RowsLeft {
    pub(super) fn all(collection: CollectionId) -> Self {
        Self::Provisional(keys::provisional::ROWS.within(&collection))
    }
}

impl Replica {
    /// Reads the rows that upkeep needs in memory.
    pub(super) fn load_upkeep(&mut self) -> Result<(), Error> {
        let (mut components, mut stale) = (BTreeSet::new(), BTreeSet::new());
        self.table.for_each(keys::plugin::ROWS.all(), |key, _| {
            components.insert(keys::plugin::ROWS.decode_key(&key)?);
            Ok::<_, Error>(())
        })?;
        self.table.for_each(keys::provisional::ROWS.all(), |key, value| {
            if keys::provisional::ROWS.decode(&value)?.unsettled {
                stale.insert(keys::provisional::ROWS.decode_key(&key)?);
            }
            Ok::<_, Error>(())
        })?;
        (self.components, self.stale) = (components, stale);
        let mut vanished = self.collections_in(&keys::head::ROWS)?;
        vanished.extend(self.collections_in(&keys::provisional::ROWS)?);
        vanished.retain(|collection| self.known.by_id(*collection).is_none());
        self.vanished = vanished.into_iter().map(|id| (id, RowsLeft::all(id))).collect();
        Ok(())
    }

    /// The collections that have rows of one kind. The search skips from one collection to the next.
    fn collections_in<V: Serialize + DeserializeOwned>(
        &self,
        rows: &Rows<DocumentId, V>,
    ) -> Result<BTreeSet<CollectionId>, Error> {
        let all = rows.all();
        let end = all.bounds().1.map(Bytes::copy_from_slice);
        let (mut held, mut range) = (BTreeSet::new(), all);
        while let Some((key, _)) = self.table.scan(&range, Limit::rows(1))?.pop() {
            let collection = rows.decode_key(&key)?.collection;
            held.insert(collection);
            let Some(next) = collection.get().checked_add(1) else { break };
            range = KeyRange::new((Bound::Included(rows.prefix(&CollectionId::new(next))), end.clone()));
        }
        Ok(held)
    }

    /// Notes the work that a new catalog requires.
    pub(super) fn catalog_changed(&mut self, before: &ClusterView) -> Result<(), Error> {
        let known = self.known.clone();
        let gone = before.collections().map(|collection| collection.id).filter(|id| known.by_id(*id).is_none());
        self.vanished.extend(gone.map(|id| (id, RowsLeft::all(id))));
        let changed = |id: CollectionId| match (before.by_id(id), known.by_id(id)) {
            (Some(old), Some(new)) => {
                old.policy != new.policy || old.plugin != new.plugin || old.profile != new.profile
            }
            (None, _) | (_, None) => false,
        };
        self.stale.extend(self.outbox.documents().filter(|place| changed(place.collection)).cloned());
        // The core has deleted accepted changes with their collection, and will refuse the waiting ones.
        let orphans =
            self.outbox.all(PendingPhase::Accepted).filter(|(place, _)| known.by_id(place.collection).is_none());
        for (place, pending) in orphans.map(|(place, pending)| (place.clone(), pending)).collect::<Vec<_>>() {
            self.release_change(&place, pending)?;
        }
        let wanted: BTreeSet<_> = known.collections().filter_map(|collection| collection.plugin).collect();
        for digest in self.components.iter().filter(|digest| !wanted.contains(digest)) {
            self.table.delete(keys::plugin::ROWS.key(digest));
        }
        self.components.retain(|digest| wanted.contains(digest));
        Ok(())
    }

    /// Plugins that the catalog names and whose components are not stored yet, in the order of their names.
    #[must_use]
    pub fn missing_components(&self) -> Vec<(PluginName, PluginDigest)> {
        let named = self.known.collections().filter_map(|collection| match &collection.policy {
            Policy::Plugin { name, .. } => collection.plugin.map(|digest| (name.clone(), digest)),
            Policy::Strict | Policy::Lww | Policy::Json | Policy::Counter | Policy::Set => None,
        });
        let missing: BTreeSet<_> = named.filter(|(_, digest)| !self.components.contains(digest)).collect();
        missing.into_iter().collect()
    }

    /// The missing plugins with which a newer catalog replaces stored ones. They are fetched before that catalog is
    /// taken, so that the edge can write with the old versions until it has the new ones.
    #[must_use]
    pub fn missing_replacements(&self, next: &Catalog) -> Vec<(PluginName, PluginDigest)> {
        if next.version <= self.known.catalog {
            return Vec::new();
        }
        let replacements = next.collections.iter().filter_map(|collection| {
            let Policy::Plugin { name, .. } = &collection.policy else { return None };
            let (old, new) = (self.known.by_id(collection.id)?.plugin?, collection.plugin?);
            (self.components.contains(&old) && !self.components.contains(&new)).then(|| (name.clone(), new))
        });
        replacements.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Plugins whose components are stored.
    #[must_use]
    pub fn components(&self) -> Vec<PluginDigest> {
        self.components.iter().copied().collect()
    }

    /// Stores a component. Returns `false` and stores nothing if the digest does not match the component.
    pub fn take_component(&mut self, digest: PluginDigest, component: &Bytes) -> bool {
        if PluginDigest::of(component) != digest {
            return false;
        }
        self.table.put(keys::plugin::ROWS.key(digest), keys::plugin::encode(component));
        self.components.insert(digest);
        self.make_engines();
        self.retry_views();
        true
    }

    /// The component of a plugin; `None` if it is not stored.
    ///
    /// # Errors
    /// [`Error`].
    pub fn stored_component(&self, digest: &PluginDigest) -> Result<Option<Bytes>, Error> {
        let row = self.table.get(&keys::plugin::ROWS.key(digest))?;
        Ok(row.map(|row| keys::plugin::decode(&row)).transpose()?)
    }

    /// Marks the views that were computed without their plugin, so that upkeep computes them again.
    pub fn retry_views(&mut self) {
        self.stale.append(&mut self.unsettled);
    }

    /// Does a limited amount of upkeep. Returns `true` if there is more to do.
    ///
    /// # Errors
    /// [`Error`].
    pub fn upkeep(&mut self) -> Result<bool, Error> {
        for _ in 0..limits::UPKEEP_STEPS_MAX {
            let Some(place) = self.stale.pop_first() else { break };
            self.rebuild(&place)?;
        }
        if let Some((collection, left)) = self.vanished.pop_first()
            && let Some(left) = self.drop_rows(collection, left)?
        {
            self.vanished.insert(collection, left);
        }
        let (kept, leaving) = (self.delete_old_kept()?, self.delete_unwanted()?);
        Ok(!self.stale.is_empty() || !self.vanished.is_empty() || kept || leaving)
    }

    /// Deletes some rows of a deleted collection. Returns `None` if there were none left.
    pub(super) fn drop_rows(&mut self, collection: CollectionId, left: RowsLeft) -> Result<Option<RowsLeft>, Error> {
        let limit = Limit { rows: limits::UPKEEP_STEPS_MAX, bytes: limits::SCAN_STEP_BYTES };
        let (RowsLeft::Provisional(range) | RowsLeft::Heads(range)) = &left;
        let rows = self.table.scan(range, limit)?;
        let rest = rows.last().map(|(last, _)| range.clone().behind(last.clone(), Direction::Forward));
        match left {
            RowsLeft::Provisional(_) => {
                for (key, value) in rows {
                    let place = keys::provisional::ROWS.decode_key(&key)?;
                    let beneath = self.head(&place)?.is_some_and(|head| head.view.is_some());
                    self.recount(keys::provisional::ROWS.decode(&value)?.view.is_some(), beneath);
                    self.live.forget(&place);
                    self.stale.remove(&place);
                    self.unsettled.remove(&place);
                    self.table.delete(key);
                }
                Ok(Some(rest.map_or(RowsLeft::Heads(keys::head::ROWS.within(&collection)), RowsLeft::Provisional)))
            }
            RowsLeft::Heads(_) => {
                for (key, value) in rows {
                    let (place, head) = (keys::head::ROWS.decode_key(&key)?, keys::head::ROWS.decode(&value)?);
                    self.recount(head.view.is_some(), false);
                    self.live.forget(&place);
                    // Head and history are deleted together. Otherwise a later collection with the same id could build on an
                    // old history.
                    self.forget_published(&place, head.epoch);
                }
                Ok(rest.map(RowsLeft::Heads))
            }
        }
    }
}
