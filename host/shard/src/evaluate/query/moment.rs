//! The documents of a collection in one shard, as they were at one moment.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use skerry_model::document::View;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::Problem;
use skerry_model::request::{ETag, VersionState};
use skerry_model::{CollectionId, DocumentKey, PluginDigest, Scn, Timeline, VersionId};
use skerry_query::{Candidate, Candidates, Found, Query, RowDecoder, StoredDocument};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use crate::evaluate::etag;
use crate::shard::catalog::indexes::IndexId;
use crate::shard::intents::{Access, Intents};
use crate::shard::keys::head::{self, Head};
use crate::shard::keys::index::{self, IndexStates};
use crate::shard::keys::{feed, horizon, version};
use crate::shard::limits::{FEED_STEP, QUERY_STEP_BYTES};
use crate::shard::read::{self, Deleted, Error, HeadRow, StoredHead};

pub struct ShardMoment {
    rows: Arc<dyn OrderedStore>,
    timeline: Timeline,
    collection: CollectionId,
    scn: Scn,
    /// Documents with intents, each with the SCN before its intent. They can still get a version below `scn`, which must
    /// stay invisible.
    undecided: BTreeMap<String, Scn>,
    /// The lowest of all these SCNs.
    resolved: Scn,
    /// Changed documents that have not been read yet, with their version at the moment if the feed names it.
    changed: VecDeque<(DocumentKey, Option<VersionId>)>,
    /// The unread part of the feed. `None` after its end.
    feed: Option<KeyRange>,
    /// A query whose sender may read only some documents.
    restricted: Option<Query>,
    /// Whether the query only counts or groups, and so keeps no document.
    aggregates: bool,
    /// The index entries from [`Self::freeze`].
    frozen: Option<Box<dyn OrderedStore>>,
    decoder: Arc<HeadDecoder>,
}

/// Some documents that have changed since the moment, as they were at the moment.
#[derive(Default)]
pub(super) struct ChangedDocuments {
    /// `None` if the document did not exist, or may not be read.
    pub(super) documents: Vec<(DocumentKey, Option<Found>)>,
    /// The number of feed entries that were read.
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) has_more: bool,
}

impl ShardMoment {
    /// The shard must have applied all records up to `scn` before the caller took `intents`, and then `rows`.
    #[must_use]
    pub fn new(
        timeline: Timeline,
        collection: CollectionId,
        scn: Scn,
        intents: &Intents,
        rows: Arc<dyn OrderedStore>,
    ) -> Self {
        let mut undecided = BTreeMap::new();
        for (id, standing) in intents.standing().iter().take_while(|(id, _)| id.scn <= scn) {
            let written =
                standing.documents.iter().filter(|((of, _), access)| *of == collection && *access == Access::Write);
            undecided.extend(written.map(|((_, key), _)| (key.clone(), Scn::from_bits(id.scn.bits() - 1))));
        }
        let resolved = undecided.values().copied().fold(scn, Scn::min);
        let changed = undecided.keys().map(|key| (key.clone(), None)).collect();
        let undecided = undecided.into_iter().map(|(key, before)| (key.into(), before)).collect();
        let feed = Some(feed::after(VersionId::last_of(scn)));
        Self {
            rows,
            timeline,
            collection,
            scn,
            undecided,
            resolved,
            changed,
            feed,
            restricted: None,
            aggregates: false,
            frozen: None,
            decoder: Arc::new(HeadDecoder(timeline)),
        }
    }

    pub(super) fn for_query(self, query: &Query) -> Self {
        Self { restricted: query.is_restricted().then(|| query.clone()), aggregates: query.aggregates(), ..self }
    }

    /// Keeps these index entries as they are now. Returns `false` if the store cannot.
    pub(super) fn freeze(&mut self, entries: &[KeyRange]) -> bool {
        self.frozen = self.rows.freeze(entries);
        self.frozen.is_some()
    }

    pub(super) fn index_states(&self) -> Result<IndexStates, Error> {
        index::states(&*self.rows, self.collection)
    }

    /// Whether the shard still has all versions of the moment, and all later feed entries.
    pub(super) fn is_kept(&self) -> Result<bool, Error> {
        Ok(horizon::read::<Error>(&*self.rows)?.deleted <= self.resolved)
    }

    /// The present or frozen entries of an index.
    pub(super) fn entries(
        &self,
        id: IndexId,
        range: &skerry_query::KeyRange,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let keys = index::entry_key(id, &range.start)..index::entry_key(id, &range.end);
        let found = self.frozen.as_deref().unwrap_or(&*self.rows).scan_members(keys, limit, direction(range))?;
        Ok(found.iter().map(|key| key[index::PREFIX_BYTES..].to_vec()).collect())
    }

    /// A document, unless [`Self::next_changes`] is still to return it.
    pub(super) fn document(&self, key: &DocumentKey) -> Result<Option<Found>, Error> {
        match read::stored_head(&*self.rows, self.collection, key)? {
            Some(stored) if self.is_unchanged(key.as_str(), &stored.head) => self.newest(stored),
            _ if self.frozen.is_some() => self.past(key.clone(), None),
            _ => Ok(None),
        }
    }

    pub(super) fn scan(&self, range: &skerry_query::KeyRange, limit: usize) -> Result<Candidates, Error> {
        let heads = head::between(self.collection, &range.start, &range.end);
        let deleted = Deleted::After(VersionId::last_of(self.resolved));
        let rows = read::head_rows(&*self.rows, &heads, deleted, limit, direction(range))?;
        let mut documents = Vec::with_capacity(rows.len());
        let mut bytes = 0;
        for (count, row) in (1..).zip(rows) {
            documents.extend(self.candidate(&row)?.inspect(|candidate| bytes += candidate.view().bytes().len()));
            if count == limit || bytes >= QUERY_STEP_BYTES {
                return Ok(Candidates { documents, last: Some(head::decode_key(&row.key)?.1) });
            }
        }
        Ok(Candidates { documents, last: None })
    }

