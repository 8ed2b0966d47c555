//! The memory budget of a node or an edge (`--memory`), and the table that divides it among caches, buffers and queues.
//!
//! A full cache evicts entries, and a full queue makes its senders wait or answers 429. An item that is larger than a whole
//! share takes all of that share, so the budget never decides which requests are legal. Only the limit of the machine or
//! container does: a change that cannot fit into it is refused.

use std::fmt;
use std::sync::OnceLock;

use crate::limits::{
    EDGE_MEMORY_BYTES, EDGE_MEMORY_BYTES_MIN, EDGE_PROGRAM_BYTES, NODE_MEMORY_BYTES, NODE_MEMORY_BYTES_MIN,
    NODE_PROGRAM_BYTES,
};

static OF_PROCESS: OnceLock<MemoryBudget> = OnceLock::new();
static HEADROOM: OnceLock<usize> = OnceLock::new();

/// The bytes that one change may take before the process is killed.
pub(crate) fn headroom() -> usize {
    HEADROOM.get().copied().unwrap_or(usize::MAX)
}

/// The kind of server that a budget is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerKind {
    /// A core node.
    Core,
    /// A cache node.
    Cache,
    /// An edge.
    Edge,
}

impl ServerKind {
    /// The smallest budget, in bytes.
    #[must_use]
    pub const fn bytes_min(self) -> u64 {
        match self {
            Self::Core | Self::Cache => NODE_MEMORY_BYTES_MIN,
            Self::Edge => EDGE_MEMORY_BYTES_MIN,
        }
    }

    const fn program_bytes(self) -> u64 {
        match self {
            Self::Core | Self::Cache => NODE_PROGRAM_BYTES,
            Self::Edge => EDGE_PROGRAM_BYTES,
        }
    }
}

/// A part of a [`MemoryBudget`]. Each is for all shards together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Share {
    /// The block cache of the state database. At an edge also the memtable, and on a cache node the copies.
    Database,
    /// Applied rows that are not yet in the database.
    Overlay,
    /// The memtable of the Raft log.
    LogDatabase,
    /// Log entries that wait for the disk.
    LogQueue,
    /// The newest log entries, for followers.
    RecentEntries,
    /// Records that are proposed, but not yet applied.
    Proposals,
    /// Merge documents between two writes.
    LiveDocuments,
    /// Compiled JSON Schemas.
    Schemas,
    /// Responses to recent reads.
    RecentReads,
    /// Large requests and their parsed bodies.
    Requests,
    /// Large responses that clients have not read yet.
    Answers,
    /// Sync frames whose transfer can be resumed.
    Frames,
    /// The queues of the connections between nodes.
    Peers,
    /// Open transactions, and those that commit over several shards.
    Transactions,
    /// The segments and chunks that are being archived.
    Archive,
    /// Documents of linked clusters that are being merged.
    Links,
}

/// Percent of the memory beyond the program itself: on a core node, on a cache node, at an edge. The remainder is for
/// evaluations, connections, the allocator, and the reserves that the pools of clients have above their shares.
const SHARES: [(Share, [u64; 3]); 16] = [
    (Share::Database, [20, 60, 30]),
    (Share::Overlay, [18, 0, 0]),
    (Share::LogDatabase, [4, 0, 0]),
    (Share::LogQueue, [2, 0, 0]),
    (Share::RecentEntries, [2, 0, 0]),
    (Share::Proposals, [4, 0, 0]),
    (Share::LiveDocuments, [6, 0, 10]),
    (Share::Schemas, [1, 0, 3]),
    (Share::RecentReads, [3, 0, 0]),
    (Share::Requests, [8, 10, 20]),
    (Share::Answers, [8, 10, 15]),
    (Share::Frames, [4, 0, 0]),
    (Share::Peers, [3, 3, 0]),
    (Share::Transactions, [6, 0, 0]),
    (Share::Archive, [2, 0, 0]),
    (Share::Links, [2, 0, 0]),
];

impl Share {
    /// The bytes of this share of [`MemoryBudget::of_process`].
    #[must_use]
    pub fn bytes(self) -> usize {
        MemoryBudget::of_process().share(self)
    }
}

/// A budget is below the minimum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{} of memory are too little: the minimum is {}", Size(*bytes), Size(*bytes_min))]
pub struct TooLittleMemory {
    /// The refused budget.
    pub bytes: u64,
    /// The smallest budget that is accepted.
    pub bytes_min: u64,
}

