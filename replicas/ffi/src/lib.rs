//! The edge as a shared library. UniFFI generates its bindings, which `replicas/python` and `replicas/kotlin` wrap.
//!
//! Requests are those of `skerry_edge::requests`, so a new operation needs no change here. Calls block, and Rust never calls back.
//! Work that can take long runs as a [`Task`], which the caller can wait for with a timeout, or cancel.
//!
//! Tasks take the place of UniFFI's futures, which cannot be cancelled in general, and whose callbacks arrive on foreign threads.

mod attachments;
mod failure;
mod options;
mod process;
mod task;

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use parking_lot::RwLock;
use skerry_edge::blocking::block_on;
use skerry_edge::limits::BLOCKING_THREADS;
use skerry_edge::replica::Answer;
use skerry_edge::requests::{Request, Values};
use skerry_edge::{Address, Edge, Problem, ProblemKind};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

pub use crate::failure::Failure;
use crate::failure::guarded;
use crate::process::OfProcess;
pub use crate::task::Task;

uniffi::setup_scaffolding!();

/// How long `shut_down` waits for work that cannot be cancelled, such as the lookup of a host name.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// An edge with threads of its own. Dropping it closes it.
#[derive(uniffi::Object)]
pub struct Database(OfProcess<RwLock<Option<Running>>>);

struct Running {
    edge: Edge,
    runtime: Runtime,
    tasks: CancellationToken,
}

#[uniffi::export]
#[expect(clippy::missing_errors_doc, reason = "each method fails with a problem document")]
impl Database {
    /// Opens a folder, and starts to sync. options.rs lists the fields of `options`.
    #[uniffi::constructor]
    pub fn open(options: String) -> Result<Self, Failure> {
        guarded(|| {
            let mut runtime = Builder::new_multi_thread();
            let runtime = runtime.worker_threads(BLOCKING_THREADS).thread_name("skerry").enable_all().build();
            let runtime = runtime.map_err(|error| Failure::unavailable(&error))?;
            let edge = block_on(&runtime, options::open(options))?;
            Ok(Self(OfProcess::new(RwLock::new(Some(Running { edge, runtime, tasks: CancellationToken::new() })))))
        })
    }

    /// Carries out a message: a request, a line feed and the body, in UTF-8. Bindings pass one slice much faster than two strings.
    pub fn call(&self, message: &[u8]) -> Result<String, Failure> {
        let (request, body) = split(message)?;
        self.with(|Running { edge, runtime, .. }| Ok(block_on(runtime, request.call(edge, body))?))
    }

    /// Like `call`, but the response is the only value of a task.
    pub fn start(&self, message: &[u8]) -> Result<Arc<Task>, Failure> {
        let (request, body) = split(message)?;
        let body = body.to_owned();
        self.spawn(move |edge| Ok(stream::once(async move { request.call(&edge, &body).await }).boxed()))
    }

    /// Follows the response to a message.
    pub fn watch(&self, message: &[u8]) -> Result<Arc<Task>, Failure> {
        let (request, body) = split(message)?;
        self.spawn(move |edge| request.watch(edge, body))
    }

    /// Stores the file at `path` for a document. The task's value is the name of the attachment.
    pub fn attach(&self, collection: &str, key: &str, path: String) -> Result<Arc<Task>, Failure> {
        let at = Address::new(collection, key).map_err(Problem::from)?;
        self.spawn(move |edge| Ok(stream::once(attachments::attach(edge, at, path)).boxed()))
    }

    /// Writes an attachment to `path`, whole or not at all. The task's value is `null`.
    pub fn save(&self, collection: &str, key: &str, name: String, path: String) -> Result<Arc<Task>, Failure> {
        let at = Address::new(collection, key).map_err(Problem::from)?;
        self.spawn(move |edge| {
            let parts = edge.attachment(at, name.parse()?);
            Ok(stream::once(attachments::save(parts, path)).boxed())
        })
    }

    /// Stores the queued writes, ends all tasks, and frees the folder. A second call does nothing. Kotlin reserves the name `close`.
    pub fn shut_down(&self) -> Result<(), Failure> {
        let state = self.0.get()?;
        guarded(|| {
            // The lock waits for running calls, and makes a concurrent caller wait until the folder is free.
            let mut state = state.write();
            let Some(Running { edge, runtime, tasks }) = state.take() else { return Ok(()) };
            tasks.cancel();
            let closed = runtime.block_on(edge.close());
            drop(edge);
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            Ok(closed.map_err(Problem::from)?)
        })
    }
}

impl Database {
    fn with<T>(&self, work: impl FnOnce(&Running) -> Result<T, Failure>) -> Result<T, Failure> {
        let state = self.0.get()?.read();
        guarded(|| work(state.as_ref().ok_or_else(Failure::closed)?))
    }

    fn spawn(&self, values: impl FnOnce(Edge) -> Answer<Values>) -> Result<Arc<Task>, Failure> {
        self.with(|Running { edge, runtime, tasks }| {
            let edge = edge.clone();
            let cancelled = tasks.child_token();
            block_on(runtime, async move {
                let values = values(edge.clone())?;
                // A watch ends when the disk fails, and its reader must learn why.
                let end = stream::once(async move { Err(edge.stopped().await.into()) });
                Ok(Arc::new(Task::spawn(values.chain(end).boxed(), cancelled)))
            })
        })
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // Nobody is left to tell, and all acknowledged writes are on the disk.
        drop(self.shut_down());
    }
}

fn split(message: &[u8]) -> Answer<(Request, &str)> {
    let text = str::from_utf8(message)
        .map_err(|error| Problem::new(ProblemKind::Malformed, format!("the request: {error}")))?;
    let (request, body) = text.split_once('\n').unwrap_or((text, ""));
    Ok((Request::parse(request)?, body))
}
