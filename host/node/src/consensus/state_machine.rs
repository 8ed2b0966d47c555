//! The state machine of one shard. openraft hands it committed log entries. It decodes each record, `shard::apply`
//! computes the rows that the record changes, and these rows are written in one batch with the header row.
//!
//! A snapshot replaces all rows at once: readers see the rows from before it or the rows of the snapshot, never a mix.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::{Mutex, RwLock};
use skerry_model::{CatalogVersion, CollectionId, Ordinal, Scn, ShardId, VersionId};
use skerry_store::{Batch, OrderedStore, ShardStore};
use tokio::sync::watch;

use super::log_store::DeferredRecords;
use super::snapshot::{self, Generations, Received, Snapshot, SnapshotHandle};
use crate::fusion::slots::{ChangeCounts, Slot};
use crate::shard::apply::{self, Application, ConflictCounts, ShardView, apply_record};
use crate::shard::catalog::Catalog;
use crate::shard::catalog::lives::Lives;
use crate::shard::effects::{EffectHash, Marks};
use crate::shard::format::Format;
use crate::shard::intents::Intents;
use crate::shard::keys::landmark::{self, Landmark};
use crate::shard::keys::{self, catalog, header};
use crate::shard::live::LiveDocuments;
use crate::shard::log_effect::{CredentialChange, LogEffect, LogRecord, Purpose};
use crate::shard::raft::{Command, LogId, Membership, SnapshotMeta, StoredMembership, TypeConfig};
use crate::shard::record::{self, Applied, Documents, Effect};
use crate::shard::transaction::ShardChange;

/// Why a shard's state cannot be opened, or a log entry cannot be applied to it. The node must stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error(transparent)]
    Row(#[from] keys::Unreadable),
    #[error("shard {shard}, log index {index}: {source}")]
    Record { shard: ShardId, index: u64, source: record::Unreadable },
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    #[error("shard {shard}: the cluster writes format {format}, which this release cannot read: start a newer release")]
    Format { shard: ShardId, format: Format },
    /// The log was closed before an entry that was to be applied had reached the disk.
    #[error("shard {shard}: the log was closed")]
    LogClosed { shard: ShardId },
    #[error("shard {shard}, log index {index}: {source}")]
    Apply { shard: ShardId, index: u64, source: apply::Error },
}

/// How far this node's replica of a shard has applied the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Index of the last log entry applied; 0 before the first.
    pub index: u64,
    /// SCN of the last record applied that has one.
    pub scn: Scn,
    /// The rows have all versions up to this SCN. It is lower than `scn` while intents stand, because their versions
    /// get the SCN of their commit.
    pub resolved: Scn,
    /// SCN of the last record that a client caused. After a start it is that of the last record.
    pub content: Scn,
    pub catalog: CatalogVersion,
    /// A hash over all rows that the log has put and deleted.
    pub effects: EffectHash,
}

impl Progress {
    /// The position in the change feed after all entries that are complete.
    #[must_use]
    pub fn feed_end(&self) -> VersionId {
        VersionId { scn: self.resolved, ordinal: Ordinal { index: self.index, position: u32::MAX } }
    }

    /// Lowers an SCN until no version below it is still to come.
    #[must_use]
    pub fn complete_before(&self, scn: Scn) -> Scn {
        scn.min(Scn::from_bits(self.resolved.bits().saturating_add(1)))
    }
}

/// This node's replica of a shard, as readers see it.
pub struct ShardState {
    pub id: ShardId,
    current: RwLock<CurrentGeneration>,
    catalog: RwLock<Arc<Catalog>>,
    progress: watch::Sender<Progress>,
    /// They change after the rows, and before the progress.
    intents: watch::Sender<Intents>,
    /// Counts the changes of tokens since the start.
    tokens: watch::Sender<u64>,
    marks: Mutex<Marks>,
    /// A count is raised after its change is in the rows, and before it is in the progress.
    pub changes: ChangeCounts,
    /// See [`Self::conflicts`].
    conflicts: Mutex<BTreeMap<CollectionId, ConflictCounts>>,
    lives: Mutex<Arc<Lives>>,
}

struct CurrentGeneration {
    generation: u64,
    store: ShardStore,
}

impl ShardState {
    /// The shard's rows. They are at least as new as any progress or catalog that the caller read before.
    ///
    /// To answer one request, call this once and use the same store for all reads: installing a snapshot replaces the
    /// store, but does not change the rows of the old one.
    #[must_use]
    pub fn store(&self) -> ShardStore {
        self.current.read().store.clone()
    }

