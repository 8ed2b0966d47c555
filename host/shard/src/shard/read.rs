//! Reads the rows of a shard: heads, versions with their views, deltas and plugins.

mod heads;
#[cfg(test)]
mod model_tests;

use std::collections::BTreeSet;

use bytes::Bytes;
use skerry_channel::message::{Pushed, SequenceRuns, StatePatch};
use skerry_channel::patch::Patch;
use skerry_channel::push::reapplied::Reapplied;
use skerry_channel::push::receiver::Watermark;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::document::{SpliceMismatch, View};
use skerry_model::engine::Delta;
use skerry_model::{CollectionId, DocumentKey, Origin, PluginDigest, Scn, VersionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use self::heads::live_head;
pub use self::heads::{Deleted, StoredHead, documents, stored_head};
pub(crate) use self::heads::{HeadRow, head_rows};
use super::catalog::Catalog;
use super::keys::change::StoredChanges;
use super::keys::fold::Fold;
use super::keys::head::{Head, StoredSize};
use super::keys::version::{StoredView, Version};
use super::keys::{self, automerge, catalog, change, ended, feed, fold, head, plugin, reapplied, version, watermark};
use super::record::PushEffect;
use crate::shard::limits::{
    DELTAS_STEP_BYTES, FOLD_DELTAS_MIN, PATCHED_BYTES_MAX, PATCHES_MAX, SPLICES_MAX, STATE_WHOLE_BYTES,
    VIEW_WHOLE_BYTES,
};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error(transparent)]
    Unreadable(#[from] keys::Unreadable),
    /// A version that another row refers to does not exist.
    #[error("version {version} of document {key} is missing")]
    Missing { key: DocumentKey, version: VersionId },
    /// A splice does not fit the version before it.
    #[error("version {version} of document {key} cannot be put together: {source}")]
    Splice { key: DocumentKey, version: VersionId, source: SpliceMismatch },
    /// A patch does not fit the state before it.
    #[error("the state of document {key} at version {version} cannot be put together: {source}")]
    Patch { key: DocumentKey, version: VersionId, source: std::io::Error },
}

/// The head of a document. `None` if the document never existed.
///
/// # Errors
/// [`Error`].
pub fn head(rows: &dyn OrderedStore, collection: CollectionId, key: &DocumentKey) -> Result<Option<Head>, Error> {
    Ok(stored_head(rows, collection, key)?.map(|stored| stored.head))
}

/// The last version in the change feed. `None` if the feed is empty.
///
/// # Errors
/// [`Error`] when rows cannot be read.
pub fn newest_change(rows: &dyn OrderedStore) -> Result<Option<VersionId>, Error> {
    let newest = rows.scan(&feed::all(), Limit::rows(1), Direction::Backward)?;
    Ok(newest.first().map(|(key, _)| feed::decode_key(key)).transpose()?)
}

/// The next entries of the change feed that are old enough to be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextEntries {
    /// The SCN of the last of them.
    pub up_to: Scn,
    /// Whether there are more after them.
    pub more: bool,
}

/// The next `most` entries of the change feed after one SCN that are older than another. `None` if there are none.
///
/// # Errors
/// [`Error`] when rows cannot be read.
pub fn next_entries(
    rows: &dyn OrderedStore,
    after: Scn,
    before: Scn,
    most: usize,
) -> Result<Option<NextEntries>, Error> {
    let range = feed::after(VersionId::last_of(after));
    let step = |count| -> Result<Vec<Scn>, Error> {
        let rows = rows.scan(&range, Limit::rows(count), Direction::Forward)?;
        rows.iter().map(|(key, _)| Ok(feed::decode_key(key)?.scn)).collect()
    };
    // Reads only the oldest entry first: almost always it is not old enough.
    if step(1)?.first().is_none_or(|oldest| *oldest >= before) {
        return Ok(None);
    }
    let old: Vec<_> = step(most)?.into_iter().take_while(|scn| *scn < before).collect();
    Ok(old.last().map(|up_to| NextEntries { up_to: *up_to, more: old.len() == most }))
}

