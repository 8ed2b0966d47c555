//! The time limit of calls. A thread increments the engine's epoch while calls run, and sleeps while no call runs.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use wasmtime::{Engine, EngineWeak, Store};

use crate::limits::ALARM_TICK_MS;

/// Counts the running calls. The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Alarm(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    running: usize,
    asleep: bool,
    ended: bool,
}

/// A running call. Dropping it takes the call out of the count.
#[derive(Debug)]
pub(crate) struct Running<'a>(&'a Shared);

impl Alarm {
    /// # Errors
    /// The system cannot start a thread.
    pub(crate) fn start(engine: &Engine) -> std::io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let (engine, theirs) = (engine.weak(), shared.clone());
        std::thread::Builder::new().name("plugin-alarm".to_owned()).spawn(move || tick(&theirs, &engine))?;
        Ok(Self(shared))
    }

    /// Interrupts the store after this time. Keeps the epoch increasing until the guard is dropped.
    pub(crate) fn watch(&self, store: &mut Store<impl Sized>, alarm_ms: u64) -> Running<'_> {
        store.set_epoch_deadline(alarm_ms.div_ceil(ALARM_TICK_MS).max(1));
        let mut state = self.0.state.lock();
        state.running += 1;
        if state.asleep {
            self.0.changed.notify_one();
        }
        Running(&self.0)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.state.lock().running -= 1;
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        self.0.state.lock().ended = true;
        self.0.changed.notify_one();
    }
}

/// Checks only once per tick whether calls run, so that a series of short calls does not wake the thread each time.
fn tick(shared: &Shared, engine: &EngineWeak) {
    let mut state = shared.state.lock();
    while !state.ended {
        if state.running == 0 {
            state.asleep = true;
            shared.changed.wait(&mut state);
            state.asleep = false;
        }
        let slept = shared.changed.wait_for(&mut state, Duration::from_millis(ALARM_TICK_MS));
        if slept.timed_out()
            && let Some(engine) = engine.upgrade()
        {
            engine.increment_epoch();
        }
    }
}
