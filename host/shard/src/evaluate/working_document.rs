//! A document during an evaluation, with the new versions that it has got so far.

use skerry_model::automerge_id::AutomergeId;
use skerry_model::document::View;
use skerry_model::engine::lineage::{Lineage, SharedDocument};
use skerry_model::engine::{self, Author, Delta, Engine, FirstVersion, MergeDocument, OpenConflicts, Write};
use skerry_model::policy::{ConflictCount, EngineKind};
use skerry_model::problem::Problem;
use skerry_model::request::{Conditions, ETag, Read, Stamp, WriteRequest};
use skerry_model::{CollectionId, DocumentKey, Epoch, PluginDigest, VersionId};
use skerry_store::OrderedStore;

use super::limits::DELETIONS_PASSED_MAX;
use super::renew::most_writers_are_gone;
use super::{Context, chooser, etag, storage_problem};
use crate::shard::ancestry::Ancestry;
use crate::shard::catalog::Collection;
use crate::shard::claims::Claims;
use crate::shard::keys::change::StoredChanges;
use crate::shard::keys::fold::Fold;
use crate::shard::keys::head::{Head, StoredSize};
use crate::shard::keys::{feed, lineage};
use crate::shard::limits::{FOLD_DELTAS_MIN, STATE_WHOLE_BYTES, VIEW_WHOLE_BYTES};
use crate::shard::live::Live;
use crate::shard::read::{self, NewestState};
use crate::shard::record::{DocumentEffect, MergeEffect, SharedVersion, VersionEffect};

pub struct WorkingDocument {
    collection_id: CollectionId,
    pub(super) key: DocumentKey,
    /// The id that must be stored for Automerge clients. `None` if it is stored already, if the key contains it, or if
    /// these clients cannot open the document.
    pub(super) automerge: Option<AutomergeId>,
    /// The epoch after the new versions.
    pub(super) epoch: Epoch,
    /// The epoch before them.
    first_epoch: Epoch,
    /// The [`Head::revision`] of the next new version.
    pub(super) revision: u64,
    /// Also that of the next new version.
    pub(super) ancestry: Ancestry,
    /// The past of the epoch of a shared document.
    pub(super) lineage: Lineage,
    claims: Claims,
    head: Option<Head>,
    plugin: Option<PluginDigest>,
    fallback: Option<String>,
    conflicts: ConflictCount,
    /// `false` if the document was never created or is deleted.
    pub(super) exists: bool,
    /// Whether it was deleted so long ago that the change feed no longer says so.
    was_deleted_long_ago: bool,
    /// The present view. Also `None` if no write of this evaluation needs it.
    pub(super) view: Option<View>,
    /// The last view of a deleted document of the json engine. `None` if that version is deleted by now.
    pub(super) last_content: Option<View>,
    stored: StoredSize,
    /// Whether it is time to leave out the past of the replicas that are gone.
    pub(super) most_writers_are_gone: bool,
    /// How the newest state is stored. `None` if the engine is not the state engine.
    state: Option<WorkingState>,
    pub(super) merge: Option<Box<dyn MergeDocument>>,
    pub(super) versions: Vec<VersionEffect>,
    /// About how many bytes the new versions take in a record. Also counts whole states.
    pub(super) bytes: usize,
}

/// The state of a document's newest version.
struct WorkingState {
    /// A delta with the whole state. `None` if it is so short that a patch on it would save nothing.
    whole: Option<Delta>,
    stored: StoredSize,
}

/// The view of a new version, and how its conflicts were decided.
pub(super) struct NewView {
    pub(super) view: Option<View>,
    pub(super) plugin: Option<PluginDigest>,
    pub(super) conflicts: ConflictCount,
    pub(super) fallback: Option<String>,
}

impl WorkingDocument {
    /// Loads a document. `live` is its merge document from an earlier evaluation, if that is still in memory. Also
    /// returns a fold if many deltas had to be merged, so that the caller can save it.
    ///
    /// # Errors
    /// A problem when rows cannot be read.
    pub fn load(
        rows: &dyn OrderedStore,
        context: &Context,
        collection: &Collection,
        key: &DocumentKey,
        live: Option<Live>,
    ) -> Result<(Self, Option<Fold>), Problem> {
        let newest = read::newest(rows, collection.id, key).map_err(|error| storage_problem(&error))?;
        Self::load_from(newest, rows, context, collection, key, live)
    }

