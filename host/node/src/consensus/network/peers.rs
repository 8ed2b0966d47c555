//! Sends requests to other nodes. There is one connection per peer and lane. It is opened when it is first needed, and
//! many requests can wait for their answers on it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use skerry_model::env::Clock;
use skerry_model::{NodeId, Nonce, ShardId};
use tokio::sync::oneshot;
use tokio::time::{Instant, interval, timeout, timeout_at};

use super::call::{PeerCall, PeerReply};
use super::compat::{CallFrame, ReplyFrame, is_refusal_of_removed};
use super::hello::{Founding, Hello, HttpRoutes, NO_NODE, PROTOCOL, Purpose, Welcome, prove};
use super::message::{Lane, Request, Response};
use super::wire::{self, Outbox};
use crate::consensus::divergence::Histories;
use crate::consensus::limits::{
    NODE_BULK_SILENCE_MAX, NODE_CONNECT_TIMEOUT, NODE_CONNECTION_CHECK, NODE_FRAME_BYTES_MAX, NODE_PLACES_MAX,
};
use crate::consensus::promises::{Introduction, Promises};
use crate::env::limits::NODE_SILENCE_MAX;
use crate::env::network::{Network, Stream};
use crate::shard::format::Release;
use crate::shard::raft::NodeAddress;

/// Why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request was not sent.
    #[error("node {node} at {address} cannot be reached: {reason}")]
    Unreachable { node: NodeId, address: String, reason: String },
    /// The request may have been carried out.
    #[error("node {node} gave no answer: {reason}")]
    NoAnswer { node: NodeId, reason: String },
}

/// This node, as it names itself to its peers.
#[derive(Debug, Clone)]
pub struct Caller {
    pub node: NodeId,
    /// Random id of the data folder.
    pub folder: Nonce,
}

/// The connections of this node to its peers, and the peers' addresses.
pub struct Peers {
    caller: Caller,
    founding: Founding,
    promises: Arc<Promises>,
    histories: Histories,
    addresses: Mutex<BTreeMap<NodeId, KnownAddresses>>,
    network: Arc<dyn Network>,
    clock: Arc<dyn Clock>,
    lines: Mutex<BTreeMap<(NodeId, Lane), Arc<PeerConnection>>>,
}

/// The addresses at which a node may be reachable. After each failure another one is tried, since a node can move.
#[derive(Debug, Clone, Default)]
struct KnownAddresses {
    known: Vec<NodeAddress>,
    /// Position in `known` of the address to try next.
    at: usize,
}

impl KnownAddresses {
    fn now(&self) -> Option<&NodeAddress> {
        self.known.get(self.at)
    }

    /// Adds an address, which is tried after the others.
    fn add(&mut self, address: &NodeAddress) {
        if !self.known.contains(address) {
            self.known.truncate(NODE_PLACES_MAX - 1);
            self.known.push(address.clone());
        }
    }

    /// Makes this the first address to try.
    fn move_to(&mut self, address: &NodeAddress) {
        self.known.retain(|known| known != address);
        self.known.insert(0, address.clone());
        self.known.truncate(NODE_PLACES_MAX);
        self.at = 0;
    }

    fn try_next(&mut self) {
        self.at = (self.at + 1) % self.known.len().max(1);
    }
}

/// The state of the connection to one peer on one lane.
struct PeerConnection {
    connection: Mutex<Option<Connection>>,
    /// Held by the one task that connects.
    connecting: tokio::sync::Semaphore,
    /// Why the peer refused the last attempt. The same reason is logged only once.
    refused: Mutex<Option<String>>,
    /// Time and reason of the last failed attempt. All tasks that waited for that attempt fail with it.
    failed: Mutex<Option<(Instant, String)>>,
}

#[derive(Clone)]
struct Connection {
    frames: Outbox,
    waiting: Arc<AwaitedReplies>,
    /// Whether the peer understands promises. A peer with an older version would close the connection.
    remembers: bool,
}

#[derive(Default)]
struct AwaitedReplies {
    /// The number of the next request.
    next: AtomicU64,
    /// Number of requests sent.
    sent: AtomicU64,
    /// Number of answers received.
    answered: AtomicU64,
    replies: Mutex<BTreeMap<u64, oneshot::Sender<PeerReply>>>,
}

