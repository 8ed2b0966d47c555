//! The sizes of an edge's messages, and how many of them are on their way to the core.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skerry_channel::limits::{PACE_QUICK, PULL_BYTES_TARGET, PUSH_BYTES_TARGET, PUSH_CHANGES_MAX, PUSH_WINDOW};
use skerry_channel::message::{Batch, Push, content_bytes};
use skerry_channel::pace::Pace;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{PULLS_IN_MEMORY_BUDGET, PUSH_QUICK};

/// The speed of the connection to the core.
#[derive(Debug)]
pub(crate) struct LineSpeed {
    /// For batches of changes that are pushed.
    pub(crate) up: Pace,
    /// For pulls.
    pub(crate) down: Pace,
    /// Limits the pushes in flight of all shards together: [`PUSH_WINDOW`] times the target size on a fast line, and the
    /// target size on a slow one.
    turns: Arc<Semaphore>,
    is_fast: AtomicBool,
}

/// The number of permits for one message of the target size on a fast line.
const TURNS: usize = 64;
/// About how many times shorter an echo is than a small document.
const ECHO_SAVING: u32 = 16;

#[derive(Clone, Copy)]
pub(crate) struct PushSize {
    /// The target size with which the batch was made.
    pace: usize,
    bytes: usize,
    /// Whether the batch is so large that more changes are likely to wait behind it.
    pub(crate) is_full: bool,
}

impl PushSize {
    pub(crate) fn of(parts: &[Push], pace: usize) -> Self {
        let changes = parts.iter().flat_map(|part| &part.changes);
        let bytes = changes.clone().map(|change| change.len()).sum();
        // The target size applies to the rows of the outbox, which also have the operations.
        Self { pace, bytes, is_full: changes.count() == PUSH_CHANGES_MAX || bytes >= pace / 4 }
    }
}

impl LineSpeed {
    pub(crate) fn new(memory_bytes: u64) -> Self {
        let pull_bytes =
            usize::try_from(memory_bytes / PULLS_IN_MEMORY_BUDGET).unwrap_or(usize::MAX).min(PULL_BYTES_TARGET);
        let (turns, is_fast) = (Arc::new(Semaphore::new(PUSH_WINDOW * TURNS)), AtomicBool::new(false));
        Self { up: Pace::new(PUSH_BYTES_TARGET), down: Pace::new(pull_bytes), turns, is_fast }
    }

    /// Waits until a batch may be sent.
    pub(crate) async fn turn(&self, PushSize { pace, bytes, .. }: PushSize) -> OwnedSemaphorePermit {
        let whole = if self.is_fast.load(Ordering::Relaxed) { TURNS } else { PUSH_WINDOW * TURNS };
        let turns = u32::try_from((bytes * whole).div_ceil(pace).clamp(1, whole)).expect("there are few permits");
        Arc::clone(&self.turns).acquire_many_owned(turns).await.expect("the semaphore is never closed")
    }

    /// Whether a batch that is sent ahead would get its turn now.
    pub(crate) fn has_room(&self) -> bool {
        self.is_fast.load(Ordering::Relaxed) && self.turns.available_permits() >= TURNS
    }

    pub(crate) fn pushed(&self, size: PushSize, took: Duration) {
        self.up.went(size.pace, if size.is_full && took <= PUSH_QUICK { size.pace } else { size.bytes }, took);
        // A short batch is quick on any line.
        if size.is_full || took > PUSH_QUICK {
            self.is_fast.store(took <= PUSH_QUICK, Ordering::Relaxed);
        }
    }

    pub(crate) fn push_failed(&self, size: PushSize) {
        self.up.slow_down(size.pace);
        self.is_fast.store(false, Ordering::Relaxed);
    }

    pub(crate) fn pulled(&self, pace: usize, batches: &[Batch], took: Duration) {
        let has_echoes = batches.iter().flat_map(|batch| &batch.documents).any(|document| document.echo.is_some());
        // Echoes must not make a slow line look fast.
        let is_misleading = has_echoes && took * ECHO_SAVING >= PACE_QUICK;
        self.down.went(pace, if is_misleading { 0 } else { content_bytes(batches) }, took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quick_full_batch_opens_the_window() {
        let (line, full) = (LineSpeed::new(64 << 20), PushSize { pace: 8_000, bytes: 8_000, is_full: true });
        let short = PushSize { bytes: 100, is_full: false, ..full };
        let (quick, slow) = (PUSH_QUICK / 2, PUSH_QUICK * 2);
        for (size, took, is_open) in
            [(short, quick, false), (full, quick, true), (short, slow, false), (full, quick, true)]
        {
            line.pushed(size, took);
            assert_eq!(line.has_room(), is_open);
        }
        line.push_failed(full);
        assert!(!line.has_room());
    }
}
