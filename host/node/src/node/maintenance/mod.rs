//! Runs the maintenance jobs: garbage collection, expiry, and the work that follows an erasure.
//!
//! A [`Job`] does one step at a time. The runner owns the loop. Before each step it checks the conditions of the job's [`Duty`], and
//! afterwards it records the outcome. So each job has metrics, and says why it waits.
//!
//! # Invariants
//!
//! - No step begins while a condition of its duty fails.
//! - The state of a job lives only while the job may run. After a wait or under another leader, the job begins anew.

mod board;
mod duty;
mod round;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use skerry_model::problem::ProblemKind;
use skerry_model::{NodeId, ShardId};
use tokio::time::{Instant, sleep};

pub(super) use self::board::Board;
pub use self::board::DutyCounts;
use self::board::Turn;
pub use self::duty::Duty;
use self::duty::{AfterRestore, Clock, DutyTraits};
pub use self::round::Round;
use super::limits::{PING_TIMEOUT, STALLED_JOB_PAUSE_MAX};
use super::refused::Refused;
use super::{Node, Shard};
use crate::consensus::network::call::{PeerCall, PeerReply};
use crate::consensus::network::message::Lane;
use crate::messages::maintenance::StalledJob;
use crate::shard::format::Format;
use crate::shard::log_effect::Admission;

pub trait Job: Send {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>>;

    /// How long the job wants to rest after its last step, beside the pause of its schedule.
    fn rest(&self) -> Duration {
        Duration::ZERO
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Done,
    /// The next step follows without a pause.
    More,
    /// Work is left that cannot be done now, for this reason.
    Waits(String),
}

impl Step {
    #[must_use]
    pub const fn more_if(has_more: bool) -> Self {
        if has_more { Self::More } else { Self::Done }
    }
}

struct Schedule {
    duty: Duty,
    runs_on: RunsOn,
    /// The time before the first step, and after each round of steps.
    pause: Duration,
}

enum RunsOn {
    EveryNode,
    Leader(Arc<Shard>),
}

#[doc(hidden)]
impl Node {
    /// Runs the jobs that `new_job` makes, with a pause before each round of steps, until the node stops.
    pub fn maintain<J: Job + 'static>(
        &self,
        duty: Duty,
        pause: Duration,
        new_job: impl Fn() -> J + Send + Sync + 'static,
    ) -> BoxFuture<'static, ()> {
        let schedule = Schedule { duty, runs_on: RunsOn::EveryNode, pause };
        self.clone().run_jobs(schedule, Box::new(move || Box::new(new_job())))
    }

    /// Like [`Self::maintain`], but only while this node leads the shard.
    pub fn maintain_shard<J: Job + 'static>(
        &self,
        duty: Duty,
        shard: &Arc<Shard>,
        pause: Duration,
        new_job: impl Fn(Arc<Shard>) -> J + Send + Sync + 'static,
    ) -> BoxFuture<'static, ()> {
        let schedule = Schedule { duty, runs_on: RunsOn::Leader(Arc::clone(shard)), pause };
        let shard = Arc::clone(shard);
        self.clone().run_jobs(schedule, Box::new(move || Box::new(new_job(Arc::clone(&shard)))))
    }

    fn run_jobs(
        self,
        schedule: Schedule,
        new_job: Box<dyn Fn() -> Box<dyn Job> + Send + Sync>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut job = None;
            let mut pause = schedule.pause;
            self.note_turn(&schedule, Turn::Idle);
            loop {
                sleep(pause).await;
                let turn = loop {
                    if let Some(turn) = self.obstacle(&schedule) {
                        job = None;
                        break turn;
                    }
                    match job.get_or_insert_with(&new_job).step().await {
                        Ok(Step::More) => {}
                        Ok(Step::Done) => break Turn::Succeeded,
                        Ok(Step::Waits(reason)) => break Turn::Waits(reason),
                        Err(Refused::NotLeader(_)) => break Turn::Idle,
                        Err(Refused::Problem(problem)) if problem.kind == ProblemKind::Unavailable => {
                            break Turn::Unavailable(problem.detail);
                        }
                        Err(Refused::Problem(problem)) => break Turn::Failed(problem.detail),
                    }
                };
                let is_stalled = !matches!(turn, Turn::Succeeded | Turn::Idle);
                pause = if is_stalled { schedule.pause.min(STALLED_JOB_PAUSE_MAX) } else { schedule.pause };
                pause += job.as_ref().map_or(Duration::ZERO, |job| job.rest());
                self.note_turn(&schedule, turn);
            }
        })
    }

    /// Why no step may begin now.
    fn obstacle(&self, Schedule { duty, runs_on, .. }: &Schedule) -> Option<Turn> {
        let DutyTraits { name: _, clock, on_low_disk, after_restore } = duty.traits();
        if let RunsOn::Leader(shard) = runs_on
            && !shard.raft.is_leader()
        {
            return Some(Turn::Idle);
        }
        let reason = if clock == Clock::MustAgree && self.0.clock.deviation_ms().is_some() {
            "this node's clock differs from the clocks of the other nodes: set it".to_owned()
        } else if on_low_disk == Admission::Refuse && self.0.disk.is_low() {
            "the disk is nearly full: free some space".to_owned()
        } else if after_restore == AfterRestore::WaitsForLinks {
            self.catalog_shard().state.catalog().links.check_restored(self.timeline()).err()?.to_string()
        } else {
            return None;
        };
        Some(Turn::Waits(reason))
    }

    fn note_turn(&self, Schedule { duty, runs_on, .. }: &Schedule, turn: Turn) {
        let shard = match runs_on {
            RunsOn::EveryNode => None,
            RunsOn::Leader(shard) => Some(shard.id),
        };
        let now_ms = self.clock().now_ms();
        let reported = self.0.maintenance.lock().note((*duty, shard), turn, Instant::now(), now_ms);
        if let Some(reason) = reported {
            tracing::warn!(job = duty.name(), shard = shard.map(ShardId::get), reason, "a maintenance job is stalled");
        }
    }

    #[must_use]
    pub fn maintenance_counts(&self) -> BTreeMap<Duty, DutyCounts> {
        self.0.maintenance.lock().counts(Instant::now())
    }

    #[must_use]
    pub fn stalled_jobs(&self) -> Vec<StalledJob> {
        self.0.maintenance.lock().stalled(Instant::now())
    }

    /// The stalled jobs of this node, and of all others that answer.
    pub async fn stalled_jobs_of_all(&self) -> BTreeMap<NodeId, Vec<StalledJob>> {
        let may_ask = self.catalog_shard().state.catalog().format >= Format::CONSOLE;
        let others = self.members_now().into_keys().filter(|node| may_ask && *node != self.0.id);
        let ask = |node| async move {
            match self.0.peers.ask(node, Lane::Bulk, ShardId::new(0), PeerCall::StalledJobs, PING_TIMEOUT).await {
                Ok(PeerReply::StalledJobs(jobs)) => Some((node, jobs)),
                Ok(PeerReply::Base(_) | PeerReply::Frame(_)) | Err(_) => None,
            }
        };
        let answers = join_all(others.map(ask)).await;
        answers.into_iter().flatten().chain([(self.0.id, self.stalled_jobs())]).collect()
    }
}