/// A request that was sent and waits for its answer.
pub struct PendingReply {
    node: NodeId,
    reply: oneshot::Receiver<PeerReply>,
    waiting: Arc<AwaitedReplies>,
    id: u64,
}

impl Peers {
    #[must_use]
    pub fn new(
        caller: Caller,
        founding: Founding,
        promises: Arc<Promises>,
        network: Arc<dyn Network>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (addresses, lines) = (Mutex::default(), Mutex::default());
        Self { caller, founding, promises, histories: Histories::default(), addresses, network, clock, lines }
    }

    #[must_use]
    pub fn promises(&self) -> &Promises {
        &self.promises
    }

    #[must_use]
    pub fn histories(&self) -> &Histories {
        &self.histories
    }

    /// The address to try next for every known node.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<NodeId, NodeAddress> {
        let addresses = self.addresses.lock();
        addresses.iter().filter_map(|(node, places)| Some((*node, places.now()?.clone()))).collect()
    }

    /// All known nodes except this one.
    #[must_use]
    pub fn others(&self) -> Vec<NodeId> {
        self.addresses.lock().keys().copied().filter(|id| *id != self.caller.node).collect()
    }

    /// Remembers another address at which a node may be reachable.
    pub fn learn(&self, node: NodeId, address: &NodeAddress) {
        self.addresses.lock().entry(node).or_default().add(address);
    }

    /// Remembers the present address of a node, as told by the node itself or by the operator.
    pub fn moved(&self, node: NodeId, address: &NodeAddress) {
        self.addresses.lock().entry(node).or_default().move_to(address);
    }

    #[must_use]
    pub fn founding(&self) -> &Founding {
        &self.founding
    }

    /// The address to try next for a node.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<NodeAddress> {
        self.addresses.lock().get(&node).and_then(KnownAddresses::now).cloned()
    }

    /// Whether one of these peers has refused this node as removed, and none of them is connected.
    #[must_use]
    pub fn refuse_as_removed(&self, peers: &[NodeId]) -> bool {
        let lines: Vec<_> = self
            .lines
            .lock()
            .iter()
            .filter(|((peer, _), _)| peers.contains(peer))
            .map(|(_, line)| Arc::clone(line))
            .collect();
        lines.iter().all(|line| line.open().is_none())
            && lines.iter().any(|line| {
                line.refused.lock().as_deref().is_some_and(|refusal| is_refusal_of_removed(refusal, self.caller.node))
            })
    }

    /// Connects to a peer unless there is a connection already. The peer has then stored the id of this node's data
    /// folder.
    ///
    /// # Errors
    /// [`Error::Unreachable`]
    pub async fn meet(&self, node: NodeId) -> Result<(), Error> {
        self.connection(node, Lane::Control).await.map(|_| ())
    }

    /// Tells a peer the time of this node's clock. The time is in the Hello, so this opens a connection only for that.
    pub async fn tell_clock(&self, node: NodeId) {
        if let Err(error) = timeout(NODE_CONNECT_TIMEOUT, self.greet(node, Lane::Control)).await {
            tracing::debug!(peer = %node, %error, "cannot tell a peer the time of this node's clock");
        }
    }

    /// Compares histories with a peer again. Only a new connection does that.
    pub async fn compare_histories(&self, node: NodeId) {
        if let Err(error) = timeout(NODE_CONNECT_TIMEOUT, self.greet(node, Lane::Control)).await {
            tracing::debug!(peer = %node, %error, "cannot compare histories with a peer");
        }
    }

    /// Sends this node's promises to a peer. The answer has the promises of this node that the peer remembers.
    pub async fn promise(&self, node: NodeId) {
        let Ok(connection) = self.connection(node, Lane::Control).await else { return };
        if !connection.remembers {
            return;
        }
        let own = self.promises.own();
        let said = Request::Promise(self.caller.node, own.clone());
        let answer = self.call(node, Lane::Control, ShardId::new(0), said, NODE_CONNECT_TIMEOUT).await;
        if let Ok(Response::Promised(remembered, addresses)) = answer {
            for (other, address) in addresses.iter().filter(|(other, _)| **other != self.caller.node) {
                self.learn(*other, address);
            }
            self.promises.hear(node, &remembered);
            self.promises.compare(node, &own, &remembered);
        }
    }

    /// Sends a request and waits for the answer.
    ///
    /// # Errors
    /// The kind of [`Error`] tells whether the request may have been carried out.
    pub async fn call(
        &self,
        node: NodeId,
        lane: Lane,
        shard: ShardId,
        request: Request,
        limit: Duration,
    ) -> Result<Response, Error> {
        self.ask(node, lane, shard, request.into(), limit).await.map(PeerReply::into_released)
    }

    /// Sends a call and waits for the answer.
    ///
    /// # Errors
    /// The kind of [`Error`] tells whether the call may have been carried out.
    #[doc(hidden)]
    pub async fn ask(
        &self,
        node: NodeId,
        lane: Lane,
        shard: ShardId,
        call: PeerCall,
        limit: Duration,
    ) -> Result<PeerReply, Error> {
        let deadline = Instant::now() + limit;
        let pending = match timeout_at(deadline, self.send_call(node, lane, shard, call)).await {
            Ok(sent) => sent?,
            Err(_elapsed) => return Err(self.unreachable(node, "it took too long".to_owned())),
        };
        pending.receive(deadline - Instant::now()).await
    }

    /// Sends a request. The requests of one task on one lane arrive in the order of its calls.
    ///
    /// # Errors
    /// [`Error::Unreachable`]
    pub async fn send(
        &self,
        node: NodeId,
        lane: Lane,
        shard: ShardId,
        request: Request,
    ) -> Result<PendingReply, Error> {
        self.send_call(node, lane, shard, request.into()).await
    }

    async fn send_call(&self, node: NodeId, lane: Lane, shard: ShardId, call: PeerCall) -> Result<PendingReply, Error> {
        let connection = self.connection(node, lane).await?;
        let id = connection.waiting.next.fetch_add(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        connection.waiting.replies.lock().insert(id, sender);
        let pending = PendingReply { node, reply, waiting: Arc::clone(&connection.waiting), id };
        let frame = CallFrame::new(id, shard, call).encode();
        // Only this request fails. If it were sent, the peer would close the connection, and all other requests would
        // fail too.
        if frame.len() > NODE_FRAME_BYTES_MAX {
            let (bytes, max) = (frame.len(), NODE_FRAME_BYTES_MAX);
            return Err(self.unreachable(node, format!("the request is {bytes} bytes, the limit is {max}")));
        }
        match connection.frames.send(frame).await {
            Ok(()) => {
                pending.waiting.sent.fetch_add(1, Ordering::Relaxed);
                Ok(pending)
            }
            Err(wire::Closed) => Err(self.unreachable(node, "the connection was closed".to_owned())),
        }
    }

    fn unreachable(&self, node: NodeId, reason: String) -> Error {
        let address = self.address(node).map(|address| address.node).unwrap_or_default();
        Error::Unreachable { node, address, reason }
    }

    async fn connection(&self, node: NodeId, lane: Lane) -> Result<Connection, Error> {
        let line = Arc::clone(self.lines.lock().entry((node, lane)).or_insert_with(|| {
            Arc::new(PeerConnection {
                connection: Mutex::new(None),
                connecting: tokio::sync::Semaphore::new(1),
                refused: Mutex::new(None),
                failed: Mutex::new(None),
            })
        }));
        if let Some(connection) = line.open() {
            return Ok(connection);
        }
        let began = Instant::now();
        // One task connects, and the others wait for the result.
        let _connecting = line.connecting.acquire().await.expect("the semaphore is never closed");
        if let Some(connection) = line.open() {
            return Ok(connection);
        }
        let failed = line.failed.lock().clone();
        if let Some((_, reason)) = failed.filter(|(at, _)| *at >= began) {
            return Err(self.unreachable(node, reason));
        }
        let connected = match timeout(NODE_CONNECT_TIMEOUT, self.connect(node, lane, &line)).await {
            Ok(connected) => connected,
            Err(_elapsed) => Err(io::ErrorKind::TimedOut.into()),
        };
        let connection = connected.map_err(|error| {
            *line.failed.lock() = Some((Instant::now(), error.to_string()));
            let unreachable = self.unreachable(node, error.to_string());
            self.addresses.lock().entry(node).and_modify(KnownAddresses::try_next);
            unreachable
        })?;
        *line.connection.lock() = Some(connection.clone());
        Ok(connection)
    }

    /// Opens a connection, sends the Hello, answers a challenge, and compares histories.
    async fn greet(&self, node: NodeId, lane: Lane) -> io::Result<(Welcome, wire::Reader, wire::Writer)> {
        let address = self.address(node).ok_or(io::ErrorKind::NotFound)?;
        let stream = self.network.connect(&address.node).await?;
        let (mut reader, mut writer) = wire::split(stream);
        let (cluster, timeline) = (self.founding.cluster, self.founding.timeline);
        let tips = self.histories.tips().map_err(io::Error::other)?;
        let hello = Hello {
            protocol: PROTOCOL,
            node: self.caller.node,
            to: node,
            folder: self.caller.folder,
            clock_ms: self.clock.now_ms(),
            release: Release::own(),
            purpose: Purpose::Traffic { cluster, timeline, lane },
            introduction: Some(Introduction { tips, ..self.promises.introduction(node) }),
        };
        wire::write(&mut writer, &hello).await?;
        let mut welcome = wire::read(&mut reader).await?;
        if let (Welcome::Prove(challenge), Some(secret)) = (&welcome, self.founding.secret) {
            wire::write(&mut writer, &prove(&secret, *challenge, self.caller.node, node)).await?;
            welcome = wire::read(&mut reader).await?;
        }
        if let Welcome::Compare { tips, difference } = &welcome {
            let difference = difference.or(self.histories.first_difference(tips).map_err(io::Error::other)?);
            wire::write(&mut writer, &difference).await?;
            self.histories.note(node, difference);
            welcome = wire::read(&mut reader).await?;
        }
        Ok((welcome, reader, writer))
    }

    async fn connect(&self, node: NodeId, lane: Lane, line: &PeerConnection) -> io::Result<Connection> {
        let (welcome, mut reader, writer) = self.greet(node, lane).await?;
        let remembers = matches!(welcome, Welcome::Known(_));
        match welcome {
            Welcome::Come => *line.refused.lock() = None,
            Welcome::Known(remembered) => {
                *line.refused.lock() = None;
                self.promises.hear(node, &remembered);
            }
            Welcome::Refused(reason) => {
                let before = line.refused.lock().replace(reason.clone());
                if before.as_ref() != Some(&reason) {
                    tracing::warn!(peer = %node, reason, "a peer refused the connection");
                }
                return Err(io::Error::new(io::ErrorKind::ConnectionRefused, reason));
            }
            other => return Err(io::Error::new(io::ErrorKind::InvalidData, format!("unexpected {other:?}"))),
        }
        wire::trust(&mut reader);
        let (frames, queue) = wire::outbox();
        let waiting = Arc::<AwaitedReplies>::default();
        let silence = if lane == Lane::Bulk { NODE_BULK_SILENCE_MAX } else { NODE_SILENCE_MAX };
        let ended = wire::drain(writer, queue);
        tokio::spawn(run(node, receive(reader, Arc::clone(&waiting), silence), ended, Arc::clone(&waiting)));
        Ok(Connection { frames, waiting, remembers })
    }
}

