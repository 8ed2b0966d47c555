//! Keeps and reads the index of open conflicts, so that ten conflicts among a million documents are found at once.
//!
//! Apply keeps the index from [`Format::CONSOLE`] on. Older documents are added in steps: the first ones by the record
//! that raises the format, the others by [`Effect::IndexConflicts`](super::record::Effect::IndexConflicts). Until the
//! last step, readers scan the heads instead.

use bytes::Bytes;
use skerry_model::policy::ConflictCount;
use skerry_model::{CollectionId, DocumentKey, Scn};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::format::Format;
use super::keys::conflict::{self, IndexPosition};
use super::keys::{self, head};
use super::read::{self, Error};
use crate::shard::limits::INDEXED_HEADS_STEP;

/// Notes that a document has `open` conflicts from the record with this SCN on.
pub(super) fn update(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    (collection, key): (CollectionId, &DocumentKey),
    scn: Scn,
    open: u32,
) -> Result<(), Error> {
    let since_key = conflict::since_key(collection, key);
    let known: Option<Scn> = rows.get(&since_key)?.map(|row| keys::decode("conflict since", &row)).transpose()?;
    let position = IndexPosition { since: known.unwrap_or(scn), collection, key: key.clone() };
    if open > 0 {
        batch.put(conflict::key(&position), keys::encode(&open));
        batch.put(since_key, keys::encode(&position.since));
    } else if known.is_some() {
        batch.delete(conflict::key(&position));
        batch.delete(since_key);
    }
    Ok(())
}

/// Like [`update`] from format 16 on, where the row says whether the conflicts wait. A document that begins to wait gets a new position.
pub(super) fn update_count(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    (collection, key): (CollectionId, &DocumentKey),
    scn: Scn,
    count: ConflictCount,
) -> Result<(), Error> {
    let since_key = conflict::since_key(collection, key);
    if let Some(since) = rows.get(&since_key)? {
        let mut position =
            IndexPosition { since: keys::decode("conflict since", &since)?, collection, key: key.clone() };
        let known = rows.get(&conflict::key(&position))?.map(|row| keys::decode("conflict", &row)).transpose()?;
        if known == Some(count) {
            return Ok(());
        }
        if count.waits() && known.is_some_and(|known: ConflictCount| !known.waits()) && position.since != scn {
            batch.delete(conflict::key(&position));
            position.since = scn;
            batch.put(conflict::key(&position), keys::encode(&count));
            batch.put(since_key, keys::encode(&scn));
            return Ok(());
        }
    }
    update(batch, rows, (collection, key), scn, count.0)
}

/// Adds the first documents in a range of heads to the index, and notes where the next step begins.
pub(super) fn build_step(batch: &mut Batch, rows: &dyn OrderedStore, range: &KeyRange) -> Result<(), Error> {
    let heads = read::heads(rows, range, INDEXED_HEADS_STEP)?;
    for (collection, key, head) in heads.iter().filter(|(_, _, head)| head.conflicts > 0) {
        update(batch, rows, (*collection, key), head.version.scn, head.conflicts)?;
    }
    match heads.get(INDEXED_HEADS_STEP - 1) {
        Some((collection, key, _)) => batch.put(conflict::progress_key(), keys::encode(&head::key(*collection, key))),
        None => batch.delete(conflict::progress_key()),
    }
    Ok(())
}

/// The heads that still have to be added to the index. `None` if the index is not being built.
///
/// # Errors
/// [`Error`].
pub fn unindexed(rows: &dyn OrderedStore) -> Result<Option<KeyRange>, Error> {
    let Some(row) = rows.get(&conflict::progress_key())? else { return Ok(None) };
    let last: Bytes = keys::decode("indexed conflicts", &row)?;
    Ok(Some(head::all().behind(last, Direction::Forward)))
}

/// The rows in which a reader looks for documents with open conflicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConflictSource {
    /// In the order of [`IndexPosition`].
    Index,
    /// In the order of keys. A document counts as waiting since its last version.
    Heads,
}

/// The documents that one step of a search has found.
#[derive(Debug)]
pub struct SearchStep {
    /// Each document with the number of its conflicts.
    pub documents: Vec<(IndexPosition, u32)>,
    /// The rows that are still to be read. `None` at the end.
    pub rest: Option<KeyRange>,
}