    /// Like [`Self::load`], with the result of [`read::newest`].
    #[doc(hidden)]
    pub fn load_from(
        newest: Option<(Head, read::VersionedView)>,
        rows: &dyn OrderedStore,
        context: &Context,
        collection: &Collection,
        key: &DocumentKey,
        live: Option<Live>,
    ) -> Result<(Self, Option<Fold>), Problem> {
        let (head, seen) = newest.unzip();
        let (merge, fold, state) = match context.engine(collection)? {
            Some(engine) => {
                let (mut merge, fold) = load_merge(rows, &*engine, collection, key, head.as_ref(), live)?;
                merge.set_cluster(context.cluster_facts(collection));
                let stored = head.map_or_else(StoredSize::default, |head| head.state);
                // A state that is read and encoded again has the same bytes.
                let is_long = stored.bytes as usize > STATE_WHOLE_BYTES;
                let whole = is_long.then(|| merge.delta(&engine::Version::default())).transpose()?;
                let state = engine.delta_is_everything().then_some(WorkingState { whole, stored });
                (Some(merge), fold, state)
            }
            None => (None, None, None),
        };
        let deletion = seen.as_ref().filter(|seen| seen.view.is_none() && merge.is_some() && state.is_none());
        let last_content = deletion.and_then(|deletion| last_content(rows, collection.id, key, deletion));
        let mut working = Self { last_content, ..Self::new(collection, key, head, seen, merge) };
        if state.is_some()
            && let Some(merge) = working.merge.as_deref()
        {
            let gone =
                most_writers_are_gone(rows, context, collection, merge).map_err(|error| storage_problem(&error))?;
            working.most_writers_are_gone = gone;
        }
        working.state = state;
        if collection.shared().is_some() {
            working.lineage =
                lineage::read(rows, collection.id, key, working.epoch).map_err(|error| storage_problem(&error))?;
        }
        if let Some(deleted) = working.head().filter(|head| !head.live).map(|head| head.version.scn) {
            let floor = feed::floor::<read::Error>(rows).map_err(|error| storage_problem(&error))?;
            let is_purged = working.document().is_some_and(|document| document.version() == *working.lineage.start());
            working.was_deleted_long_ago = (deleted <= floor || is_purged) && working.conflicts.open() == 0;
        }
        if head.is_none() {
            working.assign_automerge_id(context, collection);
        }
        Ok((working, fold))
    }

    /// A document that has no head, for [`judge_documents`](super::judge_documents). It has no merge document yet, because
    /// most first changes need none. `None` unless its collection has the json engine.
    #[must_use]
    pub fn unwritten(context: &Context, (id, key): &(CollectionId, DocumentKey)) -> Option<Self> {
        let (_, collection) = context.catalog.collection_by_id(*id)?;
        (context.catalog.engine(&collection.policy) == EngineKind::Json).then(|| {
            let mut working = Self::new(collection, key, None, None, None);
            working.assign_automerge_id(context, collection);
            working
        })
    }

    fn assign_automerge_id(&mut self, context: &Context, collection: &Collection) {
        // A client has chosen the id of a document in the inbox, and the key contains it. A row for this id could replace
        // the row of another document.
        if collection.inbox.as_ref().is_none_or(|inbox| inbox.id_of(&self.key).is_none()) {
            self.automerge = context.automerge_id(collection, &self.key, self.epoch);
        }
    }

    /// Loads a strict document. Its view is read only if these writes need it.
    ///
    /// # Errors
    /// A problem when rows cannot be read.
    pub fn load_strict(
        rows: &dyn OrderedStore,
        collection: &Collection,
        key: &DocumentKey,
        writes: &[&WriteRequest],
    ) -> Result<Self, Problem> {
        let stored = read::stored_head(rows, collection.id, key).map_err(|error| storage_problem(&error))?;
        Self::strict_with_head(rows, collection, key, stored, writes)
    }

