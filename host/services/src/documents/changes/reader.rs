//! Reads the changes of one shard.
//!
//! The deletion of a collection is one step of the catalog, and makes no versions. The feed sends a delete for each of
//! its documents instead, at the SCN of that step in the shard. A key is always in the same shard, so its delete comes
//! before its versions in a new collection of the same name.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use skerry_channel::authority::Scope;
use skerry_model::document::View;
use skerry_model::policy::EngineKind;
use skerry_model::{CollectionId, CollectionName, DocumentKey, Origin, Scn, Timeline, VersionId};
use skerry_store::{Direction, Limit, ShardStore};

use super::{Change, Filter, Line};
use crate::evaluate::etag;
use crate::node::Shard;
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;
use crate::shard::keys::{catalog, erasure, feed, head};
use crate::shard::limits::FEED_STEP;
use crate::shard::read::{self, Error};

/// About how many bytes a line has besides its document.
const LINE_BYTES: usize = 256;

type Document<'a> = (&'a CollectionName, CollectionId, &'a DocumentKey);

pub(super) struct Reader {
    rows: ShardStore,
    catalog: Arc<Catalog>,
    timeline: Timeline,
    filter: Filter,
    scope: Scope,
    /// The SCN up to which to read. The shard had all these versions before reading began.
    reached: Scn,
    /// When the collections were deleted that the catalog lacks.
    deleted_at: BTreeMap<CollectionId, Option<Scn>>,
    found: Found,
}

pub(super) struct Found {
    pub(super) lines: Vec<Line>,
    pub(super) bytes: usize,
    /// The last version that was read. It stays below a deletion until all its deletes are read. So the cursor expires if
    /// garbage collection gets to the documents first.
    pub(super) to: VersionId,
    /// The last document that was read of a deleted collection that has more.
    pub(super) deleting: Option<DocumentId>,
}

impl Reader {
    pub(super) fn new(
        shard: &Shard,
        timeline: Timeline,
        (filter, scope): (Filter, Scope),
        (after, cut): (VersionId, Option<Scn>),
        deleting: Option<DocumentId>,
    ) -> Self {
        let reached = cut.unwrap_or(shard.state.progress().resolved);
        let (rows, catalog) = (shard.state.store(), shard.state.catalog());
        let found = Found { lines: Vec::new(), bytes: 0, to: after, deleting };
        Self { rows, catalog, timeline, filter, scope, reached, deleted_at: BTreeMap::new(), found }
    }

    /// Reads until the documents have this size together, or [`FEED_STEP`] versions, or up to the next deleted collection.
    pub(super) fn read(mut self, bytes_target: usize) -> Result<Found, Error> {
        let entries = self.rows.scan(&feed::after(self.found.to), Limit::rows(FEED_STEP), Direction::Forward)?;
        // Beyond `reached`, earlier versions may still come, and the catalog may not know their collections.
        let mut end = VersionId::last_of(self.reached);
        if let Some((last, _)) = entries.get(FEED_STEP - 1) {
            end = end.min(feed::decode_key(last)?);
        }
        let deletion = catalog::next_deletion::<Error>(&self.rows, self.catalog.version, (self.found.to.scn, end.scn))?;
        if let Some((scn, _)) = &deletion {
            end = VersionId::last_of(Scn::from_bits(scn.bits() - 1));
        }
        for (key, row) in entries {
            let id = feed::decode_key(&key)?;
            if id > end {
                break;
            }
            self.read_version(id, feed::decode(&row)?)?;
            self.found.to = id;
            if self.found.bytes >= bytes_target {
                return Ok(self.found);
            }
        }
        self.found.to = self.found.to.max(end);
        if let Some((scn, name)) = deletion {
            // A transaction over several shards can have versions with the same SCN. They follow the deletion.
            let deletion = VersionId { scn, ..VersionId::ZERO };
            let after = self.found.deleting.take();
            if self.filter.covers(&name)
                && let Some(collection) = catalog::settings_at::<Error>(&self.rows, &name, end.scn)?
            {
                self.read_deletes((&name, collection.id), deletion, after)?;
            }
            if self.found.deleting.is_none() {
                self.found.to = deletion;
            }
        }
        Ok(self.found)
    }

