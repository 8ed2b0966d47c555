//! Handles what the core sends in answer to a hello and to pulls: its identity, its catalog, and batches of the feed.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_channel::clock::ClockOffset;
use skerry_channel::envelope::Wholeness;
use skerry_channel::limits::MANIFEST_ENTRIES_MAX;
use skerry_channel::message::{Batch, Catalog, Collection, Document, Manifest, MergeState, Pull, Welcome};
use skerry_channel::mistake::SharedMistake;
use skerry_channel::pull::{self, BatchDecision, Cursor, Position};
use skerry_channel::subscription::Subscription;
use skerry_model::engine::{Delta, Engine, MergeDocument, Version};
use skerry_model::ids::shard_of;
use skerry_model::policy::ConflictCount;
use skerry_model::{ClusterId, CollectionId, Epoch, ShardId, Timeline};

use super::advance::AdvancedDocument;
use super::echo::PendingDeltas;
use super::stored::StoredDocument;
use super::stubs::StubSearch;
use super::{ChangeId, Error, Findings, PendingChange, PendingPhase, Replica, stored_value};
use crate::keys::cursor::{CopyMode, CursorRole, FeedPosition, Tear};
use crate::keys::head::Head;
use crate::keys::history::History;
use crate::keys::identity::KnownCluster;
use crate::keys::provisional::Provisional;
use crate::keys::{self, DocumentId};
use crate::limits;

/// The result of a welcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Welcomed {
    /// The edge can push and pull.
    Home,
    /// The core belongs to another cluster than this edge. Nothing was taken from it.
    OtherCluster {
        /// The cluster that this edge belongs to.
        own: ClusterId,
        /// The cluster that answered.
        found: ClusterId,
    },
    /// The core has been restored or is a linked cluster, and this edge follows it. It copies the core's content. Changes that the core has
    /// lost are stranded, or wait to be sent again.
    Returning,
    /// The core is on another timeline, but its welcome does not say how far it has come with this edge: send another
    /// hello.
    OtherTimeline(Timeline),
    /// The core is on a timeline that this edge has left for a later one. Nothing was taken from it.
    Left(Timeline),
}

/// The result of installing a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Installed {
    /// The documents and the cursor are staged.
    Taken {
        /// The number of documents in the batch, without those that this edge had already.
        documents: usize,
        /// Whether the core has the next batch ready.
        more: bool,
    },
    /// The batch does not begin at this edge's cursor. Nothing was staged.
    Ignored,
    /// A document does not merge to the version that the core has. Nothing of the batch was installed, and the shard is
    /// copied again.
    Diverged,
}

/// A batch whose documents have been evaluated, but not staged.
pub(super) struct EvaluatedBatch {
    batch: Batch,
    role: CursorRole,
    documents: Vec<EvaluatedDocument>,
}

/// What is left to do after a batch has been staged.
struct StagedBatch {
    shard: ShardId,
    ends_copy: bool,
    /// Whether it has brought the content for which the unsent changes of its shard have waited.
    reapplies: bool,
}

/// A document of a batch that has been evaluated, but not staged.
struct EvaluatedDocument {
    place: DocumentId,
    collection: Arc<Collection>,
    head: Head,
    /// The document before the batch.
    stored: StoredDocument,
    content: Content,
    /// Why the document cannot be written here; `None` if it can.
    withheld: Option<String>,
}

/// The merge state of a document in a batch.
enum Content {
    /// There is none: readers see the core's view, and the document cannot be written here.
    Strict,
    /// The merged document.
    Merged(Box<dyn MergeDocument>),
    /// The deltas as they came. They are merged when the merge state is needed.
    Apart(Box<UnmergedDocument>),
    /// The same, and the document in memory has taken them.
    Advanced(Box<AdvancedDocument>),
}

impl Content {
    fn load(&self, engine: &dyn Engine) -> Option<Box<dyn MergeDocument>> {
        match self {
            Self::Strict => None,
            Self::Merged(document) => Some(document.scratch()),
            Self::Apart(apart) => apart.history.load(engine).ok(),
            Self::Advanced(advanced) => advanced.history.load(engine).ok(),
        }
    }
}

/// A document that is stored without merging its new deltas.
struct UnmergedDocument {
    /// The saved document and all unmerged deltas, including those of the batch.
    history: History,
    /// Whether `history` is the stored one with more deltas.
    only_adds: bool,
    /// Pending changes that the published state now contains.
    covered: Vec<PendingChange>,
    /// Whether the provisional view stays, because other changes are still pending.
    stays: bool,
    /// Whether the batch brought only changes of this edge that readers see already.
    shows: bool,
}

/// Where the documents of a batch come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchSource {
    /// The change feed. A document may bring only the changes since the version here.
    Feed,
    /// A copy of the shard. Each document is complete and replaces the local one, even if both are at the same version.
    Copy,
    /// A copy of documents that join the subscription. The main feed may have brought a document already, so only newer
    /// versions are installed.
    JoiningCopy,
    /// A copy of a shard in which a document differed from the core's. Each document is merged at once, to find out
    /// which one does not merge here.
    Repair,
}