    /// The same if the caller has read the head already.
    ///
    /// # Errors
    /// A problem when rows cannot be read.
    pub fn strict_with_head(
        rows: &dyn OrderedStore,
        collection: &Collection,
        key: &DocumentKey,
        stored: Option<read::StoredHead>,
        writes: &[&WriteRequest],
    ) -> Result<Self, Problem> {
        let head = stored.as_ref().map(|stored| stored.head);
        // The next version of a shared document continues its ancestry.
        let is_needed = |stored: &read::StoredHead| collection.shared().is_some() || !is_replaced(&stored.head, writes);
        let seen = stored.filter(is_needed).map(|stored| stored.newest(rows)).transpose();
        Ok(Self::new(collection, key, head, seen.map_err(|error| storage_problem(&error))?, None))
    }

    fn new(
        collection: &Collection,
        key: &DocumentKey,
        head: Option<Head>,
        seen: Option<read::VersionedView>,
        merge: Option<Box<dyn MergeDocument>>,
    ) -> Self {
        let epoch = head.map_or(Epoch::default(), |head| head.epoch);
        Self {
            collection_id: collection.id,
            key: key.clone(),
            automerge: None,
            epoch,
            first_epoch: epoch,
            revision: head.map_or(0, |head| head.revision),
            ancestry: seen
                .as_ref()
                .map(|seen| seen.version.ancestry.clone())
                .filter(|it| it.marks().is_none())
                .unwrap_or_default(),
            conflicts: seen.as_ref().map(|seen| seen.version.conflict_count()).unwrap_or_default(),
            lineage: Lineage::default(),
            claims: seen.as_ref().map(|seen| seen.version.claims.clone()).unwrap_or_default(),
            plugin: seen.as_ref().and_then(|seen| seen.version.plugin),
            fallback: seen.as_ref().and_then(|seen| seen.version.fallback.clone()),
            exists: head.is_some_and(|head| head.live),
            was_deleted_long_ago: false,
            view: seen.and_then(|seen| seen.view),
            last_content: None,
            stored: head.map_or(StoredSize::default(), |head| head.stored),
            head,
            most_writers_are_gone: false,
            state: None,
            merge,
            versions: Vec::with_capacity(1),
            bytes: 0,
        }
    }

    /// Lets a document that never existed here begin in the epoch that it has in a linked cluster.
    pub(super) fn create_in_epoch(&mut self, context: &Context, collection: &Collection, epoch: Epoch) {
        if epoch != self.epoch {
            (self.epoch, self.first_epoch) = (epoch, epoch);
            self.automerge = context.automerge_id(collection, &self.key, epoch);
        }
    }

    #[must_use]
    pub fn key(&self) -> &DocumentKey {
        &self.key
    }

    /// The epoch after the new versions.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Collection and key. Unique over all shards.
    #[must_use]
    pub fn place(&self) -> (CollectionId, DocumentKey) {
        (self.collection_id, self.key.clone())
    }

