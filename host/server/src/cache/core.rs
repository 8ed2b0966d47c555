//! The connections of a cache node to the core: HTTP on the node port, with the certificates of the node port.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::header::{EXPECT, HOST, ORIGIN};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use http_body_util::{BodyExt, Limited};
use hyper::upgrade::{self, OnUpgrade};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use skerry_api::access::only_reads;
use skerry_api::problem::ProblemResponse;
use skerry_model::env::Clock;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::{NodeId, ShardId, Timeline};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tower::util::BoxCloneSyncService;

use crate::cache::limits::{
    CACHE_CONNECTION_IDLE_MAX, CACHE_IDLE_CONNECTIONS_MAX, COPY_ANSWER_BYTES_MAX, CORE_LEARNED_EVERY,
    CORE_WATCHED_EVERY,
};
use crate::consensus::network::hello::{Founding, HttpRoutes};
use crate::consensus::network::peers::{HttpConnection, open_http};
use crate::consensus::network::wire;
use crate::documents::copies::{CacheReply, CacheRequest};
use crate::env::network::{Network, Stream};
use crate::fusion::CacheId;
use crate::server::limits::JOIN_PAUSE;
use crate::shard::raft::NodeAddress;

/// Stands in a URL for any core node. The URL of node 3 has the host `node-3`.
const ANY_NODE: &str = "any";

/// How many nodes are asked before a request fails.
pub(super) const NODES_TRIED: usize = 3;

/// The `Host` of all requests to core nodes.
const LOCALHOST: &str = "localhost";

/// What a browser says about the page that sent a request.
const FETCH_METADATA: [HeaderName; 4] = [
    HeaderName::from_static("sec-fetch-site"),
    HeaderName::from_static("sec-fetch-mode"),
    HeaderName::from_static("sec-fetch-dest"),
    HeaderName::from_static("sec-fetch-user"),
];

/// The core nodes, as a cache node reaches them. Cheap to clone.
#[derive(Clone)]
pub(super) struct Core {
    cache: CacheId,
    founding: Founding,
    connector: Arc<Connector>,
    /// For the requests of clients.
    clients: CoreClient,
    /// For grants and copies.
    copies: CoreClient,
    /// Cancelled when the cluster was restored or replaced by another one.
    is_another: CancellationToken,
}

type CoreClient = Client<BoxCloneSyncService<Uri, TokioIo<CoreStream>, io::Error>, Body>;

/// Opens connections to core nodes.
struct Connector {
    network: Arc<dyn Network>,
    clock: Arc<dyn Clock>,
    cache: CacheId,
    members: Mutex<Members>,
}

struct Members {
    addresses: BTreeMap<NodeId, NodeAddress>,
    /// The node that accepted the last connection for which any node would do.
    last: Option<NodeId>,
    /// The nodes that have accepted such connections. Cancelling the token of a node closes its connections.
    used: BTreeMap<NodeId, CancellationToken>,
    /// The nodes that did not answer in time. Others are asked first, until these answer again.
    silent: BTreeSet<NodeId>,
    /// Counts requests for another replica, so that all replicas get some.
    turn: usize,
}

impl Core {
    /// Finds the cluster. Waits until one of the members answers.
    pub(super) async fn find(
        network: Arc<dyn Network>,
        clock: Arc<dyn Clock>,
        cache: CacheId,
        members: BTreeMap<NodeId, NodeAddress>,
    ) -> Self {
        let (used, silent) = (BTreeMap::new(), BTreeSet::new());
        let members = Mutex::new(Members { addresses: members, last: None, used, silent, turn: 0 });
        let connector = Arc::new(Connector { network, clock, cache, members });
        let mut told = String::new();
        let founding = loop {
            match connector.connect(HttpRoutes::Clients, ANY_NODE).await {
                Ok((connection, _)) => break connection.founding,
                Err(error) if error.to_string() == told => {}
                Err(error) => {
                    tracing::warn!(%error, "no member of the cluster has answered yet");
                    told = error.to_string();
                }
            }
            sleep(JOIN_PAUSE).await;
        };
        let is_another = CancellationToken::new();
        let [clients, copies] = [HttpRoutes::Clients, HttpRoutes::Copies]
            .map(|routes| client(Arc::clone(&connector), routes, founding.timeline, is_another.clone()));
        Self { cache, founding, connector, clients, copies, is_another }
    }

