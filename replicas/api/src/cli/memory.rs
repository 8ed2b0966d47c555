//! The option `--memory` of both programs, and the allocator's part in keeping to it.

mod machine;

use std::path::Path;

use bytesize::ByteSize;
use clap::Args;
use skerry_model::memory::{MemoryBudget, ServerKind, TooLittleMemory};

use crate::limits::{PURGE_BLOCK_BYTES, PURGE_EVERY};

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
    if budget.bytes() > limit {
        tracing::warn!(limit = %ByteSize(limit), "--memory is more than this machine or container has");
    }
    // One used byte keeps a whole huge page resident, which doubles the memory of a small server.
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::debug!(%error, "transparent huge pages stay enabled");
    }
    tokio::spawn(purge());
}

/// mimalloc returns unused memory to the system only while it frees a page, so a quiet server would keep its peak. A large
/// block is a page of its own.
async fn purge() {
    loop {
        tokio::time::sleep(PURGE_EVERY).await;
        drop(std::hint::black_box(Vec::<u8>::with_capacity(PURGE_BLOCK_BYTES)));
    }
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