impl ConflictSource {
    /// The index, if it is complete.
    ///
    /// # Errors
    /// [`Error`].
    pub fn of(format: Format, rows: &dyn OrderedStore) -> Result<Self, Error> {
        Ok(if format >= Format::CONSOLE && unindexed(rows)?.is_none() { Self::Index } else { Self::Heads })
    }

    /// The rows that can contain documents behind a position.
    #[must_use]
    pub fn range(self, after: Option<&IndexPosition>) -> KeyRange {
        match (self, after) {
            (Self::Index, Some(after)) => conflict::all().behind(conflict::key(after), Direction::Forward),
            (Self::Index, None) => conflict::all(),
            (Self::Heads, _) => head::all(),
        }
    }

    /// Reads up to `most` rows of a [`Self::range`].
    ///
    /// # Errors
    /// [`Error`].
    pub fn search(self, rows: &dyn OrderedStore, range: KeyRange, most: usize) -> Result<SearchStep, Error> {
        let mut step = self.search_counts(rows, range, most)?;
        step.documents.iter_mut().for_each(|(_, count)| *count = ConflictCount(*count).open());
        Ok(step)
    }

    /// The same, but each number is a [`ConflictCount`].
    ///
    /// # Errors
    /// [`Error`].
    #[doc(hidden)]
    pub fn search_counts(self, rows: &dyn OrderedStore, range: KeyRange, most: usize) -> Result<SearchStep, Error> {
        let (mut documents, mut last) = (Vec::new(), None);
        match self {
            Self::Index => {
                for (key, row) in rows.scan(&range, Limit::rows(most), Direction::Forward)? {
                    documents.push((conflict::decode_key(&key)?, keys::decode::<u32>("conflict", &row)?));
                    last = Some(key);
                }
            }
            Self::Heads => {
                for (collection, key, head) in read::heads(rows, &range, most)? {
                    last = Some(head::key(collection, &key));
                    documents.push((IndexPosition { since: head.version.scn, collection, key }, head.conflicts));
                }
            }
        }
        let rest = last.filter(|_| documents.len() == most).map(|last| range.behind(last, Direction::Forward));
        documents.retain(|(_, open)| *open > 0);
        Ok(SearchStep { documents, rest })
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::{Epoch, VersionId};
    use skerry_store::StateDb;
    use skerry_store::simulated::Disk;

    use super::*;
    use crate::shard::keys::head::{Head, StoredSize};

    #[test]
    fn the_index_is_built_in_steps_and_keeps_the_order_of_waiting() {
        let (rows, collection) = (Disk::new(0).state().keyspace("0").unwrap(), CollectionId::new(1));
        let key = |number: usize| DocumentKey::new(format!("{number:04}")).unwrap();
        let commit = |change: &dyn Fn(&mut Batch)| {
            let mut batch = Batch::new();
            change(&mut batch);
            rows.commit(batch).unwrap();
        };
        for number in 0..=2 * INDEXED_HEADS_STEP {
            let (version, epoch, stored) = (VersionId::ZERO, Epoch::new(0), StoredSize::default());
            let conflicts = u32::from(number % INDEXED_HEADS_STEP == 0);
            let head = Head { revision: 0, version, epoch, live: true, conflicts, stored, state: stored };
            commit(&|batch| batch.put(head::key(collection, &key(number)), head::encode(&head)));
        }
        commit(&|batch| build_step(batch, &*rows, &head::all()).unwrap());
        assert_eq!(ConflictSource::of(Format::CONSOLE, &*rows).unwrap(), ConflictSource::Heads);
        while let Some(heads) = unindexed(&*rows).unwrap() {
            commit(&|batch| build_step(batch, &*rows, &heads).unwrap());
        }
        // A new conflict, a second one in a waiting document, and a settled one.
        for (number, open) in [(1, 1), (INDEXED_HEADS_STEP, 2), (0, 0)] {
            commit(&|batch| update(batch, &*rows, (collection, &key(number)), Scn::at_millis(1), open).unwrap());
        }
        let source = ConflictSource::of(Format::CONSOLE, &*rows).unwrap();
        let found = source.search(&*rows, source.range(None), 10).unwrap().documents;
        let found: Vec<_> = found.into_iter().map(|(position, open)| (position.key, open)).collect();
        assert_eq!(found, [(key(INDEXED_HEADS_STEP), 2), (key(2 * INDEXED_HEADS_STEP), 1), (key(1), 1)]);
    }
}
