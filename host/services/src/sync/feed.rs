//! The core's side of a pull: reads the batch after an edge's cursor. An edge first copies the live documents in the
//! order of their keys. Then it gets the changes in the order of the feed, up to the resolved SCN.

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::limits::{DELTAS_BYTES_MAX, DOCUMENT_CONTENT_BYTES_MAX, PULL_BYTES_TARGET, PULL_DOCUMENTS_MAX};
use skerry_channel::message::{Batch, Document, Manifest, MergeState, Pull, SavedDocument, StatePatch};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::selection::{Coverage, Selection};
use skerry_channel::subscription::{Entry, Subscription};
use skerry_model::engine::json::JsonEngine;
use skerry_model::engine::{Delta, Engine as _, Version, state};
use skerry_model::policy::ConflictCount;
use skerry_model::policy::EngineKind;
use skerry_model::{CollectionId, DocumentKey, Origin, Scn, VersionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::selected::Update;
use crate::consensus::state_machine::Progress;
use crate::documents::limits::SCAN_STEP;
use crate::evaluate::{json_engine, load_merge};
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;
use crate::shard::keys::fold::Fold;
use crate::shard::keys::head::Head;
use crate::shard::keys::{feed, head, version};
use crate::shard::limits::{FEED_STEP, FOLD_DELTAS_MIN};
use crate::shard::mistake::SharedMistake;
use crate::shard::read::{self, Deleted, Error, NewestState, StoredHead, VersionedView};
use crate::sync::limits::{COPY_COUNTED_MAX, PULL_STEPS_MAX};

/// Reads the feed of one shard.
pub struct Feed<'a> {
    pub rows: &'a dyn OrderedStore,
    pub catalog: &'a Catalog,
    /// How far the shard had applied its log when reading began. Newer rows are left for the next batch.
    pub progress: Progress,
    /// Size of the documents in one batch, in bytes. A single document may be larger.
    pub bytes_target: usize,
    /// Whether the receiver can load a document that its engine has saved whole.
    pub takes_saved: bool,
    /// Whether the receiver can change a state by patches. An edge also clears this flag of its pull once it lacks a selected
    /// document, and then gets such documents whole.
    pub takes_patches: bool,
    /// Whether the receiver can read compact batches.
    pub takes_compact: bool,
    /// The name of the receiver, if it takes echoes of its own changes.
    pub echoes_to: Option<&'a Origin>,
    /// Takes the place of the subscription (`selected.rs`).
    pub(super) selection: Option<&'a Selection>,
    /// Whether the receiver reads the number of conflicts as a [`ConflictCount`].
    takes_waiting: bool,
    /// Engines of the json collections that were read so far.
    engines: RefCell<BTreeMap<CollectionId, Option<JsonEngine>>>,
    /// Documents that were saved whole for this batch. They are stored, so that later pulls are faster.
    folds: RefCell<Vec<(DocumentId, Fold)>>,
    /// The edges that would get an echo of a document that was read.
    pub(super) writers: RefCell<BTreeSet<Origin>>,
}

impl<'a> Feed<'a> {
    #[must_use]
    pub fn new(rows: &'a dyn OrderedStore, catalog: &'a Catalog, progress: Progress) -> Self {
        let (engines, folds) = (RefCell::default(), RefCell::default());
        let (bytes_target, takes_saved, takes_patches) = (PULL_BYTES_TARGET, false, false);
        Self {
            rows,
            catalog,
            progress,
            bytes_target,
            takes_saved,
            takes_patches,
            takes_compact: false,
            echoes_to: None,
            selection: None,
            takes_waiting: false,
            engines,
            folds,
            writers: RefCell::default(),
        }
    }

    /// Sends what the edge of this pull can read.
    #[doc(hidden)]
    #[must_use]
    pub fn for_pull(self, pull: &'a Pull) -> Self {
        let Pull { takes_saved, takes_patches, takes_compact, .. } = *pull;
        Self {
            takes_saved,
            takes_patches,
            takes_compact,
            echoes_to: pull.takes_echoes.then_some(&pull.replica),
            ..self
        }
    }