    pub(super) const fn founding(&self) -> &Founding {
        &self.founding
    }

    /// A replica on another node than this one. The nodes that answer take turns.
    pub(super) fn another_than(&self, node: Option<NodeId>) -> Option<NodeId> {
        let mut members = self.connector.members.lock();
        members.turn = members.turn.wrapping_add(1);
        let is_wanted = |other: &&NodeId| Some(**other) != node && !members.silent.contains(other);
        let others: Vec<_> = members.addresses.keys().filter(is_wanted).collect();
        others.get(members.turn.checked_rem(others.len())?).map(|node| **node)
    }

    /// Waits until the core is another one than at the start. The copies of the old one mean nothing then.
    pub(super) async fn is_another(&self) {
        self.is_another.cancelled().await;
    }

    /// Sends a request about a shard to a node, or to any node.
    pub(super) async fn ask(
        &self,
        node: Option<NodeId>,
        shard: ShardId,
        request: &CacheRequest,
        patience: Duration,
    ) -> io::Result<CacheReply> {
        let body = Body::from(wire::encode(&(self.cache, request)));
        let asked = async {
            let request = hyper::Request::post(format!("http://{}/{shard}", host(node))).body(body);
            let response = self.copies.request(request.map_err(io::Error::other)?).await.map_err(io::Error::other)?;
            let status = response.status();
            let body = Limited::new(response.into_body(), COPY_ANSWER_BYTES_MAX).collect().await;
            let body = body.map_err(io::Error::other)?.to_bytes();
            match status {
                StatusCode::OK => wire::decode(&body),
                _ => Err(io::Error::other(format!("a core node answered {status}"))),
            }
        };
        let answer = timeout(patience, asked).await;
        if let (Err(_elapsed), Some(node)) = (&answer, node) {
            self.connector.members.lock().silent.insert(node);
        }
        answer.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Watches the core nodes. Closes the connections of clients to a node that is silent, because the requests on them
    /// would wait for a long time. Also leaves a node that has lost the cluster, and learns the addresses of new nodes.
    /// Never returns.
    pub(super) async fn watch(&self) {
        let (mut was_ready, mut learned) = (true, Instant::now());
        loop {
            sleep(CORE_WATCHED_EVERY).await;
            let watched: BTreeSet<NodeId> = {
                let members = self.connector.members.lock();
                members.used.keys().chain(&members.silent).copied().collect()
            };
            let look = async |node| {
                let answers = self.answers(Some(node), "/healthz").await || self.connector.reaches(node).await;
                self.connector.heard(node, answers);
            };
            futures::future::join_all(watched.into_iter().map(look)).await;
            if learned.elapsed() >= CORE_LEARNED_EVERY {
                // The answer has the addresses of all nodes.
                let _ = timeout(CORE_WATCHED_EVERY, self.connector.connect(HttpRoutes::Copies, ANY_NODE)).await;
                learned = Instant::now();
            }
            let is_ready = self.answers(None, "/readyz").await;
            match is_ready {
                true if !was_ready => tracing::info!("the core answers again"),
                false if was_ready => tracing::warn!("the core does not answer, so most requests fail"),
                _ => {}
            }
            if !is_ready {
                self.look_for_another().await;
            }
            was_ready = is_ready;
        }
    }

    /// Lets another node answer the requests of clients, if it has the cluster and the present one has not.
    async fn look_for_another(&self) {
        let (nodes, last) = {
            let members = self.connector.members.lock();
            (members.addresses.keys().copied().collect::<Vec<_>>(), members.last)
        };
        let Some(last) = last else { return };
        for node in nodes.into_iter().filter(|node| *node != last) {
            // Asks the present node again, because it may have waited for an election.
            if self.answers(Some(node), "/readyz").await && !self.answers(Some(last), "/readyz").await {
                tracing::info!(%node, "another core node answers the requests of clients now");
                return self.connector.leave(last, Some(node));
            }
        }
    }

    async fn answers(&self, node: Option<NodeId>, path: &'static str) -> bool {
        // Core nodes accept only requests to a loopback name.
        let request = hyper::Request::get(format!("http://{}{path}", host(node))).header(HOST, LOCALHOST);
        let request = request.body(Body::empty()).expect("all parts are valid");
        let answer = timeout(CORE_WATCHED_EVERY, self.clients.request(request)).await;
        answer.is_ok_and(|answer| answer.is_ok_and(|answer| answer.status().is_success()))
    }

    /// Has a core node answer the request of a client. If a read fails, another node answers it.
    pub(super) async fn forward(&self, request: Request) -> Response {
        let (mut parts, mut body) = request.into_parts();
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        let uri = Uri::builder().scheme("http").authority(ANY_NODE).path_and_query(path).build();
        parts.uri = uri.expect("the path comes from a valid URI");
        // The guard of this cache node has checked the host and the origin already.
        let headers = &mut parts.headers;
        headers.insert(HOST, HeaderValue::from_static(LOCALHOST));
        headers.remove(ORIGIN);
        headers.remove(EXPECT);
        FETCH_METADATA.iter().for_each(|name| drop(headers.remove(name)));
        let client = parts.extensions.remove::<OnUpgrade>();
        let is_read = only_reads(&parts.method, &parts.uri);
        let mut tries = if is_read && body.is_end_stream() { NODES_TRIED } else { 1 };
        let answer = loop {
            tries -= 1;
            match self.clients.request(Request::from_parts(parts.clone(), std::mem::take(&mut body))).await {
                Err(error) if tries > 0 => {
                    tracing::debug!(%error, "a core node did not answer a read");
                    let last = self.connector.members.lock().last;
                    if let Some(another) = self.another_than(last) {
                        self.connector.members.lock().last = Some(another);
                    }
                }
                answer => break answer,
            }
        };
        match answer {
            Ok(mut response) => {
                if let (StatusCode::SWITCHING_PROTOCOLS, Some(client)) = (response.status(), client) {
                    tokio::spawn(connect(client, upgrade::on(&mut response)));
                }
                response.map(Body::new)
            }
            Err(error) => unanswered(&error, is_read).into_response(),
        }
    }
}

/// The host of a node in a URL.
fn host(node: Option<NodeId>) -> String {
    node.map_or_else(|| ANY_NODE.to_owned(), |node| format!("node-{node}"))
}

fn client(
    connector: Arc<Connector>,
    routes: HttpRoutes,
    timeline: Timeline,
    is_another: CancellationToken,
) -> CoreClient {
    let connect = tower::service_fn(move |uri: Uri| {
        let (connector, is_another) = (Arc::clone(&connector), is_another.clone());
        async move {
            let (connection, stay) = connector.connect(routes, uri.host().unwrap_or(ANY_NODE)).await?;
            if connection.founding.timeline != timeline {
                is_another.cancel();
                return Err(io::Error::other("the cluster was restored"));
            }
            Ok(TokioIo::new(CoreStream { stream: connection.stream, ends: Box::pin(stay.cancelled_owned()) }))
        }
    });
    Client::builder(TokioExecutor::new())
        .pool_idle_timeout(CACHE_CONNECTION_IDLE_MAX)
        .pool_max_idle_per_host(CACHE_IDLE_CONNECTIONS_MAX)
        .build(BoxCloneSyncService::new(connect))
}

/// Passes on what both ends of a WebSocket say.
async fn connect(client: OnUpgrade, core: OnUpgrade) {
    let (Ok(client), Ok(core)) = futures::join!(client, core) else { return };
    if let Err(error) = copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(core)).await {
        tracing::debug!(%error, "a forwarded connection ended");
    }
}

