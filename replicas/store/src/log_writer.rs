//! Writes the logs of all shards from one thread. Batches that arrive during a sync are written together, with one sync
//! for all of them (group commit).
//!
//! Invariants:
//! - Batches are written in the order in which they were submitted.
//! - Each callback is called exactly once, in the same order: when its batch is as durable as requested, or has failed.
//! - After the first error, nothing more is written.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{AcquireError, Semaphore, oneshot};

use crate::failure::Failure;
use crate::limits::{LOG_BUFFERED_INTERVAL, LOG_QUEUE_BYTES_MAX};
use crate::{Batch, Durability, Error, LogDb, Mode};

#[cfg(test)]
mod tests;

const NAME: &str = "the log writer";

/// Receives the result of one submission. Runs on the writer's thread, so it must be short.
type Callback = Box<dyn FnOnce(Result<(), Error>) + Send>;

/// Upper bounds of histogram buckets, in seconds: from a fast disk to a stalled one.
pub const LATENCY_BUCKETS: [f64; 12] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

/// Totals since the start. They are updated one by one, so they may not match each other exactly.
#[derive(Debug)]
pub struct LogWriterCounters {
    /// Commits that were synced.
    pub syncs: AtomicU64,
    pub batches: AtomicU64,
    /// Divided by `batches`, this is how many submissions shared one commit.
    pub submissions: AtomicU64,
    pub entries: AtomicU64,
    /// The size of all keys and values.
    pub bytes: AtomicU64,
    /// The duration of the last synced commit.
    pub sync_nanos_last: AtomicU64,
    /// The duration of all synced commits.
    pub sync_nanos_sum: AtomicU64,
    /// The durations of synced commits.
    pub sync_seconds: Histogram,
}

impl Default for LogWriterCounters {
    fn default() -> Self {
        Self {
            syncs: AtomicU64::default(),
            batches: AtomicU64::default(),
            submissions: AtomicU64::default(),
            entries: AtomicU64::default(),
            bytes: AtomicU64::default(),
            sync_nanos_last: AtomicU64::default(),
            sync_nanos_sum: AtomicU64::default(),
            sync_seconds: Histogram::new(LATENCY_BUCKETS),
        }
    }
}

/// Writes batches to a [`LogDb`] for all shards of a node. Share it in an [`Arc`].
///
/// When dropped, it writes all submitted batches, calls all callbacks and joins its thread. This may block for a sync.
pub struct LogWriter {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    database: Arc<dyn LogDb>,
    mode: Mode,
    queue: Mutex<Queue>,
    /// Wakes the thread when the queue has something to sync, or is closed.
    wake: Condvar,
    queue_bytes: usize,
    /// Bytes that still fit into the queue.
    room: Semaphore,
    failure: Failure,
    counters: LogWriterCounters,
    /// When the commit in progress began.
    committing_since: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Queue {
    submissions: Vec<Submission>,
    /// Whether the queue must be written now: a batch must be synced, or a caller waits until the queue has space.
    is_due: bool,
    closed: bool,
}

struct Submission {
    batch: Batch,
    durability: Durability,
    /// How many bytes of the queue's limit the submission uses.
    room: u32,
    callback: Callback,
}

impl LogWriter {
    /// # Errors
    /// [`Error::Thread`] if the operating system cannot start a thread.
    pub fn start(database: Arc<dyn LogDb>, mode: Mode) -> Result<Self, Error> {
        Self::start_within(database, mode, LOG_QUEUE_BYTES_MAX)
    }

    /// Like [`Self::start`], with a queue of `queue_bytes`, but at most [`LOG_QUEUE_BYTES_MAX`].
    ///
    /// # Errors
    /// The same as [`Self::start`].
    pub fn start_within(database: Arc<dyn LogDb>, mode: Mode, queue_bytes: usize) -> Result<Self, Error> {
        let queue_bytes = queue_bytes.clamp(1, LOG_QUEUE_BYTES_MAX);
        let shared = Arc::new(Shared {
            database,
            mode,
            queue: Mutex::default(),
            wake: Condvar::new(),
            queue_bytes,
            room: Semaphore::new(queue_bytes),
            failure: Failure::new(),
            counters: LogWriterCounters::default(),
            committing_since: Mutex::new(None),
        });
        let thread = match mode {
            Mode::Inline | Mode::Stepped => None,
            Mode::Thread => {
                let of_thread = shared.clone();
                let thread = std::thread::Builder::new().name("skerry-log".to_owned()).spawn(move || of_thread.run());
                Some(thread.map_err(|source| Error::Thread { writer: NAME, source: Arc::new(source) })?)
            }
        };
        Ok(Self { shared, thread })
    }

    /// Queues a batch and returns before it is written. `callback` receives the result when the batch is as durable as
    /// requested. If a call returns before the next one begins, their batches are written in this order.
    ///
    /// Waits while the queue is full. Waiting callers are served in order, and a larger
    /// batch waits until the queue is empty.
    ///
    /// A `Buffered` batch is written with the next `Synced` one, or alone after [`LOG_BUFFERED_INTERVAL`]. After the
    /// first error, every callback receives that error.
    pub async fn submit(
        &self,
        batch: Batch,
        durability: Durability,
        callback: impl FnOnce(Result<(), Error>) + Send + 'static,
    ) {
        let room =
            u32::try_from(batch.memory_bytes().min(self.shared.queue_bytes)).expect("limits.rs checks that it fits");
        if self.shared.take_room(room).await.is_err() {
            return callback(Err(self.shared.refusal()));
        }
        self.shared.push(Submission { batch, durability, room, callback: Box::new(callback) });
    }