    pub(super) fn selecting(self, selection: Option<&'a Selection>) -> Self {
        Self { selection, ..self }
    }

    /// With `true`, each document says whether its conflicts wait for a person.
    #[doc(hidden)]
    #[must_use]
    pub fn telling_waiting(self, takes_waiting: bool) -> Self {
        Self { takes_waiting, ..self }
    }

    /// The documents that were saved whole for the batch, to be stored as folds.
    #[must_use]
    pub fn into_folds(self) -> Vec<(DocumentId, Fold)> {
        self.folds.into_inner()
    }
}

impl Feed<'_> {
    /// Whether the feed still has all entries after a cursor.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub fn reaches(&self, from: &Cursor) -> Result<bool, Error> {
        let (Position::Copy { feed_after: after, .. } | Position::Feed { after }) = &from.position else {
            return Ok(true);
        };
        Ok(self.has_all_after(*after)? && from.in_feed().map_or(Ok(true), |after| self.knows_who_had(after))?)
    }

    pub(crate) fn has_all_after(&self, after: VersionId) -> Result<bool, Error> {
        // Compares with >, because an SCN can have several entries and the cursor may be between two of them.
        let floor = feed::floor::<Error>(self.rows)?;
        Ok(floor == Scn::ZERO || after.scn > floor)
    }

    /// The next [`FEED_STEP`] entries, or all that are left. `None` if some of them have been deleted.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub fn entries_after(&self, after: VersionId) -> Result<Option<Vec<(VersionId, feed::Entry)>>, Error> {
        let entries = self.next_entries(after)?;
        Ok(self.has_all_after(after)?.then_some(entries))
    }

    /// The next [`FEED_STEP`] entries up to the resolved SCN, or all that are left.
    fn next_entries(&self, after: VersionId) -> Result<Vec<(VersionId, feed::Entry)>, Error> {
        let mut entries = Vec::new();
        for (key, row) in self.rows.scan(&feed::after(after), Limit::rows(FEED_STEP), Direction::Forward)? {
            let version = feed::decode_key(&key)?;
            if version.scn > self.progress.resolved {
                break;
            }
            entries.push((version, feed::decode(&row)?));
        }
        Ok(entries)
    }

    /// Whether a position is at the end of the feed. Cheaper than reading a batch.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub fn ends_at(&self, after: VersionId) -> Result<bool, Error> {
        Ok(after >= self.end()?)
    }

    /// The first position after which the feed has no complete entry, and has had none.
    pub(super) fn end(&self) -> Result<VersionId, Error> {
        let complete = feed::all().behind(feed::key(VersionId::last_of(self.progress.resolved)), Direction::Backward);
        let last = self.rows.last(&complete)?.map_or(Ok(VersionId::ZERO), |(key, _)| feed::decode_key(&key))?;
        Ok(match feed::floor::<Error>(self.rows)? {
            Scn::ZERO => last,
            floor => last.max(VersionId { scn: Scn::from_bits(floor.bits() + 1), ..VersionId::ZERO }),
        })
    }

    fn has_more_after(&self, after: VersionId) -> Result<bool, Error> {
        self.has_more_between(after, self.progress.resolved)
    }

    pub(super) fn has_more_between(&self, after: VersionId, up_to: Scn) -> Result<bool, Error> {
        let next = self.rows.scan(&feed::after(after), Limit::rows(1), Direction::Forward)?;
        let next = next.first().map(|(key, _)| feed::decode_key(key)).transpose()?;
        Ok(next.is_some_and(|next| next.scn <= up_to))
    }

    /// Reads the batch after the cursor `from`; `None` if there is nothing new. With a manifest, a copy has only the
    /// documents that differ from it.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub fn batch(
        &self,
        from: &Cursor,
        subscription: &Subscription,
        manifest: Option<&Manifest>,
    ) -> Result<Option<Batch>, Error> {
        self.batch_with(from, subscription, manifest, |_, heads| Ok(heads))
    }

    /// Like [`Self::batch`]. In a copy, `add` puts the heads that selectors match into each step after a document.
    pub(super) fn batch_with<E: From<Error>>(
        &self,
        from: &Cursor,
        subscription: &Subscription,
        manifest: Option<&Manifest>,
        add: impl Fn(Option<&DocumentId>, Vec<StoredHead>) -> Result<Vec<StoredHead>, E>,
    ) -> Result<Option<Batch>, E> {
        let copy = |position| {
            Ok::<_, E>(self.with_erased(self.copy(from, position, subscription, manifest, add)?, subscription)?)
        };
        match &from.position {
            Position::Start => {
                // After the copy the receiver reads the feed from here.
                let feed_after = self.progress.feed_end();
                let batch = copy((feed_after, None))?;
                // With a manifest not all documents are sent, so their number would say nothing about the copy's size.
                let counted =
                    (manifest.is_none() && self.selection.is_none()).then(|| self.count(subscription)).transpose()?;
                Ok(Some(Batch { counted, ..batch }))
            }
            // This node has applied less than the node where the copy began, so it cannot continue the copy yet.
            Position::Copy { feed_after, .. } if feed_after.ordinal.index > self.progress.index => Ok(None),
            Position::Copy { feed_after, after } => copy((*feed_after, Some(after))).map(Some),
            Position::Feed { after } => Ok(self.changes(from, *after, subscription)?),
        }
    }

    /// Sends the erased ones among the documents that are gone, because the receiver must do more than drop them.
    fn with_erased(&self, mut batch: Batch, subscription: &Subscription) -> Result<Batch, Error> {
        let Some(gone) = &mut batch.gone else { return Ok(batch) };
        for (collection, key) in std::mem::take(gone) {
            let may_send = self.coverage(subscription, collection, &key) != Coverage::Outside;
            match read::stored_head(self.rows, collection, &key)?.filter(|stored| may_send && stored.head.is_erased()) {
                Some(stored) => {
                    batch.documents.push(self.document(&stored, stored.newest(self.rows)?, VersionId::ZERO, None)?)
                }
                None => gone.push((collection, key)),
            }
        }
        if batch.documents.len() > PULL_DOCUMENTS_MAX
            && let Position::Copy { feed_after, .. } | Position::Feed { after: feed_after } = batch.to.position
        {
            let id = |document: &Document| (document.collection, document.key.clone());
            batch.documents.sort_by_cached_key(id);
            batch.documents.truncate(PULL_DOCUMENTS_MAX);
            let after = id(&batch.documents[PULL_DOCUMENTS_MAX - 1]);
            gone.retain(|id| *id <= after);
            batch.to.position = Position::Copy { feed_after, after };
        }
        Ok(batch)
    }

    /// Counts the live documents that a subscription covers. Stops after about [`COPY_COUNTED_MAX`] documents.
    fn count(&self, subscription: &Subscription) -> Result<u64, Error> {
        let (ranges, mut last, mut counted) = (self.ranges(subscription), None, 0);
        for _ in 0..COPY_COUNTED_MAX.div_ceil(SCAN_STEP) {
            let mut heads = self.heads_after(&ranges, last.as_ref(), |_| Deleted::None)?;
            counted += heads.len() as u64;
            let Some(StoredHead { collection, key, .. }) = heads.pop() else { break };
            last = Some((collection, key));
        }
        Ok(counted)
    }

    fn copy<E: From<Error>>(
        &self,
        from: &Cursor,
        (feed_after, after): (VersionId, Option<&DocumentId>),
        subscription: &Subscription,
        manifest: Option<&Manifest>,
        add: impl Fn(Option<&DocumentId>, Vec<StoredHead>) -> Result<Vec<StoredHead>, E>,
    ) -> Result<Batch, E> {
        let mut last = after.cloned();
        let mut batch = BatchBuilder::new(self);
        batch.documents.reserve(PULL_DOCUMENTS_MAX);
        let mut held = ManifestCursor::of(manifest);
        // The cursor names the last document that was read. So only documents of the subscription are read: the
        // receiver may have no right to know the keys of others.
        let ranges = self.ranges(subscription);
        let deleted = |collection| match manifest.is_some() || self.delta_is_everything(collection) {
            true => Deleted::All,
            false => Deleted::After(feed_after),
        };
        for _ in 0..PULL_STEPS_MAX {
            let heads = add(last.as_ref(), self.heads_after(&ranges, last.as_ref(), deleted)?)?;
            let more = heads.len() == SCAN_STEP;
            for stored in heads {
                let StoredHead { collection, head, .. } = stored;
                let place = (collection, stored.key.clone());
                if let Some(end) = held.ends_before(&place) {
                    return Ok(batch.finish_copy(from, Position::Copy { feed_after, after: end }, held));
                }
                // Deleted documents are sent in two cases. If a document was deleted after the copy began, the feed
                // will send that deletion as a change to the document, so the receiver needs the document. And in a
                // collection with the state engine, an operation on a deleted document continues from its state.
                let wanted = (head.live || head.version > feed_after || self.delta_is_everything(collection))
                    && self.coverage(subscription, collection, &place.1) != Coverage::Outside;
                if held.differs(&place, head.version, wanted) && wanted {
                    batch.add(Update::Document(self.document(
                        &stored,
                        stored.newest(self.rows)?,
                        VersionId::ZERO,
                        None,
                    )?));
                }
                last = Some(place);
                if let (true, Some(after)) = (batch.is_full(), last.clone()) {
                    return Ok(batch.finish_copy(from, Position::Copy { feed_after, after }, held));
                }
            }
            if !more {
                let to = match held.rest() {
                    Some(after) => Position::Copy { feed_after, after },
                    None => Position::Feed { after: feed_after },
                };
                return Ok(batch.finish_copy(from, to, held));
            }
        }
        let after = last.expect("every full step has read documents");
        Ok(batch.finish_copy(from, Position::Copy { feed_after, after }, held))
    }

    /// The ranges of heads that are covered by their keys alone, in the order of their first keys. They can overlap.
    pub(super) fn ranges(&self, subscription: &Subscription) -> Vec<(CollectionId, KeyRange)> {
        let part = |entry: &Entry| Some((self.catalog.collection(&entry.collection)?.id, entry.prefix.clone()));
        let parts: BTreeSet<_> = match (self.selection.and_then(Selection::scopes), subscription) {
            (Some(scopes), _) => {
                scopes.iter().filter(|scope| scope.selector.is_empty()).filter_map(|scope| part(&scope.entry)).collect()
            }
            (None, Subscription::All) => {
                self.catalog.collections().map(|(_, collection)| (collection.id, String::new())).collect()
            }
            (None, Subscription::Only(entries)) => entries.iter().filter_map(part).collect(),
        };
        parts.into_iter().map(|(collection, prefix)| (collection, head::range(collection, &prefix))).collect()
    }

    /// The next [`SCAN_STEP`] heads in these ranges, or all that are left.
    fn heads_after(
        &self,
        ranges: &[(CollectionId, KeyRange)],
        after: Option<&(CollectionId, DocumentKey)>,
        deleted: impl Fn(CollectionId) -> Deleted,
    ) -> Result<Vec<StoredHead>, Error> {
        let mut heads: Vec<StoredHead> = Vec::new();
        for (id, range) in ranges.iter().skip_while(|(id, _)| after.is_some_and(|(passed, _)| id < passed)) {
            let last = heads.last().map(|last| head::key(last.collection, &last.key));
            let range = match last.or_else(|| after.map(|(collection, key)| head::key(*collection, key))) {
                Some(last) => range.clone().behind(last, Direction::Forward),
                None => range.clone(),
            };
            if !range.is_empty() {
                heads.extend(read::documents(self.rows, &range, deleted(*id), SCAN_STEP - heads.len())?);
            }
            if heads.len() == SCAN_STEP {
                break;
            }
        }
        Ok(heads)
    }

    fn changes(&self, from: &Cursor, after: VersionId, subscription: &Subscription) -> Result<Option<Batch>, Error> {
        let mut to = after;
        let mut seen = BTreeSet::new();
        let mut batch = BatchBuilder::new(self);
        'steps: for _ in 0..PULL_STEPS_MAX {
            let entries = self.next_entries(to)?;
            let is_last = entries.len() < FEED_STEP;
            for (version, entry) in entries {
                let id = (entry.collection, entry.key.clone());
                if !seen.contains(&id) && self.concerns(subscription, version, &entry)? {
                    self.changed(subscription, &id, after, None)?.into_iter().for_each(|update| batch.add(update));
                    seen.insert(id);
                }
                to = version;
                if batch.is_full() {
                    break 'steps;
                }
            }
            if is_last {
                break;
            }
        }
        if to == after {
            return Ok(None);
        }
        // Exact, because an edge takes itself to be up to date after a batch without more behind it.
        let more = self.has_more_after(to)?;
        Ok(Some(batch.finish(from, Position::Feed { after: to }, more)))
    }

    /// A document for a receiver at `after`, as of an SCN. It is the newest version without one, or if the document has begun an
    /// epoch since, because the changes of ended epochs are deleted soon.
    pub(super) fn changed(
        &self,
        subscription: &Subscription,
        (collection, key): &DocumentId,
        after: VersionId,
        as_of: Option<Scn>,
    ) -> Result<Option<Update>, Error> {
        let Some(stored) = read::stored_head(self.rows, *collection, key)? else { return Ok(None) };
        let past = match as_of.filter(|scn| stored.head.version.scn > *scn) {
            Some(scn) => read::version_at(self.rows, *collection, key, VersionId::last_of(scn))?,
            None => None,
        };
        let seen = match past.filter(|past| past.version.epoch == stored.head.epoch) {
            Some(past) => past,
            None => stored.newest(self.rows)?,
        };
        if self.coverage(subscription, *collection, key) == Coverage::ByContent {
            let update = self.selected_update(&stored, seen, after)?;
            return Ok(Some(update).filter(|it| matches!(it, Update::Document(_)) || !SharedMistake::NoGone.is_made()));
        }
        self.document(&stored, seen, after, self.echoes_to).map(Update::Document).map(Some)
    }

    /// Whether a subscription covers a document. Documents of deleted collections are never sent, because edges learn
    /// from the catalog that the collection was deleted.
    pub(super) fn coverage(
        &self,
        subscription: &Subscription,
        collection: CollectionId,
        key: &DocumentKey,
    ) -> Coverage {
        let name = self.catalog.collection_by_id(collection).map(|(name, _)| name);
        let Some(name) = name.filter(|name| subscription.covers(name, key)) else { return Coverage::Outside };
        match self.selection.map_or(Coverage::Inside, |selection| selection.coverage(name, key)) {
            Coverage::ByContent if !self.takes_selectors(collection) => Coverage::Outside,
            coverage => coverage,
        }
    }

    pub(super) fn takes_selectors(&self, collection: CollectionId) -> bool {
        let collection = self.catalog.collection_by_id(collection);
        collection.is_none_or(|(_, collection)| self.catalog.engine(&collection.policy).takes_selectors())
    }

    /// Whether each delta of the collection's engine contains the whole state of its document.
    pub(super) fn delta_is_everything(&self, collection: CollectionId) -> bool {
        let collection = self.catalog.collection_by_id(collection);
        collection.is_some_and(|(_, collection)| self.catalog.engine(&collection.policy) == EngineKind::State)
    }

    /// The version of a document from which a receiver at `after` can continue. [`VersionId::ZERO`] if the document was
    /// deleted at that point, since a first copy leaves out deleted documents, if it was in another epoch, or if the receiver
    /// may have missed that version.
    fn base(
        &self,
        collection: CollectionId,
        key: &DocumentKey,
        head: &Head,
        after: VersionId,
    ) -> Result<VersionId, Error> {
        if after == VersionId::ZERO {
            return Ok(after);
        }
        match read::delivered(self.rows, collection, key, after)? {
            Some((_, known)) if known.body != version::StoredView::Deleted && known.epoch == head.epoch => Ok(after),
            _ => Ok(VersionId::ZERO),
        }
    }

    /// The history of a merge document up to `seen` that a receiver at `after` lacks; `None` if it is too long to be sent.
    fn lacking(
        &self,
        stored: &StoredHead,
        seen: &VersionedView,
        after: VersionId,
    ) -> Result<Option<MissingHistory>, Error> {
        let (collection, key, head) = (stored.collection, &stored.key, &head_at(stored, seen));
        let lacking = |saved, deltas, are_all| Ok(Some(MissingHistory { saved, patches: Vec::new(), deltas, are_all }));
        if self.delta_is_everything(collection) {
            if self.takes_patches
                && after != VersionId::ZERO
                && let Some(patches) = read::patches_since(self.rows, collection, key, head, after)?
            {
                return Ok(Some(MissingHistory { saved: None, patches, deltas: Vec::new(), are_all: false }));
            }
            if seen.id != stored.head.version {
                let state = read::state_at(self.rows, collection, key, &stored.head, seen)?;
                return lacking(None, Vec::from_iter(state), false);
            }
            let newest = read::newest_state(self.rows, collection, key, head)?;
            if let Some(NewestState { state, patches: FOLD_DELTAS_MIN.. }) = &newest {
                let fold = Fold { through: head.version, seen: Version::default(), saved: state.0.clone() };
                self.folds.borrow_mut().push(((collection, key.clone()), fold));
            }
            return lacking(None, newest.map(|newest| newest.state).into_iter().collect(), false);
        }
        let base = self.base(collection, key, head, after)?;
        let within = |after, bytes| read::deltas_within(self.rows, collection, key, head, after, bytes);
        let is_copy = base == VersionId::ZERO;
        if !self.takes_saved {
            return within(base, DOCUMENT_CONTENT_BYTES_MAX)?.map_or(Ok(None), |deltas| lacking(None, deltas, is_copy));
        }
        let fold = read::fold(self.rows, collection, key, head)?;
        if (!is_copy || fold.is_none())
            && let Some(deltas) = within(base, DELTAS_BYTES_MAX)?
        {
            return lacking(None, deltas, is_copy);
        }
        if let Some(fold) = fold
            && let Some(deltas) = within(fold.through, DELTAS_BYTES_MAX)?
        {
            return lacking(Some(SavedDocument { document: fold.saved, seen: fold.seen }), deltas, false);
        }
        let saved = self.put_together(collection, key, head)?;
        saved.map_or(Ok(None), |saved| lacking(Some(saved), Vec::new(), false))
    }

    /// Loads a document and saves it whole, because its single changes are too long to be sent. `None` if the result is
    /// too long as well.
    fn put_together(&self, id: CollectionId, key: &DocumentKey, head: &Head) -> Result<Option<SavedDocument>, Error> {
        let Some((_, collection)) = self.catalog.collection_by_id(id) else { return Ok(None) };
        let engines = self.engines(id);
        let Some(engine) = engines.get(&id).and_then(Option::as_ref) else { return Ok(None) };
        let document = match load_merge(self.rows, engine, collection, key, Some(head), None) {
            Ok((document, _)) => document,
            Err(problem) => {
                tracing::error!(collection = %id, %key, %problem, "a document cannot be loaded for edges");
                return Ok(None);
            }
        };
        let saved = SavedDocument { document: document.save(), seen: document.version() };
        let fold = Fold { through: head.version, seen: saved.seen.clone(), saved: saved.document.clone() };
        self.folds.borrow_mut().push(((id, key.clone()), fold));
        Ok((saved.document.len() < DOCUMENT_CONTENT_BYTES_MAX).then_some(saved))
    }

    /// All engines created so far, always including the one of collection `id`.
    fn engines(&self, id: CollectionId) -> Ref<'_, BTreeMap<CollectionId, Option<JsonEngine>>> {
        let make = || {
            let (_, collection) = self.catalog.collection_by_id(id)?;
            json_engine(collection.template.as_ref(), &collection.text).ok()
        };
        self.engines.borrow_mut().entry(id).or_insert_with(make);
        self.engines.borrow()
    }

    /// The changes that a document has seen after these deltas, if the hashes of the deltas alone tell it.
    fn version_of(&self, id: CollectionId, deltas: &[Delta]) -> Option<Version> {
        self.engines(id).get(&id)?.as_ref()?.version_of(None, deltas)
    }

    /// A document at the version `seen`, with the history that a receiver at `after` lacks.
    pub(super) fn document(
        &self,
        stored: &StoredHead,
        seen: VersionedView,
        after: VersionId,
        echoes_to: Option<&Origin>,
    ) -> Result<Document, Error> {
        let (collection, key, head) = (stored.collection, &stored.key, &head_at(stored, &seen));
        let has_deltas = !self.delta_is_everything(collection);
        let is_creation = has_deltas && seen.version.previous.is_none();
        let is_merged = seen.version.seen.is_some();
        let merge = match seen.version.seen.clone() {
            Some(version) => {
                let lacking = match is_creation {
                    // The document has only one version, so its deltas can be read by key, which is faster than a scan.
                    true => {
                        let deltas = read::deltas_of(self.rows, collection, key, head)?;
                        Some(MissingHistory { saved: None, patches: Vec::new(), deltas, are_all: true })
                    }
                    false => self.lacking(stored, &seen, after)?,
                };
                lacking.map(|MissingHistory { saved, patches, deltas, are_all }| {
                    // The state engine's versions are only in its deltas.
                    let of_state = deltas.last().filter(|_| version == Version::default());
                    let version = of_state.and_then(|state| state::version_in(state).ok()).unwrap_or(version);
                    // `seen` cannot be compressed and is as long as the rest of a short document, so it is left out if
                    // the receiver can compute it.
                    let says_itself = !patches.is_empty()
                        || (is_creation && self.takes_compact)
                        || (are_all && self.version_of(collection, &deltas).as_ref() == Some(&version));
                    MergeState { saved, patches, deltas, seen: (!says_itself).then_some(version) }
                })
            }
            None => None,
        };
        let withheld = (merge.is_none() && is_merged).then(|| TOO_LONG.to_owned());
        let count = seen.version.conflict_count();
        let conflicts = if self.takes_waiting {
            ConflictCount::new(count.open(), count.waits()).0
        } else {
            count.without_questions()
        };
        let mut document = Document {
            collection,
            key: key.clone(),
            epoch: head.epoch,
            version: head.version,
            view: seen.view,
            plugin: seen.version.plugin,
            conflicts,
            fallback: seen.version.fallback,
            merge,
            withheld,
            echo: None,
        };
        let writer = (has_deltas && head.live && echoes_to.is_some()).then_some(&seen.version.origin);
        self.writers.borrow_mut().extend(writer.cloned());
        // Only the newest version is echoed. An earlier batch may have brought the others, and the edge has released those.
        if writer.is_some() && writer == echoes_to {
            let count = match &document.merge {
                Some(merge) if is_creation => merge.deltas.len(),
                _ => read::deltas_of(self.rows, collection, key, head)?.len(),
            };
            document.leave_out(count, is_creation);
        }
        Ok(document)
    }
}

