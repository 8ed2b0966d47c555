//! Receives a snapshot: writes its chunks to the keyspace of the next generation, and hands the complete generation to
//! openraft.
//!
//! Invariants: a shard receives at most one snapshot, the one begun last. Chunks are written once and in order. The
//! state of a transfer is in memory only; a generation that a crash leaves incomplete is deleted at the next start.

use std::future::Future;
use std::sync::Arc;

use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use skerry_model::NodeId;
use skerry_store::Keyspace;
use tokio::sync::Semaphore;

use super::chunk::{self, Chain};
use super::{Error, Generations, Part, Received, Reply, Snapshot, SnapshotHandle};
use crate::consensus::limits::SNAPSHOT_CHUNK_TIMEOUT;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::network::peers::Peers;
use crate::consensus::state_machine::ShardState;
use crate::shard::keys::header;
use crate::shard::raft::{LogId, SnapshotMeta, TypeConfig, Vote};

/// Receives the snapshots of one shard.
pub struct Receiver {
    generations: Generations,
    state: Arc<ShardState>,
    /// Held while a part is handled, so that parts are handled one after the other.
    turn: Semaphore,
    incoming: Mutex<Option<Incoming>>,
    /// The snapshot installed last. Its sender asks again if the answer was lost.
    installed: Mutex<Option<LogId>>,
}

/// An unfinished transfer.
struct Incoming {
    id: LogId,
    generation: u64,
    keyspace: Arc<dyn Keyspace>,
    /// Number of the next chunk to write.
    next: u64,
    /// The digest over the chunks written so far.
    chain: Chain,
}

impl Receiver {
    #[must_use]
    pub fn new(generations: Generations, state: Arc<ShardState>) -> Self {
        let (incoming, installed) = (Mutex::default(), Mutex::default());
        Self { generations, state, turn: Semaphore::new(1), incoming, installed }
    }

    /// Handles one part of a snapshot. `own` is this node's vote. `install` hands a complete snapshot to openraft.
    ///
    /// # Errors
    /// The part is malformed, or the state database or openraft failed. The sender may begin again.
    pub async fn take<F>(
        &self,
        part: Part,
        own: Vote,
        install: impl FnOnce(Vote, Snapshot) -> F,
    ) -> Result<Reply, Error>
    where
        F: Future<Output = Result<SnapshotResponse<TypeConfig>, Error>>,
    {
        let _turn = self.turn.acquire().await.expect("the semaphore is never closed");
        match part {
            Part::Begin { vote, .. } if own > vote => Ok(Reply::Installed(own)),
            Part::Begin { id, .. } if *self.installed.lock() == Some(id) => Ok(Reply::Installed(own)),
            Part::Begin { id, .. } => self.begin(id).await,
            Part::Chunk { id, number, digest, rows } => {
                let Some(mut incoming) = self.take_incoming(id) else { return Ok(Reply::Unknown) };
                if number == incoming.next && *blake3::hash(&rows).as_bytes() == digest {
                    // An error ends the transfer, because the keyspace may hold a part of the chunk.
                    let rows = chunk::decode(rows).map_err(|source| Error::Chunk { number, source })?;
                    self.generations.fill(Arc::clone(&incoming.keyspace), rows).await?;
                    incoming.chain = incoming.chain.with(&digest);
                    incoming.next += 1;
                }
                let wanted = incoming.next;
                *self.incoming.lock() = Some(incoming);
                Ok(Reply::Wanted(wanted))
            }
            Part::End { vote, id, digest, header } => {
                let Some(incoming) = self.take_incoming(id) else { return Ok(Reply::Unknown) };
                let generation = incoming.generation;
                if incoming.chain.end(&header) != digest {
                    tracing::warn!(shard = %self.state.id, %id, "discarding a received snapshot: its digest is wrong");
                    self.generations.delete(generation).await?;
                    return Ok(Reply::Unknown);
                }
                let meta = meta(&incoming, &header)?;
                let snapshot = SnapshotHandle::Received(Received { generation, header });
                let answer = install(vote, Snapshot { meta, snapshot }).await?;
                if self.state.generation() == generation {
                    tracing::info!(shard = %self.state.id, %id, generation, "a snapshot was installed");
                    *self.installed.lock() = Some(id);
                } else {
                    // openraft did not install the snapshot: the log has caught up, or the sender no longer leads.
                    self.generations.delete(generation).await?;
                }
                Ok(Reply::Installed(answer.vote))
            }
        }
    }

    /// Asks a peer for all parts of a snapshot, and installs it. Returns `false` if the peer stops answering, or its vote and
    /// the snapshot's log id are not `wanted`.
    ///
    /// # Errors
    /// As for [`Self::take`].
    pub async fn fetch<F>(
        &self,
        peers: &Peers,
        (node, peer): (NodeId, NodeId),
        wanted: impl Fn(&Vote, &LogId) -> bool,
        install: impl FnOnce(Vote, Snapshot) -> F,
    ) -> Result<bool, Error>
    where
        F: Future<Output = Result<SnapshotResponse<TypeConfig>, Error>>,
    {
        let (mut at, mut install) = (None, Some(install));
        loop {
            let answer =
                peers.call(peer, Lane::Bulk, self.state.id, Request::Fetch { node, at }, SNAPSHOT_CHUNK_TIMEOUT).await;
            let Ok(Response::Fetched(Some(part))) = answer else { return Ok(false) };
            let id = match &part {
                Part::Begin { vote, id } | Part::End { vote, id, .. } if !wanted(vote, id) => return Ok(false),
                Part::Begin { id, .. } | Part::Chunk { id, .. } | Part::End { id, .. } => *id,
            };
            let once = |vote, whole| install.take().expect("the loop ends with the last part")(vote, whole);
            match self.take(part, Vote::new(0, node), once).await? {
                Reply::Wanted(number) => at = Some((id, number)),
                Reply::Installed(_) => return Ok(true),
                Reply::Unknown => return Ok(false),
            }
        }
    }

    /// Continues the transfer of this snapshot, or starts it and discards any other unfinished one.
    async fn begin(&self, id: LogId) -> Result<Reply, Error> {
        if let Some(incoming) = self.incoming.lock().as_ref().filter(|incoming| incoming.id == id) {
            return Ok(Reply::Wanted(incoming.next));
        }
        *self.incoming.lock() = None;
        let generation = self.state.generation() + 1;
        let keyspace = self.generations.make(generation).await?;
        let chain = Chain::default();
        *self.incoming.lock() = Some(Incoming { id, generation, keyspace, next: 0, chain });
        Ok(Reply::Wanted(0))
    }

    fn take_incoming(&self, id: LogId) -> Option<Incoming> {
        self.incoming.lock().take_if(|incoming| incoming.id == id)
    }
}

/// The last log id and the membership that openraft needs to know, from the rows of the snapshot.
fn meta(incoming: &Incoming, header: &[u8]) -> Result<SnapshotMeta, Error> {
    let (id, found) = (incoming.id, header::decode(header)?.applied);
    if found != Some(id) {
        return Err(Error::OtherHeader { id, found });
    }
    let last_membership = header::membership::<Error>(&*incoming.keyspace)?;
    Ok(SnapshotMeta { last_log_id: Some(id), last_membership })
}
