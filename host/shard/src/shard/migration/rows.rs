//! Converts the rows of a shard of release 0.1.0. Their keys stay the same.

use bytes::Bytes;
use serde_tuple::Deserialize_tuple;
use skerry_model::engine::Version as Seen;
use skerry_model::{Epoch, Origin, PluginDigest, Scn, VersionId};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::{decode, marked, merge_effect};
use crate::shard::catalog::Catalog;
use crate::shard::effects::EffectHash;
use crate::shard::keys::head::{Head, StoredSize};
use crate::shard::keys::header::Header;
use crate::shard::keys::version::{StoredView, Version};
use crate::shard::keys::{self, RowKind, Unreadable, catalog, change, feed, head, version};
use crate::shard::limits::MIGRATION_STEP_BYTES;
use crate::shard::read::Error;

/// The kinds whose values differ only in their first byte.
const RELABELLED: [RowKind; 6] = [
    RowKind::Plugin,
    RowKind::Membership,
    RowKind::Received,
    RowKind::Automerge,
    RowKind::FeedFloor,
    RowKind::Watermark,
];

#[derive(Deserialize_tuple)]
struct OldHead {
    version: VersionId,
    epoch: Epoch,
    live: bool,
    conflicts: u32,
    stored: StoredSize,
}

#[derive(Deserialize_tuple)]
struct OldVersion {
    previous: Option<VersionId>,
    origin: Origin,
    time_ms: i64,
    body: StoredView,
    plugin: Option<PluginDigest>,
    conflicts: u32,
    fallback: Option<String>,
    seen: Option<Seen>,
}

/// Converts the header row. A shard without any record begins again, because the next record may be a new one.
pub fn header(row: &[u8]) -> Result<Header, Unreadable> {
    let old: Header = decode("header", row)?;
    Ok(if old.scn == Scn::ZERO { Header::default() } else { Header { effects: EffectHash::MIGRATED, ..old } })
}

/// Passes all new rows except the header to `write`, in batches of about [`MIGRATION_STEP_BYTES`]. Folds are left out.
pub fn convert<E: From<Error>>(old: &dyn OrderedStore, mut write: impl FnMut(Batch) -> Result<(), E>) -> Result<(), E> {
    let mut converter = Converter { old, batch: Batch::new(), write: &mut write };
    for kind in RELABELLED {
        converter.each(of_kind(kind), Direction::Forward, |converter, key, row| {
            let value: ciborium::Value = decode("of release 0.1.0", &row).map_err(Error::from)?;
            converter.batch.put(key, keys::encode(&value));
            Ok(())
        })?;
    }
    converter.each(of_kind(RowKind::PluginChunk), Direction::Forward, |converter, key, chunk| {
        converter.batch.put(key, chunk);
        Ok(())
    })?;
    let mut reached = Catalog::default();
    converter.each(of_kind(RowKind::CatalogStep), Direction::Forward, |converter, _, row| {
        let step = marked(decode("catalog step", &row).map_err(Error::from)?);
        reached = reached.after(&step);
        catalog::write(&mut converter.batch, &reached, &step, Scn::ZERO);
        Ok(())
    })?;
    converter.each(head::all(), Direction::Forward, |converter, key, row| converter.document(key, &row))?;
    (converter.write)(converter.batch)
}

fn of_kind(kind: RowKind) -> KeyRange {
    KeyRange::prefix(vec![kind as u8])
}

struct Converter<'a, E> {
    old: &'a dyn OrderedStore,
    batch: Batch,
    write: &'a mut dyn FnMut(Batch) -> Result<(), E>,
}

impl<E: From<Error>> Converter<'_, E> {
    fn each(
        &mut self,
        mut range: KeyRange,
        direction: Direction,
        mut convert: impl FnMut(&mut Self, Bytes, Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let limit = Limit::bytes(MIGRATION_STEP_BYTES);
        loop {
            let rows = self.old.scan(&range, limit, direction).map_err(Error::from)?;
            let last = rows.last().filter(|_| limit.is_reached_by(&rows)).map(|(key, _)| key.clone());
            for (key, row) in rows {
                convert(self, key, row)?;
                if self.batch.bytes() >= MIGRATION_STEP_BYTES {
                    (self.write)(std::mem::take(&mut self.batch))?;
                }
            }
            let Some(last) = last else { return Ok(()) };
            range = range.behind(last, direction);
        }
    }

    fn document(&mut self, head_key: Bytes, row: &[u8]) -> Result<(), E> {
        let (collection, key) = head::decode_key(&head_key).map_err(Error::from)?;
        let OldHead { version, epoch, live, conflicts, stored } = decode("head", row).map_err(Error::from)?;
        let versions = version::from(collection, &key, version);
        let entry = feed::Entry {
            collection,
            key,
            epoch,
            previous: None,
            replaced: 0,
            replaced_changes: 0,
            received: None,
            tie: None,
        };
        let mut history = History { entry, since_whole: 0, state: None };
        self.each(versions, Direction::Backward, |converter, key, row| {
            Ok(history.add(converter.old, &mut converter.batch, key, &row)?)
        })?;
        history.ends_with(Some(version))?;
        let state = history.state.unwrap_or_default();
        self.batch.put(head_key, head::encode(&Head { version, epoch, live, conflicts, stored, state, revision: 0 }));
        Ok(())
    }
}

/// The versions of a document that are converted so far, from the oldest on.
struct History {
    /// The feed entry of the next version, without its counts.
    entry: feed::Entry,
    /// The number of versions from the last whole view on.
    since_whole: u16,
    state: Option<StoredSize>,
}

impl History {
    /// Release 0.1.0 deleted no versions, so a gap is damage.
    fn ends_with(&self, last: Option<VersionId>) -> Result<(), Error> {
        let missing = last.filter(|_| last != self.entry.previous);
        missing.map_or(Ok(()), |version| Err(Error::Missing { key: self.entry.key.clone(), version }))
    }

    /// Each version gets a feed entry, even if its old one was deleted: garbage collection finds versions by the feed.
    fn add(&mut self, old: &dyn OrderedStore, batch: &mut Batch, key: Bytes, row: &[u8]) -> Result<(), Error> {
        let (id, epoch, mut entry) = (version::decode_key(&key)?, self.entry.epoch, self.entry.clone());
        let OldVersion { previous, origin, time_ms, body, plugin, conflicts, fallback, mut seen } =
            decode("version", row)?;
        self.ends_with(previous)?;
        if let Some(seen) = &mut seen {
            let change_key = change::key(entry.collection, &entry.key, epoch, id);
            let deltas = old.get(&change_key)?.ok_or_else(|| Error::Missing { key: entry.key.clone(), version: id })?;
            let merge = merge_effect(decode("change", &deltas)?, std::mem::take(seen));
            batch.put(change_key, change::encode(&merge.changes));
            entry.replaced_changes = u16::from(merge.state.is_some() && previous.is_some());
            (*seen, self.state) = (merge.seen, merge.state);
        }
        if !matches!(body, StoredView::Splice(_)) {
            entry.replaced = std::mem::take(&mut self.since_whole);
        }
        self.since_whole = self.since_whole.saturating_add(1);
        self.entry.previous = Some(id);
        batch.put(feed::key(id), feed::encode(&entry));
        let converted = Version {
            previous,
            origin,
            time_ms,
            body,
            plugin,
            conflicts,
            fallback,
            seen,
            epoch,
            user: None,
            ancestry: Default::default(),
            claims: Default::default(),
        };
        batch.put(key, version::encode(&converted));
        Ok(())
    }
}
