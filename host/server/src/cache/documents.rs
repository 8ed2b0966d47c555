//! Reads of documents on a cache node. The node keeps copies in memory as long as its grants cover them
//! ([`crate::fusion::copies`]).

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use skerry_api::documents::DocumentReader;
use skerry_model::ids::shard_of;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::{Address, Consistency, Read};
use skerry_model::{NodeId, ShardId};
use tokio::time::timeout;

use super::core::{Core, NODES_TRIED};
use crate::cache::limits::{CACHE_UNUSED_MAX, COPY_TIMEOUT};
use crate::documents::copies::{CacheReply, CacheRequest};
use crate::env::uptime::Uptime;
use crate::fusion::copies::{Copies, Stamp};
use crate::fusion::slots::Slot;
use crate::fusion::{ReaderRequest, Reply, TIMING};
use crate::node::limits::READ_TIMEOUT;
use crate::node::session::{AskLeader, GrantHolder};

/// The documents of the cluster, as a cache node reads them. Cheap to clone.
#[derive(Clone)]
pub(super) struct CachedDocuments(Arc<Inner>);

struct Inner {
    core: Core,
    shards: Vec<CachedShard>,
    /// A copy has the stamp that its slot had when it was requested. A read looks for the present stamp, so it finds no
    /// outdated copy.
    copies: Cache<(Address, Stamp), Copy, ByBytes>,
    reads: Counts,
}

struct CachedShard {
    id: ShardId,
    grant: GrantHolder<Copies>,
    leader: Mutex<Option<NodeId>>,
}

/// Counts reads since the node started.
#[derive(Default)]
pub(super) struct Counts {
    /// Answered from memory.
    pub(super) copy: AtomicU64,
    /// Answered with a new copy from the leader.
    pub(super) leader: AtomicU64,
    /// Answered with a new copy from another replica.
    pub(super) replica: AtomicU64,
    /// Answered by a core node, because no grant covers the document.
    pub(super) core: AtomicU64,
}

/// A document, or the reason why there is none.
type Answer = Arc<Result<Read, Problem>>;

#[derive(Clone)]
enum Copy {
    /// A document, or the answer that it does not exist.
    Lent(Answer),
    /// The leader did not lend the document, so each read that waited for it must ask.
    Refused,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<(Address, Stamp), Copy> for ByBytes {
    fn weight(&self, (at, _): &(Address, Stamp), copy: &Copy) -> u64 {
        const OVERHEAD: usize = 512;
        let view = match copy {
            Copy::Lent(read) => read.as_ref().as_ref().map_or(0, |read| read.view.bytes().len()),
            Copy::Refused => 0,
        };
        (view + at.collection.as_str().len() + at.key.as_str().len() + OVERHEAD) as u64
    }
}

impl CachedDocuments {
    /// Keeps copies of up to `bytes` bytes.
    pub(super) fn new(core: Core, bytes: u64, uptime: &Arc<dyn Uptime>) -> Self {
        const TYPICAL_BYTES: u64 = 2 << 10;
        let shard = |id| CachedShard {
            id: ShardId::new(id),
            grant: GrantHolder::new(Arc::clone(uptime), Copies::new(TIMING)),
            leader: Mutex::new(None),
        };
        let shards = (0..core.founding().shards).map(shard).collect();
        let expected = usize::try_from(bytes / TYPICAL_BYTES).unwrap_or(usize::MAX);
        let copies = Cache::with_weighter(expected, bytes, ByBytes);
        Self(Arc::new(Inner { core, shards, copies, reads: Counts::default() }))
    }

    pub(super) fn reads(&self) -> &Counts {
        &self.0.reads
    }

    /// The memory that the copies use, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.0.copies.weight()
    }

    /// Keeps a session with the leader of each shard. Never returns.
    pub(super) async fn keep_grants(&self) {
        let keep = |shard| async move { self.leader(shard).keep().await };
        futures::future::join_all(self.0.shards.iter().map(keep)).await;
    }

    /// Gives up all grants before the process stops, so that no write waits for it.
    pub(super) async fn leave(&self) {
        let leave = |shard| async move { self.leader(shard).leave().await };
        futures::future::join_all(self.0.shards.iter().map(leave)).await;
    }

    fn leader<'a>(&'a self, shard: &'a CachedShard) -> ShardLeader<'a> {
        ShardLeader { core: &self.0.core, shard }
    }

