//! The write path on a shard's leader. Clients, pushes, links, transactions and the review of views all take it:
//!
//! 1. [`DocumentService::begin_write`] checks the disk and the archive, and latches the documents.
//! 2. [`LatchedWrite::attempt`] checks the leadership, waits for the intents of transactions, and reads the catalog.
//! 3. [`WriteAttempt::permit`] waits for a share of the evaluation threads and of the documents' plugins.
//! 4. [`WriteAttempt::evaluate`] loads the documents and computes a record.
//! 5. [`WriteAttempt::propose`] logs the record. A transaction logs a Prepare or a Commit instead.
//!
//! Each step needs the result of the one before. A light write to strict documents skips step 3, and is evaluated on
//! a reader thread. If a precondition of the record fails in the log, the writer makes another attempt.
//!
//! Small writes to different strict documents take these steps together (`batches.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Ordinal, VersionId};
use skerry_store::ShardStore;

use super::DocumentService;
use super::latches::{Latches, Latching};
use super::roster::{ShardRoster, WithRoster};
use crate::env::executor::compute;
use crate::evaluate::{Context, WorkingDocument, storage_problem};
use crate::evaluator::Permit;
use crate::node::Shard;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::intents::Access;
use crate::shard::keys::fold::Fold;
use crate::shard::live::{Live, LiveDocuments};
use crate::shard::record::{DocumentEffect, Documents};
use crate::shard::transaction::ShardChange;
use crate::shard::{DocumentId, read};

/// The documents of a write. Only a transaction has documents that it reads and does not write.
#[derive(Default)]
pub(crate) struct Footprint {
    pub(crate) writes: BTreeSet<DocumentId>,
    pub(crate) reads: BTreeSet<DocumentId>,
}

impl Footprint {
    pub(crate) fn writing(documents: impl IntoIterator<Item = DocumentId>) -> Self {
        Self { writes: documents.into_iter().collect(), reads: BTreeSet::new() }
    }

    fn accesses(&self) -> Vec<(&DocumentId, Access)> {
        let writes = self.writes.iter().map(|id| (id, Access::Write));
        writes.chain(self.reads.iter().map(|id| (id, Access::Read))).collect()
    }
}

/// A write that holds the latches of its documents until it is dropped.
pub(crate) struct LatchedWrite<'a> {
    service: &'a DocumentService,
    shard: &'a Shard,
    footprint: &'a Footprint,
    _latches: Latches,
}

/// One evaluation of a write, under one version of the catalog.
pub(crate) struct WriteAttempt<'a> {
    service: &'a DocumentService,
    pub(crate) shard: &'a Shard,
    pub(crate) context: Context,
    roster: Arc<ShardRoster>,
}

/// Loads the documents of an evaluation.
pub(crate) struct Loader {
    pub(crate) rows: ShardStore,
    pub(crate) context: Context,
    live: Arc<LiveDocuments>,
    /// The document checkpoints to save after the evaluation.
    pub(crate) folds: Vec<(DocumentId, Fold)>,
}

impl DocumentService {
    /// Fails with a problem of the kind `locked` if a transaction keeps one of the documents locked.
    pub(crate) async fn begin_write<'a>(
        &'a self,
        shard: &'a Shard,
        footprint: &'a Footprint,
        latching: Latching,
    ) -> Result<LatchedWrite<'a>, Refused> {
        self.node.check_disk(shard)?;
        self.node.check_archive(shard)?;
        Ok(LatchedWrite { service: self, shard, footprint, _latches: self.latch(shard.id, footprint, latching).await? })
    }
}

impl<'a> LatchedWrite<'a> {
    pub(crate) async fn attempt(&self) -> Result<WriteAttempt<'a>, Refused> {
        let Self { service, shard, .. } = *self;
        service.node.ensure_leads(shard).await?;
        shard.await_intents(self.footprint.accesses()).await?;
        let mut context = service.context(shard);
        let roster = Arc::new(ShardRoster::new(service, shard.id));
        context.resolvers = Arc::new(WithRoster::new(context.resolvers, &roster));
        Ok(WriteAttempt { service, shard, context, roster })
    }
}

