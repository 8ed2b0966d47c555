//! Repeats the erasures that a collection lacks: those that a deleted collection of its name has, and those that only the archive
//! has. Also lists the erased keys for the restore of a collection.

use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_api::lifecycle::{ErasedPage, Incarnation};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionName, VersionId};

use super::LifecycleService;
use super::limits::ERASURE_POLL;
use crate::archive::erasures::{ledger_after, unerased};
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::catalog::lives::Lives;
use crate::shard::format::Format;
use crate::shard::keys::erasure::ErasureScope;

struct Repeating {
    service: LifecycleService,
    shard: Arc<Shard>,
    /// The archive whose markers the shard has.
    checked: Option<String>,
    /// The collections that have all erasures up to `repeated`.
    lives: Arc<Lives>,
    repeated: VersionId,
}

impl Job for Repeating {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let Self { service, shard, checked, .. } = self;
            let archive = shard.state.catalog().archive.clone();
            if archive != *checked {
                service.node.local_read_index(shard).await?;
                // The ancestors of the timeline are in the last steps.
                service.node.await_catalog(service.node.newest_catalog().await?.version).await?;
                for ids in service.archive.lost_erasures(shard).await? {
                    service.erase_here(shard, ErasureScope::Document, &Vec::from_iter(ids.iter().cloned())).await?;
                    tracing::info!(shard = %shard.id, documents = ids.len(), "erased again, as the archive demands");
                }
                *checked = archive;
            }
            let lives = shard.state.lives().map_err(|error| storage_problem(&error))?;
            if !lives.has_namesakes() || shard.state.catalog().format < Format::CUSTODY {
                return Ok(Step::Done);
            }
            if !Arc::ptr_eq(&lives, &self.lives) && !lives.is_like(&self.lives) {
                self.repeated = VersionId::ZERO;
            }
            self.lives = lives;
            let Some(repeated) = service.repeat_page(shard, self.repeated).await? else { return Ok(Step::Done) };
            self.repeated = repeated;
            Ok(Step::More)
        })
    }
}

impl LifecycleService {
    pub(super) fn repeat_erasures_later(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move |shard| Repeating {
            service: service.clone(),
            shard,
            checked: None,
            lives: Arc::default(),
            repeated: VersionId::ZERO,
        };
        self.node.maintain_shard(Duty::RepeatErasures, shard, ERASURE_POLL, new_job)
    }

    /// Returns once each restored collection has the erasures of its original.
    pub async fn repeat_erasures(&self) -> Result<(), Problem> {
        let mut has_any = false;
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            let mut after = VersionId::ZERO;
            while let Some(last) = self.repeat_page(shard, after).await? {
                after = last;
                has_any = true;
            }
        }
        if has_any { self.finish_all_erasures().await } else { Ok(()) }
    }

    /// Repeats the next erasures of a shard's ledger. Returns the version of the last one.
    async fn repeat_page(&self, shard: &Arc<Shard>, after: VersionId) -> Result<Option<VersionId>, Problem> {
        let Some(page) = ledger_after(&shard.state, after).await? else { return Ok(None) };
        let replica = Arc::clone(&shard.state);
        let ids = Vec::from_iter(self.read_aside(move |_| unerased(&replica, &page.markers)).await?);
        if !ids.is_empty() {
            self.erase_at_leader(shard, ErasureScope::Document, &ids).await?;
        }
        Ok(Some(page.last))
    }

    /// The keys whose erasures apply to a collection. `after` comes from the last page. A key may come more than once.
    pub async fn erased_keys(
        &self,
        name: &CollectionName,
        of: Incarnation<'_>,
        after: Option<&str>,
    ) -> Result<ErasedPage, Problem> {
        self.node.newest_catalog().await?;
        let lives = self.node.catalog_shard().state.lives().map_err(|error| storage_problem(&error))?;
        let missing = || Problem::new(ProblemKind::CollectionNotFound, format!("there was no collection {name}"));
        let born = match of {
            Incarnation::Present => lives.of(name).last().ok_or_else(missing)?.born,
            Incarnation::AsOf(moment) => lives.at(name, self.node.newest_at(moment)?.scn).ok_or_else(missing)?.born,
            Incarnation::Born(scn) => {
                scn.parse().map_err(|_| Problem::new(ProblemKind::Malformed, "born must be an SCN"))?
            }
        };
        let position =
            |text: &str| text.split_once('-').and_then(|(shard, version)| shard.parse().ok().zip(version.parse().ok()));
        let malformed = || Problem::new(ProblemKind::Malformed, "after must come from the last response");
        let (first, mut after) = after.map_or(Some((0, VersionId::ZERO)), position).ok_or_else(malformed)?;
        for shard in self.node.shards().iter().skip(first) {
            self.node.read_index(shard).await?;
            shard.await_resolved(shard.state.progress().scn).await?;
            if let Some(page) = ledger_after(&shard.state, std::mem::take(&mut after)).await? {
                let markers =
                    page.markers.into_iter().filter(|marker| marker.collection == *name && marker.scn >= born);
                let keys = markers.map(|marker| marker.key).collect();
                return Ok(ErasedPage {
                    born: born.to_string(),
                    keys,
                    after: Some(format!("{}-{}", shard.id, page.last)),
                });
            }
        }
        Ok(ErasedPage { born: born.to_string(), keys: Vec::new(), after: None })
    }
}
