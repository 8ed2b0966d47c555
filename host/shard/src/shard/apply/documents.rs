//! Installs the new versions of documents: their rows, feed entries and heads.
//!
//! Replicas compare a hash over each batch, and so does a restore. So the rows of a format and their order never change.

use bytes::Bytes;
use skerry_channel::push::reapplied::after;
use skerry_model::{CollectionId, Epoch, Scn, VersionId};
use skerry_store::{Batch, OrderedStore};

use super::{ConflictCounts, Error, ShardView};
use crate::shard::conflicts;
use crate::shard::finished::{FinishedChange, FinishedDocument, ViewKind};
use crate::shard::format::Format;
use crate::shard::keys::ended::Ended;
use crate::shard::keys::feed::Tie;
use crate::shard::keys::head::Head;
use crate::shard::keys::{
    automerge, change, ended, feed, fold, head, lineage, reapplied, tombstone, version, watermark,
};
use crate::shard::limits::INLINE_VERSION_BYTES_MAX;
use crate::shard::read::{self, StoredHead};
use crate::shard::record::{PushEffect, SharedVersion};

/// The documents of a change with their heads, without the erased ones. A restore erases also under the intent of a transaction.
pub(super) fn unerased<'a>(
    change: &'a FinishedChange,
    heads: &'a [Option<StoredHead>],
) -> impl Iterator<Item = (&'a FinishedDocument, &'a Option<StoredHead>)> {
    change.documents.iter().zip(heads).filter(|(_, head)| !is_erased(head.as_ref()))
}

fn is_erased(head: Option<&StoredHead>) -> bool {
    head.is_some_and(|stored| stored.head.is_erased())
}

pub(super) fn index_conflicts(
    batch: &mut Batch,
    (rows, format): (&dyn OrderedStore, Format),
    change: &FinishedChange,
    heads: &[Option<StoredHead>],
    scn: Scn,
) -> Result<(), Error> {
    for (effect, head) in unerased(change, heads) {
        let before = head.as_ref().map_or(0, |stored| stored.head.conflicts);
        let id = (effect.collection, &effect.key);
        match effect.versions.last() {
            Some(newest) if newest.conflicts > 0 && format >= Format::SELECTORS => {
                let row = version::decode(&newest.row).map_err(read::Error::from)?;
                conflicts::update_count(batch, rows, id, scn, row.conflict_count())?;
            }
            Some(newest) if newest.conflicts != before => conflicts::update(batch, rows, id, scn, newest.conflicts)?,
            _ => {}
        }
    }
    Ok(())
}

pub(super) fn count_conflicts(
    (effect, head): (&FinishedDocument, &Option<StoredHead>),
) -> Option<(CollectionId, ConflictCounts)> {
    let mut open = head.as_ref().map_or(0, |stored| stored.head.conflicts);
    let mut counts = ConflictCounts::default();
    for made in &effect.versions {
        counts.opened += u64::from(made.conflicts.saturating_sub(open));
        counts.settled += u64::from(open.saturating_sub(made.conflicts));
        counts.fallbacks += u64::from(made.has_fallback);
        open = made.conflicts;
    }
    (counts != ConflictCounts::default()).then_some((effect.collection, counts))
}

/// The heads of the documents that a change is about. `None` if one of its preconditions does not hold.
pub(super) fn heads_if_unchanged(
    rows: &dyn OrderedStore,
    documents: &FinishedChange,
) -> Result<Option<Vec<Option<StoredHead>>>, Error> {
    let mut heads = Vec::with_capacity(documents.documents.len());
    for effect in &documents.documents {
        let head = read::stored_head(rows, effect.collection, &effect.key)?;
        if head.as_ref().map(|stored| stored.head.version) != effect.expected || is_erased(head.as_ref()) {
            return Ok(None);
        }
        heads.push(head);
    }
    if let Some(push) = &documents.push {
        let known = read::watermark(rows, &push.replica)?;
        let is_next = known.map(|known| (known.incarnation, known.mark)) == push.expected;
        if !is_next || read::taken_before(rows, push)?.is_some() {
            return Ok(None);
        }
    }
    Ok(Some(heads))
}

