//! The HTTP/1.1 server of core nodes and edges. Clients cannot occupy connections without using them: a client that
//! sends nothing, stops in the middle of a request or does not read its answer is disconnected after [`SILENCE_MAX`].
//! When the limit of connections is reached, the oldest idle connection is closed for each new one. The connection of
//! a client without credentials always counts as idle.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, HttpBody};
use axum::http::header::{CACHE_CONTROL, EXPECT};
use axum::http::{HeaderValue, StatusCode, Version};
use axum::response::Response;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutStream;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use self::bodies::{RequestBody, ResponseBody, discard};
use crate::dispatch::Dispatcher;
use crate::limits::{ACCEPT_PAUSE, CONNECTIONS_MAX, HEAD_BYTES_MAX, OPEN_FILES_RESERVED, SILENCE_MAX};
use crate::listen::{Accepted, Connected, Listener};
use crate::open_files;
use crate::tcp::SharedTcp;

mod bodies;

/// Serves until `stop` is done, then finishes the requests in progress.
pub async fn serve(listener: impl Into<Listener>, routes: impl Into<Dispatcher>, stop: impl Future<Output = ()>) {
    let listener = listener.into();
    let server = Server::of_share(routes, 1);
    let mut stop = pin!(stop);
    loop {
        let accepted = async {
            server.connections.make_room(server.capacity()).await;
            listener.accept().await
        };
        let accepted = tokio::select! {
            biased;
            () = &mut stop => break,
            accepted = accepted => accepted,
        };
        match accepted {
            Ok(accepted) => drop(tokio::spawn(server.open(accepted))),
            // Usually the process has reached its limit of open files.
            Err(error) => {
                tracing::warn!(%error, "an HTTP connection could not be accepted");
                server.connections.close_idle();
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    // New clients are refused at once, and ask another server.
    drop(listener);
    server.connections.close_all().await;
}

/// Serves HTTP on connections that something else accepts.
#[derive(Clone)]
pub struct Server {
    dispatcher: Arc<Dispatcher>,
    connections: Connections,
    share: usize,
}

impl Server {
    /// Accepts one `share`th of the connections for which the process has open files.
    #[must_use]
    pub fn of_share(routes: impl Into<Dispatcher>, share: usize) -> Self {
        Self { dispatcher: Arc::new(routes.into()), connections: Connections::default(), share }
    }

    /// An operator can lower the limit of a running process, and storage stops the process if it cannot open a file.
    fn capacity(&self) -> usize {
        (connections_max(open_files::limit()) / self.share).max(1)
    }

    /// Whether there is room for one more connection. If not, closes the oldest idle one, so that there is room soon.
    #[must_use]
    pub fn has_room(&self) -> bool {
        let has_room = self.connections.open.lock().len() < self.capacity();
        if !has_room {
            self.connections.close_idle();
        }
        has_room
    }

    /// Serves a new connection until it ends.
    fn open(&self, accepted: Accepted) -> impl Future<Output = ()> + use<> {
        let (dispatcher, mut opened) = (Arc::clone(&self.dispatcher), self.connections.open());
        opened.connection.tcp = accepted.tcp();
        async move {
            let close = opened.connection.close.clone();
            let client = accepted.client().into();
            let stream = tokio::select! {
                biased;
                () = close.cancelled() => return,
                stream = accepted.open() => stream,
            };
            match stream {
                Ok(stream) => converse(stream, (dispatcher, client), opened).await,
                Err(error) => tracing::debug!(%error, "a TLS handshake failed"),
            }
        }
    }

    /// Serves a connection until it ends.
    pub fn converse<S: AsyncRead + AsyncWrite + Send + 'static>(&self, stream: S) -> impl Future<Output = ()> + use<S> {
        converse(Box::pin(stream), (Arc::clone(&self.dispatcher), "a cache node".into()), self.connections.open())
    }
}

/// The number of connections for which open files remain after storage and peers have theirs.
fn connections_max(open_files: u64) -> usize {
    let free = open_files.saturating_sub(OPEN_FILES_RESERVED).max(open_files / 4);
    usize::try_from(free).unwrap_or(usize::MAX).min(CONNECTIONS_MAX)
}

/// The open connections of one server, the oldest first.
#[derive(Clone, Default)]
struct Connections {
    open: Arc<Mutex<BTreeMap<u64, Connection>>>,
    /// The number of connections opened so far. Watchers are also notified when one closes.
    changed: Arc<watch::Sender<u64>>,
}

#[derive(Clone, Default)]
struct Connection {
    /// Whether a request is being answered.
    is_busy: Arc<AtomicBool>,
    /// Whether the client has sent something since the last answer. If no request is being answered, this is a part of the
    /// next one.
    has_sent: Arc<AtomicBool>,
    /// Whether the last request to a guarded server had no valid credentials.
    is_anonymous: Arc<AtomicBool>,
    /// Closes the connection as soon as it is idle.
    close: CancellationToken,
    /// `None` on the admin socket and the node port.
    tcp: Option<SharedTcp>,
}

impl Connection {
    fn is_idle(&self) -> bool {
        !self.is_busy.load(Ordering::Relaxed) || self.is_anonymous.load(Ordering::Relaxed)
    }

    /// Whether the server closes the connection without waiting for the client. hyper would wait until the client has sent
    /// the rest of its request, and has read the answer.
    fn is_cut_at_once(&self) -> bool {
        self.is_anonymous.load(Ordering::Relaxed) || (self.is_idle() && self.has_sent.load(Ordering::Relaxed))
    }
}

/// Removes the connection from the list when it is dropped.
struct Opened {
    id: u64,
    connection: Connection,
    connections: Connections,
}

impl Connections {
    fn open(&self) -> Opened {
        let connection = Connection::default();
        let mut id = 0;
        self.changed.send_modify(|opened| {
            *opened += 1;
            id = *opened;
        });
        self.open.lock().insert(id, connection.clone());
        Opened { id, connection, connections: self.clone() }
    }

    /// Closes idle connections until there is a free place for a new one.
    async fn make_room(&self, max: usize) {
        let mut changed = self.changed.subscribe();
        while self.open.lock().len() >= max {
            self.close_idle();
            // Nothing signals that a busy connection has become idle, so look again after a pause.
            let _ = timeout(ACCEPT_PAUSE, changed.changed()).await;
        }
    }

    /// Closes the oldest idle connection.
    fn close_idle(&self) {
        let open = self.open.lock();
        if let Some(idle) = open.values().find(|connection| connection.is_idle() && !connection.close.is_cancelled()) {
            idle.close.cancel();
        }
    }

    async fn close_all(&self) {
        let mut changed = self.changed.subscribe();
        self.open.lock().values().for_each(|connection| connection.close.cancel());
        while !self.open.lock().is_empty() && changed.changed().await.is_ok() {}
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.connections.open.lock().remove(&self.id);
        self.connections.changed.send_modify(|_| {});
    }
}

/// Answers the requests of one connection. The box makes this crate compile hyper's server, once and for speed.
#[inline(never)]
fn converse(
    stream: Pin<Box<dyn Connected>>,
    (dispatcher, address): (Arc<Dispatcher>, Arc<str>),
    opened: Opened,
) -> BoxFuture<'static, ()> {
    Box::pin(answer_all(stream, dispatcher, address, opened))
}

async fn answer_all(stream: Pin<Box<dyn Connected>>, dispatcher: Arc<Dispatcher>, address: Arc<str>, opened: Opened) {
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(SILENCE_MAX));
    let connection = opened.connection.clone();
    let client = Client { address, is_anonymous: Arc::clone(&connection.is_anonymous) };
    let has_sent = Arc::clone(&connection.has_sent);
    let stream = InspectReader::new(stream, move |_bytes| has_sent.store(true, Ordering::Relaxed));
    let conversation = Arc::new(Conversation { dispatcher, client, connection });
    let answer = service_fn(move |request| answer(Busy::new(Arc::clone(&conversation)), request));
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(SILENCE_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(Box::pin(stream)), answer)
        .with_upgrades();
    let mut served = pin!(served);
    let ended = tokio::select! {
        biased;
        ended = &mut served => ended,
        () = opened.connection.close.cancelled() => {
            served.as_mut().graceful_shutdown();
            if opened.connection.is_cut_at_once() {
                return;
            }
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection failed");
    }
}

/// The state that all requests of a connection share.
struct Conversation {
    dispatcher: Arc<Dispatcher>,
    client: Client,
    connection: Connection,
}

/// Marks a connection as busy until its answer is sent.
struct Busy(Arc<Conversation>);

impl Busy {
    fn new(conversation: Arc<Conversation>) -> Self {
        conversation.connection.is_busy.store(true, Ordering::Relaxed);
        Self(conversation)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.connection.has_sent.store(false, Ordering::Relaxed);
        self.0.connection.is_busy.store(false, Ordering::Relaxed);
    }
}

/// The client at the other end of a connection. Handlers find it in the extensions of the request.
#[derive(Debug, Clone)]
pub struct Client {
    /// IP address and port, or a description such as "the admin socket".
    pub address: Arc<str>,
    is_anonymous: Arc<AtomicBool>,
}

/// Notes whether the sender of a request lacks valid credentials. If so, the server may close the connection in the middle
/// of the request.
pub(crate) fn set_anonymous(client: Option<&Client>, is_anonymous: bool) {
    if let Some(client) = client {
        client.is_anonymous.store(is_anonymous, Ordering::Relaxed);
    }
}

/// Marks an answer that only ends with the connection. A server that stops does not wait for it, and proxies are asked
/// not to buffer it. Handlers put this into the extensions of the response.
#[derive(Debug, Clone, Copy)]
pub struct Endless;

async fn answer(busy: Busy, request: hyper::Request<Incoming>) -> Result<Response<ResponseBody>, Infallible> {
    let Conversation { dispatcher, client, connection } = &*busy.0;
    let (version, is_held_back) = (request.version(), request.headers().contains_key(EXPECT));
    let mut shared = None;
    let request = request.map(|incoming| match incoming.is_end_stream() {
        true => Body::empty(),
        false => Body::new(shared.insert(RequestBody::new(incoming, is_held_back)).clone()),
    });
    let mut response = dispatcher.respond(request, Some(client)).await;
    if let Some(unread) = shared.and_then(RequestBody::into_unread) {
        drop(tokio::spawn(connection.close.clone().run_until_cancelled_owned(discard(unread))));
    }
    let is_endless = response.extensions().get::<Endless>().is_some();
    if is_endless {
        // Without this header, nginx collects events until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        // So does a proxy that compresses.
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-transform"));
    }
    if let Some(tcp) = &connection.tcp {
        if is_endless || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            tcp.limit_unsent_bytes();
        }
        // HTTP/1.0, the default of nginx, ends a stream by closing the connection. Only a reset shows that a part is missing.
        if version == Version::HTTP_10 && response.body().size_hint().exact().is_none() {
            tcp.reset_unless_shut_down();
        }
    }
    let closed = is_endless.then(|| Box::pin(connection.close.clone().cancelled_owned()));
    Ok(response.map(|body| ResponseBody { body, closed, _busy: busy }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::Router;
    use axum::routing::get;
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn storage_and_peers_keep_their_files() {
        assert_eq!(connections_max(1 << 20), CONNECTIONS_MAX);
        assert_eq!(connections_max(1_024), 384);
        assert_eq!(connections_max(256), 64);
    }

    /// Sends `sent`, then reads until the server closes the connection.
    async fn heard(client: &mut TcpStream, sent: &str) -> String {
        client.write_all(sent.as_bytes()).await.unwrap();
        let mut heard = String::new();
        client.read_to_string(&mut heard).await.unwrap();
        heard
    }

    async fn server(stop: CancellationToken) -> (std::net::SocketAddr, tokio::task::JoinHandle<()>) {
        let slow = async || sleep(Duration::from_millis(200)).await;
        let take = async |body: crate::payload::RawBody| body.0.len().to_string();
        let pending = || Body::from_stream(futures::stream::pending::<Result<Bytes, Infallible>>());
        let endless = async move || (axum::Extension(Endless), pending());
        let router = Router::new().route("/", get(async || "hello").post(take)).route("/slow", get(slow));
        let router = router.route("/endless", get(endless));
        let ending = |last: Result<&'static str, &'static str>| {
            get(move || async move { Body::from_stream(futures::stream::iter([Ok("first "), last])) })
        };
        let router = router.route("/whole", ending(Ok("last"))).route("/broken", ending(Err("a page is missing")));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (address, tokio::spawn(async move { serve(listener, router, stop.cancelled_owned()).await }))
    }

    #[tokio::test]
    async fn the_oldest_idle_connection_is_closed_for_a_new_one() {
        let connections = Connections::default();
        let (busy, idle) = (connections.open(), connections.open());
        busy.connection.is_busy.store(true, Ordering::Relaxed);
        let room = connections.make_room(2);
        let closed = async {
            idle.connection.close.cancelled().await;
            drop(idle);
        };
        tokio::join!(room, closed);
        assert!(!busy.connection.close.is_cancelled());
    }

    #[tokio::test]
    async fn a_client_of_http_1_0_can_tell_a_broken_stream_from_a_whole_one() {
        let (address, _) = server(CancellationToken::new()).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        assert!(heard(&mut client, "GET /whole HTTP/1.0\r\n\r\n").await.ends_with("first last"));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET /broken HTTP/1.0\r\n\r\n").await.unwrap();
        let error = client.read_to_end(&mut Vec::new()).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn half_a_request_is_not_waited_for() {
        let stop = CancellationToken::new();
        let (address, server) = server(stop.clone()).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let mut answer = [0; 8];
        client.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1");
        let mut half = TcpStream::connect(address).await.unwrap();
        half.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
        // The server has read that once it answers a later client.
        let later = "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
        assert!(heard(&mut TcpStream::connect(address).await.unwrap(), later).await.ends_with("hello"));
        stop.cancel();
        timeout(SILENCE_MAX / 2, server).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn silent_clients_are_disconnected() {
        let (address, _) = server(CancellationToken::new()).await;
        for half in ["", "GET / HTTP/1.1\r\nHost: a\r\n", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nhalf"]
        {
            let mut client = TcpStream::connect(address).await.unwrap();
            let heard = heard(&mut client, half).await;
            assert!(!heard.starts_with("HTTP/1.1 200"), "{heard}");
        }
    }

    #[tokio::test]
    async fn a_client_that_sends_too_much_gets_the_answer() {
        let (address, _) = server(CancellationToken::new()).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        let body = "x".repeat(16 << 20);
        let sent =
            format!("POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let heard = heard(&mut client, &sent).await;
        assert!(heard.starts_with("HTTP/1.1 413"), "{heard}");
    }

    #[tokio::test]
    async fn requests_in_progress_are_answered_before_the_server_stops() {
        let stop = CancellationToken::new();
        let (address, serving) = server(stop.clone()).await;
        let mut idle = TcpStream::connect(address).await.unwrap();
        let mut endless = TcpStream::connect(address).await.unwrap();
        endless.write_all(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        sleep(Duration::from_millis(50)).await;
        stop.cancel();
        assert!(heard(&mut client, "").await.starts_with("HTTP/1.1 200"));
        assert_eq!(heard(&mut idle, "").await, "");
        assert!(heard(&mut endless, "").await.starts_with("HTTP/1.1 200"));
        serving.await.unwrap();
    }
}