/// The watermark of a replica. `None` if the shard has taken no push from it.
///
/// # Errors
/// [`Error`].
pub fn watermark(rows: &dyn OrderedStore, replica: &Origin) -> Result<Option<Watermark>, Error> {
    let row = rows.get_hot(&watermark::key(replica))?;
    Ok(row.map(|row| watermark::decode(&row)).transpose()?)
}

/// How far the shard has taken a replica's changes that arrived as reapplied ones, by incarnation.
///
/// # Errors
/// [`Error`].
pub fn reapplied(rows: &dyn OrderedStore, replica: &Origin) -> Result<Vec<Reapplied>, Error> {
    let row = rows.get_hot(&reapplied::key(replica))?;
    Ok(row.map(|row| reapplied::decode(&row)).transpose()?.unwrap_or_default())
}

/// Checks whether a batch contains changes that the shard already has, because another copy of the edge's folder sent
/// them before. Returns what the shard has of that replica, or `None` if all changes are new.
///
/// # Errors
/// [`Error`].
pub fn taken_before(rows: &dyn OrderedStore, push: &PushEffect) -> Result<Option<SequenceRuns>, Error> {
    let Watermark { incarnation, batch_first, .. } = &push.watermark;
    // The change chain has already ruled out changes that the shard took under the batch's own incarnation.
    let own = reapplied(rows, &push.replica)?;
    if own.iter().any(|run| run.has(incarnation, *batch_first)) {
        return Ok(Some(runs(rows, &push.replica)?));
    }
    for span in &push.reapplied {
        let known = runs(rows, &span.replica)?;
        if known.has(&span.incarnation, span.first) {
            return Ok(Some(known));
        }
    }
    Ok(None)
}

/// Completes the answer to a push: adds the last published version and, after a fork, the reapplied changes of the
/// replica.
///
/// # Errors
/// [`Error`].
pub fn completed(rows: &dyn OrderedStore, replica: &Origin, mut answer: Pushed) -> Result<Pushed, Error> {
    match &mut answer {
        Pushed::Judged { published, .. } | Pushed::EpochEnded { published } => *published = newest_change(rows)?,
        Pushed::Fork { runs, .. } | Pushed::Elsewhere { runs, .. } => {
            runs.published = newest_change(rows)?;
            runs.reapplied = reapplied(rows, replica)?;
        }
        Pushed::OtherTimeline { .. } => {}
    }
    Ok(answer)
}

fn runs(rows: &dyn OrderedStore, replica: &Origin) -> Result<SequenceRuns, Error> {
    let taken = watermark(rows, replica)?.map(|known| known.runs()).unwrap_or_default();
    Ok(SequenceRuns { reapplied: reapplied(rows, replica)?, published: newest_change(rows)?, ..taken })
}

/// A version with its view.
#[derive(Debug, Clone, PartialEq)]
pub struct VersionedView {
    pub id: VersionId,
    pub version: Version,
    /// `None` if the version deleted the document.
    pub view: Option<View>,
}

/// Reads a version. Its view is put together from at most [`SPLICES_MAX`] splices and one view that is stored whole.
///
/// # Errors
/// [`Error`]; [`Error::Missing`] if the document has no such version.
pub fn version(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    id: VersionId,
) -> Result<VersionedView, Error> {
    match live_head(rows, collection, key)? {
        Some(stored) if stored.head.version == id => stored.newest(rows),
        _ => version_in_row(rows, (collection, key, id)),
    }
}

/// The rows of a document's versions from `newest` to older ones.
///
/// # Errors
/// [`Error`].
pub fn version_rows(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    newest: VersionId,
    mut limit: Limit,
) -> Result<Vec<(VersionId, Bytes)>, Error> {
    let (mut found, mut range) = (Vec::new(), version::from(collection, key, newest));
    if let Some(StoredHead { head, inline: Some(row), .. }) = live_head(rows, collection, key)?
        && head.version <= newest
        && limit.rows > 0
    {
        range = range.behind(version::key(collection, key, head.version), Direction::Forward);
        limit.rows -= 1;
        found.push((head.version, row));
    }
    if limit.rows > 0 {
        for (row_key, row) in rows.scan(&range, limit, Direction::Forward)? {
            found.push((version::decode_key(&row_key)?, row));
        }
    }
    Ok(found)
}

