//! Erases documents, and then what else has their content or could bring it back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CollectionName, DocumentKey, Epoch, ShardId, VersionId};

use super::LifecycleService;
use super::limits::{ERASED_AT_ONCE, ERASURE_POLL};
use crate::archive::erasures::{Marker, erasing, unerased};
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::Response;
use crate::consensus::state_machine::ShardState;
use crate::documents::write_path::Loader;
use crate::evaluate::{removal, storage_problem};
use crate::messages::Lane;
use crate::node::Shard;
use crate::node::limits::{EVALUATIONS_MAX, PROPOSAL_TIMEOUT};
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::shard::catalog::Collection;
use crate::shard::catalog::lives::Life;
use crate::shard::format::Format;
use crate::shard::keys::copies::{CopyKind, Removal};
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::record::DocumentEffect;
use crate::shard::{DocumentId, read};

impl LifecycleService {
    /// Returns once no read shows the content, and no restore can bring an erased document back. It may be repeated.
    pub async fn erase(
        &self,
        name: &CollectionName,
        keys: BTreeSet<DocumentKey>,
        scope: ErasureScope,
    ) -> Result<(), Problem> {
        self.node.await_first_format().await;
        let catalog = self.node.newest_catalog().await?;
        if catalog.format < Format::SELECTORS {
            return Err(Problem::new(ProblemKind::Refused, "nothing can be erased until all nodes are upgraded"));
        }
        self.node.await_catalog(catalog.version).await?;
        let id = match self.last_life(name)? {
            Some(life) if scope == ErasureScope::Document && catalog.format >= Format::CUSTODY => life.id,
            Some(_) | None => known(&catalog, name)?.id,
        };
        let mut by_shard = BTreeMap::new();
        for key in keys {
            let shard = self.node.shard_of(name, &key);
            by_shard.entry(shard.id).or_insert((shard, Vec::new())).1.push((id, key));
        }
        for (shard, ids) in by_shard.values() {
            self.erase_at_leader(shard, scope, ids).await?;
        }
        self.finish_all_erasures().await
    }

    pub(super) fn last_life(&self, name: &CollectionName) -> Result<Option<Life>, Problem> {
        let lives = self.node.catalog_shard().state.lives().map_err(|error| storage_problem(&error))?;
        Ok(lives.of(name).last().copied())
    }

    pub(super) async fn erase_at_leader(
        &self,
        shard: &Shard,
        scope: ErasureScope,
        ids: &[DocumentId],
    ) -> Result<(), Problem> {
        let here = || self.erase_here(shard, scope, ids);
        let call = || PeerCall::Erase { scope, documents: ids.to_vec() };
        let index =
            self.node.call_at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, call, Response::into_logged).await?;
        self.node.await_applied(shard, index).await
    }

    pub(super) async fn finish_all_erasures(&self) -> Result<(), Problem> {
        let finished = async {
            for shard in self.node.shards() {
                self.node.read_index(shard).await?;
                shard.await_resolved(shard.state.progress().scn).await?;
                self.finish_erasures(shard).await?;
            }
            self.archive.mark_places().await;
            Ok(())
        };
        finished.await.map_err(|cause: Problem| {
            Problem::unavailable(Outcome::Unknown, format!("the erasure is not complete, repeat it: {cause}"))
        })
    }

    /// Erases on the leader. Returns a log index that has the erasure.
    pub fn erase_here<'a>(
        &'a self,
        shard: &'a Shard,
        scope: ErasureScope,
        ids: &'a [DocumentId],
    ) -> BoxFuture<'a, Result<u64, Refused>> {
        Box::pin(async move {
            match scope {
                ErasureScope::Document => self.erase_documents(shard, ids).await,
                ErasureScope::History => self.erase_histories(shard, ids).await,
            }
        })
    }

    /// Also erases the documents with the same address in the deleted collections of that name.
    async fn erase_documents(&self, shard: &Shard, ids: &[DocumentId]) -> Result<u64, Refused> {
        let mut rest = ids.to_vec();
        for _ in 0..EVALUATIONS_MAX {
            let catalog = shard.state.catalog();
            let (present, deleted): (Vec<_>, Vec<_>) =
                rest.into_iter().partition(|id| catalog.collection_by_id(id.0).is_some());
            if !present.is_empty() {
                self.documents.rewrite(shard, &present, Arc::new(erase_document)).await?;
            }
            self.erase_in_deleted(shard, deleted).await?;
            let index = self.node.local_read_index(shard).await?;
            let replica = Arc::clone(&shard.state);
            let ids = ids.to_vec();
            rest = self.read_aside(move |_| unerased_namesakes(&replica, ids)).await?;
            if rest.is_empty() || catalog.format < Format::CUSTODY {
                return Ok(index);
            }
        }
        Err(Problem::unavailable(Outcome::Unknown, "the catalog keeps changing: try again").into())
    }

    /// Nothing else writes to a deleted collection, so its documents need no latches.
    async fn erase_in_deleted(&self, shard: &Shard, ids: Vec<DocumentId>) -> Result<(), Refused> {
        for page in ids.chunks(ERASED_AT_ONCE) {
            self.node.ensure_leads(shard).await?;
            let replica = Arc::clone(&shard.state);
            let now_ms = i64::try_from(self.node.clock().now_ms()).unwrap_or(i64::MAX);
            let page = Vec::from_iter(page.iter().map(|id| (id.clone(), now_ms)));
            let effect = self.read_aside(move |_| erasing(&replica, page)).await?;
            if let Some(effect) = effect {
                self.node.propose(shard, effect).await?;
            }
        }
        Ok(())
    }

    async fn erase_histories(&self, shard: &Shard, ids: &[DocumentId]) -> Result<u64, Refused> {
        let made = self.documents.rewrite(shard, ids, Arc::new(erase_history)).await?;
        let scope = ErasureScope::History;
        let epoch = Epoch::default();
        let hide =
            |((collection, key), version)| Erasure { collection, key, scope, version, epoch, requested_ms: None };
        self.node.log_here(shard, RepeatableEffect::HideHistory(made.into_iter().map(hide).collect())).await
    }

    pub(super) fn finish_erasures_later(&self) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move || Finishing { service: service.clone(), finished: BTreeMap::new() };
        self.node.maintain(Duty::FinishErasures, ERASURE_POLL, new_job)
    }

    /// For each shard, the last one that no intent can precede.
    async fn newest_erasures(&self) -> Result<Vec<VersionId>, Problem> {
        let mut all = Vec::new();
        for shard in self.node.shards() {
            let end = VersionId::last_of(shard.state.progress().resolved);
            all.push(
                shard
                    .state
                    .store()
                    .read(move |rows| erasure::last(rows, end))
                    .await
                    .map_err(|error| storage_problem(&error))?,
            );
        }
        Ok(all)
    }

    async fn finish_erasures(&self, shard: &Arc<Shard>) -> Result<(), Problem> {
        for kind in CopyKind::ALL.iter().filter(|kind| kind.traits().on_erasure == Removal::AtOnce) {
            let obstacle = self.remove_copies(shard, *kind).await?;
            assert_eq!(obstacle, None, "nothing delays the removal of a {kind:?}");
        }
        self.archive.store_markers(shard).await
    }
}