    /// The length of the stored view, in bytes.
    #[deprecated(note = "use `head`")]
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.head.map_or(0, |head| head.stored.bytes as usize)
    }

    /// The head as it is stored, without the new versions. `None` if the document never existed.
    #[must_use]
    pub fn head(&self) -> Option<&Head> {
        self.head.as_ref()
    }

    /// Whether a change must not bring the document back: it was deleted before the change feed begins, and the author
    /// of the change did not know that.
    #[must_use]
    pub fn stays_deleted(&self, change: &Delta) -> bool {
        let knows = |merge: &dyn MergeDocument| merge.is_known_deleted_to(change);
        self.was_deleted_long_ago && !self.exists && !self.merge.as_deref().is_some_and(knows)
    }

    /// The plugin that computed the stored view.
    #[must_use]
    pub fn plugin(&self) -> Option<PluginDigest> {
        self.plugin
    }

    /// The merge document. `None` for a strict document.
    #[must_use]
    pub fn document(&self) -> Option<&dyn MergeDocument> {
        self.merge.as_deref()
    }

    /// For each change of an edge, in the order of their writing, whether the document has it from any epoch.
    pub fn contains(&mut self, changes: &[engine::Version]) -> Vec<bool> {
        let mut found = self.knows(changes);
        // A lineage has only the last change of each writer, but clusters get the changes of an edge in their order.
        let is_inherited =
            |at: &usize| found[*at] && self.document().is_some_and(|document| !document.includes(&changes[*at]));
        let last = (0..changes.len()).rfind(is_inherited).unwrap_or(0);
        found[..last].fill(true);
        found
    }

    /// Whether the document or its lineage names each change.
    pub(super) fn knows(&mut self, changes: &[engine::Version]) -> Vec<bool> {
        let shared = self.merge.as_deref_mut().and_then(MergeDocument::as_shared).filter(|_| !changes.is_empty());
        let inherited =
            shared.map_or_else(|| vec![false; changes.len()], |shared| shared.inherits(&self.lineage, changes));
        let includes = |change| self.document().is_some_and(|document| document.includes(change));
        changes.iter().zip(inherited).map(|(change, is_inherited)| is_inherited || includes(change)).collect()
    }

    /// The open conflicts, as the collection's policy decides them. `None` for a strict document.
    ///
    /// # Errors
    /// A problem if the plugin cannot run here now, or if the document has become too large.
    pub fn open(&self, context: &Context, collection: &Collection) -> Result<Option<OpenConflicts>, Problem> {
        let resolver = context.resolver(&collection.policy)?;
        let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(self.key.as_str());
        Ok(self.merge.as_ref().map(|merge| merge.open(chooser)).transpose()?)
    }

    /// Whether a question of the resolver waits for a person.
    #[doc(hidden)]
    pub fn has_questions(&self, context: &Context, collection: &Collection) -> Result<bool, Problem> {
        let Some(merge) = self.merge.as_ref().filter(|_| self.head().is_some_and(|head| head.conflicts > 0)) else {
            return Ok(false);
        };
        let resolver = context.resolver(&collection.policy)?;
        let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(self.key.as_str());
        Ok(!merge.assess_conflicts(chooser)?.questions.is_empty())
    }

    /// The merge document, to be kept for the next evaluation.
    #[must_use]
    pub fn into_merge(self) -> Option<Box<dyn MergeDocument>> {
        self.merge
    }

    /// The answer to a read of the document with its new versions. `None` if it does not exist.
    #[must_use]
    pub fn into_read(mut self, stamp: Stamp) -> Option<Read> {
        let stored = (self.head.map_or(0, |head| head.conflicts), self.fallback);
        let (conflicts, fallback) = self.versions.pop().map_or(stored, |newest| (newest.conflicts, newest.fallback));
        self.view.map(|view| Read { view, stamp, conflicts, fallback })
    }

    /// The ETag of the present version. `None` if there is no document. A new version of this evaluation has no ETag
    /// yet. It gets a value that no request header can contain.
    pub(super) fn etag(&self, context: &Context) -> Option<ETag> {
        self.exists.then(|| self.newest_etag(context))
    }

    /// Like [`Self::etag`], also for a deleted document with an open question.
    pub(super) fn etag_to_settle(&self, context: &Context) -> Option<ETag> {
        (self.exists || self.conflicts.open() > 0).then(|| self.newest_etag(context))
    }

    fn newest_etag(&self, context: &Context) -> ETag {
        match (&self.head, self.versions.is_empty()) {
            (Some(head), true) => etag(context.timeline, head.version, self.plugin),
            _ => ETag("\0".to_owned()),
        }
    }

    /// The plugin that has computed the present view.
    pub(super) fn decided_by(&self) -> Option<PluginDigest> {
        self.versions.last().map_or(self.plugin, |newest| newest.plugin)
    }

    /// Whether the built-in order has decided the present view in place of the plugin.
    pub(super) fn has_fallback(&self) -> bool {
        self.versions.last().map_or(&self.fallback, |newest| &newest.fallback).is_some()
    }

    /// Whether readers see no difference between the stored and the new view.
    pub(super) fn reads_like(&self, new: &NewView) -> bool {
        self.reads_much_like(new) && self.fallback == new.fallback && self.conflicts == new.conflicts
    }

    /// The same, but the text of a failure may differ, and so may whether the conflicts wait.
    pub(super) fn reads_much_like(&self, new: &NewView) -> bool {
        let conflicts = self.head.map_or(0, |head| head.conflicts);
        let both_decide = self.fallback.is_some() == new.fallback.is_some();
        self.view == new.view && both_decide && conflicts == new.conflicts.open()
    }

    /// Adds a version. `deltas` are the changes that the merge document took for it, or `None` for a strict document.
    pub(super) fn push(&mut self, author: &Author, time_ms: i64, new: NewView, deltas: Option<Vec<Delta>>) {
        // As a patch, a purged state would keep the deleted one on the disk.
        if let Some(state) = self.state.as_mut().filter(|_| !self.exists && new.view.is_none()) {
            state.whole = None;
        }
        let merge = deltas.map(|deltas| self.merged(deltas));
        self.add_version(author, time_ms, new, merge);
    }

    /// Adds a first version that was read without a merge. Drops the merge document, which lacks this change.
    pub(super) fn create(&mut self, author: &Author, time_ms: i64, plugin: Option<PluginDigest>, first: FirstVersion) {
        let FirstVersion { view, seen, delta } = first;
        let new = NewView { view: Some(view), plugin, conflicts: ConflictCount::default(), fallback: None };
        let merge = self.merge_effect(StoredChanges::Deltas(vec![delta]), seen, None);
        self.merge = None;
        self.add_version(author, time_ms, new, Some(merge));
    }

    fn add_version(&mut self, author: &Author, time_ms: i64, new: NewView, merge: Option<MergeEffect>) {
        let before = self.view.as_ref().map(|view| (view, self.stored));
        let (body, stored) = read::body(before, new.view.as_ref());
        let mut version = VersionEffect {
            origin: author.origin.name(),
            time_ms,
            body,
            stored,
            plugin: new.plugin,
            conflicts: 0,
            fallback: new.fallback,
            merge,
            shared: SharedVersion { received: None, revision: self.revision },
            ancestry: self.ancestry.clone(),
        };
        set_conflicts(&mut version, new.conflicts);
        self.bytes += version.approximate_bytes();
        self.versions.push(version);
        self.exists = new.view.is_some();
        let replaced = std::mem::replace(&mut self.view, new.view);
        self.last_content = replaced.or(self.last_content.take()).filter(|_| !self.exists);
        self.stored = stored;
    }

    fn merged(&mut self, mut deltas: Vec<Delta>) -> MergeEffect {
        let Some(before) = &mut self.state else {
            let seen = self.merge.as_ref().expect("only a merge document has deltas").version();
            return self.merge_effect(StoredChanges::Deltas(deltas), seen, None);
        };
        let whole = deltas.pop().expect("each version in the state engine has a delta with the whole state");
        // The evaluation of a write costs as much as the state is long, however short its patch is.
        self.bytes += whole.0.len();
        let (changes, stored) = read::state_changes(before.whole.as_ref().map(|state| (state, before.stored)), &whole);
        *before = WorkingState { whole: Some(whole), stored };
        self.merge_effect(changes, engine::Version::default(), Some(stored))
    }

    fn merge_effect(&self, changes: StoredChanges, seen: engine::Version, state: Option<StoredSize>) -> MergeEffect {
        MergeEffect { changes, seen, state, renewed: None, lineage: None, claims: self.claims.clone() }
    }

    pub(super) const fn claims(&self) -> &Claims {
        &self.claims
    }

    pub(super) fn set_claims(&mut self, claims: Claims) {
        self.change_claims(|known| *known = claims);
    }

    /// Changes the claims of the document, and of all its new versions.
    pub(super) fn change_claims<T>(&mut self, change: impl FnOnce(&mut Claims) -> T) -> T {
        let result = change(&mut self.claims);
        self.versions.iter_mut().flat_map(|new| &mut new.merge).for_each(|merge| merge.claims.clone_from(&self.claims));
        result
    }

    /// Makes one version of all new versions, so that nobody sees the steps between them.
    pub(super) fn squash(&mut self) {
        let Some(mut last) = self.versions.pop() else { return };
        if !self.versions.is_empty() {
            (last.body, last.stored) = read::body(None, self.view.as_ref());
            self.stored = last.stored;
            match (&mut last.merge, &mut self.state) {
                (Some(merge), Some(WorkingState { whole: Some(whole), stored })) => {
                    (merge.changes, *stored) = read::state_changes(None, whole);
                    merge.state = Some(*stored);
                }
                (Some(MergeEffect { changes: StoredChanges::Deltas(deltas), .. }), _) => {
                    let earlier = self.versions.drain(..).filter_map(|version| match version.merge?.changes {
                        StoredChanges::Deltas(deltas) => Some(deltas),
                        StoredChanges::Patch(_) => None,
                    });
                    deltas.splice(..0, earlier.flatten());
                }
                _ => {}
            }
        }
        self.bytes = last.approximate_bytes();
        self.versions.clear();
        self.versions.push(last);
    }

    /// Takes out the new versions, as a change for the log. `None` if there are none.
    pub(super) fn effect(&mut self) -> Option<DocumentEffect> {
        let versions = std::mem::take(&mut self.versions);
        (!versions.is_empty()).then(|| DocumentEffect {
            users: Vec::new(),
            collection: self.collection_id,
            key: self.key.clone(),
            epoch: self.first_epoch,
            expected: self.head.map(|head| head.version),
            automerge: self.automerge,
            versions,
        })
    }
}

