//! Writes the state of all shards from one thread. Installed rows are visible at once in the overlay, and are written
//! to the shard's keyspace later, in large sorted batches. So the overlay is the memtable, and all shards share its size.
//!
//! Invariants:
//! - A keyspace always holds a prefix of its shard's installs, also after a crash. The Raft log replays what is
//!   missing.
//! - No lock on an overlay is held during I/O, and no tokio worker writes to a keyspace.
//! - After the first error, nothing more is written.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit, oneshot};

use self::hot::HotRows;
use self::layers::{Frozen, scan_layers};
use crate::failure::Failure;
use crate::limits::{OVERLAY_BYTES_MAX, WRITE_INTERVAL};
use crate::log_writer::{count, nanos};
use crate::overlay::{Handover, Overlay, Rows};
use crate::readers::{Readers, blocking};
use crate::{Batch, Direction, Error, KeyRange, Keyspace, Limit, Mode, OrderedStore, Row, StateDb};

mod hot;
mod layers;
mod members;
#[cfg(test)]
mod tests;

const NAME: &str = "the state writer";

/// Totals since the start. They are updated one by one, so they may not match each other exactly.
#[derive(Debug, Default)]
pub struct StateWriterCounters {
    /// Batches that all shards installed.
    pub installs: AtomicU64,
    /// Rows that all shards installed.
    pub rows_installed: AtomicU64,
    /// Batches written to keyspaces. Each has everything that one shard had installed.
    pub batches: AtomicU64,
    /// Rows written to keyspaces. Fewer than installed, because a key that is installed several times in a row is
    /// written once.
    pub rows_written: AtomicU64,
    pub write_nanos_sum: AtomicU64,
    pub syncs: AtomicU64,
    pub sync_nanos_sum: AtomicU64,
}

/// Writes the state of all shards of a node.
///
/// When dropped, it writes and syncs all installed rows and joins its thread. This blocks on the disk.
pub struct StateWriter {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    database: Arc<dyn StateDb>,
    mode: Mode,
    shards: Mutex<BTreeMap<String, Arc<Shard>>>,
    overlay_bytes_max: usize,
    write_interval: Duration,
    /// Bytes that can still be installed before something must be written.
    room: Semaphore,
    /// Bytes installed since the last round of writing began.
    dirty: AtomicUsize,
    control: Mutex<Control>,
    /// Wakes the thread when `dirty` or `control` makes a round due earlier than the thread expects.
    wake: Condvar,
    /// Locked during a round, by the thread that writes.
    round: Mutex<Round>,
    failure: Failure,
    counters: StateWriterCounters,
    readers: Readers,
}

/// Requests to the writer's thread.
#[derive(Default)]
struct Control {
    flushes: Vec<oneshot::Sender<Result<(), Error>>>,
    closed: bool,
}

struct Round {
    written: Instant,
}

struct Shard {
    name: String,
    keyspace: Arc<dyn Keyspace>,
    overlay: RwLock<Overlay>,
    hot: Mutex<HotRows>,
    /// If `true`, the shard takes no more installs, and earlier ones are no longer written.
    is_retired: AtomicBool,
}

impl StateWriter {
    /// Without a thread, rows are written only by [`Self::tick`], by a flush, or when the overlay is full.
    ///
    /// # Errors
    /// [`Error::Thread`] if the operating system cannot start a thread.
    pub fn start(database: Arc<dyn StateDb>, mode: Mode) -> Result<Self, Error> {
        Self::start_within(database, mode, OVERLAY_BYTES_MAX)
    }

