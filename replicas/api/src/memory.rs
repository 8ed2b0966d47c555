//! Limits the memory that clients can occupy. A request stays in memory until it is answered, and an answer until its
//! client has read it or it has moved to the spool. The tenants share three pools from the process's memory budget: for large
//! bodies ([`REQUESTS`]), for their parsed values, and for large answers ([`ANSWERS`]).
//!
//! A request reserves them in this order, and each only once, so requests never wait for each other in a cycle. The
//! exception is a body of unknown length, which grows. One such body at a time may exceed the budget, so one always ends.

use std::sync::OnceLock;

use bytes::Bytes;
use skerry_model::memory::Share;
use skerry_model::problem::Problem;
use skerry_pool::{Claim, Pool, PoolName, Size};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::limits::{ANSWERS_BYTES_MAX, MEMORY_TIMEOUT, REQUESTS_BYTES_MAX};

/// The memory that one unit of a pool stands for.
const UNIT_BYTES: usize = 1 << 10;

/// The budget for the bodies of large requests.
pub static REQUESTS: Memory = Memory::for_requests();
/// The budget for large parsed bodies.
pub(crate) static VALUES: Memory = Memory::for_requests();
/// The budget for large answers.
pub static ANSWERS: Memory = Memory::for_answers();
/// Files have a budget of their own, so that a slow store keeps no document waiting.
pub(crate) static FILES: Memory =
    Memory::new(PoolName::Files, answer_bytes_max, "too many files are being transferred: try again");

/// A budget of memory that all clients share.
#[derive(Debug)]
pub struct Memory {
    name: PoolName,
    /// Called at the first use, when the process has its budget.
    bytes_max: fn() -> usize,
    pool: OnceLock<Pool>,
    /// The right to grow beyond the budget.
    overdraft: Semaphore,
    /// The error for a request that gets no memory in time.
    busy: &'static str,
}

/// A reserved part of a [`Memory`] budget. Dropping it frees the memory.
#[derive(Debug)]
pub struct Reserved {
    units: Claim,
    overdraft: Option<SemaphorePermit<'static>>,
}

impl Memory {
    /// Another budget for large answers, of the same size as [`ANSWERS`].
    #[must_use]
    pub const fn for_answers() -> Self {
        Self::new(PoolName::Responses, answer_bytes_max, "too many clients are reading large answers: try again")
    }

    const fn for_requests() -> Self {
        let busy = "too many large requests are in progress: try again";
        Self::new(PoolName::Requests, || Share::Requests.bytes().min(REQUESTS_BYTES_MAX) / 2, busy)
    }

    pub(crate) const fn new(name: PoolName, bytes_max: fn() -> usize, busy: &'static str) -> Self {
        Self { name, bytes_max, pool: OnceLock::new(), overdraft: Semaphore::const_new(1), busy }
    }

    pub(crate) fn pool(&self) -> &Pool {
        self.pool.get_or_init(|| Pool::new(self.name, Size::of(units((self.bytes_max)()))))
    }

    /// Reserves memory. Call this before the memory is used.
    ///
    /// # Errors
    /// A problem of the kind `overloaded` when there was no room for [`MEMORY_TIMEOUT`].
    pub async fn reserve(&'static self, bytes: usize) -> Result<Reserved, Problem> {
        let reserving = timeout(MEMORY_TIMEOUT, self.reserve_patiently(bytes));
        reserving.await.map_err(|_elapsed| self.pool().refusal(self.busy))
    }

    /// Reserves memory without a time limit, for the next part of an answer that has already begun.
    pub async fn reserve_patiently(&'static self, bytes: usize) -> Reserved {
        Reserved { units: self.pool().take(units(bytes)).await, overdraft: None }
    }

    /// Adds to a reservation from this budget.
    pub(crate) async fn grow(&'static self, reserved: &mut Reserved, bytes: usize) -> Result<(), Problem> {
        if reserved.overdraft.is_none() {
            tokio::select! {
                biased;
                more = self.reserve(bytes) => reserved.units.merge(more?.units),
                overdraft = self.overdraft.acquire() => reserved.overdraft = overdraft.ok(),
            }
        }
        Ok(())
    }
}

impl Reserved {
    /// Keeps the memory reserved until the last clone of the returned bytes is dropped. Memory beyond the length of
    /// `bytes` is freed at once.
    #[must_use]
    pub fn hold(mut self, bytes: impl Into<Bytes>) -> Bytes {
        let bytes = bytes.into();
        self.shrink_to(bytes.len());
        Bytes::from_owner(ReservedBytes { bytes, _reserved: self })
    }

    #[doc(hidden)]
    pub fn shrink_to(&mut self, bytes: usize) {
        self.units.shrink_to(units(bytes));
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn answer_bytes_max() -> usize {
    Share::Answers.bytes().min(ANSWERS_BYTES_MAX)
}

const fn units(bytes: usize) -> usize {
    bytes.div_ceil(UNIT_BYTES)
}

#[cfg(test)]
mod tests {
    use skerry_model::problem::ProblemKind;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn memory_is_free_again_once_an_answer_is_sent() {
        let whole = ANSWERS.reserve(ANSWERS_BYTES_MAX).await.unwrap();
        let whole = whole.hold(vec![0; Share::Answers.bytes() - 10 * UNIT_BYTES]);
        let second = ANSWERS.reserve(5 * UNIT_BYTES).await.unwrap().hold(vec![1]);
        assert_eq!(ANSWERS.reserve(10 * UNIT_BYTES).await.unwrap_err().kind, ProblemKind::Overloaded);
        drop(whole.clone());
        assert_eq!(ANSWERS.reserve(10 * UNIT_BYTES).await.unwrap_err().kind, ProblemKind::Overloaded);
        drop(whole);
        ANSWERS.reserve(10 * UNIT_BYTES).await.unwrap();
        assert_eq!(&second[..], [1]);
    }

    #[tokio::test(start_paused = true)]
    async fn growing_bodies_end_one_after_another() {
        static SMALL: Memory = Memory::new(PoolName::Requests, || 4 * UNIT_BYTES, "busy");
        let body = async || {
            let mut reserved = SMALL.reserve(UNIT_BYTES).await?;
            for _ in 0..10 {
                tokio::task::yield_now().await;
                SMALL.grow(&mut reserved, UNIT_BYTES).await?;
            }
            Ok::<_, Problem>(())
        };
        tokio::try_join!(body(), body(), body()).unwrap();
    }
}