/// The head that a document had at a version of its present epoch. The sizes stay those of the newest version.
fn head_at(stored: &StoredHead, seen: &VersionedView) -> Head {
    Head { version: seen.id, live: seen.view.is_some(), ..stored.head }
}

/// The history of a merge document that a receiver lacks.
struct MissingHistory {
    /// The document before the first delta, if all deltas together would be too long.
    saved: Option<SavedDocument>,
    /// Instead of deltas, see [`MergeState::patches`].
    patches: Vec<StatePatch>,
    deltas: Vec<Delta>,
    /// Whether the deltas are the whole history.
    are_all: bool,
}

/// The reason that an edge shows for a document without its history.
const TOO_LONG: &str = "its history is too long to be sent";

/// Compares a manifest with the documents of the shard. Both have the same order.
struct ManifestCursor<'m> {
    /// The entries of the manifest that are not compared yet.
    rest: std::iter::Peekable<std::slice::Iter<'m, (CollectionId, DocumentKey, VersionId)>>,
    /// The last entry of the manifest, if the receiver holds more documents after it.
    end: Option<(CollectionId, DocumentKey)>,
    /// Documents in the manifest that the receiver must delete. `None` without a manifest.
    gone: Option<Vec<(CollectionId, DocumentKey)>>,
}

