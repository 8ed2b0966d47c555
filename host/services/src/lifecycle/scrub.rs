//! Rewrites this node's files once garbage collection has deleted the rows of erased content.

use std::sync::Arc;
use std::time::Duration;

use crate::node::maintenance::{Duty, Job, RunsOn, Schedule, Step};
use crate::node::refused::Refused;
use futures::future::BoxFuture;
use skerry_model::problem::Problem;
use skerry_model::{NodeId, Scn, Timeline, VersionId};
use skerry_store::{Direction, Limit, OrderedStore};

use super::LifecycleService;
use super::limits::{ERASURE_POLL, SCRUB_REST_MAX, SCRUB_RETRY_MAX};
use crate::documents::limits::SCAN_STEP;
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::shard::format::Format;
use crate::shard::keys::{answer, erasure, horizon};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::read::{self, Error};

struct Scrubbing {
    service: LifecycleService,
    rest: Duration,
}

/// How an attempt to scrub has ended.
enum Scrubbed {
    Done,
    /// A response under an idempotency key has the content. It is deleted after a day, and `erase status` says so.
    NotDue,
    Hindered,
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
                Scrubbed::Done | Scrubbed::NotDue => Step::Done,
                Scrubbed::Hindered => {
                    Step::Waits("a snapshot or a lack of disk space keeps erased content in the files".to_owned())
                }
            })
        })
    }

    fn rest(&self) -> Duration {
        self.rest
    }
}

impl LifecycleService {
    pub(super) fn scrub_files(&self) -> BoxFuture<'static, ()> {
        let schedule = Schedule { duty: Duty::Scrub, runs_on: RunsOn::EveryNode, pause: ERASURE_POLL };
        let service = self.clone();
        self.node.maintain(schedule, move || Scrubbing { service: service.clone(), rest: Duration::ZERO })
    }

    /// Any shard can have the content, in stranded work or in the answer to a transaction.
    async fn scrub(&self, due: &[(&Arc<Shard>, VersionId)]) -> Result<Scrubbed, Problem> {
        let last = due.iter().map(|(_, version)| version.scn).max().unwrap_or_default();
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            self.discard_erased_work(shard).await?;
            if self.has_answers_with_erased(shard, last).await? {
                return Ok(Scrubbed::NotDue);
            }
        }
        let applied = Vec::from_iter(self.node.shards().iter().map(|shard| shard.state.progress().index));
        // A log is purged only as far as it is archived, and a quiet cluster does not archive its last entries by itself.
        if self.archive.url().await?.is_some() {
            let newest = self.node.shards().iter().map(|shard| shard.state.progress().scn).fold(last, Scn::max);
            self.archive.archive_all(Scn::from_bits(newest.bits() + 1)).await?;
        }
        if !self.node.scrub(&applied).await.map_err(|error| storage_problem(&error.into()))? {
            return Ok(Scrubbed::Hindered);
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

    /// Whether an answer that is kept under an idempotency key shows content which was erased up to an SCN.
    async fn has_answers_with_erased(&self, shard: &Shard, up_to: Scn) -> Result<bool, Problem> {
        let mut rest = Some(answer::stored_between(Scn::ZERO, up_to));
        while let Some(range) = rest {
            let rows = shard.state.store();
            let step = move |service: &Self| {
                let page = rows.scan(&range, Limit::rows(SCAN_STEP), Direction::Forward)?;
                for (key, row) in &page {
                    let (scn, name, _) = answer::decode_age(key, row)?;
                    let stored = answer::read::<Error>(&rows, name)?.and_then(|stored| stored.result.ok());
                    for shown in stored.iter().flat_map(|answer| &answer.documents).filter(|it| it.view.is_some()) {
                        if service.erasure_of(&shown.at)?.is_some_and(|it| (scn..=up_to).contains(&it.version.scn)) {
                            return Ok((true, None));
                        }
                    }
                }
                Ok((false, page.last().map(|(last, _)| range.behind(last.clone(), Direction::Forward))))
            };
            let (false, next) = self.read_aside(step).await? else { return Ok(true) };
            rest = next;
        }
        Ok(false)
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
