//! The replica with its queue, and the loop of its owner.
//!
//! Invariants: work leaves the queue and runs under one lock, and a thread borrows the replica only while the queue is empty. So steps
//! run in the order of their arrival. After an error or a panic, nobody gets the replica again.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use skerry_model::causes::with_causes;
use tokio::sync::{mpsc, watch};

use super::{Finish, Message, Shared, Stopped, Work};
use crate::limits::{GROUP_BYTES_TARGET, GROUP_COMMANDS_MAX, GROUPS_BETWEEN_UPKEEP_MAX};
use crate::replica::{self, Replica};

pub(super) struct OwnerState {
    /// `None` once the edge has stopped.
    open: Mutex<Option<Box<OpenReplica>>>,
    /// Wakes the owner if a borrower has left upkeep to do, or has stopped the edge.
    owner: AtomicWaker,
    shared: Arc<Shared>,
}

struct OpenReplica {
    replica: Replica,
    queue: mpsc::Receiver<Message>,
    needs_upkeep: bool,
    groups_since_upkeep: usize,
}

/// What the owner does after a turn.
enum NextTurn {
    AtOnce,
    /// Upkeep goes on, but requests must get a chance to arrive.
    AfterRequests,
    Close,
}

impl OwnerState {
    pub(super) fn new(mut replica: Replica, queue: mpsc::Receiver<Message>, shared: Arc<Shared>) -> Self {
        replica.allow_stubs();
        let open = OpenReplica { replica, queue, needs_upkeep: true, groups_since_upkeep: 0 };
        Self { open: Mutex::new(Some(Box::new(open))), owner: AtomicWaker::new(), shared }
    }

    /// Runs the owner until the edge stops.
    pub(super) async fn run(self: Arc<Self>) {
        // The guard cancels the token after a panic too.
        let _stopped = self.shared.stopped.clone().drop_guard();
        loop {
            match poll_fn(|context| self.poll_turn(context)).await {
                NextTurn::AtOnce => {}
                NextTurn::AfterRequests => self.shared.executor.admit_requests().await,
                NextTurn::Close => return,
            }
        }
    }

    fn poll_turn(&self, context: &mut Context<'_>) -> Poll<NextTurn> {
        self.owner.register(context.waker());
        let mut slot = self.open.lock();
        let Some(mut open) = slot.take() else { return Poll::Ready(NextTurn::Close) };
        match open.poll_turn(context, &self.shared) {
            Poll::Ready(Ok(NextTurn::Close)) => {
                open.queue.close();
                open.replica.close().unwrap_or_else(|error| self.fail(&error));
            }
            Poll::Ready(Err(error)) => self.fail(&error),
            Poll::Ready(Ok(next)) => {
                *slot = Some(open);
                return Poll::Ready(next);
            }
            Poll::Pending => {
                *slot = Some(open);
                return Poll::Pending;
            }
        }
        Poll::Ready(NextTurn::Close)
    }

    /// Runs and commits `work` on the calling thread. Returns it instead if other work is running or waiting.
    pub(super) fn run_if_idle(&self, work: Work) -> Option<Work> {
        let Some(mut slot) = self.open.try_lock() else { return Some(work) };
        let Some(mut open) = slot.take_if(|open| open.queue.is_empty()) else { return Some(work) };
        match catch_unwind(AssertUnwindSafe(|| open.run_alone(work, &self.shared))) {
            Ok(Ok(())) => *slot = Some(open),
            Ok(Err(error)) => self.fail(&error),
            Err(_) => drop(self.shared.failure.set(Stopped::by_panic())),
        }
        if slot.as_ref().is_none_or(|open| open.needs_upkeep) {
            self.owner.wake();
        }
        None
    }

    fn fail(&self, error: &replica::Error) {
        let reason = with_causes(error);
        tracing::error!(reason, "the edge stops");
        self.shared.failure.get_or_init(|| Stopped { reason });
    }
}

impl OpenReplica {
    fn poll_turn(&mut self, context: &mut Context<'_>, shared: &Shared) -> Poll<Result<NextTurn, replica::Error>> {
        if self.is_upkeep_due() {
            self.do_upkeep(shared)?;
            return Poll::Ready(Ok(if self.needs_upkeep { NextTurn::AfterRequests } else { NextTurn::AtOnce }));
        }
        self.queue.poll_recv(context).map(|message| match message {
            Some(Message::Work(work)) => self.run_group(work, shared),
            Some(Message::Close) | None => Ok(NextTurn::Close),
        })
    }

    /// Runs `first` and the work that is queued behind it, commits, and answers.
    fn run_group(&mut self, first: Work, shared: &Shared) -> Result<NextTurn, replica::Error> {
        let mut finishes = vec![first(&mut self.replica)?];
        let mut next = NextTurn::AtOnce;
        while finishes.len() < GROUP_COMMANDS_MAX && self.replica.staged_bytes() < GROUP_BYTES_TARGET {
            match self.queue.try_recv() {
                Ok(Message::Work(work)) => finishes.push(work(&mut self.replica)?),
                Ok(Message::Close) => {
                    next = NextTurn::Close;
                    break;
                }
                Err(_) => break,
            }
        }
        self.end_group(finishes, shared)?;
        Ok(next)
    }

    /// Also does the step of upkeep that follows each group, so that the owner can usually sleep on.
    fn run_alone(&mut self, work: Work, shared: &Shared) -> Result<(), replica::Error> {
        let finish = work(&mut self.replica)?;
        self.end_group(vec![finish], shared)?;
        if self.is_upkeep_due() {
            self.do_upkeep(shared)?;
        }
        Ok(())
    }

    fn end_group(&mut self, finishes: Vec<Finish>, shared: &Shared) -> Result<(), replica::Error> {
        self.commit(shared)?;
        finishes.into_iter().for_each(|finish| finish());
        self.needs_upkeep = true;
        self.groups_since_upkeep += 1;
        Ok(())
    }

    fn is_upkeep_due(&self) -> bool {
        let is_idle = self.queue.is_empty() && !self.queue.is_closed();
        self.needs_upkeep && (is_idle || self.groups_since_upkeep >= GROUPS_BETWEEN_UPKEEP_MAX)
    }

    fn do_upkeep(&mut self, shared: &Shared) -> Result<(), replica::Error> {
        for at in self.replica.take_outdated_with_plugins() {
            shared.outdated.lock().insert(at);
            shared.has_outdated.notify_one();
        }
        self.needs_upkeep = self.replica.upkeep()?;
        self.groups_since_upkeep = 0;
        self.commit(shared)
    }

    /// Commits, and tells the listeners what has changed.
    fn commit(&mut self, shared: &Shared) -> Result<(), replica::Error> {
        self.replica.commit()?;
        // Sending fails only if nobody listens.
        self.replica.take_changed().into_iter().for_each(|changed| drop(shared.changes.send(changed)));
        publish(&shared.verdicts, self.replica.ended_waits());
        publish(&shared.commits, self.replica.commits());
        publish(&shared.copy_requests, self.replica.copy_requests_made());
        publish(&shared.counts, self.replica.counts());
        Ok(())
    }
}

fn publish<T: Copy + PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|published| std::mem::replace(published, value) != value);
}