impl<'m> ManifestCursor<'m> {
    fn of(manifest: Option<&'m Manifest>) -> Self {
        let held: &[_] = manifest.map_or(&[], |manifest| &manifest.held);
        let last = held.last().filter(|_| manifest.is_some_and(|manifest| manifest.more));
        Self {
            rest: held.iter().peekable(),
            end: last.map(|(collection, key, _)| (*collection, key.clone())),
            gone: manifest.map(|_| Vec::new()),
        }
    }

    /// If the manifest ends before `place`, returns its last entry. The batch must end there, since the manifest does
    /// not say what the receiver holds after it.
    fn ends_before(&mut self, place: &(CollectionId, DocumentKey)) -> Option<(CollectionId, DocumentKey)> {
        if self.end.as_ref()? < place { self.rest() } else { None }
    }

    /// Whether the receiver lacks this version of a document. All manifest entries before the document go to `gone`,
    /// because the shard does not have them. So does the document itself if it is not wanted and the receiver holds
    /// another version.
    fn differs(&mut self, place: &(CollectionId, DocumentKey), version: VersionId, wanted: bool) -> bool {
        while let Some((collection, key, held)) =
            self.rest.next_if(|(collection, key, _)| (*collection, key) <= (place.0, &place.1))
        {
            let is_same = (*collection, key) == (place.0, &place.1);
            if is_same && *held == version {
                return false;
            }
            if !is_same || !wanted {
                self.gone.get_or_insert_default().push((*collection, key.clone()));
            }
        }
        true
    }