    /// A small document stays in its row, unless it has changed or has conflicts.
    fn candidate(&self, row: &HeadRow) -> Result<Option<Candidate>, Error> {
        let key = head::document_key(&row.key)?;
        if !self.is_unchanged(&key, &row.head) {
            return Ok(self.past(row.to_stored()?.key, None)?.map(Candidate::Decoded));
        }
        Ok(match row.whole_view().filter(|_| row.head.live && row.head.conflicts == 0) {
            Some(view) => Some(Candidate::Stored(StoredDocument {
                key,
                view,
                conflicts: ConflictCount::default(),
                row: row.value.clone(),
                decoder: self.decoder.clone(),
            })),
            None => self.newest(row.to_stored()?)?.map(Candidate::Decoded),
        })
    }

    /// All calls together return each changed document once, if its key has the prefix.
    pub(super) fn next_changes(&mut self, prefix: &str) -> Result<ChangedDocuments, Error> {
        let mut changes = ChangedDocuments::default();
        if self.changed.is_empty() {
            self.read_feed(&mut changes)?;
        }
        while changes.bytes < QUERY_STEP_BYTES
            && let Some((key, replaced)) = self.changed.pop_front()
        {
            if key.as_str().starts_with(prefix) {
                let found =
                    self.past(key.clone(), replaced)?.inspect(|found| changes.bytes += found.view.bytes().len());
                changes.documents.push((key, found));
            }
        }
        changes.has_more = self.feed.is_some() || !self.changed.is_empty();
        Ok(changes)
    }

    fn read_feed(&mut self, changes: &mut ChangedDocuments) -> Result<(), Error> {
        let Some(range) = self.feed.take() else { return Ok(()) };
        let entries = self.rows.scan(&range, Limit::rows(FEED_STEP), Direction::Forward)?;
        self.feed = entries.get(FEED_STEP - 1).map(|(last, _)| range.behind(last.clone(), Direction::Forward));
        for (_, row) in &entries {
            let feed::Entry { collection, key, previous, .. } = feed::decode(row)?;
            match previous {
                _ if collection != self.collection || self.undecided.contains_key(key.as_str()) => {}
                None => changes.documents.push((key, None)),
                Some(version) if version.scn <= self.scn => self.changed.push_back((key, previous)),
                Some(_) => {}
            }
        }
        changes.rows = entries.len();
        Ok(())
    }

    fn is_unchanged(&self, key: &str, head: &Head) -> bool {
        head.version.scn <= self.scn && !self.undecided.contains_key(key)
    }

    fn newest(&self, stored: StoredHead) -> Result<Option<Found>, Error> {
        let mut viewed = stored.view_with_plugin(&*self.rows)?;
        // A slice of the row would keep a whole block of the database in memory.
        if let Some((view, _)) = viewed.as_mut().filter(|_| stored.inline.is_some() && !self.aggregates) {
            *view = View::from_canonical(view.bytes().to_vec().into());
        }
        let conflicts = match stored.head.conflicts {
            0 => ConflictCount::default(),
            _ => stored.newest(&*self.rows)?.version.conflict_count(),
        };
        Ok(viewed.map(|(view, plugin)| self.found(stored.key, (stored.head.version, plugin), conflicts, view)))
    }

    /// The id of the `replaced` version saves a scan.
    fn past(&self, key: DocumentKey, replaced: Option<VersionId>) -> Result<Option<Found>, Error> {
        if let Some(query) = &self.restricted {
            // Whoever has lost a document cannot read its past. Only a right without a selector admits the empty view.
            let newest = read::live(&*self.rows, self.collection, &key)?.and_then(|newest| newest.view);
            if !query.admits(&key, &newest.unwrap_or_else(|| View::from_canonical("{}".into()))) {
                return Ok(None);
            }
        }
        let at = VersionId::last_of(self.undecided.get(key.as_str()).copied().unwrap_or(self.scn));
        let past = match replaced {
            Some(id) => Some(read::version_in_row(&*self.rows, (self.collection, &key, id))?),
            None => read::version_at(&*self.rows, self.collection, &key, at)?,
        };
        Ok(past.and_then(|past| {
            Some(self.found(key, (past.id, past.version.plugin), past.version.conflict_count(), past.view?))
        }))
    }

    fn found(
        &self,
        key: DocumentKey,
        (id, plugin): (VersionId, Option<PluginDigest>),
        ConflictCount(conflicts): ConflictCount,
        view: View,
    ) -> Found {
        let etag = if self.aggregates { ETag(String::new()) } else { etag(self.timeline, id, plugin) };
        Found { key, etag, conflicts, state: VersionState::Committed, view }
    }
}

/// Decodes the head rows that [`ShardMoment::candidate`] leaves as they are, and makes the ETags of this timeline.
#[derive(Debug)]
struct HeadDecoder(Timeline);

impl RowDecoder for HeadDecoder {
    fn decode(&self, key: DocumentKey, row: &Bytes) -> Result<Found, Problem> {
        let (head, inline) = head::split(row).expect("the scan has decoded this head");
        let (view, plugin) = version::whole_view(inline).expect("the scan has found this view");
        Ok(Found {
            key,
            etag: etag(self.0, head.version, plugin),
            conflicts: 0,
            state: VersionState::Committed,
            view: View::from_canonical(Bytes::copy_from_slice(view)),
        })
    }
}

const fn direction(range: &skerry_query::KeyRange) -> Direction {
    if range.reverse { Direction::Backward } else { Direction::Forward }
}
