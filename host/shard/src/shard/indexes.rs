//! Maintains the rows of secondary indexes while records are applied.
//!
//! Invariant: an index has exactly the entries of the newest views, for all documents that its backfill has passed.
//!
//! Each replica derives the entries from the old and the new view. So every kind of write is indexed, a backfill cannot race
//! with writes or intents, and no index makes a record too large. In return, [`Index::entries`] is part of the format.
//!
//! A catalog step begins the backfill or the removal of an index. The leader then logs
//! [`Effect::AdvanceIndex`](super::record::Effect::AdvanceIndex) until it is complete.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skerry_model::document::View;
use skerry_model::{CollectionId, DocumentKey, VersionId};
use skerry_query::Index;
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::apply::ShardView;
use super::catalog::Catalog;
use super::catalog::indexes::{DeclaredIndex, IndexId};
use super::finished::{FinishedDocument, ViewKind};
use super::keys::head;
use super::keys::index::{self, IndexPhase, IndexStates, StoredIndex};
use super::keys::version::{self, StoredView};
use super::limits::{BACKFILL_STEP_DOCUMENTS, INDEX_ROWS_DROPPED, INDEX_STEP_BYTES};
use super::read::{self, Deleted, Error, StoredHead};

/// Updates the indexes for the writes of one record.
#[derive(Default)]
pub(super) struct IndexUpdater {
    states: BTreeMap<CollectionId, IndexStates>,
    changed: BTreeSet<CollectionId>,
}

impl IndexUpdater {
    pub(super) fn update(
        &mut self,
        batch: &mut Batch,
        ShardView { catalog, rows, .. }: ShardView<'_>,
        document: &FinishedDocument,
        before: Option<&StoredHead>,
    ) -> Result<(), Error> {
        let (collection, key) = (document.collection, &document.key);
        let indexes = catalog.indexes(collection);
        if indexes.is_empty() {
            return Ok(());
        }
        let old = before.map(|stored| stored.view(rows)).transpose()?.flatten();
        let new = view_after(old.as_ref(), document)?;
        if old == new {
            return Ok(());
        }
        let states = match self.states.entry(collection) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unread) => unread.insert(index::states(rows, collection)?),
        };
        for DeclaredIndex { id, index } in indexes {
            let Some(stored) = states.get_mut(id).filter(|stored| covers(&stored.phase, key)) else { continue };
            let [old, new] =
                [&old, &new].map(|view| view.as_ref().map_or_else(Vec::new, |view| index.entries(key, view)));
            let overflow = stored.overflow;
            replace_entries(batch, (*id, stored), &old, &new);
            self.changed.extend((stored.overflow != overflow).then_some(collection));
        }
        Ok(())
    }

    pub(super) fn finish(&self, batch: &mut Batch) {
        self.changed.iter().for_each(|collection| index::write_states(batch, *collection, &self.states[collection]));
    }
}

/// Begins the backfill of new indexes and the removal of dropped ones, also those of a deleted collection.
pub(super) fn follow_catalog(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    before: &Catalog,
    after: &Catalog,
) -> Result<(), Error> {
    let ids = |catalog: &Catalog| -> BTreeSet<(CollectionId, IndexId)> {
        let collections = catalog.collections().map(|(_, known)| known);
        collections.flat_map(|known| known.indexes.all().iter().map(|declared| (known.id, declared.id))).collect()
    };
    let (before, after) = (ids(before), ids(after));
    let changed: Vec<_> = before.symmetric_difference(&after).copied().collect();
    for of_one in changed.chunk_by(|one, next| one.0 == next.0) {
        let collection = of_one[0].0;
        let mut states = index::states(rows, collection)?;
        for both @ (_, id) in of_one {
            let phase = if after.contains(both) { IndexPhase::Building(None) } else { IndexPhase::Dropping(None) };
            states.insert(*id, StoredIndex { phase, backfilled: 0, overflow: 0 });
        }
        index::write_states(batch, collection, &states);
    }
    Ok(())
}

/// The indexes of a shard that are being built or removed.
pub fn unfinished(rows: &dyn OrderedStore) -> Result<Vec<(CollectionId, IndexId)>, Error> {
    let mut found = Vec::new();
    for (key, row) in rows.scan(&index::all_states(), Limit::rows(usize::MAX), Direction::Forward)? {
        let (collection, states) = index::decode_states(&key, &row)?;
        found.extend(
            states.iter().filter(|(_, stored)| stored.phase != IndexPhase::Ready).map(|(id, _)| (collection, *id)),
        );
    }
    Ok(found)
}

