//! Implements openraft's network traits: one client per Raft group and peer. All clients share the connections of
//! [`Peers`].

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::OptionFuture;
use futures::stream::FuturesOrdered;
use futures::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::{OptionalSend, StorageError};
use skerry_model::{NodeId, ShardId, Term};
use tokio::time::{Instant, sleep_until};

use super::message::{Lane, Request, Response};
use super::notices::Notices;
use super::peers::{self, Peers};
use crate::consensus::limits::{NODE_APPEND_TIMEOUT, SNAPSHOT_CHUNK_TIMEOUT, SNAPSHOT_INSTALL_TIMEOUT};
use crate::consensus::snapshot::{self, Failure, Part, Snapshot, SnapshotHandle};
use crate::env::executor::Executor;
use crate::shard::raft::{NodeAddress, TypeConfig, Vote};

/// Number of appends that may wait for an answer from one peer.
const PIPELINE_DEPTH: usize = 8;

/// The lease of a shard's leader. A node that has answered a heartbeat votes for no other leader for
/// [`ELECTION_TIMEOUT_MAX`](crate::consensus::limits::ELECTION_TIMEOUT_MAX), unless this one hands over the leadership.
///
/// openraft has a lease of its own, but its clock stands still while the machine is suspended. It also infers from log ids
/// which request an answer belongs to. Here each answer counts only for its own request.
pub trait Lease: Send + Sync {
    /// The time that [`answered`](Self::answered) gets.
    fn now(&self) -> Duration;

    /// A node has accepted a heartbeat or entries of this term, which were sent at this time.
    fn answered(&self, node: NodeId, term: Term, sent: Duration);

    /// Makes sure that nothing relies on the lease of this term any longer. This node will hand over the leadership.
    fn end(&self, term: Term) -> BoxFuture<'_, ()>;
}

/// Creates the clients of one shard.
pub struct Factory {
    pub shard: ShardId,
    pub peers: Arc<Peers>,
    /// Reads the chunks of snapshots.
    pub executor: Arc<dyn Executor>,
    /// Entries up to this index are to be purged. An append stream that still has to send some of them ends, because
    /// openraft does not purge entries that a stream reads.
    pub cut: Arc<AtomicU64>,
    pub lease: Arc<dyn Lease>,
}

/// Sends the requests of one shard to one peer.
pub struct Client {
    shard: ShardId,
    target: NodeId,
    peers: Arc<Peers>,
    executor: Arc<dyn Executor>,
    cut: Arc<AtomicU64>,
    lease: Arc<dyn Lease>,
    /// This client sends only heartbeats. They use the control lane, so they never wait behind entries.
    carries_heartbeats: bool,
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, address: &NodeAddress) -> Client {
        self.peers.learn(target, address);
        let (peers, executor, cut) = (Arc::clone(&self.peers), Arc::clone(&self.executor), Arc::clone(&self.cut));
        let lease = Arc::clone(&self.lease);
        Client { shard: self.shard, target, peers, executor, cut, lease, carries_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, address: &NodeAddress) -> Client {
        Client { carries_heartbeats: true, ..self.new_client(target, address).await }
    }
}

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

impl Client {
    /// Fails if this node may not campaign. Connects to the peer first, because both nodes then tell each other the
    /// promises that they remember.
    async fn may_campaign(&self) -> Rpc<()> {
        self.peers.meet(self.target).await.map_err(|error| rpc_error(&error))?;
        if self.peers.promises().may_campaign(self.shard) {
            return Ok(());
        }
        let reason = std::io::Error::other("this node lacks committed entries, or may have voted in this term before");
        Err(RPCError::Unreachable(Unreachable::new(&reason)))
    }

    async fn call(&self, lane: Lane, request: Request, limit: Duration) -> Rpc<Response> {
        self.peers.call(self.target, lane, self.shard, request, limit).await.map_err(|error| rpc_error(&error))
    }
}