impl WriteAttempt<'_> {
    /// The size of each of these documents that has a head, in bytes.
    pub(crate) async fn stored_sizes<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a DocumentId>,
    ) -> Result<BTreeMap<DocumentId, usize>, Problem> {
        let (rows, ids) = (self.shard.state.store(), Vec::from_iter(ids.into_iter().cloned()));
        let read = move || {
            let mut sizes = BTreeMap::new();
            for id in ids {
                let head = read::head(&rows, id.0, &id.1).map_err(|error| storage_problem(&error))?;
                sizes.extend(head.map(|head| (id, head.stored.bytes as usize)));
            }
            Ok(sizes)
        };
        compute(self.service.node.readers(), read).await.ok_or_else(panicked)?
    }

    /// The stored size of the largest of these documents.
    pub(crate) async fn stored_bytes<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a DocumentId>,
    ) -> Result<usize, Problem> {
        Ok(self.stored_sizes(ids).await?.into_values().max().unwrap_or(0))
    }

    /// `weight` is the number of bytes and operations that the evaluation of these documents works on.
    pub(crate) async fn permit<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a DocumentId>,
        weight: usize,
    ) -> Result<Permit, Problem> {
        let catalog = &self.context.catalog;
        let plugins = ids.into_iter().flat_map(|id| catalog.digests(id.0)).collect();
        self.service.evaluator.permit_to_write(plugins, weight).await
    }

    pub(crate) fn loader(&self) -> Loader {
        let live = Arc::clone(&self.service.live);
        Loader { rows: self.shard.state.store(), context: self.context.clone(), live, folds: Vec::new() }
    }

    /// Runs `job` on an evaluation thread. Fails only if it panics.
    pub(crate) async fn evaluate<T: Send + 'static>(
        &self,
        permit: Permit,
        job: impl FnOnce(&mut Loader) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let mut loader = self.loader();
        let job = move || (job(&mut loader), loader.folds);
        let (evaluated, folds) = self.service.evaluator.run_in(permit, job).await.ok_or_else(panicked)?;
        for (id, fold) in folds {
            self.service.save_fold(self.shard, &id, Some(fold)).await;
        }
        Ok(evaluated)
    }

    /// Whether the evaluation has judged the recipient of a share by outdated contacts, and must be repeated.
    pub(crate) async fn is_outdated(&self) -> bool {
        self.roster.is_outdated(&self.service.contacted).await
    }

    /// A record with these effects.
    pub(crate) fn record(&self, effects: impl IntoIterator<Item = DocumentEffect>) -> Documents {
        Documents {
            catalog: self.context.catalog.version,
            documents: effects.into_iter().collect(),
            push: None,
            notes: Vec::new(),
        }
    }

    /// Proposes a record unless it is empty, and then keeps the merge documents in memory.
    pub(crate) async fn propose(
        &self,
        record: Documents,
        working: impl IntoIterator<Item = WorkingDocument>,
    ) -> Result<Proposed, Refused> {
        self.propose_as(record, working, ShardChange::Documents).await
    }

    /// The same for a record that `change` turns into a step of a transaction.
    pub(crate) async fn propose_as(
        &self,
        record: Documents,
        working: impl IntoIterator<Item = WorkingDocument>,
        change: impl FnOnce(Documents) -> ShardChange,
    ) -> Result<Proposed, Refused> {
        if self.is_outdated().await {
            return Ok(Proposed::Stale);
        }
        let merged: Vec<_> = working.into_iter().filter(|working| working.document().is_some()).collect();
        let positions = if merged.is_empty() { BTreeMap::new() } else { last_positions(&record) };
        let proposed = if record.documents.is_empty() && record.push.is_none() && record.notes.is_empty() {
            Proposed::Installed(VersionId::ZERO)
        } else {
            self.service.node.propose_change(self.shard, change(record)).await?
        };
        let Proposed::Installed(first) = proposed else { return Ok(proposed) };
        for working in merged {
            let id = working.place();
            let made = positions.get(&id).map(|&position| behind(first, position));
            let version = made.or_else(|| working.head().map(|head| head.version));
            if let (Some(version), Some(document)) = (version, working.into_merge()) {
                self.service.keep_live(self.shard.id, id, version, document);
            }
        }
        Ok(proposed)
    }
}

impl Loader {
    /// Takes a merge document out of memory, if it is there.
    pub(crate) fn take_live(&self, id: &DocumentId) -> Option<Live> {
        self.live.take(id.0, &id.1)
    }

    pub(crate) fn load(&mut self, id: &DocumentId) -> Result<WorkingDocument, Problem> {
        let (_, collection) = self.context.catalog.collection_by_id(id.0).ok_or_else(collection_deleted)?;
        let (working, fold) = WorkingDocument::load(&self.rows, &self.context, collection, &id.1, self.take_live(id))?;
        self.folds.extend(fold.map(|fold| (id.clone(), fold)));
        Ok(working)
    }

    /// Like [`Self::load`], for a document that is known to have no head.
    pub(crate) fn load_new(&self, id: &DocumentId) -> Result<WorkingDocument, Problem> {
        let (_, collection) = self.context.catalog.collection_by_id(id.0).ok_or_else(collection_deleted)?;
        Ok(WorkingDocument::load_from(None, &self.rows, &self.context, collection, &id.1, self.take_live(id))?.0)
    }
}

/// The position of each document's newest version in a record.
fn last_positions(record: &Documents) -> BTreeMap<DocumentId, u32> {
    let mut made = 0;
    let last_position = |effect: &DocumentEffect| {
        made += u32::try_from(effect.versions.len()).expect("a record has few versions");
        ((effect.collection, effect.key.clone()), made - 1)
    };
    record.documents.iter().map(last_position).collect()
}

/// The version that is `position` places after the first version of a change.
pub(crate) fn behind(first: VersionId, position: u32) -> VersionId {
    let ordinal = Ordinal { index: first.ordinal.index, position: first.ordinal.position + position };
    VersionId { scn: first.scn, ordinal }
}

pub(super) fn collection_deleted() -> Problem {
    Problem::new(ProblemKind::CollectionNotFound, "the collection was deleted while the write waited")
}

pub(crate) fn panicked() -> Problem {
    Problem::new(ProblemKind::Internal, "loading the document failed because of a bug; it has not changed")
}
