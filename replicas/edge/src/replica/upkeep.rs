//! Background work after a change of the catalog: fetching plugins, computing views again, building indexes, and deleting
//! the rows of deleted collections. It is done in small steps between other work.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use skerry_channel::message::Catalog;
use skerry_model::policy::Policy;
use skerry_model::{CollectionId, PluginDigest, PluginName};
use skerry_store::{Direction, KeyRange, Limit};

use super::known::ClusterView;
use super::{Error, Replica};
use crate::keys::{self, document};
use crate::limits;

/// Where the deletion of a collection's rows continues. A scan from the beginning would have to skip all deleted rows again.
pub(super) struct RowsLeft(KeyRange);

impl RowsLeft {
    pub(super) fn all(collection: CollectionId) -> Self {
        Self(document::ROWS.within(&collection))
    }
}

impl Replica {
    /// Reads the rows that upkeep needs in memory.
    pub(super) fn load_upkeep(&mut self) -> Result<(), Error> {
        let (mut components, mut stale) = (BTreeSet::new(), BTreeSet::new());
        self.table.for_each(keys::plugin::ROWS.all(), |key, value| {
            let digest = keys::plugin::ROWS.decode_key(&key)?;
            components.extend(self.resolvers.accepts(digest, &keys::plugin::decode(&value)?).then_some(digest));
            Ok::<_, Error>(())
        })?;
        self.table.for_each(keys::unsettled::ROWS.all(), |key, _| {
            stale.insert(keys::unsettled::ROWS.decode_key(&key)?);
            Ok::<_, Error>(())
        })?;
        (self.components, self.stale) = (components, stale);
        let mut vanished = self.stored_collections()?;
        vanished.retain(|collection| self.known.by_id(*collection).is_none());
        self.vanished = vanished.into_iter().map(|id| (id, RowsLeft::all(id))).collect();
        Ok(())
    }

    /// The collections that have documents. The search skips from one collection to the next.
    fn stored_collections(&self) -> Result<BTreeSet<CollectionId>, Error> {
        let rows = document::ROWS;
        let all = rows.all();
        let end = all.bounds().1.map(Bytes::copy_from_slice);
        let (mut held, mut range) = (BTreeSet::new(), all);
        while let Some((key, _)) = self.table.scan(&range, Limit::rows(1))?.pop() {
            let collection = document::decode_key(&key)?.collection;
            held.insert(collection);
            let Some(next) = collection.get().checked_add(1) else { break };
            range = KeyRange::new((Bound::Included(rows.prefix(&CollectionId::new(next))), end.clone()));
        }
        Ok(held)
    }

    /// Notes the work that a new catalog requires.
    pub(super) fn catalog_changed(&mut self, before: &ClusterView) -> Result<(), Error> {
        let known = self.known.clone();
        self.indexes.follow_catalog(&mut self.table, &known);
        let gone = before.collections().map(|collection| collection.id).filter(|id| known.by_id(*id).is_none());
        self.vanished.extend(gone.map(|id| (id, RowsLeft::all(id))));
        let changed = |id: CollectionId| match (before.by_id(id), known.by_id(id)) {
            (Some(old), Some(new)) => {
                old.policy != new.policy || old.plugin != new.plugin || old.profile != new.profile
            }
            (_, None) => true,
            (None, Some(_)) => false,
        };
        if before.collections().any(|collection| changed(collection.id)) {
            for place in self.outbox.documents(&self.table, |place| changed(place.collection))? {
                if known.by_id(place.collection).is_some() {
                    self.stale.insert(place);
                } else {
                    // The core has deleted accepted changes with their collection, and will refuse the waiting ones.
                    self.keep_accepted(&place)?;
                }
            }
        }
        self.delete_unused_components();
        Ok(())
    }

    pub(super) fn delete_unused_components(&mut self) {
        let wanted: BTreeSet<_> = self.known.plugins().map(|(_, digest)| digest).collect();
        for digest in self.components.iter().filter(|digest| !wanted.contains(digest)) {
            self.table.delete(keys::plugin::ROWS.key(digest));
        }
        self.components.retain(|digest| wanted.contains(digest));
    }

    /// Plugins that the catalog names and whose components are not stored yet, in the order of their names.
    #[must_use]
    pub fn missing_components(&self) -> Vec<(PluginName, PluginDigest)> {
        let missing = self.known.plugins().filter(|(_, digest)| !self.components.contains(digest));
        let missing: BTreeSet<_> = missing.map(|(name, digest)| (name.clone(), digest)).collect();
        missing.into_iter().collect()
    }

    /// Says what the subscription cannot do for lack of a plugin. `None` if it has all its plugins.
    pub(crate) fn describe_missing_plugin(&self) -> Option<String> {
        let is_missing = |digest: PluginDigest| !self.components.contains(&digest) && self.known.runs(digest);
        if let Some(rule) = self.known.rules().iter().find(|rule| is_missing(rule.digest)) {
            let collection = &rule.collection;
            return Some(format!("the write rule of {collection} is not downloaded, so only the core checks writes"));
        }
        let (name, _) = self.known.plugins().find(|(_, digest)| is_missing(*digest))?;
        Some(format!("the plugin {name} is not downloaded, so this edge cannot run it"))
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
        if !self.resolvers.accepts(digest, component) {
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
        if self.scrub_if_due()? {
            return Ok(true);
        }
        for _ in 0..limits::UPKEEP_STEPS_MAX {
            let Some(place) = self.stale.pop_first() else { break };
            self.rebuild(&place)?;
        }
        if let Some((collection, left)) = self.vanished.pop_first()
            && let Some(left) = self.drop_rows(left)?
        {
            self.vanished.insert(collection, left);
        }
        let (kept, leaving) = (self.delete_old_kept()?, self.delete_unwanted()?);
        let responses = self.delete_old_responses()?;
        let tombstones = self.forget_old_tombstones()? | self.make_stubs()?;
        let indexes = self.indexes.upkeep(&mut self.table)?;
        Ok(!self.stale.is_empty() || !self.vanished.is_empty() || kept || leaving || responses || tombstones || indexes)
    }

    /// Deletes some rows of a deleted collection. Returns `None` if there were none left.
    pub(super) fn drop_rows(&mut self, RowsLeft(range): RowsLeft) -> Result<Option<RowsLeft>, Error> {
        let limit = Limit { rows: limits::UPKEEP_STEPS_MAX, bytes: limits::SCAN_STEP_BYTES };
        let mut rows = self.table.scan(&range, limit)?;
        for (key, _) in &rows {
            self.forget_document(&document::decode_key(key)?)?;
        }
        Ok(rows.pop().map(|(last, _)| RowsLeft(range.behind(last, Direction::Forward))))
    }
}
