//! Copies of documents for cache nodes ([`crate::fusion`]).

use serde::{Deserialize, Serialize};
use skerry_api::documents::Documents;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Consistency, Read};
use skerry_model::{NodeId, ShardId};

use super::DocumentService;
use crate::documents::limits::COPY_BYTES_OF_LEADER_MAX;
use crate::fusion::slots::Slot;
use crate::fusion::{CacheId, ReaderId, ReaderRequest, Reply, Session};
use crate::node::refused::Refused;
use crate::node::shard::Shard;

/// A request of a cache node about one shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum CacheRequest {
    /// For the leader: a session of the cache node.
    Reader(ReaderRequest),
    /// For the leader: a copy of a document, to keep as long as the grant of this session covers it.
    Fetch(Session, Address),
    /// For another replica: the same copy, once the replica has applied this log index.
    FetchAt(u64, Address),
    /// For any node: a read that the cache node cannot answer from a copy.
    Read(Address, Consistency),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum CacheReply {
    Reader(Reply),
    /// The cache node may keep the answer to the read.
    Lent(Result<Read, Problem>),
    /// The cache node may keep the document. Another replica sends it once it has applied this log index.
    LentAt(u64),
    /// The answer to this read only.
    Read(Result<Read, Problem>),
    /// This node does not lead the shard. Contains the leader, if known.
    NotLeader(Option<NodeId>),
}

impl DocumentService {
    pub async fn answer_cache(&self, shard: ShardId, cache: CacheId, request: CacheRequest) -> CacheReply {
        let Some(shard) = self.node.shard(shard) else { return CacheReply::NotLeader(None) };
        match request {
            CacheRequest::Reader(_) | CacheRequest::Fetch(..) if !shard.raft.is_leader() => {
                CacheReply::NotLeader(shard.leader())
            }
            // Only core nodes may know the ids of other cache nodes.
            CacheRequest::Reader(ReaderRequest::List) => CacheReply::Reader(Reply::Over),
            CacheRequest::Reader(request) => {
                match self.node.answer_reader(shard, ReaderId::Cache(cache), request).await {
                    Ok(reply) => CacheReply::Reader(reply),
                    Err(Refused::NotLeader(leader)) => CacheReply::NotLeader(leader),
                    Err(Refused::Problem(_)) => CacheReply::Reader(Reply::Over),
                }
            }
            CacheRequest::Fetch(session, at) => self.lend(shard, cache, session, at).await,
            CacheRequest::FetchAt(index, at) => match self.node.await_applied(shard, index).await {
                Ok(()) => self.copy(at).await,
                Err(problem) => CacheReply::Read(Err(problem)),
            },
            CacheRequest::Read(at, consistency) => CacheReply::Read(self.get(at, consistency).await),
        }
    }

    /// Lends a copy first and reads it afterwards: a write that comes between them then waits for the cache node.
    async fn lend(&self, shard: &Shard, cache: CacheId, session: Session, at: Address) -> CacheReply {
        let slot = Slot::of(&at.collection, &at.key);
        let Some(floor) = shard.lend(ReaderId::Cache(cache), session, slot) else {
            return CacheReply::Read(self.get(at, Consistency::Linearizable).await);
        };
        match self.copy(at).await {
            CacheReply::Lent(Ok(read))
                if read.view.bytes().len() > COPY_BYTES_OF_LEADER_MAX && shard.nodes().len() > 1 =>
            {
                CacheReply::LentAt(floor)
            }
            copy => copy,
        }
    }

    /// Reads a document from this node's rows, which are current enough. A Settle closes no documents, so the copy must not
    /// be older than an intent.
    async fn copy(&self, at: Address) -> CacheReply {
        if let Err(problem) = self.node.shard_of(&at.collection, &at.key).await_writers_of([&at]).await {
            return CacheReply::Read(Err(problem));
        }
        let read = self.get(at, Consistency::Local).await;
        match &read {
            Ok(_) => CacheReply::Lent(read),
            Err(problem) if problem.kind == ProblemKind::DocumentNotFound => CacheReply::Lent(read),
            Err(_) => CacheReply::Read(read),
        }
    }
}