fn unanswered(error: &Error, is_read: bool) -> ProblemResponse {
    let (outcome, detail) = match error.is_connect() || is_read {
        true => (Outcome::NotProposed, "no core node answers this cache node: try again"),
        false => (Outcome::Unknown, "the core node did not answer: check whether the write was applied"),
    };
    tracing::debug!(%error, "a request could not be forwarded");
    Problem::unavailable(outcome, detail).into()
}

impl Connector {
    /// Whether a node answers at all. It may refuse the connection, for example if it has too many.
    async fn reaches(&self, node: NodeId) -> bool {
        let reached = timeout(CORE_WATCHED_EVERY, self.connect(HttpRoutes::Copies, &host(Some(node)))).await;
        reached.is_ok_and(|reached| match reached {
            Ok(_) => true,
            Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
        })
    }

    /// Remembers whether a node has answered in time.
    fn heard(&self, node: NodeId, answers: bool) {
        if answers {
            self.members.lock().silent.remove(&node);
            return;
        }
        let is_used = {
            let mut members = self.members.lock();
            members.silent.insert(node);
            members.used.contains_key(&node)
        };
        if is_used {
            tracing::info!(%node, "a core node does not answer, so its connections are closed");
            self.leave(node, None);
        }
    }

    /// Closes the connections of clients to a node, and connects to another one first.
    fn leave(&self, node: NodeId, next: Option<NodeId>) {
        let mut members = self.members.lock();
        members.used.remove(&node).iter().for_each(CancellationToken::cancel);
        members.last = next;
    }