    /// The present and the deleted collections, at least as of the catalog that the caller read before.
    ///
    /// # Errors
    /// If the steps of the catalog cannot be read.
    #[doc(hidden)]
    pub fn lives(&self) -> Result<Arc<Lives>, crate::shard::read::Error> {
        let version = self.catalog().version;
        let mut lives = self.lives.lock();
        if lives.version() < version {
            catalog::advance::<crate::shard::read::Error>(&self.store(), Arc::make_mut(&mut lives))?;
        }
        Ok(Arc::clone(&lives))
    }

    /// The current generation of the shard's keyspace. Each installed snapshot increases it by one.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.current.read().generation
    }

    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.read())
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// How many conflicts were opened and settled by records that this node has proposed since its start. Collections that
    /// were deleted are missing.
    #[must_use]
    pub fn conflicts(&self) -> BTreeMap<CollectionId, ConflictCounts> {
        self.conflicts.lock().clone()
    }

    /// [`Progress::effects`] as it was at an index. `None` if the replica has not reached that index yet, or the hash
    /// is no longer in memory.
    #[must_use]
    pub fn effects_at(&self, index: u64) -> Option<EffectHash> {
        self.marks.lock().at(index)
    }

    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// The standing intents. The shard applies no further record while the caller holds the result.
    pub fn intents(&self) -> watch::Ref<'_, Intents> {
        self.intents.borrow()
    }

    pub fn watch_intents(&self) -> watch::Receiver<Intents> {
        self.intents.subscribe()
    }

    /// Changes after each change of the tokens.
    #[must_use]
    pub fn tokens(&self) -> watch::Receiver<u64> {
        self.tokens.subscribe()
    }
}

/// The rows that describe the shard as a whole.
#[derive(Default)]
pub(crate) struct OwnRows {
    pub(crate) header: header::Header,
    pub(crate) membership: StoredMembership,
    pub(crate) catalog: Catalog,
    pub(crate) intents: Intents,
}

impl OwnRows {
    pub(crate) fn read(store: &(impl OrderedStore + ?Sized)) -> Result<Self, Error> {
        let header = store.get(&header::key())?.map(|row| header::decode(&row)).transpose()?;
        let membership = header::membership::<Error>(store)?;
        let (catalog, intents) = (catalog::read::<Error>(store)?, Intents::read::<Error>(store)?);
        Ok(Self { header: header.unwrap_or_default(), membership, catalog, intents })
    }

    fn progress(&self) -> Progress {
        let index = self.header.applied.as_ref().map_or(0, |applied| applied.index);
        let (scn, effects) = (self.header.scn, self.header.effects);
        Progress {
            index,
            scn,
            resolved: self.intents.resolved(scn),
            content: scn,
            catalog: self.catalog.version,
            effects,
        }
    }

    /// Hashes that other nodes can compare with theirs. After a start only the one at the last applied entry is known.
    fn marks(&self) -> Marks {
        let mut marks = Marks::default();
        if let Some(applied) = &self.header.applied {
            marks.note(applied.index, self.header.effects);
        }
        marks
    }
}

/// The parts that a state machine is made of.
pub struct Parts {
    pub generations: Generations,
    /// Every entry of the shard's log below this index is on this node's disk.
    pub durable_end: watch::Receiver<u64>,
    pub live: Arc<LiveDocuments>,
    /// Size of a snapshot's chunks, in bytes.
    pub chunk_bytes: usize,
}

pub struct StateMachine {
    parts: Parts,
    state: Arc<ShardState>,
    store: ShardStore,
    header: header::Header,
    membership: StoredMembership,
    /// The latest landmark.
    landmark: Option<Landmark>,
    /// `None` outside a Raft group, where entries arrive with their records.
    records: Option<DeferredRecords>,
}

impl StateMachine {
    /// Opens the current generation of a shard. All its rows must be on the disk, because openraft assumes that applied
    /// entries are durable.
    ///
    /// # Errors
    /// The rows cannot be read.
    pub fn open(parts: Parts) -> Result<(Self, Arc<ShardState>), Error> {
        let (generation, store) = parts.generations.open()?;
        let rows = OwnRows::read(&store)?;
        let marks = rows.marks();
        let state = Arc::new(ShardState {
            id: parts.generations.shard(),
            current: RwLock::new(CurrentGeneration { generation, store: store.clone() }),
            progress: watch::Sender::new(rows.progress()),
            intents: watch::Sender::new(rows.intents),
            tokens: watch::Sender::default(),
            catalog: RwLock::new(Arc::new(rows.catalog)),
            marks: Mutex::new(marks),
            changes: ChangeCounts::default(),
            conflicts: Mutex::default(),
            lives: Mutex::default(),
        });
        let landmark = landmark::up_to::<Error>(&store, u64::MAX)?;
        let (header, membership) = (rows.header, rows.membership);
        Ok((Self { parts, state: Arc::clone(&state), store, header, membership, landmark, records: None }, state))
    }