    /// Fetches a copy. Returns the answer to the read that needs it, if there is one, and what the cache keeps.
    async fn fetch(&self, shard: &CachedShard, at: &Address, slot: Slot, stamp: Stamp) -> (Option<Answer>, Copy) {
        let Inner { core, reads, .. } = &*self.0;
        let request = CacheRequest::Fetch(Copies::session(stamp), at.clone());
        let (count, reply) = match self.leader(shard).request(&request).await {
            Some(CacheReply::LentAt(floor)) => {
                let replica = core.another_than(*shard.leader.lock());
                let request = CacheRequest::FetchAt(floor, at.clone());
                (&reads.replica, core.ask(replica, shard.id, &request, COPY_TIMEOUT).await.ok())
            }
            reply => (&reads.leader, reply),
        };
        let answer = match reply {
            Some(CacheReply::Lent(read)) => {
                count.fetch_add(1, Ordering::Relaxed);
                let read = Arc::new(read);
                return (Some(Arc::clone(&read)), Copy::Lent(read));
            }
            Some(CacheReply::Read(read)) => {
                reads.core.fetch_add(1, Ordering::Relaxed);
                Some(Arc::new(read))
            }
            _ => None,
        };
        // Later reads must not find the refusal.
        shard.grant.change(|copies| copies.close(slot));
        (answer, Copy::Refused)
    }

    /// Has any core node answer a read.
    async fn ask(&self, shard: &CachedShard, at: Address, consistency: Consistency) -> Result<Read, Problem> {
        self.0.reads.core.fetch_add(1, Ordering::Relaxed);
        let request = CacheRequest::Read(at, consistency);
        for _ in 0..NODES_TRIED {
            match self.0.core.ask(None, shard.id, &request, READ_TIMEOUT).await {
                Ok(CacheReply::Read(read)) => return read,
                answer => tracing::debug!(?answer, "a core node did not answer a read"),
            }
        }
        Err(Problem::unavailable(Outcome::NotProposed, "no core node answers this cache node: try again"))
    }
}

impl DocumentReader for CachedDocuments {
    async fn read(&self, at: Address, consistency: Consistency) -> Result<Read, Problem> {
        let Inner { core, shards, copies, reads } = &*self.0;
        let shard = &shards[usize::from(shard_of(&at.collection, &at.key, core.founding().shards).get())];
        let slot = Slot::of(&at.collection, &at.key);
        // Core nodes check the parameters of other reads.
        let is_newest = matches!(consistency, Consistency::Linearizable | Consistency::Local);
        let stamp = if is_newest { shard.grant.look(|copies, now| copies.stamp(slot, now)) } else { None };
        let Some(stamp) = stamp else { return self.ask(shard, at, consistency).await };
        // Of all reads that need the same copy, one fetches it, and the others wait.
        let mut own = None;
        let fetching = async {
            let (answer, copy) = self.fetch(shard, &at, slot, stamp).await;
            own = answer;
            Ok::<_, Infallible>(copy)
        };
        let Ok(copy) = copies.get_or_insert_async(&(at.clone(), stamp), fetching).await;
        match (own, copy) {
            (Some(answer), _) => (*answer).clone(),
            (None, Copy::Lent(answer)) => {
                reads.copy.fetch_add(1, Ordering::Relaxed);
                (*answer).clone()
            }
            (None, Copy::Refused) => self.ask(shard, at, consistency).await,
        }
    }
}

/// The leader of a shard, as far as this node knows.
struct ShardLeader<'a> {
    core: &'a Core,
    shard: &'a CachedShard,
}

impl ShardLeader<'_> {
    async fn keep(&self) {
        self.shard.grant.keep(self, CACHE_UNUSED_MAX).await;
    }

    async fn leave(&self) {
        self.shard.grant.leave(self).await;
    }

    async fn request(&self, request: &CacheRequest) -> Option<CacheReply> {
        timeout(COPY_TIMEOUT, self.find(request)).await.unwrap_or_default()
    }

    async fn find(&self, request: &CacheRequest) -> Option<CacheReply> {
        for _ in 0..NODES_TRIED {
            let leader = *self.shard.leader.lock();
            let next = match self.core.ask(leader, self.shard.id, request, COPY_TIMEOUT).await {
                Ok(CacheReply::NotLeader(next)) => next,
                Ok(reply) => return Some(reply),
                Err(error) => {
                    tracing::debug!(shard = %self.shard.id, %error, "the leader did not answer");
                    None
                }
            };
            *self.shard.leader.lock() = next;
        }
        None
    }
}

impl AskLeader for ShardLeader<'_> {
    async fn ask(&self, request: ReaderRequest) -> Option<Reply> {
        match self.request(&CacheRequest::Reader(request)).await {
            Some(CacheReply::Reader(reply)) => Some(reply),
            _ => None,
        }
    }
}