pub(super) fn set_conflicts(version: &mut VersionEffect, count: ConflictCount) {
    version.conflicts = count.open();
    if count.marks() != 0 {
        version.ancestry = Ancestry::of_marks(count.marks());
    } else if version.ancestry.marks().is_some() {
        version.ancestry = Ancestry::default();
    }
}

/// The newest view before a deletion.
pub(super) fn last_content(
    rows: &dyn OrderedStore,
    id: CollectionId,
    key: &DocumentKey,
    deletion: &read::VersionedView,
) -> Option<View> {
    let before = |seen: &read::VersionedView| read::version(rows, id, key, seen.version.previous?).ok();
    std::iter::successors(before(deletion), before).take(DELETIONS_PASSED_MAX).find_map(|seen| seen.view)
}

pub(super) fn shared(document: &mut dyn MergeDocument) -> &mut dyn SharedDocument {
    document.as_shared().expect("both engines support linked clusters")
}

/// Whether these writes need only the document's head. They do if they replace the document without conditions, and if
/// its view is so short that a splice on it would save nothing.
fn is_replaced(head: &Head, writes: &[&WriteRequest]) -> bool {
    let is_blind =
        |request: &&WriteRequest| matches!(request.write, Write::Put(_)) && request.conditions == Conditions::default();
    let is_short = head.stored.bytes as usize <= VIEW_WHOLE_BYTES;
    is_short && writes.iter().all(is_blind)
}

