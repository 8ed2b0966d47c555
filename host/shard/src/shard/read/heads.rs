//! Reads the heads of documents, by key or in the order of their keys.
//!
//! A reader has no snapshot, so the order of its reads matters. It always reads the head row first: a write moves the
//! version from there to a version row, and a delete moves the head to a [tombstone].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use skerry_model::document::View;
use skerry_model::{CollectionId, DocumentKey, PluginDigest, VersionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore, Row};

use super::{Error, VersionedView, stored_version, with_view};
use crate::shard::keys::head::{self, Head};
use crate::shard::keys::version::{self, StoredView};
use crate::shard::keys::{feed, tombstone};
use crate::shard::limits::TOMBSTONES_STEP;

/// A document's head, with the newest version if the same row contains it.
#[derive(Debug, Clone)]
pub struct StoredHead {
    pub collection: CollectionId,
    pub key: DocumentKey,
    pub head: Head,
    pub(crate) inline: Option<Bytes>,
}

/// A [`StoredHead`] whose key is not decoded yet. It shares the memory of the store.
pub(crate) struct HeadRow {
    /// The key of the head, also if the row is a tombstone.
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) head: Head,
    /// Where the row of the newest version begins in `value`. It can be empty.
    inline_start: usize,
}

impl HeadRow {
    fn decode((key, value): Row) -> Result<Self, Error> {
        let (head, inline) = head::split(&value)?;
        let inline_start = value.len() - inline.len();
        Ok(Self { key, value, head, inline_start })
    }

    /// The newest view, if this row holds it whole.
    pub(crate) fn whole_view(&self) -> Option<View> {
        let (view, _) = version::whole_view(&self.value[self.inline_start..])?;
        Some(View::from_canonical(self.value.slice_ref(view)))
    }

    pub(crate) fn to_stored(&self) -> Result<StoredHead, Error> {
        let (collection, key) = head::decode_key(&self.key)?;
        let inline = (self.inline_start < self.value.len()).then(|| self.value.slice(self.inline_start..));
        Ok(StoredHead { collection, key, head: self.head, inline })
    }
}

/// Which deleted documents a scan returns besides the live ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deleted {
    None,
    /// Documents that were deleted after this version. The change feed must still reach back to it.
    After(VersionId),
    All,
}

impl StoredHead {
    fn decode((collection, key): (CollectionId, DocumentKey), row: &Bytes) -> Result<Self, Error> {
        let (head, inline) = head::decode_with(row)?;
        Ok(Self { collection, key, head, inline })
    }

    /// The version that the head names. Reads no row for a small document.
    ///
    /// # Errors
    /// [`Error`].
    pub fn newest(&self, rows: &dyn OrderedStore) -> Result<VersionedView, Error> {
        let version = (self.collection, &self.key, self.head.version);
        self.inline.as_ref().map_or_else(|| stored_version(rows, version), |row| with_view(rows, version, row))
    }

    /// The newest view. `None` if the document is deleted.
    ///
    /// # Errors
    /// [`Error`].
    pub fn view(&self, rows: &dyn OrderedStore) -> Result<Option<View>, Error> {
        Ok(self.view_with_plugin(rows)?.map(|(view, _)| view))
    }

    /// Also returns the plugin that has computed the view. Cheaper than [`Self::newest`].
    pub(crate) fn view_with_plugin(
        &self,
        rows: &dyn OrderedStore,
    ) -> Result<Option<(View, Option<PluginDigest>)>, Error> {
        match self.inline.as_ref().map(version::decode_body).transpose()? {
            _ if !self.head.live => Ok(None),
            Some((StoredView::Whole(view), plugin)) => Ok(Some((View::from_canonical(view), plugin))),
            _ => self.newest(rows).map(|newest| Some((newest.view?, newest.version.plugin))),
        }
    }
}

impl Deleted {
    fn admits(self, head: &Head) -> bool {
        match self {
            Self::None => head.live,
            Self::After(version) => head.live || head.version > version,
            Self::All => true,
        }
    }
}

/// The head of a document, also of a deleted one. `None` if the document never existed.
///
/// # Errors
/// [`Error`].
pub fn stored_head(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
) -> Result<Option<StoredHead>, Error> {
    let head_key = head::key(collection, key);
    let row = match rows.get(&head_key)? {
        None => rows.get(&tombstone::key(&head_key))?,
        row => row,
    };
    row.map(|row| StoredHead::decode((collection, key.clone()), &row)).transpose()
}

/// The head of a document that exists now.
pub(super) fn live_head(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
) -> Result<Option<StoredHead>, Error> {
    let stored = rows.get(&head::key(collection, key))?.map(|row| StoredHead::decode((collection, key.clone()), &row));
    Ok(stored.transpose()?.filter(|stored| stored.head.live))
}