    /// Like [`Self::start`], with this much memory for the rows of all shards that are not written yet.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_within(database: Arc<dyn StateDb>, mode: Mode, overlay_bytes: usize) -> Result<Self, Error> {
        Self::start_with(database, mode, overlay_bytes, WRITE_INTERVAL)
    }

    fn start_with(
        database: Arc<dyn StateDb>,
        mode: Mode,
        overlay_bytes: usize,
        write_interval: Duration,
    ) -> Result<Self, Error> {
        let overlay_bytes_max = overlay_bytes.clamp(2, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        let shared = Arc::new(Shared {
            database,
            mode,
            shards: Mutex::default(),
            overlay_bytes_max,
            write_interval,
            room: Semaphore::new(overlay_bytes_max),
            dirty: AtomicUsize::new(0),
            control: Mutex::default(),
            wake: Condvar::new(),
            round: Mutex::new(Round { written: Instant::now() }),
            failure: Failure::new(),
            counters: StateWriterCounters::default(),
            readers: Readers::default(),
        });
        let thread = match mode {
            Mode::Inline | Mode::Stepped => None,
            Mode::Thread => {
                let of_thread = shared.clone();
                let thread = std::thread::Builder::new().name("skerry-state".to_owned()).spawn(move || of_thread.run());
                Some(thread.map_err(|source| Error::Thread { writer: NAME, source: Arc::new(source) })?)
            }
        };
        Ok(Self { shared, thread })
    }

    /// The store of the shard that uses this keyspace. Creates the keyspace if it does not exist. The same name always
    /// gives the same store.
    ///
    /// # Errors
    /// As [`StateDb::keyspace`].
    pub fn shard(&self, keyspace: &str) -> Result<ShardStore, Error> {
        let mut shards = self.shared.shards.lock();
        let shard = match shards.get(keyspace) {
            Some(shard) => shard.clone(),
            None => {
                let shard = Arc::new(Shard {
                    name: keyspace.to_owned(),
                    keyspace: self.shared.database.keyspace(keyspace)?,
                    overlay: RwLock::default(),
                    hot: Mutex::default(),
                    is_retired: AtomicBool::new(false),
                });
                shards.insert(keyspace.to_owned(), shard.clone());
                shard
            }
        };
        Ok(ShardStore { shared: self.shared.clone(), shard })
    }

    /// For access to keyspaces that no shard has open.
    #[must_use]
    pub fn database(&self) -> &dyn StateDb {
        &*self.shared.database
    }

    /// Closes a shard before its keyspace is deleted. Nothing more of it is written, and its stores refuse installs,
    /// but can still read what was installed. Blocks during a round of writing, so do not call it on a tokio worker.
    pub fn retire(&self, keyspace: &str) {
        let Some(shard) = self.shared.shards.lock().remove(keyspace) else { return };
        shard.is_retired.store(true, Ordering::Release);
        // Once the present round is over, nobody writes to the keyspace.
        let _no_round = self.shared.round.lock();
        let room = shard.overlay.write().abandon();
        self.shared.room.add_permits(room);
    }

    /// Writes everything that the shards have installed, on the caller's thread and without a sync. The writer's thread
    /// does the same every [`WRITE_INTERVAL`]. A simulation calls this instead.
    ///
    /// # Errors
    /// The writer's first error.
    pub fn tick(&self) -> Result<(), Error> {
        self.shared.write_round(&mut self.shared.round.lock())
    }

    /// Waits until everything that any shard has installed so far is written and synced.
    ///
    /// # Errors
    /// The writer's first error.
    pub async fn flush(&self) -> Result<(), Error> {
        self.shared.flush().await
    }

    #[must_use]
    pub fn counters(&self) -> &StateWriterCounters {
        &self.shared.counters
    }

    /// Bytes that are installed but not yet written.
    #[must_use]
    pub fn overlay_bytes(&self) -> usize {
        self.shared.overlay_bytes_max.saturating_sub(self.shared.room.available_permits())
    }

    /// Waits until there is an error, and returns the first one. The process must then stop.
    pub async fn failed(&self) -> Error {
        self.shared.failure.wait().await
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        self.shared.room.close();
        self.shared.control.lock().closed = true;
        self.shared.wake.notify_one();
        let written = match self.thread.take() {
            Some(thread) => thread.join().is_ok(),
            None => self.shared.finish().is_ok(),
        };
        if !written {
            tracing::error!("{NAME} could not write everything: the next start replays the missing rows from the log");
        }
    }
}

