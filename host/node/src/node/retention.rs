//! Reads and winds the [retention clock](crate::shard::keys::clock).

use std::time::Duration;

use futures::future::BoxFuture;
use skerry_model::Scn;
use skerry_model::problem::Problem;
use tokio::time::Instant;

use super::Node;
use super::limits::{RETENTION_CLOCK_LOGGED_EVERY, RETENTION_CLOCK_PAUSE};
use super::maintenance::{Duty, Job, Step};
use super::refused::Refused;
use crate::evaluate::storage_problem;
use crate::shard::format::Format;
use crate::shard::keys::clock::{self, ClockEvent, GapEnd, RetentionClock};
use crate::shard::log_effect::RepeatableEffect;

#[doc(hidden)]
impl Node {
    /// The present moment for every job that deletes by age. It is never the last SCN, which a wrong clock may have pushed ahead.
    pub fn retention_now(&self) -> Result<Scn, Problem> {
        let now_ms = self.clock().now_ms();
        Ok(Scn::at_millis(self.retention_clock()?.map_or(now_ms, |clock| clock.reading_ms(now_ms))))
    }

    /// Lets the time count that has passed without the cluster.
    pub async fn confirm_clock(&self) -> Result<(), Problem> {
        self.await_format(Format::CUSTODY, "confirmations of the clock").await?;
        let confirmed = ClockEvent::Confirmed { now_ms: self.clock().now_ms() };
        self.log(self.catalog_shard(), RepeatableEffect::Clock(confirmed)).await
    }

    /// Logs the time while this node leads shard 0. Runs until the node stops.
    pub fn keep_time(&self) -> BoxFuture<'static, ()> {
        let node = self.clone();
        let new_job = move |_| Timekeeper { node: node.clone(), running_since: Instant::now() };
        self.maintain_shard(Duty::KeepTime, self.catalog_shard(), RETENTION_CLOCK_PAUSE, new_job)
    }

    fn retention_clock(&self) -> Result<Option<RetentionClock>, Problem> {
        clock::read(&self.catalog_shard().state.store()).map_err(|error| storage_problem(&error))
    }
}

struct Timekeeper {
    node: Node,
    /// The last event of this job, or its beginning.
    running_since: Instant,
}

impl Job for Timekeeper {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let Some(clock) = self.node.retention_clock()? else { return Ok(Step::Done) };
            let now_ms = self.node.clock().now_ms();
            let ran_ms = u64::try_from(self.running_since.elapsed().as_millis()).unwrap_or(u64::MAX);
            let tick = ClockEvent::Tick { now_ms, ran_ms };
            let is_due = Duration::from_millis(now_ms.abs_diff(clock.seen_ms())) >= RETENTION_CLOCK_LOGGED_EVERY;
            if is_due && clock.after(tick) != clock {
                self.running_since = Instant::now();
                self.node.log_here(self.node.catalog_shard(), RepeatableEffect::Clock(tick)).await?;
                return Ok(Step::More);
            }
            let gap = clock.gap().filter(|(gap, _)| *gap >= RETENTION_CLOCK_LOGGED_EVERY);
            Ok(gap.map_or(Step::Done, |(gap, end)| Step::Waits(describe(gap, end))))
        })
    }
}

fn describe(gap: Duration, end: GapEnd) -> String {
    let hours = |time: Duration| time.as_secs().div_ceil(60 * 60);
    let length = if hours(gap) < 48 { format!("{} hours", hours(gap)) } else { format!("{} days", hours(gap) / 24) };
    let end = match end {
        GapEnd::After(rest) => format!("It catches up after {} more running hours, or", hours(rest)),
        GapEnd::Confirmation => "It catches up only".to_owned(),
    };
    format!(
        "the clock has advanced by {length} while the cluster was not running, so expiry and all other deletion by age lag by that \
         time. {end} with `skerry cluster confirm-clock`: check the clock first"
    )
}
