//! The HTTP/1.1 server of core nodes and edges. Clients cannot occupy connections without using them: a client that
//! sends nothing, stops in the middle of a request or does not read its answer is disconnected after
//! [`SILENCE_MAX`](crate::limits::SILENCE_MAX). After a request with credentials, the next one may take longer to arrive.
//! When the limit of connections is reached, those that have been idle for the longest time are closed.
//! The connection of a client without credentials always counts as idle. If hardly any are idle, the tenant with the
//! most endless streams loses some of them.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

#[doc(hidden)]
pub use self::capacity::Capacity;
use self::connections::Connections;
use self::conversation::converse;
use crate::dispatch::Dispatcher;
use crate::limits::{ACCEPT_PAUSE, STARTING_CONNECTIONS_MAX};
use crate::listen::{Accepted, Listener};

mod bodies;
mod capacity;
mod connections;
mod conversation;
mod hibernation;

/// Serves until `stop` is done, then finishes the requests in progress.
pub async fn serve(listener: impl Into<Listener>, routes: impl Into<Dispatcher>, stop: impl Future<Output = ()>) {
    let listener = listener.into();
    let server = Server::of_share(routes, 1);
    let (mut stop, starting) = (pin!(stop), Arc::new(Semaphore::new(STARTING_CONNECTIONS_MAX)));
    loop {
        let accepted = async {
            let turn = Arc::clone(&starting).acquire_owned().await.expect("the semaphore is never closed");
            server.connections.make_room(server.capacity()).await;
            listener.accept().await.map(|accepted| server.open(accepted, turn))
        };
        let accepted = tokio::select! {
            biased;
            () = &mut stop => break,
            accepted = accepted => accepted,
        };
        match accepted {
            Ok(connection) => drop(tokio::spawn(connection)),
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
    /// Accepts one `share`th of the connections for which the process has memory and open files.
    #[must_use]
    pub fn of_share(routes: impl Into<Dispatcher>, share: usize) -> Self {
        Self { dispatcher: Arc::new(routes.into()), connections: Connections::default(), share }
    }

    /// An operator can lower the limit of a running process, and storage stops the process if it cannot open a file.
    fn capacity(&self) -> usize {
        (Capacity::of_process().connections / self.share).max(1)
    }

    /// Whether there is room for one more connection. If not, closes idle ones, so that there is room soon.
    #[must_use]
    pub fn has_room(&self) -> bool {
        let has_room = self.connections.count() < self.capacity();
        if !has_room {
            self.connections.close_idle();
        }
        has_room
    }

    /// Serves a new connection until it ends.
    fn open(&self, accepted: Accepted, turn: OwnedSemaphorePermit) -> impl Future<Output = ()> + use<> {
        let (dispatcher, opened) = (Arc::clone(&self.dispatcher), self.connections.open(accepted.tcp()));
        async move {
            let close = opened.connection.close.clone();
            let client = accepted.client().into();
            let stream = tokio::select! {
                biased;
                () = close.cancelled() => return,
                stream = in_turns(Box::pin(accepted.open()), turn) => stream,
            };
            match stream {
                Ok(stream) => converse(stream, (dispatcher, client), opened).await,
                Err(error) => tracing::debug!(%error, "a TLS handshake failed"),
            }
        }
    }

    /// Serves a connection until it ends.
    pub fn converse<S: AsyncRead + AsyncWrite + Send + 'static>(&self, stream: S) -> impl Future<Output = ()> + use<S> {
        converse(Box::pin(stream), (Arc::clone(&self.dispatcher), "a cache node".into()), self.connections.open(None))
    }
}

/// Each step of a handshake waits for a turn, and then behind all other tasks. So a storm of new clients cannot starve those
/// that are connected.
async fn in_turns<F: Future + Unpin>(mut handshake: F, mut turn: OwnedSemaphorePermit) -> F::Output {
    let turns = Arc::clone(turn.semaphore());
    loop {
        tokio::task::yield_now().await;
        drop(turn);
        if let Poll::Ready(done) = futures::poll!(&mut handshake) {
            return done;
        }
        futures::pending!();
        turn = Arc::clone(&turns).acquire_owned().await.expect("the semaphore is never closed");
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

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use axum::Router;
    use axum::body::Body;
    use axum::routing::get;
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::limits::SILENCE_MAX;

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
