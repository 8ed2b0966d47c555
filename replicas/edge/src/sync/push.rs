//! Carries the batches of a shard to the core, and its answers to the replica. Each batch travels in a task of its own, so the
//! line and the core work while the replica stores verdicts.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skerry_channel::limits::SHARDS_MAX;
use skerry_channel::message::{Answer, Push, Pushed, Request};
use skerry_model::ShardId;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{Error, Exchange};
use crate::core_client;
use crate::pace::PushSize;
use crate::replica::{PushOutcome, Replica};

/// A batch in flight. Dropping it cancels the request.
struct Flight {
    size: PushSize,
    answer: AbortOnDropHandle<Result<Pushed, Error>>,
}

impl Exchange {
    /// Sends the next batches of a shard, and passes the verdicts to the replica. Returns when no batch is in flight.
    pub(crate) async fn push(&self, shard: ShardId) -> Result<(), Error> {
        let _pushing = self.activity.pushing[usize::from(shard.get()) % SHARDS_MAX].acquire().await;
        let pace = self.line.up.bytes();
        let first = move |replica: &mut Replica| {
            // The task before this one may have been cancelled.
            if replica.is_pushing(shard) {
                replica.push_lost(shard);
            }
            replica.next_push(shard, pace)
        };
        let Some(first) = self.owner.run(first).await? else { return Ok(()) };
        let mut window = VecDeque::from([self.send(first, pace).await]);
        loop {
            self.send_ahead(shard, &mut window).await?;
            let Some(oldest) = window.pop_front() else { return Ok(()) };
            match oldest.answer.await.unwrap_or_else(|_| Err(core_client::Error::Stopping.into())) {
                Ok(answer) => self.take_verdicts(shard, answer, &mut window).await?,
                Err(error) => {
                    let lose = move |replica: &mut Replica| {
                        replica.push_lost(shard);
                        Ok(())
                    };
                    self.owner.run(lose).await?;
                    return Err(error);
                }
            }
        }
    }

    /// Fills the window. Behind a short batch, new changes wait instead and share the next one.
    async fn send_ahead(&self, shard: ShardId, window: &mut VecDeque<Flight>) -> Result<(), Error> {
        while window.back().is_some_and(|last| last.size.is_full) && self.line.has_room() {
            let pace = self.line.up.bytes();
            let Some(push) = self.owner.run(move |replica| replica.push_ahead(shard, pace)).await? else { break };
            window.push_back(self.send(push, pace).await);
        }
        Ok(())
    }

    async fn send(&self, push: Push, pace: usize) -> Flight {
        let (size, core, line) = (PushSize::of(&push, pace), self.core.clone(), self.line.clone());
        let turn = line.turn(size).await;
        let answer = tokio::spawn(async move {
            let (_turn, began) = (turn, Instant::now());
            match core.exchange(&Request::Push(push), Duration::ZERO).await {
                Ok(Answer::Pushed(answer)) => {
                    line.pushed(size, began.elapsed());
                    Ok(answer)
                }
                Ok(Answer::Refused(refusal)) => Err(Error::Refused(refusal)),
                Ok(_) => Err(Error::OutOfPlace { question: "push" }),
                Err(error) => {
                    if let core_client::Error::Unreachable { .. } = error {
                        line.push_failed(size);
                    }
                    Err(error.into())
                }
            }
        });
        Flight { size, answer: AbortOnDropHandle::new(answer) }
    }

    /// Also cancels the `later` batches, if the replica has given them up.
    async fn take_verdicts(&self, shard: ShardId, answer: Pushed, later: &mut VecDeque<Flight>) -> Result<(), Error> {
        self.activity.has_pushed.store(true, Ordering::Relaxed);
        let settle =
            move |replica: &mut Replica, answer| Ok((replica.pushed(shard, answer)?, replica.is_pushing(shard)));
        let (settled, is_pushing) = self.scheduler.sync([].into(), answer, settle).await?;
        tracing::debug!(shard = shard.get(), ?settled, "pushed");
        if !is_pushing {
            later.clear();
        }
        match settled {
            PushOutcome::OtherTimeline(timeline) => Err(Error::OtherTimeline { timeline }),
            PushOutcome::WentBack => Err(self.leave_older_core()),
            PushOutcome::Nothing | PushOutcome::Judged { .. } | PushOutcome::Reapplied { .. } => Ok(()),
        }
    }
}