/// Reads a version that has a row of its own.
pub(crate) fn version_in_row(
    rows: &dyn OrderedStore,
    (collection, key, id): (CollectionId, &DocumentKey, VersionId),
) -> Result<VersionedView, Error> {
    unless_erased(rows, collection, key, stored_version(rows, (collection, key, id))?)
}

fn stored_version(
    rows: &dyn OrderedStore,
    (collection, key, id): (CollectionId, &DocumentKey, VersionId),
) -> Result<VersionedView, Error> {
    let missing = || Error::Missing { key: key.clone(), version: id };
    let row = rows.get(&version::key(collection, key, id))?.ok_or_else(missing)?;
    with_view(rows, (collection, key, id), &row)
}

/// A version below the floor of an erasure shows the view of that floor. So no read of the past finds erased content, and none
/// misses a document of which only the history was erased.
fn unless_erased(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    found: VersionedView,
) -> Result<VersionedView, Error> {
    let floor = if found.view.is_some() { keys::erasure::floor(rows, collection, key)? } else { VersionId::ZERO };
    Ok(if found.id < floor { VersionedView { id: found.id, ..version(rows, collection, key, floor)? } } else { found })
}

/// The version in a row, with its view.
fn with_view(
    rows: &dyn OrderedStore,
    (collection, key, id): (CollectionId, &DocumentKey, VersionId),
    row: &[u8],
) -> Result<VersionedView, Error> {
    let first = version::decode(row)?;
    let view = match &first.body {
        StoredView::Deleted => None,
        StoredView::Whole(bytes) => Some(bytes.clone()),
        StoredView::Splice(_) => Some(put_together(rows, collection, key, id)?),
    };
    Ok(VersionedView { id, version: first, view: view.map(View::from_canonical) })
}

/// The version of a document that was the newest when `at` was. `None` if the document did not exist yet.
///
/// # Errors
/// [`Error`].
pub fn version_at(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    at: VersionId,
) -> Result<Option<VersionedView>, Error> {
    stored_version_at(rows, collection, key, at)?.map(|found| unless_erased(rows, collection, key, found)).transpose()
}

/// Like [`version_at`], also if the view is erased. It tells who had the document, and must not be shown.
#[doc(hidden)]
pub fn stored_version_at(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    at: VersionId,
) -> Result<Option<VersionedView>, Error> {
    let found = version_rows(rows, collection, key, at, Limit::rows(1))?.pop();
    found.map(|(id, row)| with_view(rows, (collection, key, id), &row)).transpose()
}

/// The id of the version that was the newest when `at` was. `None` if the document did not exist yet.
///
/// # Errors
/// [`Error`].
pub fn newest_up_to(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    at: VersionId,
) -> Result<Option<VersionId>, Error> {
    match head(rows, collection, key)? {
        Some(head) if head.version > at => Ok(version_at(rows, collection, key, at)?.map(|older| older.id)),
        head => Ok(head.map(|head| head.version)),
    }
}

fn put_together(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    id: VersionId,
) -> Result<Bytes, Error> {
    let mut range = version::from(collection, key, id);
    let mut splices = Vec::new();
    // The number of splices is not known for an old version. Behind them may be many large views, so it reads few rows first.
    let mut step = 2;
    while splices.len() <= usize::from(SPLICES_MAX) {
        let stored = rows.scan(&range, Limit::rows(step), Direction::Forward)?;
        let Some((last, _)) = stored.last() else { break };
        range = range.behind(last.clone(), Direction::Forward);
        step *= 2;
        for (_, row) in stored {
            match version::decode(&row)?.body {
                StoredView::Splice(splice) => splices.push(splice),
                StoredView::Deleted => return Err(Error::Missing { key: key.clone(), version: id }),
                StoredView::Whole(whole) => {
                    let mut newest_last = splices.iter().rev();
                    return newest_last
                        .try_fold(whole, |view, splice| splice.apply(&view))
                        .map_err(|source| Error::Splice { key: key.clone(), version: id, source });
                }
            }
        }
    }
    Err(Error::Missing { key: key.clone(), version: id })
}