/// Does one step of a backfill or a removal. Returns `false` if there is nothing to do.
pub(super) fn advance(
    batch: &mut Batch,
    ShardView { catalog, rows, .. }: ShardView<'_>,
    collection: CollectionId,
    id: IndexId,
) -> Result<bool, Error> {
    let mut states = index::states(rows, collection)?;
    let Some(stored) = states.get_mut(&id) else { return Ok(false) };
    match (stored.phase.clone(), catalog.index(collection, id)) {
        (IndexPhase::Building(last), Some(index)) => {
            let heads = rest(head::range(collection, ""), last.map(|key| head::key(collection, &key)));
            stored.phase = backfill(batch, rows, &heads, index, (id, stored))?;
        }
        (IndexPhase::Dropping(last), _) => {
            let limit = Limit { rows: INDEX_ROWS_DROPPED, bytes: INDEX_STEP_BYTES };
            let found =
                rows.scan(&rest(KeyRange::prefix(index::entry_key(id, &[])), last), limit, Direction::Forward)?;
            stored.phase = IndexPhase::Dropping(found.last().map(|(key, _)| key.clone()));
            if !limit.is_reached_by(&found) {
                states.remove(&id);
            }
            found.into_iter().for_each(|(key, _)| batch.remove_member(key));
        }
        (IndexPhase::Ready | IndexPhase::Building(_), _) => return Ok(false),
    }
    index::write_states(batch, collection, &states);
    Ok(true)
}

/// Indexes the first documents in a range of heads, and returns the next phase.
fn backfill(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    heads: &KeyRange,
    index: &Index,
    (id, stored): (IndexId, &mut StoredIndex),
) -> Result<IndexPhase, Error> {
    let mut bytes = 0;
    for (count, document) in (1..).zip(read::documents(rows, heads, Deleted::None, BACKFILL_STEP_DOCUMENTS)?) {
        if let Some(view) = document.view(rows)? {
            bytes += view.bytes().len();
            replace_entries(batch, (id, stored), &[], &index.entries(&document.key, &view));
        }
        stored.backfilled += 1;
        if count == BACKFILL_STEP_DOCUMENTS || bytes + batch.bytes() >= INDEX_STEP_BYTES {
            return Ok(IndexPhase::Building(Some(document.key)));
        }
    }
    Ok(IndexPhase::Ready)
}

fn rest(range: KeyRange, last: Option<Bytes>) -> KeyRange {
    last.into_iter().fold(range, |range, last| range.behind(last, Direction::Forward))
}

fn covers(phase: &IndexPhase, key: &DocumentKey) -> bool {
    match phase {
        IndexPhase::Building(last) => Some(key) <= last.as_ref(),
        IndexPhase::Ready => true,
        IndexPhase::Dropping(_) => false,
    }
}

/// Both lists are sorted.
fn replace_entries(batch: &mut Batch, (id, stored): (IndexId, &mut StoredIndex), old: &[Vec<u8>], new: &[Vec<u8>]) {
    for entry in old.iter().filter(|entry| new.binary_search(entry).is_err()) {
        stored.overflow = stored.overflow.saturating_sub(Index::is_overflow(entry).into());
        batch.remove_member(index::entry_key(id, entry));
    }
    for entry in new.iter().filter(|entry| old.binary_search(entry).is_err()) {
        stored.overflow += u64::from(Index::is_overflow(entry));
        batch.add_member(index::entry_key(id, entry));
    }
}

/// The view of the last new version.
fn view_after(old: Option<&View>, document: &FinishedDocument) -> Result<Option<View>, Error> {
    let first = document.versions.iter().rposition(|made| made.view != ViewKind::Splice).unwrap_or(0);
    let mut view = old.map(|view| view.bytes().clone());
    for made in &document.versions[first..] {
        view = match version::decode_body(&made.row)?.0 {
            StoredView::Whole(whole) => Some(whole),
            StoredView::Deleted => None,
            StoredView::Splice(splice) => {
                let (key, version) = (document.key.clone(), document.expected.unwrap_or(VersionId::ZERO));
                Some(splice.apply(&view.unwrap_or_default()).map_err(|source| Error::Splice {
                    key,
                    version,
                    source,
                })?)
            }
        };
    }
    Ok(view.map(View::from_canonical))
}
