//! Copies of the replica for dry runs (`scheduler.rs`). A copy reads a snapshot of the database and is never committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_model::request::Address;
use skerry_model::{CatalogVersion, Incarnation, PluginDigest};

use super::indexes::Indexes;
use super::known::ClusterView;
use super::{Replica, RequestError};
use crate::keys::DocumentId;

/// The time and the sequence numbers that the next writes get.
#[derive(Clone)]
pub(crate) struct WriteStamp {
    pub(crate) time_ms: i64,
    /// For each shard.
    pub(crate) sequences: Vec<u64>,
}

/// If this changes, a write calls other plugins, or with other arguments.
#[derive(PartialEq, Eq)]
pub(crate) struct PluginSetup(CatalogVersion, BTreeSet<PluginDigest>, Incarnation);

impl Replica {
    /// A copy for any step, which probably works on these documents. `None` if the database has no snapshots.
    pub(crate) fn copy(&self, documents: &BTreeSet<DocumentId>) -> Option<Self> {
        Some(Self { outbox: self.outbox.clone(), live: self.live.copy_for(documents), ..self.copy_for(&[])? })
    }

    /// A cheaper copy, for steps on these documents.
    pub(crate) fn copy_for(&self, documents: &[Address]) -> Option<Self> {
        let places = documents.iter().filter_map(|at| self.place_of(at)).collect();
        Some(Self {
            table: self.table.snapshot()?,
            clock: Arc::clone(&self.clock),
            random: Arc::clone(&self.random),
            resolvers: Arc::clone(&self.resolvers),
            identity: self.identity.clone(),
            subscribed: self.subscribed.clone(),
            needs_whole_states: self.needs_whole_states.clone(),
            known: Arc::clone(&self.known),
            shared: Arc::clone(&self.shared),
            engines: self.engines.clone(),
            shards: self.shards.clone(),
            outbox: self.outbox.copy_for(&places),
            live: self.live.copy_for(&places),
            withheld: self.withheld.clone(),
            departed: Arc::clone(&self.departed),
            stranded_places: Arc::clone(&self.stranded_places),
            components: self.components.clone(),
            leaving: None,
            stubs: None,
            broken: BTreeSet::new(),
            indexes: Indexes::default(),
            stale: BTreeSet::new(),
            unsettled: BTreeSet::new(),
            vanished: BTreeMap::new(),
            changed: BTreeSet::new(),
            committed: BTreeSet::new(),
            ..*self
        })
    }

    /// Whether one of these documents, or one with pending changes, has a plugin. `None` stands for any document.
    pub(crate) fn may_call_plugins(&self, documents: Option<&BTreeSet<DocumentId>>) -> bool {
        let Some(documents) = documents else { return self.known.collections().any(|known| known.plugin.is_some()) };
        let mut all = documents.iter().map(|place| &place.collection).chain(self.outbox.collections());
        all.any(|id| self.known.by_id(*id).is_some_and(|collection| collection.plugin.is_some()))
    }

    pub(crate) fn plugin_setup(&self) -> PluginSetup {
        PluginSetup(self.known.catalog, self.components.clone(), self.identity.incarnation)
    }

    pub(crate) fn next_stamp(&self) -> WriteStamp {
        WriteStamp {
            time_ms: self.now_ms(),
            sequences: self.shards.values().map(|shard| shard.next_sequence).collect(),
        }
    }

    /// The documents with a plugin that have changed since the copy was made.
    pub(crate) fn changed_with_plugins(&self) -> Vec<Address> {
        self.changed.iter().filter_map(|place| with_plugin(&self.known, place)).collect()
    }

    /// Takes the views that need a plugin away from [`Replica::upkeep`]. The caller must recompute them.
    pub(crate) fn take_outdated_with_plugins(&mut self) -> Vec<Address> {
        let taken = self.stale.iter().filter_map(|place| with_plugin(&self.known, place)).collect();
        self.stale.retain(|place| with_plugin(&self.known, place).is_none());
        taken
    }

    pub(crate) fn recompute_view(&mut self, at: &Address) -> Result<(), RequestError> {
        let Some(place) = self.place_of(at) else { return Ok(()) };
        // Without pending changes, readers see the core's view by now.
        if self.outbox.last_of(&place).is_some() || self.stored(&place)?.provisional.is_some() {
            self.rebuild(&place)?;
        }
        Ok(())
    }

    pub(super) fn place_of(&self, at: &Address) -> Option<DocumentId> {
        Some(DocumentId { collection: self.known.collection(&at.collection).ok()?.id, key: at.key.clone() })
    }
}

fn with_plugin(known: &ClusterView, place: &DocumentId) -> Option<Address> {
    let collection = known.by_id(place.collection).filter(|collection| collection.plugin.is_some())?;
    Some(Address { collection: collection.name.clone(), key: place.key.clone() })
}