pub(super) fn install_documents(
    batch: &mut Batch,
    shard @ ShardView { catalog, rows, .. }: ShardView<'_>,
    documents: &FinishedChange,
    heads: &[Option<StoredHead>],
    (mut next, tie): (VersionId, Option<Tie>),
) -> Result<(), Error> {
    for (effect, head) in documents.documents.iter().zip(heads) {
        if is_erased(head.as_ref()) {
            next.ordinal.position += u32::try_from(effect.versions.len()).expect("a record has few versions");
            continue;
        }
        if effect.epoch == Epoch::ERASED {
            super::erasures::erase(batch, shard, effect, head.as_ref(), next)?;
        }
        install_document(batch, catalog.format, effect, head.as_ref(), &mut next, tie);
    }
    if let Some(PushEffect { replica, watermark: moved, reapplied: spans, .. }) = documents.push.as_deref() {
        batch.put(watermark::key(replica), watermark::encode(moved));
        for of_one in spans.chunk_by(|one, next| one.replica == next.replica) {
            let original = &of_one[0].replica;
            let known = of_one.iter().fold(read::reapplied(rows, original)?, after);
            batch.put(reapplied::key(original), reapplied::encode(&known));
        }
    }
    Ok(())
}

fn install_document(
    batch: &mut Batch,
    format: Format,
    document: &FinishedDocument,
    before: Option<&StoredHead>,
    next: &mut VersionId,
    tie: Option<Tie>,
) {
    let (collection, key, mut epoch) = (document.collection, &document.key, document.epoch);
    if let Some(id) = &document.automerge {
        batch.put(automerge::key(id), automerge::encode(collection, key));
    }
    if let Some(StoredHead { head, inline: Some(row), .. }) = before {
        batch.put(version::key(collection, key, head.version), row.clone());
    }
    let mut previous = document.expected;
    let (mut stored, mut state) = before.map_or_else(Default::default, |old| (old.head.stored, old.head.state));
    for (at, made) in document.versions.iter().enumerate() {
        let (id, is_newest) = (*next, at + 1 == document.versions.len());
        next.ordinal.position += 1;
        let linked = previous.filter(|_| at > 0).map(|previous| version::with_previous(&made.row, previous));
        let row = linked.as_ref().unwrap_or(&made.row);
        let is_small = made.view == ViewKind::Whole && row.len() <= INLINE_VERSION_BYTES_MAX;
        let inline = (is_newest && is_small && format >= Format::LIGHT).then_some(row);
        if inline.is_none() {
            batch.put(version::key(collection, key, id), row.clone());
        }
        let replaced = if previous.is_some() && made.view != ViewKind::Splice { stored.differences + 1 } else { 0 };
        // Each whole state contains everything that the states before it did. All other changes are still needed.
        let is_whole_state = made.merge.as_ref().is_some_and(|merge| merge.is_whole_state);
        let replaced_changes = if previous.is_some() && is_whole_state { state.differences + 1 } else { 0 };
        // A purge, whose deleted content may still be in a fold.
        let was_deleted = before.is_some_and(|old| !old.head.live);
        if is_whole_state && was_deleted && made.view == ViewKind::Deleted && format >= Format::LINKED_TRANSACTIONS {
            batch.delete(fold::key(collection, key));
        }
        let SharedVersion { received, revision } = made.shared;
        let entry =
            feed::Entry { collection, key: key.clone(), epoch, previous, replaced, replaced_changes, received, tie };
        if let Some(merge) = &made.merge {
            batch.put(change::key(collection, key, epoch, id), merge.row.clone());
            if let Some(renewed) = &merge.renewed {
                batch.put(ended::key(id), ended::encode(&Ended { collection, key: key.clone(), epoch }));
                epoch = merge.lineage.as_ref().map_or(epoch.next(), |(reached, _)| *reached);
                batch.put(change::key(collection, key, epoch, id), renewed.clone());
            }
            if let Some((_, row)) = &merge.lineage {
                batch.put(lineage::key(collection, key, epoch), row.clone());
            }
        }
        batch.put(feed::key(id), feed::encode(&entry));
        (previous, stored) = (Some(id), made.stored);
        state = made.merge.as_ref().map(|merge| merge.state).unwrap_or_default();
        if is_newest {
            let live = made.view != ViewKind::Deleted;
            let newest = Head { version: id, epoch, live, conflicts: made.conflicts, stored, state, revision };
            install_head(batch, format, head::key(collection, key), &newest, inline);
        }
    }
}

fn install_head(batch: &mut Batch, format: Format, key: Bytes, newest: &Head, inline: Option<&Bytes>) {
    if format < Format::LIGHT {
        batch.put(key, head::encode(newest));
    } else if newest.live {
        batch.put(key, head::encode_with(newest, inline));
    } else {
        batch.put(tombstone::key(&key), head::encode_with(newest, None));
        batch.delete(key);
    }
}