    /// Moves all remaining entries to `gone`. Returns the last entry of the manifest if the receiver holds more after
    /// it.
    fn rest(&mut self) -> Option<(CollectionId, DocumentKey)> {
        let rest: Vec<_> = self.rest.by_ref().map(|(collection, key, _)| (*collection, key.clone())).collect();
        self.gone.iter_mut().for_each(|gone| gone.extend_from_slice(&rest));
        self.end.take()
    }
}

struct BatchBuilder {
    documents: Vec<Document>,
    gone: Vec<DocumentId>,
    bytes: usize,
    bytes_target: usize,
    is_compact: bool,
}

impl BatchBuilder {
    fn new(feed: &Feed<'_>) -> Self {
        Self {
            documents: Vec::new(),
            gone: Vec::new(),
            bytes: 0,
            bytes_target: feed.bytes_target,
            is_compact: feed.takes_compact,
        }
    }

    fn add(&mut self, update: Update) {
        self.bytes += update.content_bytes();
        update.add_to(&mut self.documents, &mut self.gone);
    }

    fn is_full(&self) -> bool {
        self.documents.len() + self.gone.len() >= PULL_DOCUMENTS_MAX || self.bytes >= self.bytes_target
    }

    fn finish(self, from: &Cursor, to: Position, more: bool) -> Batch {
        let to = Cursor { position: to, ..from.clone() };
        Batch {
            from: from.clone(),
            to,
            documents: self.documents,
            gone: Some(self.gone).filter(|gone| !gone.is_empty()),
            more,
            counted: None,
            is_compact: self.is_compact,
        }
    }

    fn finish_copy(self, from: &Cursor, to: Position, held: ManifestCursor<'_>) -> Batch {
        Batch { gone: held.gone, ..self.finish(from, to, true) }
    }
}