/// The rows of a shard: its keyspace, and above it the overlay with newer rows. Clones share the same rows.
///
/// A read never holds up the other tasks of a tokio worker. Frequent reads are cheaper with [`Self::read`].
#[derive(Clone)]
pub struct ShardStore {
    shared: Arc<Shared>,
    shard: Arc<Shard>,
}

impl ShardStore {
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shard.name
    }

    /// Makes the whole batch visible at once. It is written later. A caller must wait for one install before it begins
    /// the next, so that newer rows replace older ones.
    ///
    /// Waits while the overlay is full. Waiting callers are served in order, and a batch that is larger than the
    /// overlay waits until everything is written.
    ///
    /// After a crash the shard holds a prefix of the installs, with everything before the last flush.
    ///
    /// # Errors
    /// The writer's first error. [`Error::Closed`] if the writer was dropped or the shard retired. In both cases the
    /// batch is not visible.
    pub async fn install(&self, batch: Batch) -> Result<(), Error> {
        let bytes = batch.memory_bytes().min(self.shared.overlay_bytes_max);
        let room = u32::try_from(bytes).expect("the size of the overlay fits");
        if self.shared.mode != Mode::Thread && self.shared.room.available_permits() < bytes {
            self.shared.write_round(&mut self.shared.round.lock())?;
        }
        let refusal = |_closed| self.shared.failure.get().unwrap_or_else(|| closed(NAME));
        tokio::task::consume_budget().await;
        self.shared.take_room(room).await.map_err(refusal)?;
        count(&self.shared.counters.installs, 1);
        count(&self.shared.counters.rows_installed, batch.len());
        {
            let mut overlay = self.shard.overlay.write();
            if self.shard.is_retired.load(Ordering::Acquire) {
                self.shared.room.add_permits(bytes);
                return Err(closed(&self.shard.name));
            }
            self.shard.hot.lock().invalidate(&batch);
            overlay.install(batch, bytes);
            overlay.members.limit_to(self.member_bytes_max());
        }
        self.shared.note_dirty(bytes);
        Ok(())
    }

    /// Runs `read` on a reader thread, or at once if the writer has no thread. It must not call a plugin.
    pub async fn read<T: Send + 'static>(&self, read: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        if self.shared.mode != Mode::Thread {
            return read(self);
        }
        let rows = self.clone();
        match self.shared.readers.read(move || read(&rows)).await {
            Ok(result) => result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            // The runtime is about to drop this task too.
            Err(_stopping) => std::future::pending().await,
        }
    }

    /// The value of `key`, with all installs so far. May read from the disk.
    ///
    /// # Errors
    /// [`Error::Read`] if the keyspace cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if let Some(value) = self.shard.overlay.read().get(key) {
            return Ok(value.clone());
        }
        // A row leaves the overlay only after the keyspace has it, so a key that is in neither does not exist.
        blocking(|| self.shard.keyspace.get(key))
    }

    /// The values of several keys, all from one moment between two installs. May read from the disk.
    ///
    /// # Errors
    /// [`Error::Read`] if the keyspace cannot be read.
    pub fn get_all<const N: usize>(&self, keys: [&[u8]; N]) -> Result<[Option<Bytes>; N], Error> {
        let (found, stored) = {
            let overlay = self.shard.overlay.read();
            (keys.map(|key| overlay.get(key).cloned()), self.shard.keyspace.snapshot())
        };
        let mut values = [const { None }; N];
        for ((value, key), found) in values.iter_mut().zip(keys).zip(found) {
            *value = match found {
                Some(found) => found,
                None => blocking(|| stored.get(key))?,
            };
        }
        Ok(values)
    }

    /// The rows of `range` in order of `direction`. The row that reaches `limit` is the last one. Each run of
    /// [`SCAN_STEP_ROWS`](crate::limits::SCAN_STEP_ROWS) rows is from one moment between two installs, and later runs may be from later moments. May
    /// read from the disk.
    ///
    /// # Errors
    /// [`Error::Read`] if the keyspace cannot be read.
    pub fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        scan_layers(range, limit, direction, |range, count| {
            // The snapshot takes no I/O. While the lock is held, no row moves from the overlay to the keyspace.
            let overlay = self.shard.overlay.read();
            (overlay.capture(range, count, direction), self.shard.keyspace.snapshot())
        })
    }

    /// The row with the highest key in `range`, with all installs so far. May read from the disk.
    ///
    /// # Errors
    /// [`Error::Read`] if the keyspace cannot be read.
    pub fn last(&self, range: &KeyRange) -> Result<Option<Row>, Error> {
        Ok(self.scan(range, Limit::rows(1), Direction::Backward)?.pop())
    }

    /// How much disk space the rows take, in bytes. Rows that were installed last may be missing.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.shard.keyspace.disk_bytes()
    }

    /// See [`Keyspace::scrub`]. It covers only the writes that are flushed.
    #[doc(hidden)]
    pub fn scrub(&self) -> Result<bool, Error> {
        self.shard.keyspace.scrub()
    }

    /// The keyspace as it is now, without the overlay: a prefix of the installs, with everything before the last flush.
    /// The store keeps all old rows that the snapshot can see until it is dropped.
    #[must_use]
    pub fn snapshot(&self) -> Box<dyn OrderedStore> {
        self.shard.keyspace.snapshot()
    }

    /// Waits until everything installed so far is written and synced.
    ///
    /// # Errors
    /// The writer's first error.
    pub async fn flush(&self) -> Result<(), Error> {
        self.shared.flush().await
    }
}