/// The document that an Automerge id names, if it is in this shard.
///
/// # Errors
/// [`Error`].
pub fn automerge(rows: &dyn OrderedStore, id: &AutomergeId) -> Result<Option<(CollectionId, DocumentKey)>, Error> {
    Ok(rows.get(&automerge::key(id))?.map(|row| automerge::decode(&row)).transpose()?)
}

/// The newest version of a document with its view. `None` if the document never existed.
///
/// # Errors
/// [`Error`].
pub fn newest(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
) -> Result<Option<(Head, VersionedView)>, Error> {
    stored_head(rows, collection, key)?.map(|stored| Ok((stored.head, stored.newest(rows)?))).transpose()
}

/// The newest version of a document that exists now. Reads one row, unless the document is large.
///
/// # Errors
/// [`Error`].
pub fn live(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
) -> Result<Option<VersionedView>, Error> {
    live_head(rows, collection, key)?.map(|stored| stored.newest(rows)).transpose()
}

/// Decides how a new view is stored. It is stored whole if it is small or if there are many splices since the last
/// whole view. Otherwise only the difference to the view before is stored.
#[must_use]
pub fn body(before: Option<(&View, StoredSize)>, view: Option<&View>) -> (StoredView, StoredSize) {
    let Some(view) = view else { return (StoredView::Deleted, StoredSize::default()) };
    let bytes = view.bytes().len();
    let whole = || (StoredView::Whole(view.bytes().clone()), StoredSize::whole(bytes));
    let Some((old, stored)) = before.filter(|_| bytes > VIEW_WHOLE_BYTES) else { return whole() };
    let splice = skerry_model::document::Splice::between(old.bytes(), view.bytes());
    match stored.after(splice.inserted.len(), bytes, SPLICES_MAX) {
        Some(stored) => (StoredView::Splice(splice), stored),
        None => whole(),
    }
}

/// Decides how a new state is stored: whole, or as the difference to the state before.
#[must_use]
pub fn state_changes(before: Option<(&Delta, StoredSize)>, state: &Delta) -> (StoredChanges, StoredSize) {
    let bytes = state.0.len();
    let whole = || (StoredChanges::Deltas(vec![state.clone()]), StoredSize::whole(bytes));
    let Some((old, stored)) = before.filter(|_| bytes > STATE_WHOLE_BYTES) else { return whole() };
    let patch = Patch::between(&old.0, &state.0);
    let most = u16::try_from(PATCHES_MAX.min(PATCHED_BYTES_MAX / bytes)).expect("it is at most PATCHES_MAX");
    match stored.after(patch.bytes(), bytes, most) {
        Some(stored) => (StoredChanges::Patch(patch), stored),
        None => whole(),
    }
}

/// The first heads in a range of keys, in the order of the keys. Includes deleted documents.
///
/// # Errors
/// [`Error`].
pub fn heads(
    rows: &dyn OrderedStore,
    range: &KeyRange,
    limit: usize,
) -> Result<Vec<(CollectionId, DocumentKey, Head)>, Error> {
    let found = documents(rows, range, Deleted::All, limit)?;
    Ok(found.into_iter().map(|stored| (stored.collection, stored.key, stored.head)).collect())
}

/// An epoch that has ended and still has changes, named by its last version.
///
/// # Errors
/// [`Error`].
pub fn ended_epoch(rows: &dyn OrderedStore) -> Result<Option<VersionId>, Error> {
    let first = rows.scan(&ended::all(), Limit::rows(1), Direction::Forward)?;
    Ok(first.first().map(|(key, _)| ended::decode_key(key)).transpose()?)
}