    /// Writes a batch. Returns when this batch and everything submitted before it is on the disk.
    ///
    /// # Errors
    /// The writer's first error. The batch may be on the disk or not.
    pub async fn write(&self, batch: Batch) -> Result<(), Error> {
        let (answer, answered) = oneshot::channel();
        // The caller may have stopped waiting.
        self.submit(batch, Durability::Synced, move |result| drop(answer.send(result))).await;
        match answered.await {
            Ok(result) => result,
            // Only a panic drops a callback. The panic is recorded right after that.
            Err(_dropped) => Err(self.failed().await),
        }
    }

    /// In [`Mode::Stepped`], writes everything submitted since the last call, on the caller's thread.
    pub fn step(&self) {
        let submissions = std::mem::take(&mut self.shared.queue.lock().submissions);
        if !submissions.is_empty() {
            self.shared.write(submissions);
        }
    }

    #[must_use]
    pub fn counters(&self) -> &LogWriterCounters {
        &self.shared.counters
    }

    /// How long the commit in progress has taken so far. Zero if there is none.
    #[must_use]
    pub fn commits_for(&self) -> Duration {
        self.shared.committing_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits until there is an error, and returns the first one. The process must then stop.
    pub async fn failed(&self) -> Error {
        self.shared.failure.wait().await
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.shared.room.close();
        self.shared.queue.lock().closed = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("{NAME} panicked");
        }
    }
}

impl Shared {
    async fn take_room(&self, room: u32) -> Result<(), AcquireError> {
        let permit = match self.room.try_acquire_many(room) {
            Ok(permit) => permit,
            // The queue may be full of buffered batches, which wait for a sync that nobody else will ask for.
            Err(_none_left) => {
                self.queue.lock().is_due = true;
                self.wake.notify_one();
                self.room.acquire_many(room).await?
            }
        };
        permit.forget();
        Ok(())
    }

    fn push(&self, submission: Submission) {
        if self.mode == Mode::Inline {
            return self.write(vec![submission]);
        }
        let mut queue = self.queue.lock();
        let refused = queue.closed || self.room.is_closed();
        if refused {
            drop(queue);
            return (submission.callback)(Err(self.refusal()));
        }
        let wakes = submission.durability == Durability::Synced && !queue.is_due;
        queue.is_due |= wakes;
        queue.submissions.push(submission);
        drop(queue);
        if wakes {
            self.wake.notify_one();
        }
    }

    /// The reason why the writer takes no more batches.
    fn refusal(&self) -> Error {
        self.failure.get().unwrap_or_else(|| Error::Closed { writer: NAME.to_owned() })
    }

    fn run(&self) {
        let _guard = PanicGuard(self);
        loop {
            let mut queue = self.queue.lock();
            while !queue.is_due && !queue.closed {
                let timed_out = self.wake.wait_for(&mut queue, LOG_BUFFERED_INTERVAL).timed_out();
                queue.is_due |= timed_out && !queue.submissions.is_empty();
            }
            let submissions = std::mem::take(&mut queue.submissions);
            queue.is_due = false;
            let closed = queue.closed;
            drop(queue);
            if !submissions.is_empty() {
                self.write(submissions);
            } else if closed {
                return;
            }
        }
    }

    /// Commits all submissions as one batch, then calls their callbacks in order.
    fn write(&self, submissions: Vec<Submission>) {
        let mut batch = Batch::with_capacity(submissions.iter().map(|submission| submission.batch.len()).sum());
        let mut durability = Durability::Buffered;
        let mut room = 0;
        let mut callbacks = Vec::with_capacity(submissions.len());
        for submission in submissions {
            batch.append(submission.batch);
            durability = durability.max(submission.durability);
            room += submission.room as usize;
            callbacks.push(submission.callback);
        }
        let result = match self.failure.get() {
            Some(error) => Err(error),
            None => self.commit(batch, durability, callbacks.len()),
        };
        if let Err(error) = &result {
            self.failure.record(error, &self.room);
        }
        self.room.add_permits(room);
        for callback in callbacks {
            callback(result.clone());
        }
    }

    fn commit(&self, batch: Batch, durability: Durability, submissions: usize) -> Result<(), Error> {
        let (entries, bytes) = (batch.len(), batch.bytes());
        let started = Instant::now();
        *self.committing_since.lock() = Some(started);
        let committed = self.database.commit(batch, durability);
        *self.committing_since.lock() = None;
        committed?;
        let counters = &self.counters;
        count(&counters.batches, 1);
        count(&counters.submissions, submissions);
        count(&counters.entries, entries);
        count(&counters.bytes, bytes);
        if durability == Durability::Synced {
            let took = started.elapsed();
            counters.sync_seconds.observe(took.as_secs_f64());
            let nanos = nanos(took);
            count(&counters.syncs, 1);
            counters.sync_nanos_last.store(nanos, Ordering::Relaxed);
            counters.sync_nanos_sum.fetch_add(nanos, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// If the thread panics, all waiting callers get an error. Otherwise they would wait for ever.
struct PanicGuard<'a>(&'a Shared);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.failure.record(&Error::Panicked { writer: NAME }, &self.0.room);
            let queued = std::mem::take(&mut self.0.queue.lock().submissions);
            queued.into_iter().for_each(|submission| (submission.callback)(Err(self.0.refusal())));
        }
    }
}

/// The counter orders no other memory access, so it is relaxed.
pub(crate) fn count(counter: &AtomicU64, more: usize) {
    counter.fetch_add(more as u64, Ordering::Relaxed);
}

/// Durations over 584 years do not fit and become the maximum.
pub(crate) fn nanos(elapsed: Duration) -> u64 {
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}