/// Asks a node for its cluster, on behalf of a node that belongs to none yet.
///
/// # Errors
/// The node cannot be reached, or its answer cannot be read.
pub async fn ask_to_join(
    network: &dyn Network,
    clock: &dyn Clock,
    caller: &Caller,
    to: NodeId,
    address: &str,
) -> io::Result<Welcome> {
    let caller = (caller.node, caller.folder);
    greet(network, clock, caller, Purpose::Join, to, address).await.map(|(_, welcome)| welcome)
}

/// A connection of a cache node to a core node, for HTTP requests.
pub struct HttpConnection {
    pub stream: Box<dyn Stream>,
    pub founding: Founding,
    pub members: BTreeMap<NodeId, NodeAddress>,
}

/// Opens a connection for HTTP requests to these routes, on behalf of a cache node. `run` is the id of its process.
///
/// # Errors
/// The node cannot be reached, or it refuses the caller (`PermissionDenied`).
pub async fn open_http(
    network: &dyn Network,
    clock: &dyn Clock,
    (run, routes): (Nonce, HttpRoutes),
    to: NodeId,
    address: &str,
) -> io::Result<HttpConnection> {
    match greet(network, clock, (NO_NODE, run), Purpose::Http(routes), to, address).await? {
        (stream, Welcome::Cluster { founding, members, .. }) => Ok(HttpConnection { stream, founding, members }),
        (_, Welcome::Refused(reason)) => Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)),
        (_, other) => Err(io::Error::new(io::ErrorKind::InvalidData, format!("unexpected {other:?}"))),
    }
}

