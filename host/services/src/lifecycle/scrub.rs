//! Rewrites this node's files once garbage collection has deleted the rows of erased content.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use skerry_model::problem::Problem;
use skerry_model::{NodeId, Scn, Timeline, VersionId};
use skerry_store::OrderedStore;

use super::LifecycleService;
use super::limits::{ERASURE_POLL, SCRUB_REST_MAX, SCRUB_RETRY_MAX};
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::format::Format;
use crate::shard::keys::copies::CopyKind;
use crate::shard::keys::{erasure, horizon};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::read::{self, Error};

struct Scrubbing {
    service: LifecycleService,
    rest: Duration,
}

/// How an attempt to scrub has ended.
enum Scrubbed {
    Done,
    Waits(&'static str),
}

impl Job for Scrubbing {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let Self { service, rest } = self;
            let node = service.node.id();
            let timeline = service.node.timeline();
            *rest = Duration::ZERO;
            let mut due = Vec::new();
            for shard in service.node.shards().iter().filter(|shard| shard.state.catalog().format >= Format::SELECTORS)
            {
                let version = shard.state.store().read(move |rows| collected(rows, node, timeline)).await;
                due.extend(version.map_err(|error| storage_problem(&error))?.map(|version| (shard, version)));
            }
            if due.is_empty() {
                return Ok(Step::Done);
            }
            let scrubbed = service.scrub(&due).await;
            let is_done = matches!(scrubbed, Ok(Scrubbed::Done));
            *rest = service.retention().history.min(if is_done { SCRUB_REST_MAX } else { SCRUB_RETRY_MAX });
            Ok(match scrubbed? {
                Scrubbed::Done => Step::Done,
                Scrubbed::Waits(reason) => Step::Waits(reason.to_owned()),
            })
        })
    }

    fn rest(&self) -> Duration {
        self.rest
    }
}

impl LifecycleService {
    pub(super) fn scrub_files(&self) -> BoxFuture<'static, ()> {
        let service = self.clone();
        self.node
            .maintain(Duty::Scrub, ERASURE_POLL, move || Scrubbing { service: service.clone(), rest: Duration::ZERO })
    }

    /// Any shard can have the content, in stranded work or in the answer to a transaction.
    async fn scrub(&self, due: &[(&Arc<Shard>, VersionId)]) -> Result<Scrubbed, Problem> {
        let last = due.iter().map(|(_, version)| version.scn).max().unwrap_or_default();
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            for kind in CopyKind::ALL {
                if let Some(obstacle) = self.remove_copies(shard, *kind).await? {
                    return Ok(Scrubbed::Waits(obstacle));
                }
            }
        }
        let applied = Vec::from_iter(self.node.shards().iter().map(|shard| shard.state.progress().index));
        // A log is purged only as far as it is archived, and a quiet cluster does not archive its last entries by itself.
        if self.archive.url().await?.is_some() {
            let newest = self.node.shards().iter().map(|shard| shard.state.progress().scn).fold(last, Scn::max);
            self.archive.archive_all(Scn::from_bits(newest.bits() + 1)).await?;
        }
        if !self.node.scrub(&applied).await.map_err(|error| storage_problem(&error.into()))? {
            return Ok(Scrubbed::Waits("a snapshot or a lack of disk space keeps erased content in the files"));
        }
        for (shard, up_to) in due {
            self.node
                .log(
                    shard,
                    RepeatableEffect::Scrubbed { node: self.node.id(), timeline: self.node.timeline(), up_to: *up_to },
                )
                .await?;
        }
        Ok(Scrubbed::Done)
    }
}

/// The last erasure whose versions and changes are deleted, unless the node has scrubbed its files since.
fn collected(rows: &dyn OrderedStore, node: NodeId, timeline: Timeline) -> Result<Option<VersionId>, Error> {
    let horizon = horizon::read::<Error>(rows)?.deleted;
    let last = |scn| -> Result<_, Error> {
        let last = erasure::last(rows, VersionId::last_of(scn))?;
        Ok((last > VersionId::ZERO && erasure::first_scrub(rows, (node, timeline), last)?.is_none()).then_some(last))
    };
    if last(horizon)?.is_none() {
        return Ok(None);
    }
    last(read::ended_epoch(rows)?.map_or(horizon, |end| horizon.min(Scn::from_bits(end.scn.bits() - 1))))
}