fn erase_document(loader: &mut Loader, id: &DocumentId, _: &Collection) -> Result<Option<DocumentEffect>, Problem> {
    drop(loader.take_live(id));
    let head = read::head(&loader.rows, id.0, &id.1).map_err(|error| storage_problem(&error))?;
    Ok(removal::erase(id.clone(), head.as_ref(), i64::try_from(loader.context.now_ms).unwrap_or(i64::MAX)))
}

fn erase_history(
    loader: &mut Loader,
    id: &DocumentId,
    collection: &Collection,
) -> Result<Option<DocumentEffect>, Problem> {
    let working = loader.load(id)?;
    if working.head().is_some_and(|head| head.conflicts > 0) {
        let detail = "its open conflicts keep old values: settle them first";
        return Err(Problem::new(ProblemKind::Refused, detail).about(&id.1));
    }
    removal::cut_off_past(&loader.context, collection, working).map_err(|problem| problem.about(&id.1))
}

/// The documents that the erasure of these must reach, and has not reached yet.
fn unerased_namesakes(replica: &ShardState, ids: Vec<DocumentId>) -> Result<Vec<DocumentId>, read::Error> {
    let lives = replica.lives()?;
    let marker = |(collection, key): DocumentId| {
        let (name, life) = lives.by_id(collection)?;
        Some(Marker { collection: name.clone(), key, scn: life.deleted.unwrap_or(life.created), requested_ms: None })
    };
    Ok(unerased(replica, &Vec::from_iter(ids.into_iter().filter_map(marker)))?.into_iter().collect())
}

/// Works on the shards that this node leads. Each of them can have copies of what any shard has erased.
struct Finishing {
    service: LifecycleService,
    finished: BTreeMap<ShardId, Erased>,
}

/// All that decides whether a shard has work.
#[derive(PartialEq, Eq)]
struct Erased {
    /// The last erasure of each shard.
    newest: Vec<VersionId>,
    archive: Option<String>,
}

impl Job for Finishing {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let newest = self.service.newest_erasures().await?;
            let mut outcome = Ok(Step::Done);
            for shard in self.service.node.shards().iter().filter(|shard| shard.raft.is_leader()) {
                let erased = Erased { newest: newest.clone(), archive: shard.state.catalog().archive.clone() };
                if newest.iter().any(|version| *version > VersionId::ZERO)
                    && self.finished.get(&shard.id) != Some(&erased)
                {
                    match self.service.finish_erasures(shard).await {
                        Ok(()) => drop(self.finished.insert(shard.id, erased)),
                        Err(problem) => outcome = Err(problem.into()),
                    }
                }
            }
            outcome
        })
    }
}
