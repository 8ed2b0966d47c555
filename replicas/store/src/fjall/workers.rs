//! The threads that compact a database, and the writers' wait for them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use ::fjall::compaction::filter::{CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor};
use parking_lot::{Condvar, Mutex};

use crate::{Error, limits};

const NAME: &str = "the compaction";

/// Joins the threads when dropped.
pub(super) struct Workers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    stop: Stop,
    state: Mutex<State>,
    woken: Condvar,
    stepped: Condvar,
}

#[derive(Default)]
struct State {
    is_woken: bool,
    failure: Option<Error>,
}

impl Workers {
    /// Each thread calls `step` until it returns `false`, and again after [`Self::wake`] or a pause.
    pub(super) fn start(
        count: usize,
        stop: Stop,
        step: impl Fn() -> Result<bool, Error> + Clone + Send + 'static,
    ) -> Result<Self, Error> {
        let mut workers = Self { shared: Arc::new(Shared { stop, ..Shared::default() }), threads: Vec::new() };
        for _ in 0..count {
            let (shared, step) = (Arc::clone(&workers.shared), step.clone());
            let thread = thread::Builder::new().name("skerry-compact".to_owned()).spawn(move || shared.run(step));
            workers.threads.push(thread.map_err(|source| Error::Thread { writer: NAME, source: Arc::new(source) })?);
        }
        Ok(workers)
    }

    pub(super) fn wake(&self) {
        self.shared.state.lock().is_woken = true;
        self.shared.woken.notify_one();
    }

    /// Fails once a step has failed.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.shared.state.lock().failure.clone().map_or(Ok(()), Err)
    }

    /// Looks again after each step or pause. Fails like [`Self::check`].
    pub(super) fn wait_while(&self, is_behind: impl Fn() -> bool) -> Result<(), Error> {
        let mut state = self.shared.state.lock();
        while state.failure.is_none() && is_behind() {
            self.shared.stepped.wait_for(&mut state, limits::COMPACTION_PAUSE);
        }
        state.failure.clone().map_or(Ok(()), Err)
    }
}

impl Shared {
    fn run(&self, step: impl Fn() -> Result<bool, Error>) {
        while !self.stop.is_set() {
            let result = catch_unwind(AssertUnwindSafe(&step)).unwrap_or(Err(Error::Panicked { writer: NAME }));
            let mut state = self.state.lock();
            self.stepped.notify_all();
            match result {
                _ if self.stop.is_set() || state.failure.is_some() => return,
                Ok(false) if !state.is_woken => drop(self.woken.wait_for(&mut state, limits::COMPACTION_PAUSE)),
                Ok(_) => {}
                Err(error) => {
                    tracing::error!(%error, "the database takes no more writes");
                    state.failure = Some(error);
                    return;
                }
            }
            state.is_woken = false;
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.shared.stop.0.store(true, Ordering::Relaxed);
        // A thread checks the flag and begins to wait under this lock.
        drop(self.shared.state.lock());
        self.shared.woken.notify_all();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

/// Set when the database closes. As a compaction filter, it then makes a long compaction fail, which changes no row.
/// The next start deletes the unfinished files.
#[derive(Clone, Default)]
pub(super) struct Stop(Arc<AtomicBool>);

impl Stop {
    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Factory for Stop {
    fn name(&self) -> &str {
        "stop"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(StopFilter { stop: self.clone(), late_rows: 0 })
    }
}

struct StopFilter {
    stop: Stop,
    late_rows: u32,
}

impl CompactionFilter for StopFilter {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        self.late_rows += u32::from(self.stop.is_set());
        if self.late_rows > limits::CLOSING_ROWS_MAX {
            return Err(std::io::Error::other("the database is closing").into());
        }
        super::scrub::keep(&row)
    }
}