    fn read_version(
        &mut self,
        id: VersionId,
        feed::Entry { collection, key, previous, .. }: feed::Entry,
    ) -> Result<(), Error> {
        let is_wanted = key.as_str().starts_with(&self.filter.prefix);
        let name = self.name_at(collection, id.scn)?;
        let Some(name) = name.filter(|name| is_wanted && self.filter.covers(name)) else { return Ok(()) };
        let found = read::stored_version_at(&self.rows, collection, &key, id)?.filter(|found| found.id == id);
        let read::VersionedView { version, view, .. } =
            found.ok_or_else(|| Error::Missing { key: key.clone(), version: id })?;
        let at = (&name, collection, &key);
        let has_left = !self.may_read(at, view.as_ref());
        // Whoever has lost a document cannot read its past. The version that took it away tells the reader.
        let decisive = if has_left { previous } else { Some(VersionId::last_of(Scn::from_bits(u64::MAX))) };
        if !decisive.map_or(Ok(false), |version| self.may_read_at(at, version))? {
            return Ok(());
        }
        let unsubscribed = has_left && view.is_some();
        let view = view.filter(|_| !has_left);
        if view.is_some() && id < erasure::floor(&self.rows, collection, &key)? {
            return Ok(());
        }
        self.found.bytes += LINE_BYTES + view.as_ref().map_or(0, |view| view.bytes().len());
        self.found.lines.push(Line::Change(Box::new(Change {
            collection: name,
            key,
            etag: etag(self.timeline, id, version.plugin),
            scn: Some(id.scn.to_string()),
            origin: (!unsubscribed).then_some(version.origin),
            time: Some(version.time_ms),
            value: view.and_then(|view| view.object().ok()),
            collection_deleted: false,
            unsubscribed,
        })));
        Ok(())
    }

    fn may_read(&self, (name, id, key): Document<'_>, view: Option<&View>) -> bool {
        self.scope.check_content(true, |rights| {
            let collection = self.catalog.collection_by_id(id);
            let engine = collection.map_or(EngineKind::Json, |(_, known)| self.catalog.engine(&known.policy));
            rights.to(name, key, engine).allow_read(view)
        })
    }

    /// Whether the reader may read the newest version up to this one.
    fn may_read_at(&self, at @ (_, id, key): Document<'_>, version: VersionId) -> Result<bool, Error> {
        let view = || read::stored_version_at(&self.rows, id, key, version).map(|found| found?.view);
        Ok(self.may_read(at, None) || self.may_read(at, view()?.as_ref()))
    }

    /// The name of a collection, unless it was deleted up to this SCN. A prepared transaction can still add versions then.
    fn name_at(&mut self, collection: CollectionId, scn: Scn) -> Result<Option<CollectionName>, Error> {
        if let Some((name, _)) = self.catalog.collection_by_id(collection) {
            return Ok(Some(name.clone()));
        }
        let deleted = match self.deleted_at.entry(collection) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => *new.insert(catalog::deleted_at::<Error>(&self.rows, collection)?),
        };
        if deleted.is_some_and(|deleted| deleted <= scn) { Ok(None) } else { catalog::name_of(&self.rows, collection) }
    }

    /// Reads the deletes for the next [`FEED_STEP`] documents of a deleted collection.
    fn read_deletes(
        &mut self,
        (name, id): (&CollectionName, CollectionId),
        deletion: VersionId,
        after: Option<DocumentId>,
    ) -> Result<(), Error> {
        let mut range = head::range(id, &self.filter.prefix);
        if let Some((_, key)) = after.filter(|(of, key)| *of == id && key.as_str().starts_with(&self.filter.prefix)) {
            range = range.behind(head::key(id, &key), Direction::Forward);
        }
        let heads = read::heads(&self.rows, &range, FEED_STEP)?;
        self.found.deleting = heads.get(FEED_STEP - 1).map(|(_, key, _)| (id, key.clone()));
        for (_, key, _) in heads.into_iter().filter(|(_, _, head)| head.live || head.version > deletion) {
            if !self.may_read_at((name, id, &key), deletion)? {
                continue;
            }
            self.found.bytes += LINE_BYTES + key.as_str().len();
            self.found.lines.push(Line::Change(Box::new(Change {
                collection: name.clone(),
                key,
                etag: etag(self.timeline, deletion, None),
                scn: Some(deletion.scn.to_string()),
                origin: Some(Origin::core()),
                time: i64::try_from(deletion.scn.millis()).ok(),
                value: None,
                collection_deleted: true,
                unsubscribed: false,
            })));
        }
        Ok(())
    }
}