/// The first `limit` documents in a range of heads, in the order of their keys. Fewer only at the end of the range.
///
/// # Errors
/// [`Error`].
pub fn documents(
    rows: &dyn OrderedStore,
    range: &KeyRange,
    deleted: Deleted,
    limit: usize,
) -> Result<Vec<StoredHead>, Error> {
    head_rows(rows, range, deleted, limit, Direction::Forward)?.iter().map(HeadRow::to_stored).collect()
}

/// Like [`documents`], in either direction.
pub(crate) fn head_rows(
    rows: &dyn OrderedStore,
    range: &KeyRange,
    deleted: Deleted,
    limit: usize,
    direction: Direction,
) -> Result<Vec<HeadRow>, Error> {
    let (mut found, mut rest) = (Vec::new(), Some(range.clone()));
    // Documents that were deleted under an older format are among the live ones.
    let mut step = limit;
    while rest.is_some() && found.len() < limit {
        let next = next_rows(rows, &mut rest, step, direction)?;
        found.reserve(next.len());
        for row in next {
            let stored = HeadRow::decode(row)?;
            found.extend(deleted.admits(&stored.head).then_some(stored));
        }
        step = TOMBSTONES_STEP;
    }
    found.truncate(limit);
    if deleted == Deleted::None {
        return Ok(found);
    }
    let back = if direction == Direction::Forward { Direction::Backward } else { Direction::Forward };
    let window = match found.last().filter(|_| found.len() == limit) {
        Some(last) => range.clone().behind(last.key.clone(), back),
        None => range.clone(),
    };
    let tombstones = tombstones(rows, &window, deleted, limit, direction)?;
    if tombstones.is_empty() {
        return Ok(found);
    }
    let mut merged = BTreeMap::new();
    for stored in tombstones.into_iter().chain(found) {
        merged.insert(stored.key.clone(), stored);
    }
    Ok(towards(merged.into_values(), direction).take(limit).collect())
}

/// The first admitted tombstones for a range of heads: all, or at least `limit`.
///
/// The change feed also names the documents that were deleted after a version. It is short if the version is recent,
/// however many tombstones there are. So this reads both in turns, and uses the one that ends first.
fn tombstones(
    rows: &dyn OrderedStore,
    heads: &KeyRange,
    deleted: Deleted,
    limit: usize,
    direction: Direction,
) -> Result<Vec<HeadRow>, Error> {
    let admitted = |head_key: Bytes, row: Bytes| -> Result<Option<HeadRow>, Error> {
        Ok(Some(HeadRow::decode((head_key, row))?).filter(|stored| deleted.admits(&stored.head)))
    };
    let (mut found, mut rest) = (Vec::new(), Some(tombstone::range(heads)));
    let mut entries = if let Deleted::After(version) = deleted { Some(feed::after(version)) } else { None };
    let mut changed = BTreeSet::new();
    loop {
        for (key, row) in next_rows(rows, &mut rest, TOMBSTONES_STEP, direction)? {
            found.extend(admitted(tombstone::head_key(&key), row)?);
        }
        if rest.is_none() || found.len() >= limit {
            return Ok(found);
        }
        for (_, row) in next_rows(rows, &mut entries, TOMBSTONES_STEP, Direction::Forward)? {
            let entry = feed::decode(&row)?;
            changed.extend(Some(head::key(entry.collection, &entry.key)).filter(|key| contains(heads.bounds(), key)));
        }
        if deleted != Deleted::All && entries.is_none() {
            let read = |key: &Bytes| rows.get(&tombstone::key(key))?.map_or(Ok(None), |row| admitted(key.clone(), row));
            return towards(changed.iter(), direction).map(read).filter_map(Result::transpose).take(limit).collect();
        }
    }
}

fn towards<T>(mut sorted: impl DoubleEndedIterator<Item = T>, direction: Direction) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || if direction == Direction::Forward { sorted.next() } else { sorted.next_back() })
}

fn contains(bounds: (Bound<&[u8]>, Bound<&[u8]>), key: &[u8]) -> bool {
    RangeBounds::<[u8]>::contains(&bounds, key)
}

/// Takes up to `count` rows from one side of a range. The range becomes `None` at its end.
fn next_rows(
    rows: &dyn OrderedStore,
    rest: &mut Option<KeyRange>,
    count: usize,
    direction: Direction,
) -> Result<Vec<Row>, Error> {
    let Some(range) = rest.take().filter(|range| !range.is_empty()) else { return Ok(Vec::new()) };
    let found = rows.scan(&range, Limit::rows(count), direction)?;
    *rest = found.get(count - 1).map(|(last, _)| range.behind(last.clone(), direction));
    Ok(found)
}