/// Like [`ended_epoch`], after the version `after`. Linked clusters read a shared document as of the past, so its epoch counts
/// only if it has ended at the `horizon` or earlier.
///
/// # Errors
/// [`Error`].
pub fn unused_epoch(
    rows: &dyn OrderedStore,
    known: &Catalog,
    horizon: Scn,
    after: VersionId,
) -> Result<Option<VersionId>, Error> {
    let mut range = ended::all().starting_at(ended::key(after));
    while let Some((key, row)) = rows.scan(&range, Limit::rows(1), Direction::Forward)?.pop() {
        let (end, collection) = (ended::decode_key(&key)?, known.collection_by_id(ended::decode(&row)?.collection));
        if end.scn <= horizon || collection.is_none_or(|(_, collection)| collection.shared().is_none()) {
            return Ok(Some(end));
        }
        range = range.behind(key, Direction::Forward);
    }
    Ok(None)
}

/// The first document in a `range` of heads whose collection was deleted at `before` or earlier.
///
/// # Errors
/// [`Error`].
pub fn first_of_deleted_collection(
    rows: &dyn OrderedStore,
    known: &Catalog,
    before: Scn,
    mut range: KeyRange,
) -> Result<Option<(CollectionId, DocumentKey)>, Error> {
    let present = known.collections().map(|(_, collection)| collection.id);
    let present: BTreeSet<CollectionId> = present.chain(known.links.deletions.unsalvaged.keys().copied()).collect();
    while let Some((collection, key, _)) = heads(rows, &range, 1)?.pop() {
        let deleted =
            if present.contains(&collection) { None } else { catalog::deleted_at::<Error>(rows, collection)? };
        if deleted.is_some_and(|deleted| deleted <= before) {
            return Ok(Some((collection, key)));
        }
        range = head::after(collection);
    }
    Ok(None)
}

/// Whether a merge document still has changes from `version` or earlier. If it has none, it began a new epoch after that
/// version, or it was deleted long ago and created anew.
///
/// # Errors
/// [`Error`].
pub fn continues(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
    version: VersionId,
) -> Result<bool, Error> {
    let until = change::between(collection, key, head.epoch, VersionId::ZERO, version);
    Ok(!rows.scan(&until, Limit::rows(1), Direction::Forward)?.is_empty())
}

/// The saved copy of a merge document, if this node has one. The deltas of newer versions must still be merged into it.
///
/// # Errors
/// [`Error`].
pub fn fold(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
) -> Result<Option<Fold>, Error> {
    let fold = rows.get(&fold::key(collection, key))?.map(|row| fold::decode(&row)).transpose()?;
    let Some(fold) = fold.filter(|fold| fold.through <= head.version) else { return Ok(None) };
    Ok(continues(rows, collection, key, head, fold.through)?.then_some(fold))
}

/// The deltas of a document's versions after `after`, oldest first. They come in parts, since all together may not fit
/// into memory.
pub fn deltas(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
    after: VersionId,
) -> impl Iterator<Item = Result<Vec<Delta>, Error>> {
    let mut rest = (after < head.version).then(|| change::between(collection, key, head.epoch, after, head.version));
    std::iter::from_fn(move || {
        // Newer versions have lower keys.
        let range = rest.take()?;
        let limit = Limit::bytes(DELTAS_STEP_BYTES);
        let found = match rows.scan(&range, limit, Direction::Backward) {
            Ok(found) => found,
            Err(error) => return Some(Err(error.into())),
        };
        let (last, _) = found.last()?;
        rest = limit.is_reached_by(&found).then(|| range.behind(last.clone(), Direction::Backward));
        Some(decoded(&found))
    })
}