/// Sends appends one after the other, so that they stay in order, and does not wait for each answer.
struct Pipeline<S> {
    lease: Arc<dyn Lease>,
    input: S,
    ended: bool,
    notices: Notices<AppendEntriesRequest<TypeConfig>>,
    waiting: FuturesOrdered<BoxFuture<'static, Rpc<AppendResult<TypeConfig>>>>,
    peers: Arc<Peers>,
    target: NodeId,
    shard: ShardId,
    cut: Arc<AtomicU64>,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Pipeline<S> {
    /// The next answer. After an error or a conflict the stream ends, and openraft starts a new one at the last entry
    /// that it knows to match.
    async fn next(mut self) -> Option<(Rpc<AppendResult<TypeConfig>>, Option<Self>)> {
        loop {
            let may_send = !self.ended && self.waiting.len() < PIPELINE_DEPTH;
            let due = self.notices.due().filter(|_| may_send);
            let request = tokio::select! {
                biased;
                Some(answer) = self.waiting.next() => {
                    let goes_on = matches!(answer, Ok(Ok(_)));
                    return Some((answer, goes_on.then_some(self)));
                }
                request = self.input.next(), if may_send => match request {
                    Some(request) if request.entries.is_empty() => self.notices.notice(request, Instant::now()),
                    Some(request) => {
                        self.notices.entries(Instant::now());
                        Some(request)
                    }
                    None => {
                        self.ended = true;
                        self.notices.release()
                    }
                },
                Some(()) = OptionFuture::from(due.map(sleep_until)) => self.notices.release(),
                else => return None,
            };
            if let Some(request) = request
                && let Err(error) = self.send(request).await
            {
                return Some((Err(error), None));
            }
        }
    }

    async fn send(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Rpc<()> {
        if request.prev_log_id.map_or(0, |prev| prev.index) < self.cut.load(Ordering::Relaxed) {
            let reason = std::io::Error::other("the next entries for this peer are being purged");
            return Err(RPCError::Network(NetworkError::new(&reason)));
        }
        let (lease, target) = (Arc::clone(&self.lease), self.target);
        let (term, at) = (Term::new(request.vote.leader_id.term), lease.now());
        let sent = self.peers.send(self.target, Lane::Append, self.shard, Request::Append(request.into())).await;
        self.waiting.push_back(Box::pin(async move {
            let answer = answer(sent).await;
            if matches!(answer, Ok(Ok(_))) {
                lease.answered(target, term, at);
            }
            answer
        }));
        Ok(())
    }
}

async fn answer(sent: Result<peers::PendingReply, peers::Error>) -> Rpc<AppendResult<TypeConfig>> {
    let pending = sent.map_err(|error| rpc_error(&error))?;
    match pending.answer(NODE_APPEND_TIMEOUT).await {
        Ok(Response::Append(result)) => Ok(result.map_err(Into::into)),
        Ok(other) => Err(unexpected(&other)),
        Err(error) => Err(rpc_error(&error)),
    }
}

fn rpc_error(error: &peers::Error) -> RPCError<TypeConfig> {
    match error {
        peers::Error::Unreachable { .. } => RPCError::Unreachable(Unreachable::new(error)),
        peers::Error::NoAnswer { .. } => RPCError::Network(NetworkError::new(error)),
    }
}

/// The error for an answer that does not fit the request: usually the peer could not handle it.
fn unexpected(response: &Response) -> RPCError<TypeConfig> {
    let reason = match response {
        Response::Failed(reason) => reason.clone(),
        _ => "the answer of the peer does not fit the request".to_owned(),
    };
    RPCError::Network(NetworkError::new(&std::io::Error::other(reason)))
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        let (term, sent) = (Term::new(request.vote.leader_id.term), self.lease.now());
        let previous = request.prev_log_id;
        let response = self.call(Lane::Control, Request::Heartbeat(request.into()), option.hard_ttl()).await?;
        let Response::Heartbeat(answer) = &response else { return Err(unexpected(&response)) };
        let result = answer.clone().into_result(previous).ok_or_else(|| unexpected(&response))?;
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.lease.answered(self.target, term, sent);
        }
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.carries_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let pipeline = Pipeline {
            lease: Arc::clone(&self.lease),
            input,
            ended: false,
            notices: Notices::new(),
            waiting: FuturesOrdered::new(),
            peers: Arc::clone(&self.peers),
            target: self.target,
            shard: self.shard,
            cut: Arc::clone(&self.cut),
        };
        let answers = stream::unfold(Some(pipeline), |pipeline| async move { pipeline?.next().await });
        let answers: BoxStream<'s, _> = Box::pin(answers);
        Box::pin(async move { Ok(answers) })
    }

    async fn vote(&mut self, request: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        self.may_campaign().await?;
        match self.call(Lane::Control, Request::Vote(request.into()), option.soft_ttl()).await? {
            Response::Vote(response) => {
                self.peers.promises().has_voted(self.target, self.shard, response.vote.leader_id.term);
                Ok(response.into())
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn pre_vote(&mut self, request: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        self.may_campaign().await?;
        match self.call(Lane::Control, Request::PreVote(request.into()), option.soft_ttl()).await? {
            Response::Vote(response) => Ok(response.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Has no time limit for the whole transfer. It ends early only if it makes no progress.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotHandle::Outgoing(outgoing) = snapshot.snapshot else {
            return Err(ReplicationClosed::new("only a snapshot of this node's own rows can be sent").into());
        };
        let ask = |part: Part| async {
            let is_end = matches!(part, Part::End { .. });
            let limit = if is_end { SNAPSHOT_INSTALL_TIMEOUT } else { SNAPSHOT_CHUNK_TIMEOUT };
            match self.call(Lane::Bulk, Request::Snapshot(part), limit).await? {
                Response::Snapshot(reply) => Ok(reply),
                other => Err(unexpected(&other)),
            }
        };
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = snapshot::send(vote, outgoing, &self.executor, ask) => sent,
        };
        sent.map(SnapshotResponse::new).map_err(|failure| match failure {
            Failure::Peer(RPCError::Unreachable(unreachable)) => unreachable.into(),
            Failure::Here(error) => StorageError::read_snapshot(None, TypeConfig::err_from_error(&error)).into(),
            Failure::Peer(_) | Failure::NotTaken => NetworkError::new(&failure).into(),
        })
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        // openraft also hands over by itself, after this node was removed from the group.
        self.lease.end(Term::new(request.from_leader().leader_id.term)).await;
        match self.call(Lane::Control, Request::TransferLeader(request.into()), option.soft_ttl()).await? {
            Response::TransferLeader(response) => Ok(response.map_err(Into::into)),
            other => Err(unexpected(&other)),
        }
    }
}
