//! Runs the owner and the blocking work on threads. A simulation runs them in tasks and at once, because a thread would finish
//! at a moment that the seed does not determine.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use skerry_store::Readers;
use tokio::runtime;
use tokio::task::spawn_blocking;

use super::{RunsOn, caller};

pub(crate) const HAS_THREADS: bool = true;

tokio::task_local! {
    /// Set only in a task of [`Executor::spawn_on_thread`].
    static OWN_THREAD: ();
}

fn has_own_thread() -> bool {
    OWN_THREAD.try_with(|()| ()).is_ok()
}

pub(super) fn may_borrow_replica() -> bool {
    has_own_thread() || caller::may_write()
}

pub(super) struct Executor {
    runs: RunsOn,
    readers: Readers,
    runtime: runtime::Handle,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Executor {
    pub(super) fn new(runs: RunsOn) -> Self {
        Self { runs, readers: Readers::default(), runtime: runtime::Handle::current(), thread: Mutex::new(None) }
    }

    pub(super) fn start_owner(&self, owner: impl Future<Output = ()> + Send + 'static) -> std::io::Result<()> {
        match self.runs {
            RunsOn::InThread => {
                let runtime = runtime::Builder::new_current_thread().build()?;
                let named = std::thread::Builder::new().name("skerry-edge".to_owned());
                *self.thread.lock() = Some(named.spawn(move || runtime.block_on(owner))?);
            }
            RunsOn::InTask => self.spawn(owner),
        }
        Ok(())
    }

    /// Returns `false` if the owner has panicked.
    pub(super) async fn join_owner(&self) -> bool {
        let Some(thread) = self.thread.lock().take() else { return true };
        matches!(spawn_blocking(move || thread.join()).await, Ok(Ok(())))
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    pub(super) fn spawn_on_thread(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self.runs {
            RunsOn::InThread => {
                let runtime = self.runtime.clone();
                self.runtime.spawn_blocking(move || runtime.block_on(OWN_THREAD.scope((), task)));
            }
            RunsOn::InTask => self.spawn(task),
        }
    }

    pub(super) async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        match self.runs {
            RunsOn::InThread if has_own_thread() => catch_unwind(AssertUnwindSafe(work)).ok(),
            RunsOn::InThread => spawn_blocking(work).await.ok(),
            RunsOn::InTask => Some(work()),
        }
    }

    pub(super) async fn read<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let reading = match self.runs {
            RunsOn::InThread if caller::may_block() => return catch_unwind(AssertUnwindSafe(read)).ok(),
            RunsOn::InThread => {
                // Callers on other runtimes share batches.
                let _own_runtime = self.runtime.enter();
                self.readers.read(read)
            }
            RunsOn::InTask => return Some(read()),
        };
        reading.await.ok()?.ok()
    }

    /// Other threads fill the owner's queue at any time.
    pub(super) async fn admit_requests(&self) {}
}
