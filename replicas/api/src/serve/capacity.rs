//! How many connections fit into the memory budget and the open files of a process.

use skerry_model::memory::MemoryBudget;

use crate::limits::{BUDGET_BYTES_PER_EDGE, CONNECTIONS_MAX, OPEN_FILES_RESERVED};
use crate::open_files;

/// Other clients keep one connection for this many waiting edges.
const EDGES_PER_CLIENT: usize = 8;

#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    pub connections: usize,
    /// The part of the connections on which edges may wait for changes.
    pub edges: usize,
}

impl Capacity {
    #[must_use]
    pub fn of_process() -> Self {
        Self::within(MemoryBudget::of_process().bytes(), open_files::limit())
    }

    fn within(budget: u64, open_files: u64) -> Self {
        let free_files = open_files.saturating_sub(OPEN_FILES_RESERVED).max(open_files / 4);
        let [free_files, edges] =
            [free_files, budget / BUDGET_BYTES_PER_EDGE].map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        let edges = edges.max(CONNECTIONS_MAX);
        let connections = free_files.min(edges.saturating_add(edges / EDGES_PER_CLIENT));
        Self { connections, edges: connections - connections / (EDGES_PER_CLIENT + 1) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_and_open_files_limit_the_connections() {
        for (mebibytes, files, connections, edges) in [
            (1_024, 1 << 20, 18_432, 16_384),
            (8_192, u64::MAX, 147_456, 131_072),
            (192, 1 << 20, 4_608, 4_096),
            (1_024, 1_024, 384, 342),
            (1_024, 256, 64, 57),
        ] {
            assert_eq!(Capacity::within(mebibytes << 20, files), Capacity { connections, edges });
        }
    }
}