/// Loads a merge document. If `live` is not newer than the head, only the missing deltas are merged into it. Otherwise
/// the document is loaded from its fold and deltas. Also returns a new fold if many deltas had to be merged, so that
/// the caller can save it.
///
/// # Errors
/// A problem when rows cannot be read.
pub fn load_merge(
    rows: &dyn OrderedStore,
    engine: &dyn Engine,
    collection: &Collection,
    key: &DocumentKey,
    head: Option<&Head>,
    live: Option<Live>,
) -> Result<(Box<dyn MergeDocument>, Option<Fold>), Problem> {
    let Some(head) = head else { return Ok((engine.empty(), None)) };
    match live.filter(|(version, merge)| *version <= head.version && merge.plugin() == engine.plugin()) {
        Some((version, merge)) if version == head.version => return Ok((merge, None)),
        Some((version, mut merge))
            if !engine.delta_is_everything()
                && read::continues(rows, collection.id, key, head, version)
                    .map_err(|error| storage_problem(&error))? =>
        {
            for since in read::deltas(rows, collection.id, key, head, version) {
                merge.merge_all(&since.map_err(|error| storage_problem(&error))?)?;
            }
            return Ok((merge, None));
        }
        _ => {}
    }
    if engine.delta_is_everything() {
        let mut document = engine.empty();
        let newest = read::newest_state(rows, collection.id, key, head).map_err(|error| storage_problem(&error))?;
        let Some(NewestState { state, patches }) = newest else { return Ok((document, None)) };
        document.merge(&state)?;
        let fold = || Fold { through: head.version, seen: engine::Version::default(), saved: state.0 };
        let fold = (patches >= FOLD_DELTAS_MIN).then(fold);
        return Ok((document, fold));
    }
    let fold = read::fold(rows, collection.id, key, head).map_err(|error| storage_problem(&error))?;
    let (mut document, through) = match fold {
        Some(fold) => (engine.load(&fold.saved)?, fold.through),
        None => (engine.empty(), VersionId::ZERO),
    };
    let mut merged = 0;
    for deltas in read::deltas(rows, collection.id, key, head, through) {
        let deltas = deltas.map_err(|error| storage_problem(&error))?;
        document.merge_all(&deltas)?;
        merged += deltas.len();
    }
    let fold = || Fold { through: head.version, seen: document.version(), saved: document.save() };
    let fold = (merged >= FOLD_DELTAS_MIN).then(fold);
    Ok((document, fold))
}
