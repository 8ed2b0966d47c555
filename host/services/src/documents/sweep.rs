//! Deletes old versions: the leader of a shard logs from time to time up to which SCN the versions that were replaced
//! are deleted. Every replica then deletes the same rows.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use skerry_model::VersionId;
use skerry_store::KeyRange;
use skerry_store::Limit;
use skerry_store::disk::DiskSpace;
use tokio::time::Instant;

use super::limits::EXAMINED_WORK_BYTES_MAX;
use crate::documents::limits::{
    DELETED_COLLECTIONS_EVERY, FORGET_STEP, HISTORY, HISTORY_FREE_PERCENT, HISTORY_LOW_DISK, HISTORY_READ,
    REJOIN_WINDOW,
};
use crate::evaluate::{RenewalRule, storage_problem};
use crate::membership::limits::STEER_PAUSE;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::node::{Node, Shard};
use crate::shard::format::Format;
use crate::shard::keys::decided;
use crate::shard::keys::horizon::{self, Horizon};
use crate::shard::keys::{catalog, head};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::read::{self, NextEntries};
use crate::shard::record::Effect;
use crate::shard::transaction::earlier;

/// How long a node keeps what new requests do not need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// How long old versions can be read. With little free disk space it is at most [`HISTORY_LOW_DISK`].
    pub history: Duration,
    /// How long a read of the past may take: versions are deleted this much later than they become unreadable for new
    /// reads.
    pub read: Duration,
    /// How long an edge can be offline and still catch up from the change feed.
    pub rejoin_window: Duration,
    /// When documents begin a new epoch.
    pub renewal: RenewalRule,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            history: HISTORY,
            read: HISTORY_READ,
            rejoin_window: REJOIN_WINDOW,
            renewal: RenewalRule::after(REJOIN_WINDOW),
        }
    }
}

/// Deletes the versions of a shard that no reader can see any more, at most [`FORGET_STEP`] at a time. Runs
/// until the node stops.
pub async fn delete_old_versions(node: Node, shard: Arc<Shard>, retention: Retention) {
    let runner = node.clone();
    let started = Instant::now();
    let new_job =
        move |shard| Sweep { node: node.clone(), shard, retention, was_scarce: false, searched: started, search: None };
    runner.maintain_shard(Duty::DeleteVersions, &shard, STEER_PAUSE, new_job).await;
}

struct Sweep {
    node: Node,
    shard: Arc<Shard>,
    retention: Retention,
    was_scarce: bool,
    /// When the last search for unused rows began.
    searched: Instant,
    search: Option<Search>,
}

/// Where the search for unused rows continues. Until a compaction, a scan from the beginning would have to skip each deleted row.
struct Search {
    heads: KeyRange,
    ended_epoch: VersionId,
}

impl Job for Sweep {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            if let Some(search) = self.search.take() {
                self.search = self.forget_unused(search).await?;
                return Ok(Step::More);
            }
            let is_search_due = self.searched.elapsed() >= DELETED_COLLECTIONS_EVERY;
            let has_more = self.forget_versions(is_search_due).await?;
            let has_more = has_more || (is_search_due && self.forget_discarded_work().await?);
            if is_search_due && !has_more {
                self.searched = Instant::now();
                self.search = Some(Search { heads: head::all(), ended_epoch: VersionId::ZERO });
            }
            Ok(Step::more_if(has_more || is_search_due))
        })
    }
}

impl Sweep {
    /// How long old versions can be read with the present disk space.
    fn history(&mut self) -> Duration {
        let is_scarce = self.node.disk().space().is_some_and(is_scarce);
        if is_scarce && !self.was_scarce {
            tracing::info!(
                shard = %self.shard.id,
                "less than {HISTORY_FREE_PERCENT} % of the disk is free: versions older than an hour are deleted"
            );
        }
        self.was_scarce = is_scarce;
        if is_scarce { self.retention.history.min(HISTORY_LOW_DISK) } else { self.retention.history }
    }

    /// Deletes the next old versions. Returns whether there are more.
    async fn forget_versions(&mut self, seeks_collections: bool) -> Result<bool, Refused> {
        let history = self.history();
        let Self { node, shard, retention, .. } = &*self;
        let readable = earlier(node.retention_now()?, history);
        let before = shard.state.progress().complete_before(earlier(readable, retention.read));
        let version = shard.state.catalog().version;
        let rows = shard.state.store();
        let next = rows.read(move |rows| {
            let known = horizon::read::<read::Error>(rows)?;
            let next = match read::next_entries(rows, known.deleted, before, FORGET_STEP)? {
                // The deletion of a collection has no feed entry, and on a quiet shard none follows.
                None if seeks_collections => {
                    let deletion = catalog::next_deletion::<read::Error>(rows, version, (known.deleted, before))?;
                    deletion.filter(|(scn, _)| *scn < before).map(|(up_to, _)| NextEntries { up_to, more: true })
                }
                next => next,
            };
            Ok((known, next))
        });
        let (known, next) = next.await.map_err(|error: read::Error| storage_problem(&error))?;
        let Some(NextEntries { up_to, more }) = next else { return Ok(false) };
        let horizon = Horizon { readable: known.readable.max(readable), deleted: up_to };
        node.propose(shard, Effect::Forget(horizon)).await?;
        Ok(more)
    }

    /// Deletes the next content of work that was discarded before the history window. Returns whether there was any.
    async fn forget_discarded_work(&mut self) -> Result<bool, Refused> {
        let before = earlier(self.node.retention_now()?, self.history());
        let limit = Limit { rows: FORGET_STEP, bytes: EXAMINED_WORK_BYTES_MAX };
        let old = self.shard.state.store().read(move |rows| decided::kept_before(rows, before, limit)).await;
        let old = old.map_err(|error| storage_problem(&error))?;
        if old.is_empty() {
            return Ok(false);
        }
        self.node.log_here(&self.shard, RepeatableEffect::DiscardWork(old)).await.map(|_| true)
    }

    /// Deletes the next documents of a deleted collection, once nobody can read them as of an earlier moment. After those, it deletes
    /// the changes of epochs that have ended. Returns `None` if nothing was left.
    async fn forget_unused(&self, search: Search) -> Result<Option<Search>, Refused> {
        let catalog = self.shard.state.catalog();
        let rows = self.shard.state.store();
        let next = rows.read(move |rows| {
            let Search { heads, ended_epoch } = search;
            let horizon = horizon::read::<read::Error>(rows)?.deleted;
            if let Some((collection, key)) = read::first_of_deleted_collection(rows, &catalog, horizon, heads.clone())?
            {
                let heads = heads.starting_at(head::key(collection, &key));
                let effect = match catalog.format >= Format::TRANSACTIONS {
                    true => Effect::ForgetCollectionFrom(collection, key),
                    false => Effect::ForgetCollection(collection),
                };
                return Ok(Some((effect, Search { heads, ended_epoch })));
            }
            let end = read::unused_epoch(rows, &catalog, horizon, ended_epoch)?;
            Ok(end.map(|end| (Effect::ForgetEpoch(end), Search { heads, ended_epoch: end })))
        });
        let Some((effect, rest)) = next.await.map_err(|error: read::Error| storage_problem(&error))? else {
            return Ok(None);
        };
        self.node.propose(&self.shard, effect).await?;
        Ok(Some(rest))
    }
}

fn is_scarce(DiskSpace { free, total }: DiskSpace) -> bool {
    free < total / 100 * HISTORY_FREE_PERCENT
}
