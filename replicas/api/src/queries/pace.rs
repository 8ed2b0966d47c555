//! Limits the time that all live queries of a server spend on running again (a leaky bucket). Under many writes, their
//! results come less often, and the writers keep their speed.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::limits::{LIVE_BURST, LIVE_RUN_COUNTED_MAX, LIVE_TIME_ONE_IN};
use crate::tasks::{Instant, sleep_until};

pub(super) struct Pace {
    /// Queries run one at a time, in the order of their arrival.
    turn: Semaphore,
    /// When the bucket is empty again.
    drained: Mutex<Instant>,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { turn: Semaphore::new(1), drained: Mutex::new(Instant::now()) }
    }

    /// Runs `work` in its turn. Also returns the time that counts for it.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        let _turn = self.turn.acquire().await;
        let drained = *self.drained.lock();
        if drained > Instant::now() + LIVE_BURST {
            sleep_until(drained - LIVE_BURST).await;
        }
        let began = Instant::now();
        let done = work.await;
        let took = began.elapsed().min(LIVE_RUN_COUNTED_MAX);
        *self.drained.lock() = drained.max(began) + took * LIVE_TIME_ONE_IN;
        (done, took)
    }
}