impl OrderedStore for ShardStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Self::get(self, key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        Self::scan(self, range, limit, direction)
    }

    fn get_hot(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.cached_row(key)
    }

    fn freeze(&self, ranges: &[KeyRange]) -> Option<Box<dyn OrderedStore>> {
        let overlay = self.shard.overlay.read();
        Some(Box::new(Frozen { overlay: overlay.copy(ranges), stored: self.shard.keyspace.snapshot() }))
    }

    fn scan_members(&self, range: Range<Bytes>, limit: usize, direction: Direction) -> Result<Vec<Bytes>, Error> {
        self.cached_members(range, limit, direction)
    }
}

impl Shared {
    /// One half of the overlay takes installs while the other is written. An install that waits for room has taken all
    /// free room.
    fn is_urgent(&self, dirty: usize) -> bool {
        dirty >= self.overlay_bytes_max / 2 || (dirty > 0 && self.room.available_permits() == 0)
    }

    async fn take_room(&self, bytes: u32) -> Result<(), AcquireError> {
        // Unconstrained, so that it is pending only while it waits in the semaphore's queue.
        let mut room = pin!(tokio::task::unconstrained(self.room.acquire_many(bytes)));
        let room = poll_fn(|context| {
            let polled = room.as_mut().poll(context);
            if polled.is_pending() {
                self.wake_thread();
            }
            polled
        });
        room.await.map(SemaphorePermit::forget)
    }

    fn wake_thread(&self) {
        // The thread checks for work and begins to wait under this lock, so it cannot miss the notification.
        drop(self.control.lock());
        self.wake.notify_one();
    }

    /// Wakes the thread only if it waits without a deadline, or if a round is due now. At other times the thread wakes
    /// by itself, so most installs need no system call.
    fn note_dirty(&self, bytes: usize) {
        let before = self.dirty.fetch_add(bytes, Ordering::AcqRel);
        if before == 0 || self.is_urgent(before + bytes) {
            self.wake_thread();
        }
    }

