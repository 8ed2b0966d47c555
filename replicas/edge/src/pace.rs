//! The sizes of an edge's messages, and how many of them are on their way to the core.

use skerry_channel::limits::{PULL_BYTES_TARGET, PUSH_BYTES_TARGET};
use skerry_channel::pace::Pace;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The speed of the connection to the core.
#[derive(Debug)]
pub(crate) struct LineSpeed {
    /// For batches of changes that are pushed.
    pub(crate) up: Pace,
    /// For pulls.
    pub(crate) down: Pace,
    /// Limits what is on its way to the core at the same time: one message of the target size, or several smaller ones.
    turns: Semaphore,
}

/// The number of permits for one message of the target size.
const TURNS: usize = 64;

impl LineSpeed {
    pub(crate) fn new() -> Self {
        Self { up: Pace::new(PUSH_BYTES_TARGET), down: Pace::new(PULL_BYTES_TARGET), turns: Semaphore::new(TURNS) }
    }

    /// Waits until a message of `bytes` may be sent.
    pub(crate) async fn turn(&self, pace: usize, bytes: usize) -> SemaphorePermit<'_> {
        let turns = (bytes * TURNS).div_ceil(pace).clamp(1, TURNS);
        let turns = u32::try_from(turns).expect("it is at most TURNS");
        self.turns.acquire_many(turns).await.expect("the semaphore is never closed")
    }
}