    pub(super) fn complete_entries_with(&mut self, records: DeferredRecords) {
        self.records = Some(records);
    }

    /// Id of the last log entry applied.
    #[must_use]
    pub fn applied(&self) -> Option<LogId> {
        self.header.applied
    }

    /// Id of the last log entry in the snapshot that this node installed last. `None` if it never installed one.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn received(&self) -> Result<Option<LogId>, Error> {
        let row = self.store.get(&header::received_key())?;
        Ok(row.map(|row| header::decode(&row)).transpose()?.and_then(|header| header.applied))
    }

    /// The present rows of the keyspace as a snapshot. Rows that are still in the store's overlay are not part of it.
    fn stored(&self) -> Result<Option<Snapshot>, snapshot::Error> {
        snapshot::stored(self.store.snapshot(), self.parts.chunk_bytes)
    }

    /// Completes a received generation and replaces the current one with it. After a crash either the old or the new
    /// generation is current, with all its rows.
    async fn change_over(&mut self, received: Received) -> Result<(), Error> {
        let generation = received.generation;
        let store = self.parts.generations.complete(generation, received.header).await?;
        let rows = OwnRows::read(&store)?;
        if !rows.catalog.format.is_readable() {
            return Err(Error::Format { shard: self.state.id, format: rows.catalog.format });
        }
        self.landmark = landmark::up_to::<Error>(&store, u64::MAX)?;
        let (progress, marks) = (rows.progress(), rows.marks());
        // In this order, so that a reader that has seen the new progress also finds the new catalog and rows.
        let current = CurrentGeneration { generation, store: store.clone() };
        let before = std::mem::replace(&mut *self.state.current.write(), current);
        *self.state.catalog.write() = Arc::new(rows.catalog);
        *self.state.marks.lock() = marks;
        self.state.changes.add_to_all();
        self.state.intents.send_replace(rows.intents);
        self.state.progress.send_replace(progress);
        self.state.tokens.send_modify(|changes| *changes += 1);
        self.parts.live.forget(self.state.id);
        (self.store, self.header, self.membership) = (store, rows.header, rows.membership);
        Ok(self.parts.generations.delete(before.generation).await?)
    }

    async fn install(
        &mut self,
        at: LogId,
        payload: EntryPayload<Command, Membership>,
        is_own: bool,
    ) -> Result<Applied, Error> {
        let (shard, index) = (self.state.id, at.index);
        // A quorum has the entry, but it may not be on this node's disk yet. The state must never be ahead of this
        // node's own log: after a crash the log would end before the last applied entry.
        self.parts.durable_end.wait_for(|end| index < *end).await.map_err(|_closed| Error::LogClosed { shard })?;
        let mut batch = Batch::new();
        let (mut applied, mut logged) = (Applied::Nothing, None);
        let (mut moved, mut conflicts) = (None, Vec::new());
        let mut content = self.state.progress().content;
        let (mut group, mut changed, mut changes_tokens) = (None, Vec::new(), false);
        let (mut new_intents, mut ended_intents) = Default::default();
        let landmark = self.landmark_of(at, &payload);
        self.header.applied = Some(at);
        match payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(at), membership);
                group = Some(header::encode_membership(&self.membership));
            }
            EntryPayload::Normal(command) => {
                let known = self.state.catalog();
                let (record, application) = self.application(index, command).await?;
                changed = changed_slots(&known, &record.effect, &application);
                (new_intents, ended_intents) = (application.new_intents, application.ended_intents);
                let traits = record.effect.traits();
                changes_tokens = traits.credentials == CredentialChange::Changed;
                batch = application.batch;
                applied = application.applied;
                // Counted once in the whole cluster, and not again when a node applies its log after a start.
                if is_own {
                    conflicts = application.conflicts;
                }
                moved = application.catalog;
                self.header.scn = application.scn;
                if traits.purpose == Purpose::Content {
                    content = application.scn;
                }
                self.header.cluster = application.founded.or(self.header.cluster);
                logged = Some(record);
            }
        }
        self.header.effects = self.header.effects.after_record(index, logged.as_ref(), &batch);
        // Not part of the hash, since a restored cluster has other members.
        if let Some(group) = group {
            batch.put(header::membership_key(), group);
        }
        if let Some(landmark) = landmark {
            batch.put(landmark::key(index), keys::encode(&landmark));
            self.landmark = Some(landmark);
        }
        batch.put(header::key(), header::encode(&self.header));
        self.store.install(batch).await?;
        for (collection, counts) in conflicts {
            let mut all = self.state.conflicts.lock();
            let known = all.entry(collection).or_default();
            known.opened += counts.opened;
            known.settled += counts.settled;
            known.fallbacks += counts.fallbacks;
        }
        if let Some(catalog) = moved {
            self.state.conflicts.lock().retain(|&id, _| catalog.collection_by_id(id).is_some());
            *self.state.catalog.write() = Arc::new(catalog);
        }
        changed.into_iter().for_each(|slot| self.state.changes.add(slot));
        if changes_tokens {
            self.state.tokens.send_modify(|changes| *changes += 1);
        }
        if !new_intents.is_empty() || !ended_intents.is_empty() {
            self.state.intents.send_modify(|intents| {
                ended_intents.into_iter().for_each(|id| intents.remove(id));
                new_intents.into_iter().for_each(|(id, standing)| intents.add(id, standing));
            });
        }
        let (scn, catalog) = (self.header.scn, self.state.catalog.read().version);
        let resolved = self.state.intents().resolved(scn);
        let effects = self.header.effects;
        self.state.marks.lock().note(index, effects);
        self.state.progress.send_replace(Progress { index, scn, resolved, content, catalog, effects });
        Ok(applied)
    }

    /// The landmark that the next entry leaves, if any.
    fn landmark_of(&self, at: LogId, payload: &EntryPayload<Command, Membership>) -> Option<Landmark> {
        let record = match payload {
            EntryPayload::Normal(command) => Some(&command.bytes()[..]),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        let landmark = Landmark::of(at, record, self.header.applied, self.landmark);
        landmark.filter(|_| self.state.catalog().format >= Format::LANDMARKS)
    }

    /// Runs on a reader thread, because the rows of preconditions may be on the disk.
    fn application(
        &self,
        index: u64,
        command: Command,
    ) -> impl Future<Output = Result<(LogRecord, Application), Error>> {
        let (state, header) = (Arc::clone(&self.state), self.header.clone());
        self.store.read(move |rows| {
            let (shard, catalog, intents) = (state.id, state.catalog(), state.intents());
            let record = LogRecord::decode(&command).map_err(|source| Error::Record { shard, index, source })?;
            let view = ShardView { header: &header, catalog: &catalog, intents: &intents, rows };
            let application =
                apply_record(view, index, &record).map_err(|source| Error::Apply { shard, index, source })?;
            Ok((record, application))
        })
    }
}