/// The same deltas all at once. `None` if they do not fit into `bytes`.
///
/// # Errors
/// [`Error`].
pub fn deltas_within(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
    after: VersionId,
    bytes: usize,
) -> Result<Option<Vec<Delta>>, Error> {
    if after >= head.version {
        return Ok(Some(Vec::new()));
    }
    let range = change::between(collection, key, head.epoch, after, head.version);
    let found = rows.scan(&range, Limit::bytes(bytes), Direction::Backward)?;
    if Limit::bytes(bytes).is_reached_by(&found) { Ok(None) } else { decoded(&found).map(Some) }
}

/// The deltas in rows of changes.
pub fn decoded(rows: &[skerry_store::Row]) -> Result<Vec<Delta>, Error> {
    let mut deltas = Vec::with_capacity(rows.len());
    for (_, row) in rows {
        deltas.extend(change::decode(row)?.into_deltas());
    }
    Ok(deltas)
}

/// The deltas of a document's newest version.
///
/// # Errors
/// [`Error`].
pub fn deltas_of(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
) -> Result<Vec<Delta>, Error> {
    let row = rows.get(&change::key(collection, key, head.epoch, head.version))?;
    Ok(row.map(|row| change::decode(&row)).transpose()?.map(StoredChanges::into_deltas).unwrap_or_default())
}

/// The newest state of a document in the state engine.
#[derive(Debug)]
pub struct NewestState {
    /// A delta with the whole state.
    pub state: Delta,
    /// How many patches it was put together from.
    pub patches: usize,
}

/// Puts the newest state of a document together from its last whole state, or from a fold, and the patches since then.
/// `None` if nobody has written to the document.
///
/// # Errors
/// [`Error`].
pub fn newest_state(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
) -> Result<Option<NewestState>, Error> {
    let patches = usize::from(head.state.differences);
    let fold = if patches >= FOLD_DELTAS_MIN { fold(rows, collection, key, head)? } else { None };
    let through = fold.as_ref().map_or(VersionId::ZERO, |fold| fold.through);
    let newer = change::between(collection, key, head.epoch, through, head.version);
    let (mut whole, mut newest_first) = (fold.map(|fold| fold.saved), Vec::new());
    for (_, row) in rows.scan(&newer, Limit::rows(patches + 1), Direction::Forward)? {
        match change::decode(&row)? {
            StoredChanges::Patch(patch) => newest_first.push(patch),
            StoredChanges::Deltas(mut deltas) => {
                whole = deltas.pop().map(|state| state.0);
                break;
            }
        }
    }
    let patches = newest_first.len();
    let Some(whole) = whole else {
        let missing = Error::Missing { key: key.clone(), version: head.version };
        return if patches == 0 { Ok(None) } else { Err(missing) };
    };
    let state = newest_first.iter().rev().try_fold(whole, |state, patch| patch.apply(&state));
    let state = state.map_err(|source| Error::Patch { key: key.clone(), version: head.version, source })?;
    Ok(Some(NewestState { state: Delta(state), patches }))
}

/// The state of a document at one of its versions.
///
/// # Errors
/// [`Error`].
pub fn state_at(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
    at: &VersionedView,
) -> Result<Option<Delta>, Error> {
    let past = Head { version: at.id, epoch: at.version.epoch, state: StoredSize::default(), ..*head };
    // The number of patches is not known for an old version. Behind them may be large states, so it reads few rows first.
    let mut then = if at.id == head.version { *head } else { past };
    loop {
        match newest_state(rows, collection, key, &then) {
            Err(Error::Missing { .. }) if usize::from(then.state.differences) < PATCHES_MAX => {
                then.state.differences = then.state.differences.saturating_mul(4).saturating_add(3);
            }
            found => return Ok(found?.map(|found| found.state)),
        }
    }
}

