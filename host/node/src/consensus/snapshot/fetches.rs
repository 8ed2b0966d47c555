//! Serves snapshots to nodes that ask for one: their state is lost, and their log no longer reaches back far enough to
//! rebuild it. Any replica can serve a snapshot, not only the leader, because applied entries are committed.
//!
//! Invariant: at most one snapshot is held for each node, and it is released when the node stops asking.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use skerry_model::NodeId;
use tokio::time::{Instant, sleep};

use super::outgoing::{Chunk, Next, stored};
use super::sender::time_for;
use super::{Error, Outgoing, Part, SnapshotHandle};
use crate::consensus::limits::SNAPSHOT_STALL_TIMEOUT;
use crate::consensus::state_machine::ShardState;
use crate::env::executor::{Executor, compute};
use crate::shard::raft::{LogId, Vote};

/// The snapshots of one shard that other nodes are fetching.
pub struct Fetches {
    state: Arc<ShardState>,
    chunk_bytes: usize,
    executor: Arc<dyn Executor>,
    by_node: Mutex<BTreeMap<NodeId, Fetch>>,
}

struct Fetch {
    outgoing: Outgoing,
    /// When the node last asked for a part.
    asked: Instant,
}

impl Fetches {
    #[must_use]
    pub fn new(state: Arc<ShardState>, chunk_bytes: usize, executor: Arc<dyn Executor>) -> Self {
        Self { state, chunk_bytes, executor, by_node: Mutex::default() }
    }

    /// The next part for a node that wants chunk `at.1` of snapshot `at.0`: that chunk, or the end of the snapshot. If
    /// this replica no longer holds that snapshot, or `at` is `None`, the beginning of a new one. Returns `None` if
    /// this replica has no rows yet.
    ///
    /// # Errors
    /// The rows cannot be flushed or read.
    pub async fn next(&self, node: NodeId, at: Option<(LogId, u64)>, vote: Vote) -> Result<Option<Part>, Error> {
        if at.is_none() {
            // A snapshot lacks the rows that are still in the store's overlay. A node that copies the shard anew needs
            // the newest entry.
            self.state.store().flush().await?;
        }
        let held = self.by_node.lock().remove(&node).map(|held| held.outgoing);
        let (mut outgoing, id, number) = match (held, at) {
            (Some(outgoing), Some((id, number))) if outgoing.id() == id => (outgoing, id, number),
            (held, _) => {
                let Some(snapshot) = stored(self.state.store().snapshot(), self.chunk_bytes)? else { return Ok(None) };
                let SnapshotHandle::Outgoing(newest) = snapshot.snapshot else { return Ok(None) };
                // A node that begins again continues at its last chunk. The held snapshot has been read up to there; a
                // new one would have to be read from the start.
                let outgoing = held.filter(|held| held.id() == newest.id()).unwrap_or(newest);
                let id = outgoing.id();
                self.hold(node, outgoing);
                return Ok(Some(Part::Begin { vote, id }));
            }
        };
        let read = compute(&*self.executor, move || (outgoing.chunk(number), outgoing)).await;
        let (next, outgoing) = read.ok_or(Error::Aborted)?;
        self.hold(node, outgoing);
        Ok(Some(match next? {
            Next::Chunk(Chunk { number, digest, rows }) => {
                sleep(time_for(rows.len())).await;
                Part::Chunk { id, number, digest, rows }
            }
            Next::End { digest, header } => Part::End { vote, id, digest, header },
        }))
    }

    /// Releases snapshots that no node has asked for in [`SNAPSHOT_STALL_TIMEOUT`]. As long as a snapshot is held, the
    /// store cannot delete the rows that it contains.
    pub fn forget_idle(&self) {
        self.by_node.lock().retain(|_, held| held.asked.elapsed() < SNAPSHOT_STALL_TIMEOUT);
    }

    fn hold(&self, node: NodeId, outgoing: Outgoing) {
        self.by_node.lock().insert(node, Fetch { outgoing, asked: Instant::now() });
    }
}
