//! Carries the batches of a shard to the core, and its answers to the replica. Each batch travels in a task of its own, so the
//! line and the core work while the replica stores verdicts.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use skerry_api::tasks::{AbortOnDropHandle, Instant, spawn};
use skerry_channel::limits::SHARDS_MAX;
use skerry_channel::message::{Answer, Push, Pushed, Refusal, Request};
use skerry_model::ShardId;
use tokio::sync::OwnedSemaphorePermit;

use super::{Error, Exchange};
use crate::core_client;
use crate::owner::answer_of;
use crate::pace::PushSize;
use crate::replica::{PushOutcome, Replica};

/// A batch in flight. Dropping it cancels the request.
struct Flight {
    size: PushSize,
    answer: AbortOnDropHandle<Result<Pushed, Error>>,
}

/// Changes that can be sent now.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadyPush {
    Shard(ShardId),
    Joint,
}

impl Exchange {
    pub(crate) async fn ready_pushes(&self) -> Result<Vec<ReadyPush>, Error> {
        let ready = self.owner.run(|replica| {
            let joint = replica.ready_transaction()?.map(|_| ReadyPush::Joint);
            Ok(replica.ready_shards().into_iter().map(ReadyPush::Shard).chain(joint).collect())
        });
        Ok(ready.await?)
    }

    pub(crate) async fn push(&self, ready: ReadyPush) -> Result<(), Error> {
        match ready {
            ReadyPush::Shard(shard) => self.push_shard(shard).await,
            ReadyPush::Joint => Box::pin(self.push_joint()).await,
        }
    }

    /// Sends one joint push, and passes the verdicts to the replica.
    async fn push_joint(&self) -> Result<(), Error> {
        let mut turns = Vec::new();
        for shard in &self.activity.pushing {
            turns.push(shard.acquire().await);
        }
        let pace = self.line.up.bytes();
        let next = self.owner.run(move |replica| {
            // The task before this one may have been cancelled.
            replica.connection_lost();
            Ok((answer_of(replica.next_joint_push(pace))?, replica.is_next_outdated()?))
        });
        let (next, is_outdated) = next.await?;
        let next = next.map_err(|it| Error::Refused(Refusal { kind: it.kind.name().to_owned(), detail: it.detail }));
        let Some(push) = next? else {
            drop(turns);
            return if is_outdated { self.fetch_histories().await } else { Ok(()) };
        };
        let shards: Vec<_> = push.parts.iter().map(|part| part.shard).collect();
        // Other shards go on meanwhile.
        let _turns: Vec<_> = (0..).zip(turns).filter(|(id, _)| shards.contains(&ShardId::new(*id))).collect();
        let size = PushSize::of(&push.parts, pace);
        let (answers, sent) = match self.carry(Request::JointPush(push), size, self.line.turn(size).await).await {
            Ok(Answer::JointPushed(answers)) if answers.len() == shards.len() => (answers, Ok(())),
            Ok(_) => (vec![None; shards.len()], Err(Error::OutOfPlace { question: "joint push" })),
            Err(error) => (vec![None; shards.len()], Err(error)),
        };
        let answers: Vec<_> = shards.into_iter().zip(answers).collect();
        let outcomes = self.scheduler.sync(BTreeSet::new(), answers, Replica::joint_pushed).await?;
        tracing::debug!(?outcomes, "pushed transactions");
        outcomes.into_iter().try_for_each(|outcome| self.check_outcome(outcome)).and(sent)
    }

    /// Sends the next batches of a shard, and passes the verdicts to the replica. Returns when no batch is in flight.
    async fn push_shard(&self, shard: ShardId) -> Result<(), Error> {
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
        let (size, exchange) = (PushSize::of(std::slice::from_ref(&push), pace), self.clone());
        let turn = self.line.turn(size).await;
        let answer = spawn(async move {
            match exchange.carry(Request::Push(push), size, turn).await? {
                Answer::Pushed(answer) => Ok(answer),
                _ => Err(Error::OutOfPlace { question: "push" }),
            }
        });
        Flight { size, answer: AbortOnDropHandle::new(answer) }
    }

    /// Sends a push, and measures the line with it.
    async fn carry(&self, request: Request, size: PushSize, _turn: OwnedSemaphorePermit) -> Result<Answer, Error> {
        let began = Instant::now();
        match self.core.exchange(request).await {
            Ok(Answer::Refused(refusal)) => Err(Error::Refused(refusal)),
            Ok(answer) => {
                self.line.pushed(size, began.elapsed());
                self.activity.has_pushed.store(true, Ordering::Relaxed);
                self.hear_of_moves(&answer).await?;
                Ok(answer)
            }
            Err(error) => {
                if let core_client::Error::Unreachable { .. } = error {
                    self.line.push_failed(size);
                }
                Err(error.into())
            }
        }
    }

    /// A chain that was closed for a move looks like an ended epoch. Only the answer to a pull tells them apart.
    async fn hear_of_moves(&self, answer: &Answer) -> Result<(), Error> {
        let is_ended = |pushed: &Pushed| matches!(pushed, Pushed::EpochEnded { .. });
        let has_ended = match answer {
            Answer::Pushed(pushed) => is_ended(pushed),
            Answer::JointPushed(parts) => parts.iter().flatten().any(is_ended),
            _ => false,
        };
        let is_linked = |replica: &mut Replica| Ok(replica.reader().known().collections().any(|it| it.birth.is_some()));
        if has_ended && self.owner.run(is_linked).await? {
            self.ask_once().await?;
        }
        Ok(())
    }

    /// Also cancels the `later` batches, if the replica has given them up.
    async fn take_verdicts(&self, shard: ShardId, answer: Pushed, later: &mut VecDeque<Flight>) -> Result<(), Error> {
        let settle =
            move |replica: &mut Replica, answer| Ok((replica.pushed(shard, answer)?, replica.is_pushing(shard)));
        let (settled, is_pushing) = self.scheduler.sync(BTreeSet::new(), answer, settle).await?;
        tracing::debug!(shard = shard.get(), ?settled, "pushed");
        if !is_pushing {
            later.clear();
        }
        self.check_outcome(settled)
    }

    fn check_outcome(&self, outcome: PushOutcome) -> Result<(), Error> {
        match outcome {
            PushOutcome::OtherTimeline(timeline) => Err(Error::OtherTimeline { timeline }),
            PushOutcome::WentBack => Err(self.leave_older_core()),
            PushOutcome::Nothing | PushOutcome::Judged { .. } | PushOutcome::Reapplied { .. } => Ok(()),
        }
    }
}
