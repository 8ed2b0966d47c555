//! The owner of the replica: a thread, or a task in simulations and in JavaScript. It runs the queued work in groups, commits each group
//! with one fsync, and only then answers. If the database fails, nobody knows what was stored. Then the owner answers
//! nobody and stops the edge.
//!
//! A step that calls a plugin runs on a thread of the scheduler. It needs the replica to prepare its dry run, and again for its real
//! run. If the owner is idle, that thread borrows the replica, because two thread switches would take longer than most steps.
//! A caller that blocks borrows the replica for the same reason.

#[cfg(not(target_family = "wasm"))]
pub(crate) mod caller;
#[cfg_attr(target_family = "wasm", path = "owner/event_loop.rs")]
mod executor;
mod state;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Address;
use tokio::sync::{Notify, broadcast, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use self::executor::Executor;
pub(crate) use self::executor::HAS_THREADS;
use self::state::OwnerState;
use crate::limits;
use crate::replica::{self, Answer, Counts, Replica, RequestError};

/// The edge has stopped: it was closed, or its database failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the edge has stopped: {reason}")]
pub struct Stopped {
    reason: String,
}

impl Stopped {
    fn by_panic() -> Self {
        Self { reason: "its owner panicked".to_owned() }
    }
}

impl From<Stopped> for Problem {
    fn from(stopped: Stopped) -> Self {
        Self::unavailable(Outcome::Unknown, stopped.to_string())
    }
}

/// Where the owner of a replica runs. It blocks while it uses the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunsOn {
    /// On its own thread.
    InThread,
    /// In a task: for simulations, whose databases do not block, and for WebAssembly, which has no threads.
    InTask,
}

/// Answers the caller after the group has been committed. Dropped if the commit fails.
pub(crate) type Finish = Box<dyn FnOnce() + Send>;
pub(crate) type Work = Box<dyn FnOnce(&mut Replica) -> Result<Finish, replica::Error> + Send>;

enum Message {
    Work(Work),
    Close,
}

/// A handle to the owner. Clones belong to the same owner.
#[derive(Clone)]
pub(crate) struct Owner {
    queue: mpsc::Sender<Message>,
    state: Weak<OwnerState>,
    shared: Arc<Shared>,
}

struct Shared {
    executor: Executor,
    counts: watch::Sender<Counts>,
    copy_requests: watch::Sender<u64>,
    verdicts: watch::Sender<u64>,
    changes: broadcast::Sender<Address>,
    commits: watch::Sender<u64>,
    outdated: Mutex<BTreeSet<Address>>,
    has_outdated: Notify,
    stopped: CancellationToken,
    /// Why the edge stopped; not set if it was closed.
    failure: OnceLock<Stopped>,
}

impl Owner {
    /// Starts the owner of a replica. Call this within a tokio runtime.
    ///
    /// # Errors
    /// The operating system cannot start a thread.
    pub(crate) fn start(replica: Replica, runs: RunsOn) -> std::io::Result<Self> {
        let (queue, queued) = mpsc::channel(limits::QUEUE_COMMANDS_MAX);
        let shared = Arc::new(Shared {
            executor: Executor::new(runs),
            counts: watch::Sender::new(replica.counts()),
            copy_requests: watch::Sender::default(),
            changes: broadcast::Sender::new(limits::CHANGES_MAX),
            verdicts: watch::Sender::default(),
            commits: watch::Sender::new(replica.commits()),
            outdated: Mutex::default(),
            has_outdated: Notify::new(),
            stopped: CancellationToken::new(),
            failure: OnceLock::new(),
        });
        let owned = Arc::new(OwnerState::new(replica, queued, Arc::clone(&shared)));
        let state = Arc::downgrade(&owned);
        shared.executor.start_owner(owned.run())?;
        Ok(Self { queue, state, shared })
    }

