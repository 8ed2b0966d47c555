//! Runs work that may take long: on threads outside the tokio workers, or on the caller's own thread in a simulation.

use futures::future::BoxFuture;
use skerry_pool::{Pool, PoolName, Size};
use tokio::sync::oneshot;

pub type Job = Box<dyn FnOnce() + Send>;

pub trait Executor: Send + Sync + 'static {
    /// Runs a job. The future resolves when the job has ended, even if it panicked.
    fn run(&self, job: Job) -> BoxFuture<'_, ()>;

    /// Runs a job that may take so long that other jobs must not wait for it.
    fn run_apart(&self, job: Job) -> BoxFuture<'_, ()> {
        self.run(job)
    }
}

/// Runs a bounded number of jobs at once, each on its own thread. Further jobs wait.
pub struct Threads(Pool);

impl Threads {
    /// Runs at most `jobs` jobs of one tenant at once, and has a reserve for other tenants.
    #[must_use]
    pub fn new(jobs: usize) -> Self {
        Self(Pool::new(PoolName::Threads, Size::of(jobs)))
    }
}

impl Executor for Threads {
    fn run(&self, job: Job) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let permit = self.0.take(1).await;
            let job = move || {
                let _running = permit;
                job();
            };
            self.run_apart(Box::new(job)).await;
        })
    }

    fn run_apart(&self, job: Job) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = tokio::task::spawn_blocking(job).await {
                tracing::error!(%error, "a job did not end");
            }
        })
    }
}

/// Runs each job on the caller's own thread.
#[derive(Debug, Clone, Copy, Default)]
pub struct Inline;

impl Executor for Inline {
    fn run(&self, job: Job) -> BoxFuture<'_, ()> {
        Box::pin(async move { job() })
    }
}

/// Runs a job and returns its result. `None` if the job panicked.
pub async fn compute<T: Send + 'static>(
    executor: &dyn Executor,
    job: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (job, result) = with_result(job);
    executor.run(job).await;
    result.await.ok()
}

/// Like [`compute`], for a job that may take so long that other jobs must not wait for it.
pub async fn compute_apart<T: Send + 'static>(
    executor: &dyn Executor,
    job: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (job, result) = with_result(job);
    executor.run_apart(job).await;
    result.await.ok()
}

fn with_result<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> (Job, oneshot::Receiver<T>) {
    let (done, result) = oneshot::channel();
    // A caller that stopped waiting needs no result.
    (Box::new(move || drop(done.send(job()))), result)
}
