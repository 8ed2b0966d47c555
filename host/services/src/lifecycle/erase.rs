//! Erases documents, and then what else has their content or could bring it back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CollectionName, DocumentKey, Epoch, ShardId, VersionId};

use super::LifecycleService;
use super::limits::ERASURE_POLL;
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::Response;
use crate::documents::write_path::Loader;
use crate::evaluate::{removal, storage_problem};
use crate::messages::Lane;
use crate::node::Shard;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::shard::catalog::Collection;
use crate::shard::format::Format;
use crate::shard::keys::copies::{CopyKind, Removal};
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::{DocumentId, read};

impl LifecycleService {
    /// Returns once no read shows the content, and no restore can bring an erased document back. It may be repeated.
    pub async fn erase(
        &self,
        name: &CollectionName,
        keys: BTreeSet<DocumentKey>,
        scope: ErasureScope,
    ) -> Result<(), Problem> {
        let catalog = self.node.newest_catalog().await?;
        if catalog.format < Format::SELECTORS {
            return Err(Problem::new(ProblemKind::Refused, "nothing can be erased until all nodes are upgraded"));
        }
        self.node.await_catalog(catalog.version).await?;
        let (id, mut by_shard) = (known(&catalog, name)?.id, BTreeMap::new());
        for key in keys {
            let shard = self.node.shard_of(name, &key);
            by_shard.entry(shard.id).or_insert((shard, Vec::new())).1.push((id, key));
        }
        for (shard, ids) in by_shard.values() {
            let here = || self.erase_here(shard, scope, ids);
            let call = || PeerCall::Erase { scope, documents: ids.clone() };
            let index = self
                .node
                .call_at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, call, Response::into_logged)
                .await?;
            self.node.await_applied(shard, index).await?;
        }
        let finished = async {
            for shard in self.node.shards() {
                self.node.read_index(shard).await?;
                shard.await_resolved(shard.state.progress().scn).await?;
                self.finish_erasures(shard).await?;
            }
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
        let rewrite = move |loader: &mut Loader, id: &DocumentId, collection: &Collection| {
            if scope == ErasureScope::History {
                let working = loader.load(id)?;
                if working.head().is_some_and(|head| head.conflicts > 0) {
                    return Err(Problem::new(
                        ProblemKind::Refused,
                        "its open conflicts keep old values: settle them first",
                    )
                    .about(&id.1));
                }
                return removal::cut_off_past(&loader.context, collection, working)
                    .map_err(|problem| problem.about(&id.1));
            }
            drop(loader.take_live(id));
            let head = read::head(&loader.rows, id.0, &id.1).map_err(|error| storage_problem(&error))?;
            Ok(removal::erase(id.clone(), head.as_ref(), i64::try_from(loader.context.now_ms).unwrap_or(i64::MAX)))
        };
        Box::pin(async move {
            let made = self.documents.rewrite(shard, ids, Arc::new(rewrite)).await?;
            if scope == ErasureScope::Document {
                return self.node.local_read_index(shard).await;
            }
            let hide =
                |((collection, key), version)| Erasure { collection, key, scope, version, epoch: Epoch::default() };
            self.node.log_here(shard, RepeatableEffect::HideHistory(made.into_iter().map(hide).collect())).await
        })
    }

    pub(super) fn finish_erasures_later(&self) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move || Finishing { service: service.clone(), finished: BTreeMap::new() };
        self.node.maintain(Duty::FinishErasures, ERASURE_POLL, new_job)
    }

    pub(super) fn repeat_lost_erasures(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move |shard| Repeating { service: service.clone(), shard, checked: None };
        self.node.maintain_shard(Duty::RepeatErasures, shard, ERASURE_POLL, new_job)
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

/// Erases the documents that have a marker in the archive, but whose erasure the shard has lost.
struct Repeating {
    service: LifecycleService,
    shard: Arc<Shard>,
    /// The archive whose markers the shard has.
    checked: Option<String>,
}

impl Job for Repeating {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let Self { service, shard, checked } = self;
            let archive = shard.state.catalog().archive.clone();
            if archive != *checked {
                service.node.local_read_index(shard).await?;
                for ids in service.archive.lost_erasures(shard).await? {
                    service.erase_here(shard, ErasureScope::Document, &ids).await?;
                    tracing::info!(shard = %shard.id, documents = ids.len(), "erased again, as the archive demands");
                }
                *checked = archive;
            }
            Ok(Step::Done)
        })
    }
}