    /// Starts a task of the edge, also for a caller on another runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.executor.spawn(task);
    }

    /// Starts a task on a thread of its own. There, [`Owner::blocking`] runs at once, and [`Owner::stage`] borrows an idle replica.
    pub(crate) fn spawn_on_thread(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.executor.spawn_on_thread(task);
    }

    /// Runs work that blocks and needs no replica. `None` after a panic, or if the runtime is stopping.
    pub(crate) async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        self.shared.executor.blocking(work).await
    }

    /// Like [`Owner::blocking`], for short reads of the database.
    pub(crate) async fn read<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        self.shared.executor.read(read).await
    }

    /// Runs `work`, and returns when the rows that it staged are on the disk. Waits while the queue is full.
    ///
    /// # Errors
    /// [`Stopped`]. The rows may be on the disk or not.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Replica) -> Result<T, replica::Error> + Send + 'static,
    ) -> Result<T, Stopped> {
        let (work, answered) = work_for(work);
        self.queue.send(Message::Work(work)).await.map_err(|_| self.stopped_error())?;
        answered.await.map_err(|_| self.stopped_error())
    }

    /// Like [`Owner::run`], for client requests: if the queue is full, the request is rejected instead of waiting.
    pub(crate) async fn answer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Replica) -> Result<T, RequestError> + Send + 'static,
    ) -> Answer<T> {
        let (work, answered) = work_for(|replica| answer_of(work(replica)));
        if let Some(work) = self.run_here_if_idle(work) {
            self.queue.try_send(Message::Work(work)).map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => queue_full(),
                mpsc::error::TrySendError::Closed(_) => self.not_queued(),
            })?;
        }
        answered.await.map_err(|_| self.stopped_error())?
    }

    /// Like [`Owner::run`], but returns before the commit. `work` adds the answers that must wait for it to the list.
    pub(crate) async fn stage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Replica, &mut Vec<Finish>) -> Result<T, replica::Error> + Send + 'static,
    ) -> Result<T, Stopped> {
        let (answer, answered) = oneshot::channel();
        let work: Work = Box::new(move |replica| {
            let mut finishes = Vec::new();
            drop(answer.send(work(replica, &mut finishes)?));
            Ok(Box::new(|| finishes.into_iter().for_each(|finish| finish())))
        });
        if let Some(work) = self.run_here_if_idle(work) {
            self.queue.send(Message::Work(work)).await.map_err(|_| self.stopped_error())?;
        }
        answered.await.map_err(|_| self.stopped_error())
    }

    /// Returns `work` if the owner must run it.
    fn run_here_if_idle(&self, work: Work) -> Option<Work> {
        match self.state.upgrade().filter(|_| executor::may_borrow_replica()) {
            Some(state) => state.run_if_idle(work),
            None => Some(work),
        }
    }

    /// Waits for documents whose view a plugin must compute again, and takes some. `None` when the edge has stopped.
    pub(crate) async fn outdated_views(&self) -> Option<Vec<Address>> {
        while self.shared.outdated.lock().is_empty() {
            self.shared.stopped.run_until_cancelled(self.shared.has_outdated.notified()).await?;
        }
        let mut outdated = self.shared.outdated.lock();
        Some(std::iter::from_fn(|| outdated.pop_first()).take(limits::UPKEEP_STEPS_MAX).collect())
    }

    /// The answer to a request that arrives after the edge has begun to stop.
    pub(crate) fn not_queued(&self) -> Problem {
        Problem::unavailable(Outcome::NotProposed, self.stopped_error().to_string())
    }

    /// The state of the edge in numbers, as of the last commit. The receiver is notified when they change.
    pub(crate) fn counts(&self) -> watch::Receiver<Counts> {
        self.shared.counts.subscribe()
    }

    /// Notified after each commit that may have brought a verdict.
    pub(crate) fn verdicts(&self) -> watch::Receiver<u64> {
        self.shared.verdicts.subscribe()
    }

    /// Notified after each commit that has a new request for a copy of a file.
    pub(crate) fn copy_requests(&self) -> watch::Receiver<u64> {
        self.shared.copy_requests.subscribe()
    }

    /// The documents that change from now on.
    pub(crate) fn changes(&self) -> broadcast::Receiver<Address> {
        self.shared.changes.subscribe()
    }

    /// Counts the commits that write rows. It rises after [`Owner::changes`] has got their documents.
    pub(crate) fn commits(&self) -> watch::Receiver<u64> {
        self.shared.commits.subscribe()
    }

    /// Cancelled when the edge has stopped.
    pub(crate) fn stopped(&self) -> &CancellationToken {
        &self.shared.stopped
    }

    pub(crate) fn stopped_error(&self) -> Stopped {
        let closed = || Stopped { reason: "it was closed".to_owned() };
        self.shared.failure.get().cloned().unwrap_or_else(closed)
    }

    /// Commits the queued work, and waits until the owner has stopped.
    ///
    /// # Errors
    /// [`Stopped`] when the database had failed or the owner panicked.
    pub(crate) async fn close(&self) -> Result<(), Stopped> {
        // If the queue is closed, the owner has stopped or is about to.
        drop(self.queue.send(Message::Close).await);
        self.shared.stopped.cancelled().await;
        if !self.shared.executor.join_owner().await {
            return Err(Stopped::by_panic());
        }
        self.shared.failure.get().cloned().map_or(Ok(()), Err)
    }
}

pub(crate) fn queue_full() -> Problem {
    let max = limits::QUEUE_COMMANDS_MAX;
    Problem::new(ProblemKind::Overloaded, format!("{max} requests are waiting, the limit: try again later"))
}

/// Separates the answer for a client from an error that stops the edge.
pub(crate) fn answer_of<T>(outcome: Result<T, RequestError>) -> Result<Answer<T>, replica::Error> {
    outcome.map(Ok).or_else(|error| error.refusal().map(Err))
}

/// The receiver gets the outcome after the commit.
pub(crate) fn work_for<T: Send + 'static>(
    work: impl FnOnce(&mut Replica) -> Result<T, replica::Error> + Send + 'static,
) -> (Work, oneshot::Receiver<T>) {
    let (answer, answered) = oneshot::channel();
    let work = move |replica: &mut Replica| {
        let outcome = work(replica)?;
        // Sending fails if the caller no longer waits, and that is fine.
        let finish: Finish = Box::new(move || drop(answer.send(outcome)));
        Ok(finish)
    };
    (Box::new(work), answered)
}