/// The memory that a server plans with, including its program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    kind: ServerKind,
    bytes: u64,
}

impl MemoryBudget {
    /// # Errors
    /// `bytes` is below [`ServerKind::bytes_min`].
    pub const fn new(kind: ServerKind, bytes: u64) -> Result<Self, TooLittleMemory> {
        let bytes_min = kind.bytes_min();
        if bytes < bytes_min { Err(TooLittleMemory { bytes, bytes_min }) } else { Ok(Self { kind, bytes }) }
    }

    /// The default on a machine with ample memory.
    #[must_use]
    pub const fn standard(kind: ServerKind) -> Self {
        let bytes = match kind {
            ServerKind::Core | ServerKind::Cache => NODE_MEMORY_BYTES,
            ServerKind::Edge => EDGE_MEMORY_BYTES,
        };
        Self { kind, bytes }
    }

    /// The default for a server that is killed beyond `limit` bytes. If possible, half is left for the system's file cache.
    ///
    /// # Errors
    /// `limit` is below [`ServerKind::bytes_min`].
    pub fn within(kind: ServerKind, limit: u64) -> Result<Self, TooLittleMemory> {
        Self::new(kind, (limit / 2).clamp(kind.bytes_min(), Self::standard(kind).bytes).min(limit))
    }

    /// The budget of each node in this process, and of its HTTP servers. Unless the program has set one, it is the
    /// standard of a core node, so a simulation does not depend on its machine.
    #[must_use]
    pub fn of_process() -> Self {
        OF_PROCESS.get().copied().unwrap_or(Self::standard(ServerKind::Core))
    }

    /// Makes this [`Self::of_process`]. Call it before the first server starts. Only the first call has an effect.
    pub fn set_for_process(self) {
        OF_PROCESS.get_or_init(|| self);
    }

    /// Says that the process with this budget is killed beyond `limit` bytes. From then on, a change of a merge document is
    /// refused unless it fits beside half of the budget. Only the first call has an effect.
    pub fn set_process_limit(self, limit: u64) {
        HEADROOM.get_or_init(|| usize::try_from(limit - self.bytes.min(limit) / 2).unwrap_or(usize::MAX));
    }

    /// The whole budget.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.bytes
    }

    /// The bytes of one share; 0 if this kind of server has no use for it.
    #[must_use]
    pub fn share(self, share: Share) -> usize {
        let percent = SHARES.iter().find(|(listed, _)| *listed == share).map_or(0, |(_, row)| row[self.kind as usize]);
        usize::try_from((self.bytes - self.kind.program_bytes()) / 100 * percent).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for MemoryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Size(self.bytes).fmt(f)
    }
}

struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 >> 20 {
            0 => write!(f, "{} bytes", self.0),
            mebibytes => write!(f, "{mebibytes}MiB"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_and_the_program_fit_into_the_budget() {
        for kind in [ServerKind::Core, ServerKind::Cache, ServerKind::Edge] {
            for bytes in [kind.bytes_min(), 256 << 20, 1 << 40, u64::MAX] {
                let budget = MemoryBudget::new(kind, bytes).unwrap();
                let shared: u64 = SHARES.iter().map(|(share, _)| budget.share(*share) as u64).sum();
                let pooled = [Share::Requests, Share::Answers, Share::Transactions];
                let reserves: u64 = pooled.iter().map(|share| budget.share(*share) as u64 / 4).sum();
                assert!(shared + reserves + kind.program_bytes() < bytes, "{budget:?}");
            }
        }
    }

    #[test]
    fn the_default_stays_within_the_limit() {
        let default = |kind, limit: u64| MemoryBudget::within(kind, limit << 20).map(|budget| budget.bytes() >> 20);
        assert_eq!(default(ServerKind::Core, 65_536), Ok(2_048));
        assert_eq!(default(ServerKind::Core, 512), Ok(256));
        assert_eq!(default(ServerKind::Core, 200), Ok(192));
        assert_eq!(default(ServerKind::Edge, 512), Ok(64));
        let refused = default(ServerKind::Core, 100).unwrap_err();
        assert_eq!(refused.to_string(), "100MiB of memory are too little: the minimum is 192MiB");
    }
}