/// Connects to a node that does not know the caller yet. Returns the connection and the answer to the greeting.
async fn greet(
    network: &dyn Network,
    clock: &dyn Clock,
    (node, folder): (NodeId, Nonce),
    purpose: Purpose,
    to: NodeId,
    address: &str,
) -> io::Result<(Box<dyn Stream>, Welcome)> {
    let greeted = async {
        let (mut reader, mut writer) = wire::split(network.connect(address).await?);
        let clock_ms = clock.now_ms();
        let release = Release::own();
        let hello = Hello { protocol: PROTOCOL, node, to, folder, clock_ms, release, purpose, introduction: None };
        wire::write(&mut writer, &hello).await?;
        let welcome = wire::read(&mut reader).await?;
        Ok((wire::join(reader, writer), welcome))
    };
    let greeted = timeout(NODE_CONNECT_TIMEOUT, greeted).await;
    greeted.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())).map_err(|error: io::Error| {
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                let hint =
                    "this must be the node port, not the HTTP port, and either both sides use certificates or none";
                io::Error::new(error.kind(), format!("{error}: {hint}"))
            }
            _ => error,
        }
    })
}

/// Runs a connection until it ends. All requests that still wait for an answer then fail.
async fn run(
    node: NodeId,
    receive: impl Future<Output = io::Result<()>>,
    send: impl Future<Output = io::Result<()>>,
    waiting: Arc<AwaitedReplies>,
) {
    let ended: io::Result<()> = tokio::select! {
        biased;
        ended = receive => ended,
        ended = send => ended,
    };
    tracing::debug!(peer = %node, ended = ?ended, "a connection to a peer ended");
    waiting.replies.lock().clear();
}

