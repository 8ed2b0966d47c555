//! Secondary indexes over the views that readers see, provisional or not. The core's catalog defines them, and each edge
//! builds its own entries.
//!
//! Invariant: after each commit, an index has exactly the entries of the rows under its collection's id, up to the key that
//! its backfill has reached. So it stays right when a restore or a move gives that id to another collection.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::{CollectionId, DocumentKey};
use skerry_query::Index;
use skerry_store::{Direction, KeyRange, Limit};

use super::Error;
use super::known::ClusterView;
use super::shown::Shown;
use crate::keys::DocumentId;
use crate::keys::document::{self, Presence};
use crate::keys::index::{IndexPhase, ROWS, StoredIndex};
use crate::limits;
use crate::table::Table;

const STEP: Limit = Limit { rows: limits::INDEX_STEP_ROWS, bytes: limits::INDEX_STEP_BYTES };

/// The indexes of the collections that have any.
#[derive(Default)]
pub(super) struct Indexes(BTreeMap<CollectionId, Vec<LocalIndex>>);

struct LocalIndex {
    stored: StoredIndex,
    compiled: Index,
}

impl Indexes {
    pub(super) fn load(table: &Table) -> Result<Self, Error> {
        let mut all = BTreeMap::new();
        table.for_each(ROWS.all(), |key, row| {
            let local = |stored: StoredIndex| Ok(LocalIndex { compiled: stored.compile()?, stored });
            all.insert(
                ROWS.decode_key(&key)?,
                ROWS.decode(&row)?.into_iter().map(local).collect::<Result<_, Error>>()?,
            );
            Ok::<_, Error>(())
        })?;
        Ok(Self(all))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_any(&self, collection: CollectionId) -> bool {
        self.0.contains_key(&collection)
    }

    /// Begins to build the indexes that are new in the catalog, and to drop those that it lacks. An index with outdated
    /// words is replaced.
    pub(super) fn follow_catalog(&mut self, table: &mut Table, known: &ClusterView) {
        let all: BTreeSet<_> = known.collections().map(|known| known.id).chain(self.0.keys().copied()).collect();
        for collection in all {
            let mut missing = known.by_id(collection).map(|known| known.indexes.clone()).unwrap_or_default();
            let mut indexes = self.0.remove(&collection).unwrap_or_default();
            if missing.is_empty() && indexes.is_empty() {
                continue;
            }
            for LocalIndex { stored, compiled } in indexes.iter_mut().filter(|index| !index.stored.is_dropped()) {
                match missing.iter().position(|wanted| *wanted == stored.definition && !compiled.has_outdated_words()) {
                    Some(at) => drop(missing.remove(at)),
                    None => stored.phase = IndexPhase::Dropping { last: None },
                }
            }
            for definition in missing {
                let number = indexes.last().map_or(0, |last| last.stored.number + 1);
                indexes.extend(LocalIndex::new(number, definition));
            }
            self.store(table, collection, indexes);
        }
    }

    /// Stages the difference between the entries of two views of a document.
    pub(super) fn update(&self, table: &mut Table, place: &DocumentId, views: [Option<&View>; 2]) {
        let indexes = self.0.get(&place.collection).filter(|_| views[0] != views[1]);
        for index in indexes.into_iter().flatten().filter(|index| index.covers(&place.key)) {
            index.update(table, place, views);
        }
    }

    /// Does one step of a backfill or a drop. Returns `false` if there was nothing to do.
    pub(super) fn upkeep(&mut self, table: &mut Table) -> Result<bool, Error> {
        let is_busy = |index: &LocalIndex| index.stored.phase != IndexPhase::Ready;
        let busy = self.0.iter().find_map(|(id, indexes)| Some((*id, indexes.iter().position(is_busy)?)));
        let Some((collection, at)) = busy else { return Ok(false) };
        let mut indexes = self.0.remove(&collection).unwrap_or_default();
        match indexes[at].step(table, collection)? {
            Some(phase) => indexes[at].stored.phase = phase,
            None => drop(indexes.remove(at)),
        }
        self.store(table, collection, indexes);
        Ok(true)
    }

    fn store(&mut self, table: &mut Table, collection: CollectionId, indexes: Vec<LocalIndex>) {
        if indexes.is_empty() {
            table.delete(ROWS.key(collection));
        } else {
            table.put(ROWS.key(collection), ROWS.encode(&indexes.iter().map(|index| index.stored.clone()).collect()));
            self.0.insert(collection, indexes);
        }
    }
}

impl LocalIndex {
    /// `None` for a definition that only a later release understands.
    fn new(number: u32, definition: IndexDefinition) -> Option<Self> {
        let compiled = Index::new(&definition).inspect_err(|problem| {
            tracing::warn!(index = %definition.name, %problem, "this edge cannot build an index: queries run without it");
        });
        let compiled = compiled.ok()?;
        let phase = IndexPhase::Building { last: None, indexed: 0 };
        let stored = StoredIndex { number, definition, phase, has_current_words: compiled.has_current_words() };
        Some(Self { stored, compiled })
    }