impl BatchSource {
    fn new(role: CursorRole, standing: &FeedPosition) -> Self {
        match (&standing.cursor.position, standing.copying, role) {
            (Position::Feed { .. }, ..) => Self::Feed,
            (_, CopyMode::Anew, _) => Self::Repair,
            (_, _, CursorRole::Main) => Self::Copy,
            (_, _, CursorRole::Joining) => Self::JoiningCopy,
        }
    }
}

/// Why a batch is not installed.
enum InstallError {
    Stop(Error),
    Diverged,
    /// The batch has a patch for another state than the one here, an echo of unknown changes, or continues a document that has
    /// left the selection here.
    OtherState,
}

impl From<Error> for InstallError {
    fn from(error: Error) -> Self {
        Self::Stop(error)
    }
}

impl Replica {
    /// Handles the core's welcome. The hello was sent at `sent_ms` of this edge's monotonic clock (`Clock::counted_ms`).
    /// The first welcome makes the edge part of the cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub fn welcomed(&mut self, welcome: Welcome, sent_ms: u64) -> Result<Welcomed, Error> {
        self.welcomed_after_lookup(welcome, sent_ms, &BTreeSet::new())
    }

    /// Like [`Self::welcomed`]. `contained` are those of the [`Self::doubtful_changes`] that the core's documents contain.
    ///
    /// # Errors
    /// [`Error`].
    pub fn welcomed_after_lookup(
        &mut self,
        welcome: Welcome,
        sent_ms: u64,
        contained: &BTreeSet<ChangeId>,
    ) -> Result<Welcomed, Error> {
        self.welcomed_after_lookups(welcome, sent_ms, contained.clone(), BTreeSet::new())
    }

    /// The same, with the contained [`Self::doubtful_originals`].
    ///
    /// # Errors
    /// [`Error`].
    #[doc(hidden)]
    pub fn welcomed_after_lookups(
        &mut self,
        welcome: Welcome,
        sent_ms: u64,
        contained: BTreeSet<ChangeId>,
        original_contained: BTreeSet<ChangeId>,
    ) -> Result<Welcomed, Error> {
        self.welcomed_with(welcome, sent_ms, &Findings { contained, original_contained, ..Findings::default() })
    }

    /// Like [`Self::welcomed_after_lookup`], and with the responses to [`Self::probes`].
    pub(crate) fn welcomed_with(
        &mut self,
        welcome: Welcome,
        sent_ms: u64,
        findings: &Findings,
    ) -> Result<Welcomed, Error> {
        let found = KnownCluster { cluster: welcome.cluster, timeline: welcome.timeline, shards: welcome.shards };
        let before = self.identity.clone();
        // The core may now take work that it has declined.
        self.offer_again();
        match self.identity.home {
            Some(own) if own.cluster != found.cluster && !welcome.is_move() => {
                return Ok(Welcomed::OtherCluster { own: own.cluster, found: found.cluster });
            }
            Some(_) if self.identity.left.contains(&found.timeline) => return Ok(Welcomed::Left(found.timeline)),
            Some(own) if own.timeline != found.timeline => {
                let Some(restored) = &welcome.restored else { return Ok(Welcomed::OtherTimeline(found.timeline)) };
                self.set_clock(sent_ms, welcome.now_ms);
                self.identity.protocol = Some(welcome.protocol);
                self.follow(found, restored, findings, welcome.catalog)?;
                if restored.linked.is_some_and(|linked| linked.is_name_removed) {
                    self.leave_name(&before.replica)?;
                }
                self.take_rights(welcome.may)?;
                return Ok(Welcomed::Returning);
            }
            Some(_) => {}
            None => {
                self.identity.home = Some(found);
                self.shards =
                    (0..found.shards).map(ShardId::new).map(|id| (id, self.new_shard(id, found.timeline))).collect();
                self.known = Arc::new((*self.known).clone().with_home(found));
            }
        }
        self.set_clock(sent_ms, welcome.now_ms);
        self.identity.protocol = Some(welcome.protocol);
        if self.identity != before {
            self.put_identity();
        }
        self.take_rights(welcome.may)?;
        // A catalog whose plugins are missing is not taken yet. The next pull sends it again, and fetches the plugins first.
        if self.missing_replacements(&welcome.catalog).is_empty() {
            self.take_catalog(welcome.catalog)?;
        }
        Ok(Welcomed::Home)
    }

    /// Corrects this edge's time by the core's clock, in milliseconds since 1970.
    fn set_clock(&mut self, sent_ms: u64, core_ms: u64) {
        self.set_time(i64::try_from(core_ms).unwrap_or(i64::MAX));
        let round_trip_ms = self.clock.counted_ms().saturating_sub(sent_ms);
        let offset = ClockOffset::estimate(core_ms, core_ms, self.clock.now_ms(), round_trip_ms);
        // Only an offset that is certainly wrong is replaced. Otherwise a slow line would shift a clock that is right.
        if offset.correction_ms(self.identity.clock_offset_ms).unsigned_abs() >= limits::CLOCK_OFFSET_STEP_MS {
            self.identity.clock_offset_ms = offset.likely_ms();
        }
    }

    /// The next pull; `None` before the first welcome. While documents join the subscription, pulls for the two feeds
    /// alternate.
    ///
    /// # Errors
    /// [`Error`].
    pub fn pull_request(&mut self, wait_ms: u32) -> Result<Option<Pull>, Error> {
        if self.identity.home.is_none() {
            return Ok(None);
        }
        let joining = self.subscribed.joining.clone();
        self.joins_next = joining.is_some() && !self.joins_next;
        // Unsent changes are reapplied only after the cursor reaches a certain version. In a long poll, the core delays batches
        // that only move the cursor.
        let awaits_cursor = self.shards.values().any(|shard| !shard.may_send());
        let wait_ms = if joining.is_some() || awaits_cursor { 0 } else { wait_ms };
        let (role, subscription) = match joining.filter(|_| self.joins_next) {
            Some(joining) => (CursorRole::Joining, joining),
            None => (CursorRole::Main, self.subscribed.held.clone()),
        };
        let standings: Vec<_> = self.shards.values().filter_map(|shard| shard.at(role)).cloned().collect();
        let mut manifests = Vec::new();
        for standing in &standings {
            manifests.extend(self.manifest(standing, &subscription)?);
        }
        Ok(Some(Pull {
            replica: self.identity.replica.clone(),
            subscription,
            catalog: self.known.catalog,
            cursors: standings.into_iter().map(|standing| standing.cursor).collect(),
            manifests,
            wait_ms,
            bytes: None,
            takes_saved: true,
            takes_patches: self.needs_whole_states.is_empty(),
            takes_echoes: self.needs_whole_states.is_empty(),
            takes_compact: true,
            report: None,
        }))
    }

    /// The stored documents that a copy has not reached yet; `None` if it does not compare documents.
    fn manifest(&self, standing: &FeedPosition, subscription: &Subscription) -> Result<Option<Manifest>, Error> {
        let after = match &standing.cursor.position {
            Position::Feed { .. } => return Ok(None),
            Position::Copy { after: (collection, key), .. } => {
                Some(DocumentId { collection: *collection, key: key.clone() })
            }
            Position::Start => None,
        };
        let (Some(home), CopyMode::Compared) = (self.identity.home, standing.copying) else { return Ok(None) };
        let shard = standing.cursor.shard;
        // All manifests of a pull share the limit, so that the frame stays within its own limit.
        let most = (MANIFEST_ENTRIES_MAX / usize::from(home.shards.max(1))).max(1);
        let held = self.published_versions((after.as_ref(), None), most, |collection, key| {
            if SharedMistake::ManifestByContent.is_made()
                && let Ok(Some(Head { view: Some(view), .. })) =
                    self.head(&DocumentId { collection: collection.id, key: key.clone() })
                && !self.known.selection().covers(&collection.name, key, &view)
            {
                return false;
            }
            shard_of(&collection.name, key, home.shards) == shard && subscription.covers(&collection.name, key)
        })?;
        let held: Vec<_> = held.into_iter().map(|(place, version)| (place.collection, place.key, version)).collect();
        Ok(Some(Manifest { shard, more: held.len() == most, held }))
    }

    /// Handles the answer to a pull, except for its batches. Returns `false` if the core is on another timeline: its
    /// batches must not be installed.
    ///
    /// # Errors
    /// [`Error`].
    pub fn pulled(&mut self, timeline: Timeline, catalog: Option<Catalog>, too_old: &[Cursor]) -> Result<bool, Error> {
        if self.identity.home.is_none_or(|home| home.timeline != timeline) {
            return Ok(false);
        }
        if let Some(catalog) = catalog {
            self.take_catalog(catalog)?;
        }
        for cursor in too_old {
            let Some((role, standing)) = self.feed_at(cursor) else { continue };
            tracing::warn!(
                shard = cursor.shard.get(),
                "this edge was offline for too long to continue from the feed: comparing its documents with the core's"
            );
            if role == CursorRole::Main && self.subscribed.joining.is_some() {
                // The joining documents cannot join a feed that begins again. Everything is compared together instead.
                self.compare_whole();
                continue;
            }
            let cursor = Cursor { position: Position::Start, ..cursor.clone() };
            self.set_position(role, cursor.shard, FeedPosition { cursor, copying: CopyMode::Compared, ..standing });
        }
        self.retry_views();
        Ok(true)
    }

    /// Stores a catalog unless the stored one is newer.
    fn take_catalog(&mut self, catalog: Catalog) -> Result<(), Error> {
        // An earlier release has stored the same version without the settings that it did not know, such as indexes.
        let stored = stored_value(&self.table, &keys::catalog::ROWS, ())?;
        if stored.is_some_and(|stored| catalog.version < stored.version || catalog == stored) {
            return Ok(());
        }
        self.replace_catalog(&catalog)
    }

    /// Stores a catalog, whatever its version.
    pub(super) fn replace_catalog(&mut self, catalog: &Catalog) -> Result<(), Error> {
        let before = self.known.clone();
        self.table.put(keys::catalog::ROWS.key(()), keys::catalog::ROWS.encode(catalog));
        self.known = Arc::new((*before).clone().with_catalog(catalog));
        let known = self.known.clone();
        let gone = before.collections().filter(|collection| known.by_id(collection.id).is_none());
        let gone: Vec<_> = gone.map(|collection| (collection.id, collection.name.clone())).collect();
        if !gone.is_empty() {
            while self.identity.deleted.len() + gone.len() > limits::DELETED_NAMES_MAX
                && self.identity.deleted.pop_first().is_some()
            {}
            self.identity.deleted.extend(gone);
            self.scrub.has_deleted = true;
            self.put_identity();
        }
        self.make_engines();
        // The cluster may have raised its format, and so take work that it has declined.
        self.offer_again();
        self.catalog_changed(&before)
    }

    /// Installs a batch of the feed. Its documents and its cursor are staged together, or not at all.
    ///
    /// # Errors
    /// [`Error`].
    pub fn install(&mut self, batch: Batch) -> Result<Installed, Error> {
        self.install_one(batch, Wholeness::Whole)
    }

    pub(super) fn install_one(&mut self, batch: Batch, shows: Wholeness) -> Result<Installed, Error> {
        let evaluated = match self.evaluate_for_install(batch)? {
            Ok(evaluated) => evaluated,
            Err(refused) => return Ok(refused),
        };
        let taken = Installed::Taken { documents: evaluated.documents.len(), more: evaluated.batch.more };
        self.install_evaluated(vec![evaluated], shows).map(|()| taken)
    }

    /// Stages no document. The inner error says why the batch cannot be installed.
    pub(super) fn evaluate_for_install(&mut self, batch: Batch) -> Result<Result<EvaluatedBatch, Installed>, Error> {
        let id = batch.to.shard;
        let found = self.feed_at(&batch.from);
        let Some((role, standing)) = found.filter(|(_, it)| pull::step(&it.cursor, &batch) == BatchDecision::Install)
        else {
            return Ok(Err(Installed::Ignored));
        };
        match self.evaluate_batch(&batch.documents, BatchSource::new(role, &standing)) {
            Ok(documents) => Ok(Ok(EvaluatedBatch { batch, role, documents })),
            Err(InstallError::Stop(error)) => Err(error),
            Err(InstallError::OtherState) => {
                self.needs_whole_states.insert(id);
                Ok(Err(Installed::Ignored))
            }
            Err(InstallError::Diverged) => {
                let cursor = Cursor { position: Position::Start, ..standing.cursor };
                self.set_position(role, id, FeedPosition { cursor, copying: CopyMode::Anew, ..standing });
                Ok(Err(Installed::Diverged))
            }
        }
    }

    /// Stages the documents of all batches first. What follows may change any document, and so outdate an evaluation.
    pub(super) fn install_evaluated(&mut self, batches: Vec<EvaluatedBatch>, shows: Wholeness) -> Result<(), Error> {
        let staged = batches.into_iter().map(|batch| self.stage_batch(batch, shows)).collect::<Result<Vec<_>, _>>()?;
        for StagedBatch { shard, ends_copy, reapplies } in &staged {
            self.release_accepted(*shard, *ends_copy)?;
            if *reapplies {
                let remade = self.reapply_unsent(*shard)?;
                tracing::info!(shard = shard.get(), ?remade, "unsent changes were reapplied");
            }
        }
        self.keep_transactions_whole()?;
        if staged.iter().any(|batch| batch.ends_copy) {
            self.join_when_copied(shows);
        }
        Ok(())
    }

    fn stage_batch(&mut self, evaluated: EvaluatedBatch, shows: Wholeness) -> Result<StagedBatch, Error> {
        let EvaluatedBatch { batch, role, documents } = evaluated;
        let (id, is_copy) = (batch.to.shard, batch.from.in_feed().is_none());
        let Some((_, standing)) = self.feed_at(&batch.from) else {
            // A core that sends two batches of one shard.
            return Ok(StagedBatch { shard: id, ends_copy: false, reapplies: false });
        };
        self.needs_whole_states.remove(&id);
        self.stubs.iter_mut().for_each(StubSearch::look_again);
        let gone = match (is_copy, standing.copying, &batch.gone) {
            (false, _, None) | (true, CopyMode::First, _) => Vec::new(),
            (false, _, Some(gone)) | (true, CopyMode::Compared, Some(gone)) => {
                gone.iter().map(|(collection, key)| DocumentId { collection: *collection, key: key.clone() }).collect()
            }
            (true, CopyMode::Compared | CopyMode::Anew, _) => {
                let place =
                    |document: &Document| DocumentId { collection: document.collection, key: document.key.clone() };
                let kept = batch.documents.iter().map(place).collect();
                self.missing_from_copy(role, &batch, &kept)?
            }
        };
        let reached = batch.to.in_feed().filter(|_| !is_copy);
        for place in &gone {
            // A copy brings versions ahead of the feed. If such a version leaves too, a later batch says so.
            if reached.is_none() || self.head(place)?.map(|head| head.version) <= reached {
                self.drop_published(place)?;
            }
        }
        documents.into_iter().try_for_each(|document| self.install_document(document))?;
        if let Some(after) = batch.to.in_feed() {
            self.note_change_time(after.scn.millis());
        }
        let copied = batch.to.in_feed().is_some();
        if let Some(shard) = self.shards.get_mut(&id).filter(|_| is_copy) {
            let before = batch.counted.unwrap_or(shard.to_copy);
            shard.to_copy = if copied { 0 } else { before.saturating_sub(batch.documents.len() as u64) };
        }
        let tear = (shows == Wholeness::Pieces).then_some(if is_copy { Tear::Copy } else { Tear::Backlog });
        let mut now = FeedPosition {
            cursor: batch.to,
            copying: if copied { CopyMode::First } else { standing.copying },
            returning: standing.returning && !copied,
            is_behind: !is_copy && batch.more,
            tear: standing.tear.max(tear),
            ..standing
        };
        let has_arrived = now.reapply_after.is_some() && now.has_come_to(now.reapply_after);
        now.reapply_after.take_if(|_| has_arrived);
        self.set_position(role, id, now);
        let reapplies = if standing.returning { copied } else { has_arrived };
        Ok(StagedBatch { shard: id, ends_copy: is_copy && copied, reapplies })
    }

    fn subscription_of(&self, role: CursorRole) -> Option<&Subscription> {
        match role {
            CursorRole::Main => Some(&self.subscribed.held),
            CursorRole::Joining => self.subscribed.joining.as_ref(),
        }
    }

    /// Stops waiting for the accepted changes of a shard, once its feed has passed everything that the core had
    /// published when it accepted them. By then the feed has brought them, or another copy of this folder had sent them
    /// before, or their documents were deleted.
    pub(super) fn release_accepted(&mut self, id: ShardId, was_copied: bool) -> Result<(), Error> {
        let Some(standing) = self.shards.get(&id).map(|shard| shard.standing.clone()) else { return Ok(()) };
        let is_due = was_copied || standing.accepted.is_some();
        if !is_due || !standing.has_come_to(standing.accepted) || self.subscribed.joining.is_some() {
            return Ok(());
        }
        self.set_position(CursorRole::Main, id, FeedPosition { accepted: None, ..standing });
        for place in self.outbox.documents_with_accepted(&self.table, id)? {
            self.keep_accepted(&place)?;
            self.rebuild(&place)?;
        }
        Ok(())
    }

    /// Removes the accepted changes of a document from the pending ones, and keeps their operations for a while.
    pub(super) fn keep_accepted(&mut self, place: &DocumentId) -> Result<(), Error> {
        self.retain_accepted(place)?;
        // No feed may ever bring them, and the unsent changes build on them.
        if self.outbox.last_of(place).is_some_and(|last| last.phase == PendingPhase::Waiting)
            && self.head(place)?.is_none()
        {
            self.save_whole_bases(place)?;
        }
        for pending in self.outbox.of(place).into_iter().filter(|pending| pending.phase == PendingPhase::Accepted) {
            self.keep(place, pending.slot)?;
        }
        Ok(())
    }

    /// The feed of this edge that has come to `cursor`.
    pub(super) fn feed_at(&self, cursor: &Cursor) -> Option<(CursorRole, FeedPosition)> {
        let shard = self.shards.get(&cursor.shard)?;
        let at = |role| shard.at(role).filter(|standing| standing.cursor == *cursor).map(|found| (role, found.clone()));
        at(CursorRole::Main).or_else(|| at(CursorRole::Joining))
    }

    pub(super) fn set_position(&mut self, role: CursorRole, id: ShardId, mut standing: FeedPosition) {
        // The caller may have computed views since it read the position.
        let present = self.shards.get(&id).and_then(|shard| shard.at(role));
        standing.guessed_up_to = standing.guessed_up_to.max(present.and_then(|present| present.guessed_up_to));
        self.table.put(role.rows().key(id), role.rows().encode(&standing));
        if let Some(shard) = self.shards.get_mut(&id) {
            shard.set_position(role, standing);
        }
    }

    fn evaluate_batch(
        &self,
        documents: &[Document],
        source: BatchSource,
    ) -> Result<Vec<EvaluatedDocument>, InstallError> {
        let (is_copy, is_repair) = (source != BatchSource::Feed, source == BatchSource::Repair);
        let replaces_equal = matches!(source, BatchSource::Copy | BatchSource::Repair);
        let are_new = is_copy && self.has_none_among(documents)?;
        let mut evaluated = Vec::with_capacity(documents.len());
        for document in documents {
            // The catalog is never older than the batch. So if it lacks the collection, that has been deleted.
            let Some(collection) = self.known.by_id(document.collection).cloned() else { continue };
            let place = DocumentId { collection: document.collection, key: document.key.clone() };
            let stored = if are_new { StoredDocument::default() } else { self.stored(&place)? };
            // The feed may repeat documents that the copy has brought in a newer version. A copy of joining documents
            // may repeat some that the main feed has brought.
            let is_fresh = stored.head.as_ref().is_none_or(|before| before.version < document.version);
            if !(is_fresh || replaces_equal) {
                continue;
            }
            let pending = &mut PendingDeltas::new(self.outbox.of(&place));
            let document = &*match &document.echo {
                Some(echo) => {
                    let shown = stored.provisional.as_ref().and_then(|provisional| provisional.view.as_ref());
                    Cow::Owned(self.complete_echo(pending, document, echo, shown)?.ok_or(InstallError::OtherState)?)
                }
                None => self.with_whole_state(&place, stored.head.as_ref(), document)?,
            };
            if !is_copy && self.continues_dropped(&place, stored.head.as_ref(), document) {
                return Err(InstallError::OtherState);
            }
            let mut withheld = document.withheld.clone();
            let (content, seen) = match (&document.merge, self.engines.get(&document.collection)) {
                (Some(state), Some(engine)) => {
                    let apart = match is_repair {
                        true => None,
                        false => {
                            self.try_unmerged(&place, document, (&stored, pending), state, engine.as_ref(), is_copy)?
                        }
                    };
                    let is_shown = apart.as_ref().is_some_and(|(apart, _)| apart.shows);
                    let advanced = match is_copy || is_shown {
                        true => None,
                        false => self.try_advance(&place, document, (&stored, pending), engine.as_ref())?,
                    };
                    match (advanced, apart) {
                        (Some(advanced), _) => (Content::Advanced(Box::new(advanced)), state.seen.clone()),
                        (None, Some((apart, seen))) => (Content::Apart(Box::new(apart)), Some(seen)),
                        (None, None) => {
                            let base = match self.base(&place, document, engine.as_ref(), is_copy) {
                                // The deltas that are stored of the document do not merge.
                                Err(Error::History { source, .. }) if !is_repair => {
                                    tracing::error!(
                                        key = %place.key, %source,
                                        "a stored document cannot be merged: copying its shard again"
                                    );
                                    return Err(InstallError::Diverged);
                                }
                                // The saved document cannot be loaded. Without it the result differs from the core's,
                                // and the document is withheld below.
                                Err(Error::History { .. }) => engine.empty(),
                                base => base?,
                            };
                            match merge(base, &place, state) {
                                Ok(merged) => {
                                    let seen = merged.version();
                                    (Content::Merged(merged), Some(seen))
                                }
                                // The shard was copied again because of this document. It is withheld, so that the
                                // others can be installed.
                                Err(InstallError::Diverged) if is_repair => {
                                    withheld = Some("it does not merge to the version that the core has".to_owned());
                                    (Content::Strict, state.seen.clone())
                                }
                                Err(refused) => return Err(refused),
                            }
                        }
                    }
                }
                (state, _) => (Content::Strict, state.as_ref().and_then(|state| state.seen.clone())),
            };
            let head = Head {
                epoch: document.epoch,
                version: document.version,
                view: document.view.clone(),
                plugin: document.plugin,
                conflicts: ConflictCount(document.conflicts),
                fallback: document.fallback.clone(),
                seen,
            };
            evaluated.push(EvaluatedDocument { place, collection, head, stored, content, withheld });
        }
        Ok(evaluated)
    }

    /// Whether a document of the feed lacks the history that this edge has dropped, because it had left the selection for a while.
    fn continues_dropped(&self, place: &DocumentId, before: Option<&Head>, document: &Document) -> bool {
        let (Some(state), Some(engine)) = (&document.merge, self.engines.get(&place.collection)) else { return false };
        before.is_none()
            && self.is_selected_by_content(place)
            && state.saved.is_none()
            && state.seen.is_some()
            && !is_whole(engine.as_ref(), state)
    }

    /// A document of a batch. If it came as the difference to the state here, it has the whole state afterwards.
    fn with_whole_state<'a>(
        &self,
        place: &DocumentId,
        before: Option<&Head>,
        document: &'a Document,
    ) -> Result<Cow<'a, Document>, InstallError> {
        let patched = document.merge.as_ref().filter(|state| !state.patches.is_empty());
        let (Some(state), Some(engine)) = (patched, self.engines.get(&place.collection)) else {
            return Ok(Cow::Borrowed(document));
        };
        let before = before.filter(|before| before.epoch == document.epoch).ok_or(InstallError::OtherState)?;
        let first = state.patches.iter().position(|patch| patch.base == before.version);
        let patches = &state.patches[first.ok_or(InstallError::OtherState)?..];
        let published = self.published(place, engine.as_ref()).map_err(|error| match error {
            Error::History { .. } => InstallError::OtherState,
            error => error.into(),
        });
        let whole = published?.1.delta(&Version::default()).map_err(|_| InstallError::OtherState)?;
        let whole = patches.iter().try_fold(whole.0, |state, patch| patch.difference.apply(&state));
        let whole = whole.map_err(|_| InstallError::OtherState)?;
        let state = MergeState { patches: Vec::new(), deltas: vec![Delta(whole)], ..state.clone() };
        Ok(Cow::Owned(Document { merge: Some(state), ..document.clone() }))
    }

    /// Tries to store the deltas of a document without merging them, and returns its new version too. `None` if the
    /// document must be merged now.
    ///
    /// The merge can wait if there are few unmerged deltas, if the ids of the changes show that the result is the
    /// core's version, and if no new view must be computed. That is so if no change stays pending, or if the batch
    /// brings only pending changes of this edge, as when somebody keeps typing here.
    fn try_unmerged(
        &self,
        place: &DocumentId,
        document: &Document,
        (stored, pending): (&StoredDocument, &mut PendingDeltas),
        state: &MergeState,
        engine: &dyn Engine,
        copying: bool,
    ) -> Result<Option<(UnmergedDocument, Version)>, Error> {
        let (before, provisional) = (stored.head.as_ref(), stored.provisional.as_ref());
        let of_epoch = before.filter(|before| before.epoch == document.epoch);
        let is_whole = copying || state.saved.is_some();
        let onto = of_epoch.filter(|_| !is_whole);
        let history = match (&state.saved, onto) {
            (Some(saved), _) => saved.into(),
            (None, Some(_)) => self.history(place, stored)?,
            (None, None) => History::default(),
        };
        let history = history.with_deltas(&state.deltas);
        if history.is_long() {
            return Ok(None);
        }
        let Some(seen) = history.seen(engine).filter(|seen| state.seen.as_ref().is_none_or(|said| said == seen)) else {
            return Ok(None);
        };
        // If the core does not send `seen`, its deltas are the whole history, and must give the same version alone.
        if onto.is_some() && state.seen.is_none() && engine.version_of(None, &state.deltas).as_ref() != Some(&seen) {
            return Ok(None);
        }
        let (mut covered, mut came, mut stays) = (Vec::new(), 0, false);
        for at in 0.. {
            let Some(change) = pending.get(self, at)? else { break };
            if change.awaits_rebase {
                return Ok(None);
            }
            came += usize::from(state.deltas.contains(&change.delta));
            // The saved state may contain a covered change already, and then its delta is no longer listed.
            if history.has_unmerged(&change.delta) || (change.is_covered && !copying) {
                covered.push(change.pending);
                continue;
            }
            stays = true;
            // The batch has its deltas in the order of the pending changes, so it contains none of the later ones.
            if came == state.deltas.len() {
                break;
            }
        }
        let goes_on = !is_whole && of_epoch.is_some() == before.is_some();
        let is_own = goes_on && came == state.deltas.len();
        let provisional = provisional.filter(|_| is_own);
        // If the changes that stay pending add nothing, a merge must find out which of them the core has.
        let provisional =
            provisional.filter(|provisional| provisional.fallback.is_none() && stays == (provisional.seen != seen));
        let shows = provisional.is_some();
        if stays && !shows {
            return Ok(None);
        }
        Ok(Some((UnmergedDocument { history, only_adds: onto.is_some(), covered, stays, shows }, seen)))
    }

    /// The document into which the deltas of a batch are merged. If the core sent the document in saved form, that is
    /// the base. A copy brings whole documents, so it begins with an empty one, and repairs what was damaged here.
    fn base(
        &self,
        place: &DocumentId,
        document: &Document,
        engine: &dyn Engine,
        copying: bool,
    ) -> Result<Box<dyn MergeDocument>, Error> {
        if let Some(saved) = document.merge.as_ref().and_then(|merge| merge.saved.as_ref()) {
            let damaged = |source| Error::History { collection: place.collection, key: place.key.clone(), source };
            return engine.load(&saved.document).map_err(damaged);
        }
        if copying {
            return Ok(engine.empty());
        }
        match self.published(place, engine)? {
            // The core may have forgotten the deleted document, and this is a new one under the same key.
            (Some(head), _)
                if head.view.is_none() && document.merge.as_ref().is_some_and(|it| is_whole(engine, it)) =>
            {
                Ok(engine.empty())
            }
            (Some(head), published) if head.epoch == document.epoch => Ok(published),
            _ => Ok(engine.empty()),
        }
    }

    fn install_document(&mut self, evaluated: EvaluatedDocument) -> Result<(), Error> {
        let EvaluatedDocument { place, collection, head, mut stored, content, withheld } = evaluated;
        self.withhold(&place, withheld);
        self.forget_departed(&place);
        // Unsent changes to a document that the core has never sent are of the first epoch.
        let begins_epoch = stored.head.as_ref().map_or(Epoch::default(), |before| before.epoch) != head.epoch;
        if begins_epoch && head.epoch == Epoch::ERASED {
            self.erase(&place)?;
        } else if begins_epoch {
            self.note_guessed_view(&place);
            self.leave_epoch(&collection, &place, head.view.as_ref(), |engine| content.load(engine))?;
        }
        if self.audit_is_due(&collection, &head)
            && let Some(document) = self.engines.get(&place.collection).and_then(|engine| content.load(engine.as_ref()))
        {
            self.audit(&collection, &place, &head, document.as_ref());
        }
        match content {
            Content::Merged(document) => {
                self.set_published(&place, &mut stored, head, History::of(document.as_ref()), false);
                if begins_epoch && self.awaits_verdicts(&place) && stored.provisional.is_some() {
                    // The document may contain the unsent changes or not. The view is computed when the core has answered.
                    self.put_document(&place, stored);
                    return Ok(());
                }
                return self.update_view(&collection, &place, stored, document);
            }
            Content::Advanced(advanced) => {
                return self.install_advanced(&collection, &place, (stored, head), *advanced);
            }
            Content::Apart(apart) => {
                let UnmergedDocument { history, only_adds, covered, shows, stays } = *apart;
                for pending in covered {
                    self.mark_covered(&place, pending)?;
                }
                if !shows {
                    self.live.forget(&place);
                }
                if !stays {
                    self.stale.remove(&place);
                    self.unsettled.remove(&place);
                }
                // A view that stays does not change; only the published version below it is newer.
                let shown = stored.provisional.take().filter(|_| stays);
                stored.provisional = shown.map(|shown| Provisional { base: Some(head.version), ..shown });
                self.set_published(&place, &mut stored, head, history, only_adds);
            }
            Content::Strict => {
                stored.provisional = None;
                self.set_published(&place, &mut stored, head, History::default(), false);
            }
        }
        self.put_document(&place, stored);
        self.changed.insert(place);
        Ok(())
    }

    /// Whether a change to a document is in a batch that the core has not answered yet.
    fn awaits_verdicts(&self, place: &DocumentId) -> bool {
        let is_sent = |pending: &PendingChange| {
            let shard = self.shards.get(&pending.slot.shard);
            pending.phase == PendingPhase::Waiting && shard.is_some_and(|shard| shard.sender.is_waiting())
        };
        self.outbox.of(place).iter().any(is_sent)
    }

    /// Stored documents between the two cursors of a copy that the copy does not contain: the core has deleted them.
    fn missing_from_copy(
        &self,
        role: CursorRole,
        batch: &Batch,
        kept: &BTreeSet<DocumentId>,
    ) -> Result<Vec<DocumentId>, Error> {
        let Some(home) = self.identity.home else { return Ok(Vec::new()) };
        let subscription = self.subscription_of(role);
        let place = |(collection, key): &(CollectionId, skerry_model::DocumentKey)| DocumentId {
            collection: *collection,
            key: key.clone(),
        };
        let after = match &batch.from.position {
            Position::Copy { after, .. } => Some(place(after)),
            Position::Start | Position::Feed { .. } => None,
        };
        let up_to = match &batch.to.position {
            Position::Copy { after, .. } => Some(place(after)),
            Position::Start | Position::Feed { .. } => None,
        };
        let held = self.published_versions((after.as_ref(), up_to.as_ref()), usize::MAX, |collection, key| {
            shard_of(&collection.name, key, home.shards) == batch.to.shard
                && subscription.is_some_and(|subscription| subscription.covers(&collection.name, key))
        })?;
        Ok(held.into_keys().filter(|place| !kept.contains(place)).collect())
    }

    /// Deletes what is stored of a document that the core no longer has, or no longer sends.
    /// Pending changes of this edge are kept, on an
    /// empty document, until the core judges them.
    fn drop_published(&mut self, place: &DocumentId) -> Result<(), Error> {
        if SharedMistake::GoneDropsUnsent.is_made() {
            self.drop_unsent(place)?;
        }
        let mut stored = self.stored(place)?;
        if self.is_selected_by_content(place) {
            if stored.head.is_none() {
                return Ok(());
            }
            self.note_guessed_view(place);
            self.retain_history(place, &stored)?;
        }
        self.save_whole_bases(place)?;
        self.forget_published(place, &mut stored);
        self.live.forget(place);
        let known = self.known.clone();
        match (known.by_id(place.collection), self.engines.get(&place.collection).cloned()) {
            (Some(collection), Some(engine)) => self.update_view(collection, place, stored, engine.empty()),
            _ => {
                self.changed.insert(place.clone());
                self.put_document(place, stored);
                Ok(())
            }
        }
    }
}

/// Whether the deltas are the whole history of the version that the core has.
fn is_whole(engine: &dyn Engine, state: &MergeState) -> bool {
    let mut document = engine.empty();
    document.merge_all(&state.deltas).is_ok() && state.seen.as_ref().is_none_or(|seen| document.version() == *seen)
}

/// Merges the deltas of a batch, and checks that the result is the version that the core has.
fn merge(
    mut base: Box<dyn MergeDocument>,
    place: &DocumentId,
    state: &MergeState,
) -> Result<Box<dyn MergeDocument>, InstallError> {
    let diverged = |reason: String| {
        tracing::error!(
            collection = place.collection.get(), key = %place.key, reason,
            "a document differs from the one in the core: copying its shard again"
        );
        InstallError::Diverged
    };
    base.merge_all(&state.deltas).map_err(|error| diverged(error.to_string()))?;
    match &state.seen {
        Some(expected) if base.version() != *expected => {
            let (found, expected) = (hex::encode(&base.version().0), hex::encode(&expected.0));
            Err(diverged(format!("it has seen {found}, the core says {expected}")))
        }
        Some(_) | None => Ok(base),
    }
}
