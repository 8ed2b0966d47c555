//! Limits the time that all live queries of a server spend on running again (a leaky bucket). Under many writes, their
//! results come less often, and the writers keep their speed.

use std::time::Duration;

use parking_lot::Mutex;
use skerry_pool::{Pool, PoolName, Size};

use crate::limits::{LIVE_BURST, LIVE_RESERVE_TIME_ONE_IN, LIVE_RUN_COUNTED_MAX, LIVE_TIME_ONE_IN};
use crate::tasks::{Instant, sleep_until};

pub(super) struct Pace {
    /// A tenant's queries run one at a time, in the order of their arrival.
    turns: Pool,
    common: Bucket,
    /// So the costly queries of one tenant do not delay the cheap ones of others.
    reserve: Bucket,
}

struct Bucket {
    /// Its queries take one of this many parts of one thread's time.
    one_in: u32,
    /// When the bucket is empty again.
    drained: Mutex<Instant>,
}

impl Pace {
    pub(super) fn new() -> Self {
        let bucket = |one_in| Bucket { one_in, drained: Mutex::new(Instant::now()) };
        Self {
            turns: Pool::new(PoolName::LiveQueries, Size::of(1)),
            common: bucket(LIVE_TIME_ONE_IN),
            reserve: bucket(LIVE_RESERVE_TIME_ONE_IN),
        }
    }

    /// Runs `work` in its turn. Also returns the time that counts for it.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        let turn = self.turns.take(1).await;
        let bucket = if turn.is_from_reserve() { &self.reserve } else { &self.common };
        let drained = *bucket.drained.lock();
        if drained > Instant::now() + LIVE_BURST {
            sleep_until(drained - LIVE_BURST).await;
        }
        let began = Instant::now();
        let done = work.await;
        let took = began.elapsed().min(LIVE_RUN_COUNTED_MAX);
        *bucket.drained.lock() = drained.max(began) + took * bucket.one_in;
        (done, took)
    }
}
