//! Lets bulk changes and expiry yield to other requests. A batch has hundreds of writes in flight, so it would take nearly all of
//! the server from clients that wait for each response. While such clients are busy, batches take turns, and each is followed by a rest.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// Marks a request as background work (RFC 9218).
pub(crate) static BACKGROUND: (HeaderName, HeaderValue) =
    (HeaderName::from_static("priority"), HeaderValue::from_static("u=7"));

/// Batches that run at once on a server that has nothing else to do.
const BATCHES_MAX: u32 = 1 << 10;
/// The longest rest, as a multiple of its batch's time.
const REST_FACTOR: u32 = 3;
/// A rest ends once no other request has arrived for this long.
const QUIET: Duration = Duration::from_millis(8);
/// The longest rest, and the longest wait for a turn.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// All servers of a process share its processors.
pub static PRIORITIES: Priorities = Priorities::new();

pub struct Priorities {
    requests: AtomicU64,
    /// Whether the last rest has lasted to its end.
    is_busy: AtomicBool,
    turns: Semaphore,
}

impl Priorities {
    const fn new() -> Self {
        Self {
            requests: AtomicU64::new(0),
            is_busy: AtomicBool::new(false),
            turns: Semaphore::const_new(BATCHES_MAX as usize),
        }
    }

    /// Notes a request, and returns whether it is background work.
    pub(crate) fn classify(&self, headers: &HeaderMap) -> bool {
        let is_background = headers.get(&BACKGROUND.0) == Some(&BACKGROUND.1);
        self.requests.fetch_add((!is_background).into(), Relaxed);
        is_background
    }

    pub async fn in_background<T>(&self, batch: impl Future<Output = T>) -> T {
        let _turn =
            timeout(WAIT_MAX, self.turns.acquire_many(if self.is_busy.load(Relaxed) { BATCHES_MAX } else { 1 })).await;
        let (began, mut seen) = (Instant::now(), self.requests.load(Relaxed));
        let done = batch.await;
        let end = Instant::now() + (REST_FACTOR * began.elapsed()).clamp(2 * QUIET, WAIT_MAX);
        while Instant::now() < end && seen != self.requests.load(Relaxed) {
            seen = self.requests.load(Relaxed);
            sleep(QUIET).await;
        }
        self.is_busy.store(Instant::now() >= end, Relaxed);
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_rest_and_take_turns_only_beside_other_requests() {
        let priorities = Priorities::new();
        let two_batches = async || {
            let (began, batch) = (Instant::now(), || priorities.in_background(async { sleep(10 * QUIET).await }));
            tokio::join!(batch(), batch());
            began.elapsed()
        };
        assert_eq!(two_batches().await, 10 * QUIET);
        let others = async {
            while !priorities.classify(&HeaderMap::new()) {
                sleep(QUIET / 4).await;
            }
        };
        tokio::select! {
            () = others => unreachable!(),
            times = async { [two_batches().await, two_batches().await] } => assert_eq!(times, [40 * QUIET, 80 * QUIET]),
        }
    }
}
