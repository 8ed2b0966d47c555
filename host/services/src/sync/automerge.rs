//! Documents for Automerge clients: found by their Automerge ids, read on this node, and written through the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use backon::{ExponentialBuilder, Retryable};
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::rights::{Right, Rights};
use skerry_model::automerge_id::AutomergeId;
use skerry_model::engine::json::JsonDocument;
use skerry_model::engine::{Delta, Write};
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, WriteRequest};
use skerry_model::{CollectionId, Epoch, VersionId};

use super::SyncService;
use crate::documents::write_path::panicked;
use crate::evaluate::{load_merge, may_read_newest, storage_problem};
use crate::node::Shard;
use crate::node::steps::known;
use crate::shard::read;
use crate::sync::limits::CLIENT_WRITE_PATIENCE;

/// A document that an Automerge client can open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutomergeDocument {
    pub at: Address,
    collection: CollectionId,
    /// The id under which the client has opened it.
    id: AutomergeId,
}

impl SyncService {
    /// Finds the document with an Automerge id, and whether it exists now or was deleted. `None` if no document ever
    /// had the id.
    ///
    /// # Errors
    /// A problem if this node has lost contact with the cluster, or rows cannot be read.
    pub async fn shared(&self, id: &AutomergeId) -> Result<Option<(AutomergeDocument, bool)>, Problem> {
        if let Some(found) = self.shared_here(id)?
            && found.1
        {
            return Ok(Some(found));
        }
        // Before it answers that there is no such document, this node must catch up with every shard.
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            shard.await_all_writers().await?;
        }
        self.shared_here(id)
    }

    /// The same as [`shared`](Self::shared), but only among the documents that this node has already applied.
    ///
    /// # Errors
    /// A problem if rows cannot be read.
    pub fn shared_here(&self, id: &AutomergeId) -> Result<Option<(AutomergeDocument, bool)>, Problem> {
        for shard in self.node.shards() {
            let rows = shard.state.store();
            let named = read::automerge(&rows, id).map_err(|error| storage_problem(&error))?;
            let Some((collection, key)) = named else { continue };
            let catalog = shard.state.catalog();
            // The collection of this document was deleted.
            let Some((name, _)) = catalog.collection_by_id(collection) else { continue };
            let head = read::head(&rows, collection, &key).map_err(|error| storage_problem(&error))?;
            let at = Address { collection: name.clone(), key };
            return Ok(Some((AutomergeDocument { at, collection, id: *id }, head.is_some_and(|head| head.live))));
        }
        let Some(shared) = self.inbox(id) else { return Ok(None) };
        let shard = self.node.shard_of(&shared.at.collection, &shared.at.key);
        let head = read::head(&shard.state.store(), shared.collection, &shared.at.key);
        let head = head.map_err(|error| storage_problem(&error))?;
        Ok(head.map(|head| (shared, head.live)))
    }

    /// The document for a new id that a client has chosen. `None` if no collection has an inbox.
    pub fn inbox(&self, id: &AutomergeId) -> Option<AutomergeDocument> {
        let catalog = self.node.catalog_shard().state.catalog();
        let (name, collection, inbox) = catalog.inbox()?;
        Some(AutomergeDocument {
            at: Address { collection: name.clone(), key: inbox.key(id) },
            collection: collection.id,
            id: *id,
        })
    }

    /// The id under which a document continued after the epoch of the client's id. `None` if it is still in that epoch.
    ///
    /// # Errors
    /// A problem if rows cannot be read.
    pub fn next_id(&self, shared: &AutomergeDocument) -> Result<Option<AutomergeId>, Problem> {
        Ok(self.epoch(shared)?.1)
    }

    /// The epoch to which the client's id belongs and, if it has ended, the id in the next one.
    fn epoch(&self, shared: &AutomergeDocument) -> Result<(Epoch, Option<AutomergeId>), Problem> {
        let shard = self.node.shard_of(&shared.at.collection, &shared.at.key);
        let head = read::head(&shard.state.store(), shared.collection, &shared.at.key);
        let present = head.map_err(|error| storage_problem(&error))?.map_or(Epoch::default(), |head| head.epoch);
        let context = self.documents.context(shard);
        let Some((_, collection)) = context.catalog.collection_by_id(shared.collection) else {
            return Ok((present, None));
        };
        let id = |epoch| context.automerge_id(collection, &shared.at.key, epoch);
        let ended = (0..present.get()).map(Epoch::new).find(|epoch| id(*epoch) == Some(shared.id));
        Ok(ended.map_or((present, None), |epoch| (epoch, id(epoch.next()))))
    }

    /// Whether rights cover a document as this node has applied it, or allow creating it.
    ///
    /// # Errors
    /// A problem if rows cannot be read.
    #[doc(hidden)]
    pub fn may_open(&self, shared: &AutomergeDocument, rights: &Arc<Rights>) -> Result<bool, Problem> {
        let AutomergeDocument { at: Address { collection: name, key }, collection, .. } = shared;
        if rights.include(&Right::to_read(name.clone(), key)) {
            return Ok(true);
        }
        if self.version_here(shared)?.is_none() {
            return Ok(rights.may_select(&Right::to_write(name.clone(), key)));
        }
        let state = &self.node.shard_of(name, key).state;
        may_read_newest(&Scope::ByContent(Arc::clone(rights)), &state.catalog(), (*collection, key), &state.store())
            .map_err(|error| storage_problem(&error))
    }

    /// The newest version of a document that this node has applied.
    ///
    /// # Errors
    /// A problem if rows cannot be read.
    pub fn version_here(&self, shared: &AutomergeDocument) -> Result<Option<VersionId>, Problem> {
        let rows = self.node.shard_of(&shared.at.collection, &shared.at.key).state.store();
        let head = read::head(&rows, shared.collection, &shared.at.key).map_err(|error| storage_problem(&error))?;
        Ok(head.map(|head| head.version))
    }

    /// Loads a document at the version that this node has applied, and runs `job` on it, outside of the tokio workers.
    /// Also returns that version.
    ///
    /// # Errors
    /// A problem if the document cannot be loaded or its collection was deleted.
    pub async fn with_shared<T: Send + 'static>(
        &self,
        shared: &AutomergeDocument,
        job: impl FnOnce(&mut JsonDocument) -> T + Send + 'static,
    ) -> Result<(Option<VersionId>, T), Problem> {
        let shard: Arc<Shard> = Arc::clone(self.node.shard_of(&shared.at.collection, &shared.at.key));
        let context = self.documents.context(&shard);
        let collection = known(&context.catalog, &shared.at.collection)?.clone();
        if collection.id != shared.collection || context.catalog.engine(&collection.policy) != EngineKind::Json {
            let detail = format!("collection {} was deleted and created again", shared.at.collection);
            return Err(Problem::new(ProblemKind::CollectionNotFound, detail));
        }
        let (place, key) = ((collection.id, shared.at.key.clone()), shared.at.key.clone());
        // Evaluations of writes hold the same slot, so only one task uses the document in memory.
        let _slot = self.documents.hold(place.clone()).await;
        let rows = shard.state.store();
        let head = read::head(&rows, place.0, &key).map_err(|error| storage_problem(&error))?;
        if let Some(next) = self.next_id(shared)? {
            return Err(Problem::new(ProblemKind::Refused, format!("the document continues at {}", next.url())));
        }
        let live = self.documents.take_live(place.0, &key);
        let weight = head.map_or(0, |head| head.stored.bytes as usize);
        let work = move || {
            let engine = context.engine(&collection)?.expect("a collection with the json engine has an engine");
            let now = read::head(&rows, collection.id, &key).map_err(|error| storage_problem(&error))?;
            if now.is_some_and(|now| head.is_some_and(|head| head.epoch != now.epoch)) {
                return Err(Problem::new(ProblemKind::Refused, "the document has begun a new epoch"));
            }
            let head = now;
            let (mut document, fold) = load_merge(&rows, &*engine, &collection, &key, head.as_ref(), live)?;
            let done = job(document.as_json().expect("the json engine has loaded the document"));
            Ok::<_, Problem>((head.map(|head| head.version), document, fold, done))
        };
        let worked = self.documents.evaluator().run(BTreeSet::new(), weight, work).await;
        let (version, document, fold, done) = worked.unwrap_or_else(|| Err(panicked()))?;
        self.documents.save_fold(&shard, &place, fold).await;
        if let Some(version) = version {
            self.documents.keep_live(shard.id, place, version, document);
        }
        Ok((version, done))
    }

    /// Writes changes of a client, and waits until this node has applied them.
    ///
    /// # Errors
    /// A problem if the changes are refused, or if the cluster is unavailable for longer than
    /// [`CLIENT_WRITE_PATIENCE`].
    #[doc(hidden)]
    pub async fn merge_shared_within(
        &self,
        shared: &AutomergeDocument,
        changes: Vec<Delta>,
        authority: &Authority,
    ) -> Result<(), Problem> {
        let patience = ExponentialBuilder::default()
            .without_max_times()
            .with_total_delay(Some(CLIENT_WRITE_PATIENCE))
            .with_jitter();
        let (epoch, _) = self.epoch(shared)?;
        for delta in changes {
            let merge = || WriteRequest::new(Write::Merge { delta: delta.clone(), epoch });
            let write = || self.documents.write_within(authority.clone(), shared.at.clone(), merge());
            // Merging the same change twice has no effect, so a write with an unknown outcome can be repeated.
            write.retry(patience).when(may_pass).await?;
        }
        let shard = self.node.shard_of(&shared.at.collection, &shared.at.key);
        let fresh = || self.node.read_index(shard);
        fresh.retry(patience).when(may_pass).await
    }
}

/// Whether the same request may succeed a little later.
pub fn may_pass(problem: &Problem) -> bool {
    matches!(problem.kind, ProblemKind::Unavailable | ProblemKind::Overloaded | ProblemKind::Locked)
}