/// The slots of the documents that a record changes. A document of a deleted collection cannot be read, so it has none.
fn changed_slots(catalog: &Catalog, effect: &LogEffect, application: &Application) -> Vec<Slot> {
    let LogEffect::Base(effect) = effect else { return Vec::new() };
    let slot = |(collection, key)| Some(Slot::of(catalog.collection_by_id(collection)?.0, key));
    let changes: Vec<&Documents> = match effect {
        Effect::Finished(changes) => {
            let documents = changes.0.iter().flat_map(|change| &change.documents);
            return documents.map(|document| (document.collection, &document.key)).filter_map(slot).collect();
        }
        Effect::Documents(changes) => changes.iter().collect(),
        Effect::Changes(changes) => changes.iter().filter_map(ShardChange::writes).collect(),
        _ => return Vec::new(),
    };
    let written =
        changes.into_iter().flat_map(|change| &change.documents).map(|effect| (effect.collection, &effect.key));
    let documents = written.chain(application.settled.iter().map(|(collection, key)| (*collection, key)));
    documents.filter_map(slot).collect()
}

/// Builds a snapshot. The keyspace itself is the snapshot, so the builder only flushes it to the disk.
pub struct Builder {
    store: ShardStore,
    /// The rows of the keyspace at the moment when the builder was created.
    taken: Result<Option<Snapshot>, snapshot::Error>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotHandle;

    /// Returns only when all rows of the snapshot are on the disk, because openraft may then purge the log up to its
    /// last entry.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let taken = std::mem::replace(&mut self.taken, Ok(None)).map_err(io::Error::other)?;
        self.store.flush().await.map_err(io::Error::other)?;
        taken.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "nothing has been applied"))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.header.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let entry = match &self.records {
                Some(records) => records.complete(entry)?,
                None => entry,
            };
            let applied =
                self.install(entry.log_id, entry.payload, responder.is_some()).await.map_err(io::Error::other)?;
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        let builder = self.get_snapshot_builder().await;
        // The first rows of a new shard may still be in the overlay and not in the keyspace.
        let is_empty = matches!(builder.taken, Ok(None));
        (force || !is_empty).then_some(builder)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { store: self.store.clone(), taken: self.stored() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotHandle) -> Result<(), io::Error> {
        let SnapshotHandle::Received(received) = snapshot else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "a node cannot install a snapshot of its own rows",
            ));
        };
        assert!(meta.last_log_id > self.header.applied, "openraft installs only what is newer");
        self.change_over(received).await.map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        self.stored().map_err(io::Error::other)
    }
}