    fn covers(&self, key: &DocumentKey) -> bool {
        match &self.stored.phase {
            IndexPhase::Building { last, .. } => Some(key) <= last.as_ref(),
            IndexPhase::Ready => true,
            IndexPhase::Dropping { .. } => false,
        }
    }

    fn update(&self, table: &mut Table, place: &DocumentId, views: [Option<&View>; 2]) {
        let [old, new] = views.map(|view| view.map(|view| self.compiled.entries(&place.key, view)).unwrap_or_default());
        let prefix = self.stored.prefix(place.collection);
        let key = |entry: &[u8]| Bytes::from([&prefix, entry].concat());
        for entry in old.iter().filter(|entry| new.binary_search(entry).is_err()) {
            table.delete(key(entry));
        }
        for entry in new.iter().filter(|entry| old.binary_search(entry).is_err()) {
            table.put(key(entry), Bytes::new());
        }
    }

    /// Returns the next phase, or `None` once a dropped index has no entries.
    fn step(&self, table: &mut Table, collection: CollectionId) -> Result<Option<IndexPhase>, Error> {
        match self.stored.phase.clone() {
            IndexPhase::Building { last, indexed } => self.backfill(table, collection, last, indexed).map(Some),
            IndexPhase::Ready => Ok(Some(IndexPhase::Ready)),
            IndexPhase::Dropping { last } => {
                let all = KeyRange::prefix(self.stored.prefix(collection));
                let mut rows = table.scan(&all.behind(last.unwrap_or_default(), Direction::Forward), STEP)?;
                rows.iter().for_each(|(key, _)| table.delete(key.clone()));
                Ok(rows.pop().map(|(last, _)| IndexPhase::Dropping { last: Some(last) }))
            }
        }
    }

    /// Indexes the next committed documents. The commit adds what is staged for them.
    fn backfill(
        &self,
        table: &mut Table,
        collection: CollectionId,
        mut last: Option<DocumentKey>,
        mut indexed: u64,
    ) -> Result<IndexPhase, Error> {
        let after = last.clone().map(|key| DocumentId { collection, key });
        let left = document::between((collection, Presence::Visible), after.as_ref(), None);
        let rows = table.database().scan(&left, STEP, Direction::Forward)?;
        for (key, row) in &rows {
            let (place, view) = (document::decode_key(key)?, Shown::decode(row)?.and_then(|shown| shown.view));
            self.update(table, &place, [None, view.as_ref()]);
            (last, indexed) = (Some(place.key), indexed + 1);
        }
        if STEP.is_reached_by(&rows) {
            return Ok(IndexPhase::Building { last, indexed });
        }
        tracing::info!(index = %self.stored.definition.name, documents = indexed, "an index is ready");
        Ok(IndexPhase::Ready)
    }
}