    async fn flush(&self) -> Result<(), Error> {
        if self.mode != Mode::Thread {
            return self.finish();
        }
        let (answer, answered) = oneshot::channel();
        {
            let mut control = self.control.lock();
            if let Some(error) = self.failure.get() {
                return Err(error);
            }
            if control.closed {
                return Err(closed(NAME));
            }
            control.flushes.push(answer);
        }
        self.wake.notify_one();
        match answered.await {
            Ok(result) => result,
            // Only a panic drops the answer. The panic is recorded right after that.
            Err(_dropped) => Err(self.failure.wait().await),
        }
    }

    fn finish(&self) -> Result<(), Error> {
        let mut round = self.round.lock();
        self.write_round(&mut round)?;
        self.sync()
    }

    fn run(&self) {
        let _guard = PanicGuard(self);
        loop {
            let control = self.await_work();
            let result = self.finish();
            for flush in control.flushes {
                // The caller may have stopped waiting.
                drop(flush.send(result.clone()));
            }
            if control.closed || result.is_err() {
                return self.refuse_flushes();
            }
        }
    }

    /// Waits until a round is due, and takes the requests for it.
    fn await_work(&self) -> Control {
        let write_at = self.round.lock().written + self.write_interval;
        let mut control = self.control.lock();
        loop {
            let dirty = self.dirty.load(Ordering::Acquire);
            let asked = control.closed || !control.flushes.is_empty() || self.is_urgent(dirty);
            let deadline = (dirty > 0).then_some(write_at);
            if asked || deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                let flushes = std::mem::take(&mut control.flushes);
                return Control { flushes, closed: control.closed };
            }
            match deadline {
                Some(deadline) => drop(self.wake.wait_until(&mut control, deadline)),
                None => self.wake.wait(&mut control),
            }
        }
    }

    /// Answers the requests that arrived after the thread's last round.
    fn refuse_flushes(&self) {
        let mut control = self.control.lock();
        control.closed = true;
        for flush in control.flushes.drain(..) {
            drop(flush.send(Err(self.failure.get().unwrap_or_else(|| closed(NAME)))));
        }
    }

    /// Writes everything that the shards have installed, in one batch for each shard.
    fn write_round(&self, round: &mut Round) -> Result<(), Error> {
        if let Some(error) = self.failure.get() {
            return Err(error);
        }
        round.written = Instant::now();
        // Later installs count for the next round, even if this round still writes them.
        self.dirty.store(0, Ordering::Release);
        let shards: Vec<_> = self.shards.lock().values().cloned().collect();
        for shard in shards {
            let Some(Handover { rows, room }) = shard.overlay.write().hand_over() else { continue };
            if let Err(error) = shard.keyspace.commit(to_batch(&rows)) {
                self.fail(&error);
                return Err(error);
            }
            count(&self.counters.batches, 1);
            count(&self.counters.rows_written, rows.len());
            let written = shard.overlay.write().written();
            // Dropping thousands of rows takes long, so it happens without the lock.
            drop((rows, written));
            self.room.add_permits(room);
        }
        self.counters.write_nanos_sum.fetch_add(nanos(round.written.elapsed()), Ordering::Relaxed);
        Ok(())
    }

    fn sync(&self) -> Result<(), Error> {
        let started = Instant::now();
        if let Err(error) = self.database.sync() {
            self.fail(&error);
            return Err(error);
        }
        count(&self.counters.syncs, 1);
        self.counters.sync_nanos_sum.fetch_add(nanos(started.elapsed()), Ordering::Relaxed);
        Ok(())
    }

    /// After this, nothing more is written.
    fn fail(&self, error: &Error) {
        self.failure.record(error, &self.room);
    }
}

/// If the thread panics, all waiting callers get an error. Otherwise they would wait for ever.
struct PanicGuard<'a>(&'a Shared);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail(&Error::Panicked { writer: NAME });
            self.0.refuse_flushes();
        }
    }
}

fn to_batch(rows: &Rows) -> Batch {
    let mut batch = Batch::with_capacity(rows.len());
    rows.iter().for_each(|(key, value)| batch.push(key.clone(), value.clone()));
    batch
}

fn closed(writer: &str) -> Error {
    Error::Closed { writer: writer.to_owned() }
}
