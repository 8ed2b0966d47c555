//! Runs the owner and all blocking work on the event loop of JavaScript.

use std::time::Duration;

use skerry_api::tasks::{sleep, spawn};

use super::RunsOn;

pub(crate) const HAS_THREADS: bool = false;

pub(super) const fn may_borrow_replica() -> bool {
    false
}

pub(super) struct Executor(RunsOn);

impl Executor {
    pub(super) const fn new(runs: RunsOn) -> Self {
        Self(runs)
    }

    pub(super) fn start_owner(&self, owner: impl Future<Output = ()> + 'static) -> std::io::Result<()> {
        match self.0 {
            RunsOn::InThread => return Err(std::io::ErrorKind::Unsupported.into()),
            RunsOn::InTask => self.spawn(owner),
        }
        Ok(())
    }

    /// A panic ends the whole module.
    pub(super) async fn join_owner(&self) -> bool {
        true
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        spawn(task);
    }

    pub(super) fn spawn_on_thread(&self, task: impl Future<Output = ()> + 'static) {
        spawn(task);
    }

    pub(super) async fn blocking<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        Some(work())
    }

    pub(super) async fn read<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        Some(read())
    }

    /// Tasks are microtasks. Messages and responses arrive only when all of them wait.
    pub(super) async fn admit_requests(&self) {
        sleep(Duration::ZERO).await;
    }
}
