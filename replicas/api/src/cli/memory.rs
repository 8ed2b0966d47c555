//! The option `--memory` of both programs.

mod allocator;
mod machine;

use std::path::Path;

use bytesize::ByteSize;
use clap::Args;
use skerry_model::memory::{MemoryBudget, ServerKind, TooLittleMemory};

pub use self::allocator::restart_if_small;
use crate::limits::{BLOCKING_THREADS_MAX, BLOCKING_THREADS_MIN, BUDGET_BYTES_PER_THREAD};

/// The memory budget of a server.
#[derive(Debug, Clone, Args)]
pub struct MemoryArguments {
    /// Memory budget, such as 256MiB or 8GiB. Caches, buffers and queues are sized to fit into it [default: half of the
    /// memory of the machine or container, at most 2GiB for a node and 64MiB for an edge]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub memory: Option<u64>,
}

/// Why a server has no memory budget.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operator has given too little.
    #[error("--memory: {0}")]
    Given(TooLittleMemory),
    /// The machine or the cgroup has too little.
    #[error("in this machine or container, {0}; raise its limit, or start at your own risk with --memory")]
    Available(TooLittleMemory),
}

impl MemoryArguments {
    /// The given budget, or the default for this machine.
    ///
    /// # Errors
    /// It is below the minimum.
    pub fn budget(&self, kind: ServerKind) -> Result<MemoryBudget, Error> {
        self.budget_of_each(kind, 1)
    }

    /// Like [`Self::budget`], for several servers in one process.
    ///
    /// # Errors
    /// It is below the minimum.
    pub fn budget_of_each(&self, kind: ServerKind, servers: usize) -> Result<MemoryBudget, Error> {
        if let Some(bytes) = self.memory {
            return MemoryBudget::new(kind, bytes).map_err(Error::Given);
        }
        let limit = limit();
        let each = (limit / servers as u64).max(kind.bytes_min());
        MemoryBudget::within(kind, each.min(limit)).map_err(Error::Available)
    }
}

/// Makes `budget` that of the process. Call this within a tokio runtime, before a server starts.
pub fn adopt(budget: MemoryBudget) {
    budget.set_for_process();
    tracing::info!(%budget, "memory");
    let limit = limit();
    budget.set_process_limit(limit);
    if budget.bytes() > limit {
        tracing::warn!(limit = %ByteSize(limit), "--memory is more than this machine or container has");
    }
    allocator::configure();
}

/// How many threads for blocking work a runtime may start. Each has a stack and pages of the allocator.
#[must_use]
pub fn blocking_threads(budget: MemoryBudget) -> usize {
    let threads = usize::try_from(budget.bytes() / BUDGET_BYTES_PER_THREAD).unwrap_or(usize::MAX);
    threads.clamp(BLOCKING_THREADS_MIN, BLOCKING_THREADS_MAX)
}

fn limit() -> u64 {
    machine::limit(|path: &Path| std::fs::read_to_string(path).ok()).unwrap_or(u64::MAX)
}

/// Parses a number of bytes, with or without a unit.
///
/// # Errors
/// The text is no size.
pub fn size(text: &str) -> Result<u64, &'static str> {
    text.parse().map(|ByteSize(bytes)| bytes).map_err(|_| "expected a size such as 256MiB or 8GiB")
}