/// Receives answers. Ends the connection if answers are outstanding and none has come for the duration `silence`.
async fn receive(mut reader: wire::Reader, waiting: Arc<AwaitedReplies>, silence: Duration) -> io::Result<()> {
    let mut check = interval(NODE_CONNECTION_CHECK);
    let mut heard = Instant::now();
    loop {
        tokio::select! {
            biased;
            frame = wire::read_frame(&mut reader) => {
                let frame = ReplyFrame::decode(&frame?)?;
                heard = Instant::now();
                waiting.answered.fetch_add(1, Ordering::Relaxed);
                // If the caller has given up waiting, the answer is dropped.
                let _ = waiting.replies.lock().remove(&frame.id).map(|reply| reply.send(frame.into_reply()));
            }
            _ = check.tick() => {
                // Requests whose callers gave up count too. On a dead connection every caller gives up before `silence`
                // is over.
                if waiting.owed() == 0 {
                    heard = Instant::now();
                } else if heard.elapsed() >= silence {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer has stopped answering requests"));
                }
            }
        }
    }
}

impl AwaitedReplies {
    /// Number of requests without an answer, including those whose callers gave up waiting.
    fn owed(&self) -> u64 {
        self.sent.load(Ordering::Relaxed).saturating_sub(self.answered.load(Ordering::Relaxed))
    }
}

impl PeerConnection {
    fn open(&self) -> Option<Connection> {
        self.connection.lock().as_ref().filter(|connection| !connection.frames.is_closed()).cloned()
    }
}

impl PendingReply {
    /// Waits for the answer, at most for the duration `limit`.
    ///
    /// # Errors
    /// [`Error::NoAnswer`]
    pub async fn answer(self, limit: Duration) -> Result<Response, Error> {
        self.receive(limit).await.map(PeerReply::into_released)
    }

    async fn receive(mut self, limit: Duration) -> Result<PeerReply, Error> {
        let node = self.node;
        let no_answer = |reason: &str| Error::NoAnswer { node, reason: reason.to_owned() };
        match timeout(limit, &mut self.reply).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_dropped)) => Err(no_answer("the connection was lost")),
            Err(_elapsed) => Err(no_answer("it took too long")),
        }
    }
}

impl Drop for PendingReply {
    /// Removes the entry for the answer, which no task waits for any longer.
    fn drop(&mut self) {
        self.waiting.replies.lock().remove(&self.id);
    }
}
