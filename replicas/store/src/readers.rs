//! Keeps reads of the disk away from the tokio workers, which serve requests and heartbeats.
//!
//! Waking a thread costs more than a read from the operating system's cache. So [`Readers`] collects the reads that
//! arrive in one turn of the scheduler, and one thread runs them as a batch. A batch that takes long gets more threads.
//! Rare reads need no batch, and use [`blocking`].

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::{JoinSet, block_in_place, yield_now};
use tokio::time::timeout;

use crate::limits::{READ_BATCH_SLOW, READER_THREADS_MAX};

/// Runs work that may block. A tokio worker first hands its other tasks to another thread, which takes some
/// microseconds. A runtime with a single thread, as in a simulation, cannot do that.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { block_in_place(work) } else { work() }
}

type Read = Box<dyn FnOnce() -> Respond + Send>;
/// Called on a tokio worker, where waking the caller needs no system call.
type Respond = Box<dyn FnOnce() + Send>;

/// Runs reads on at most [`READER_THREADS_MAX`] threads. Clones share them.
#[derive(Clone)]
pub struct Readers {
    /// The reads of the next batch. The first one has started the batch's task.
    waiting: Arc<Mutex<VecDeque<Read>>>,
    threads: Arc<Semaphore>,
}

impl Default for Readers {
    fn default() -> Self {
        Self { waiting: Arc::default(), threads: Arc::new(Semaphore::new(READER_THREADS_MAX)) }
    }
}

impl Readers {
    /// Queues a read. Call this within a tokio runtime. The result is an error if `read` has panicked, and the receiver
    /// fails if the runtime is stopping.
    pub fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<std::thread::Result<T>> {
        let (respond, response) = oneshot::channel();
        let read: Read = Box::new(move || {
            let result = catch_unwind(AssertUnwindSafe(read));
            // The caller may have stopped waiting.
            Box::new(move || drop(respond.send(result)))
        });
        let mut waiting = self.waiting.lock();
        waiting.push_back(read);
        if waiting.len() == 1 {
            drop(waiting);
            tokio::spawn(NextBatch { readers: self.clone(), has_begun: false }.run());
        }
        response
    }
}

struct NextBatch {
    readers: Readers,
    has_begun: bool,
}

impl NextBatch {
    async fn run(mut self) {
        // All tasks that are ready add their reads first.
        yield_now().await;
        let permit = Arc::clone(&self.readers.threads).acquire_owned().await.expect("the semaphore is never closed");
        let batch = Arc::new(ReadBatch { reads: Mutex::new(self.begin()), responses: Mutex::default() });
        let mut threads = JoinSet::new();
        batch.add_thread(&mut threads, permit);
        while !threads.is_empty() {
            if timeout(READ_BATCH_SLOW, threads.join_next()).await.is_err() {
                let wanted = batch.reads.lock().len().min(threads.len());
                let permits = (0..wanted).map_while(|_| Arc::clone(&self.readers.threads).try_acquire_owned().ok());
                permits.for_each(|permit| batch.add_thread(&mut threads, permit));
            }
            let responses = std::mem::take(&mut *batch.responses.lock());
            responses.into_iter().for_each(|respond| respond());
        }
    }

    fn begin(&mut self) -> VecDeque<Read> {
        self.has_begun = true;
        std::mem::take(&mut *self.readers.waiting.lock())
    }
}

impl Drop for NextBatch {
    /// When the runtime stops, the waiting reads must not keep their database open.
    fn drop(&mut self) {
        if !self.has_begun {
            drop(self.begin());
        }
    }
}

struct ReadBatch {
    reads: Mutex<VecDeque<Read>>,
    responses: Mutex<Vec<Respond>>,
}

impl ReadBatch {
    fn add_thread(self: &Arc<Self>, threads: &mut JoinSet<()>, permit: OwnedSemaphorePermit) {
        let batch = Arc::clone(self);
        threads.spawn_blocking(move || {
            for read in std::iter::from_fn(|| batch.reads.lock().pop_front()) {
                let respond = read();
                batch.responses.lock().push(respond);
            }
            drop(permit);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};
    use std::time::Duration;

    use super::*;

    const LONG: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_blocked_read_holds_up_no_other_read_of_its_batch() {
        let (readers, (release, released)) = (Readers::default(), mpsc::channel());
        let before = readers.read(|| 1);
        let blocked = readers.read(move || released.recv_timeout(LONG));
        let after = readers.read(|| 2);
        assert_eq!((before.await.unwrap().unwrap(), after.await.unwrap().unwrap()), (1, 2));
        release.send(3).unwrap();
        assert_eq!(blocked.await.unwrap().unwrap(), Ok(3));
    }

    /// A read ends only when all threads are in one.
    #[tokio::test]
    async fn slow_reads_run_on_all_threads_and_on_no_more() {
        let (readers, all) = (Readers::default(), Arc::new(Barrier::new(READER_THREADS_MAX)));
        let read = |all: Arc<Barrier>| readers.read(move || (all.wait(), std::thread::current().id()).1);
        let mut threads = Vec::new();
        for read in std::iter::repeat_n(all, 3 * READER_THREADS_MAX).map(read).collect::<Vec<_>>() {
            let thread = read.await.unwrap().unwrap();
            if !threads.contains(&thread) {
                threads.push(thread);
            }
        }
        assert_eq!(threads.len(), READER_THREADS_MAX);
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_read() {
        let readers = Readers::default();
        let (failed, next) = (readers.read::<()>(|| panic!("a bug")), readers.read(|| 1));
        assert!(failed.await.unwrap().is_err());
        assert_eq!(next.await.unwrap().unwrap(), 1);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocking_work_lets_the_tasks_of_the_only_worker_run() {
        let blocked = tokio::spawn(async {
            let (release, released) = mpsc::channel();
            tokio::spawn(async move { release.send(()) });
            blocking(|| released.recv_timeout(LONG))
        });
        assert_eq!(blocked.await.unwrap(), Ok(()));
    }
}
