//! Erases documents, and then what else has their content or could bring it back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CollectionName, DocumentKey, Epoch, VersionId};
use tokio::time::sleep;

use super::LifecycleService;
use super::limits::ERASURE_POLL;
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::Response;
use crate::documents::write_path::Loader;
use crate::evaluate::{removal, storage_problem};
use crate::messages::Lane;
use crate::node::Shard;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::shard::catalog::Collection;
use crate::shard::format::Format;
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::keys::refused;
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

    /// Finishes the erasures that a link or a restore has brought, or whose request was interrupted.
    pub(super) async fn follow_erasures(self) {
        let mut finished = BTreeMap::new();
        loop {
            sleep(ERASURE_POLL).await;
            // A failed read is logged where it happens.
            let Ok(newest) = self.newest_erasures().await else { continue };
            for shard in self.node.shards().iter().filter(|shard| shard.raft.is_leader()) {
                let state = (newest.clone(), shard.state.catalog().archive.clone());
                if newest.iter().any(|version| *version > VersionId::ZERO) && finished.get(&shard.id) != Some(&state) {
                    match self.finish_erasures(shard).await {
                        Ok(()) => drop(finished.insert(shard.id, state)),
                        Err(problem) => {
                            tracing::debug!(shard = %shard.id, %problem, "an erasure is unfinished; trying again")
                        }
                    }
                }
            }
        }
    }

    /// Erases the documents that have a marker in the archive, but whose erasure the shard has lost.
    pub(super) async fn repeat_lost_erasures(self, shard: Arc<Shard>) {
        let mut checked = None;
        loop {
            let archive = shard.state.catalog().archive.clone();
            if archive != checked && shard.raft.is_leader() {
                let repeated = async {
                    self.node.local_read_index(&shard).await?;
                    for ids in self.archive.lost_erasures(&shard).await? {
                        self.erase_here(&shard, ErasureScope::Document, &ids).await?;
                        tracing::info!(shard = %shard.id, documents = ids.len(), "erased again, as the archive demands");
                    }
                    Ok::<_, Refused>(())
                };
                match repeated.await {
                    Ok(()) => checked = archive,
                    Err(refused) => {
                        tracing::debug!(shard = %shard.id, ?refused, "the erasures of the archive are unchecked; trying again")
                    }
                }
            }
            sleep(ERASURE_POLL).await;
        }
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
        self.discard_erased_work(shard).await?;
        self.archive.store_markers(shard).await
    }

    /// A transaction with an erased document can never be applied, so it goes as a whole.
    pub(super) async fn discard_erased_work(&self, shard: &Arc<Shard>) -> Result<(), Problem> {
        let rows = shard.state.store();
        let find = move |service: &Self| {
            let (mut ids, mut after) = (Vec::new(), None);
            while let Some(listed) = refused::next(&rows, after)? {
                after = Some(listed.id);
                ids.extend(
                    service
                        .documents
                        .is_any_erased(listed.work.writes.iter().map(|write| &write.at))?
                        .then_some(listed.id),
                );
            }
            Ok(ids)
        };
        let ids = self.read_aside(find).await?;
        if !ids.is_empty() {
            self.node.log(shard, RepeatableEffect::DiscardWork(ids)).await?;
        }
        self.links.discard_erased(shard).await
    }
}