    /// Connects to a node by its host name in a URL, or to the first one that answers. The connection must be closed when
    /// the token is cancelled.
    async fn connect(&self, routes: HttpRoutes, host: &str) -> io::Result<(HttpConnection, CancellationToken)> {
        let only = host.strip_prefix("node-").and_then(|id| id.parse().ok()).map(NodeId::new);
        let mut nodes: Vec<_> = {
            let members = self.members.lock();
            let wanted = |node: &NodeId| only.is_none_or(|only| *node == only);
            let nodes = members.addresses.iter().filter(|(node, _)| wanted(node));
            let order = |node: &NodeId| (members.silent.contains(node), members.last != Some(*node));
            nodes.map(|(node, address)| (order(node), *node, address.node.clone())).collect()
        };
        nodes.sort_unstable();
        let mut failed = io::Error::new(io::ErrorKind::NotFound, format!("{host} is not a node of the cluster"));
        for (_, node, address) in nodes {
            match open_http(&*self.network, &*self.clock, (self.cache.run, routes), node, &address).await {
                Ok(connection) => {
                    let mut members = self.members.lock();
                    members.addresses.clone_from(&connection.members);
                    members.silent.retain(|silent| *silent != node && connection.members.contains_key(silent));
                    if only.is_some() {
                        return Ok((connection, CancellationToken::new()));
                    }
                    members.last = Some(node);
                    return Ok((connection, members.used.entry(node).or_default().clone()));
                }
                Err(error) => {
                    if error.kind() != io::ErrorKind::PermissionDenied {
                        self.members.lock().silent.insert(node);
                    }
                    failed = io::Error::new(error.kind(), format!("node {node} at {address}: {error}"));
                }
            }
        }
        Err(failed)
    }
}

/// A connection to a core node.
struct CoreStream {
    stream: Box<dyn Stream>,
    /// When this future is done, reads from the connection fail.
    ends: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Connection for CoreStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for CoreStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context, buffer: &mut ReadBuf) -> Poll<io::Result<()>> {
        match self.ends.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Pin::new(&mut self.stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for CoreStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