/// How a document in the state engine got from its version at `after` to the newest one. `None` if that is not known any
/// more, or if the whole state is hardly longer.
///
/// # Errors
/// [`Error`].
pub fn patches_since(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    head: &Head,
    after: VersionId,
) -> Result<Option<Vec<StatePatch>>, Error> {
    let Some((mut base, known)) = delivered(rows, collection, key, after)? else { return Ok(None) };
    if known.epoch != head.epoch || base >= head.version {
        return Ok(None);
    }
    let limit = Limit { rows: PATCHES_MAX, bytes: head.state.bytes as usize / 2 };
    let changes = change::between(collection, key, head.epoch, base, head.version);
    let found = rows.scan(&changes, limit, Direction::Backward)?;
    if limit.is_reached_by(&found) {
        return Ok(None);
    }
    let mut patches = Vec::with_capacity(found.len());
    for (key, row) in found {
        let StoredChanges::Patch(difference) = change::decode(&row)? else { return Ok(None) };
        patches.push(StatePatch { base, difference });
        base = version::decode_key(&key)?;
    }
    Ok(Some(patches))
}

/// The version of a document that a reader of the feed has got up to `after`. `None` if that is uncertain: a version stays
/// while later ones are stored as differences to it, but a reader may have passed after its feed entry was deleted.
///
/// # Errors
/// [`Error`].
pub fn delivered(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    key: &DocumentKey,
    after: VersionId,
) -> Result<Option<(VersionId, Version)>, Error> {
    let Some((id, row)) = version_rows(rows, collection, key, after, Limit::rows(1))?.pop() else { return Ok(None) };
    rows.get(&feed::key(id))?.map(|_| Ok((id, version::decode(&row)?))).transpose()
}

/// Whether all chunks of a plugin's component are stored here.
///
/// # Errors
/// [`Error`].
pub fn has_plugin(rows: &dyn OrderedStore, digest: PluginDigest) -> Result<bool, Error> {
    let Some(row) = rows.get(&plugin::key(digest))? else { return Ok(false) };
    let chunks = plugin::decode(&row)?.chunks as usize;
    Ok(rows.scan(&plugin::chunks(digest), Limit::rows(chunks), Direction::Forward)?.len() == chunks)
}

/// A plugin's component. `None` unless all its chunks are stored here.
///
/// # Errors
/// [`Error`].
pub fn plugin(rows: &dyn OrderedStore, digest: PluginDigest) -> Result<Option<Bytes>, Error> {
    let Some(row) = rows.get(&plugin::key(digest))? else { return Ok(None) };
    let whole = plugin::decode(&row)?.bytes;
    let chunks = rows.scan(&plugin::chunks(digest), Limit::rows(usize::MAX), Direction::Forward)?;
    let component: Vec<u8> = chunks.into_iter().flat_map(|(_, chunk)| chunk).collect();
    // If old chunks were deleted while the component was being stored again, the next deployment stores them.
    Ok((component.len() as u64 == whole).then(|| component.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(text: &str) -> View {
        View::from_canonical(Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn an_edit_of_a_large_view_costs_the_edit() {
        let old = view(&format!("{{\"a\":\"{}\"}}", "x".repeat(5_000)));
        let new = view(&format!("{{\"a\":\"{}y\"}}", "x".repeat(5_000)));
        let (body, stored) = body(Some((&old, StoredSize::default())), Some(&new));
        assert!(matches!(&body, StoredView::Splice(splice) if splice.inserted == "y"), "{body:?}");
        assert_eq!(stored, StoredSize { bytes: 5_009, differences: 1, difference_bytes: 1 });
    }

    #[test]
    fn splices_are_bounded_by_number_and_by_bytes() {
        let large = view(&"x".repeat(2_000));
        let many = StoredSize { bytes: 2_000, differences: SPLICES_MAX, difference_bytes: 0 };
        assert!(matches!(body(Some((&large, many)), Some(&large)).0, StoredView::Whole(_)));
        let long = StoredSize { bytes: 2_000, differences: 1, difference_bytes: 2_001 };
        assert!(matches!(body(Some((&large, long)), Some(&large)).0, StoredView::Whole(_)));
        assert!(matches!(body(None, Some(&large)).0, StoredView::Whole(_)));
        assert!(matches!(body(Some((&large, many)), Some(&view("{}"))).0, StoredView::Whole(_)));
    }
}
