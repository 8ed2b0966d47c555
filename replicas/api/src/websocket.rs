//! The server's end of a WebSocket (RFC 6455) with binary messages. A message may take any time while its bytes move.
//!
//! Each byte from the client is a sign of life. But a client sends nothing during a download, and a finished write proves
//! little, because kernels and proxies hold megabytes. So the server sends fragments with pings between them. The pongs
//! arrive as the client reads.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_pool::Tenant;
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::CapacityError;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::limits::{WEBSOCKET_CLOSE_TIMEOUT, WEBSOCKET_FRAGMENT_BYTES};
use crate::listen::Connected;

/// The limits of one WebSocket.
#[derive(Debug, Clone, Copy)]
pub struct SocketLimits {
    /// The longest message of the client.
    pub message_bytes_max: usize,
    /// How long the client may send no byte. The caller must ping it more often.
    pub read_timeout: Duration,
    /// How long the client may take no byte.
    pub write_timeout: Duration,
}

/// Why a WebSocket ends.
#[derive(Debug, PartialEq)]
pub enum Ended {
    /// The client has disconnected.
    Gone,
    /// No byte has moved within the timeout.
    Silent,
    /// The client sent an invalid message, or the server cannot serve it. The client should get the problem.
    Refused(Problem),
}

impl From<Problem> for Ended {
    fn from(problem: Problem) -> Self {
        Self::Refused(problem)
    }
}

/// A valid request for a WebSocket.
pub struct Handshake {
    response: Response,
    upgrade: OnUpgrade,
}

impl Handshake {
    /// Checks the headers of a request.
    ///
    /// # Errors
    /// A problem if the request cannot open a WebSocket.
    pub fn of(request: &Request) -> Result<Self, Problem> {
        let malformed = |reason: String| {
            let detail = format!(
                "this route opens a WebSocket ({reason}): a proxy must use HTTP/1.1, and pass the headers Upgrade and \
                 Connection"
            );
            Problem::new(ProblemKind::Malformed, detail)
        };
        let response = create_response_with_body(request, Body::empty).map_err(|error| malformed(error.to_string()))?;
        let upgrade = request.extensions().get::<OnUpgrade>().cloned();
        Ok(Self { response, upgrade: upgrade.ok_or_else(|| malformed("the connection has no upgrade".to_owned()))? })
    }

    /// Returns the response that opens the WebSocket. Once it is sent, `serve` runs on a task of its own.
    pub fn accept<F>(self, limits: SocketLimits, serve: impl FnOnce(WebSocket) -> F + Send + 'static) -> Response
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Self { response, upgrade } = self;
        tokio::spawn(Tenant::carry(async move {
            // Fails if the client has already disconnected.
            if let Ok(stream) = upgrade.await {
                serve(WebSocket::new(TokioIo::new(stream), limits).await).await;
            }
        }));
        response
    }
}

/// An open WebSocket.
pub struct WebSocket {
    stream: WebSocketStream<Pin<Box<dyn Connected>>>,
    bytes_since_ping: usize,
    /// Stays set if a send is cancelled between two fragments. No other message may follow then.
    is_within_message: bool,
}

impl WebSocket {
    async fn new(stream: impl Connected, limits: SocketLimits) -> Self {
        let mut stream = TimeoutStream::new(stream);
        stream.set_read_timeout(Some(limits.read_timeout));
        stream.set_write_timeout(Some(limits.write_timeout));
        let stream: Pin<Box<dyn Connected>> = Box::pin(stream);
        let longest = Some(limits.message_bytes_max);
        let config = WebSocketConfig::default().max_message_size(longest).max_frame_size(longest);
        let stream = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
        Self { stream, bytes_since_ping: 0, is_within_message: false }
    }

    /// Waits for the next message. Cancelling the call loses no bytes, and does not restart the timeout.
    ///
    /// # Errors
    /// [`Ended`].
    pub async fn receive(&mut self) -> Result<Bytes, Ended> {
        loop {
            match self.stream.next().await.ok_or(Ended::Gone)?.map_err(ended)? {
                Message::Binary(bytes) => return Ok(bytes),
                Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => {}
                Message::Text(_) => return Err(Problem::new(ProblemKind::Malformed, "messages must be binary").into()),
                Message::Close(_) => return Err(Ended::Gone),
            }
        }
    }

    /// Sends a message. After cancelling the call, only [`Self::close_with`] may follow.
    ///
    /// # Errors
    /// [`Ended`].
    pub async fn send(&mut self, message: Vec<u8>) -> Result<(), Ended> {
        let (mut rest, mut kind) = (Bytes::from(message), Data::Binary);
        self.is_within_message = true;
        while self.is_within_message {
            let fragment = rest.split_to(rest.len().min(WEBSOCKET_FRAGMENT_BYTES));
            self.bytes_since_ping += fragment.len();
            let frame = Frame::message(fragment, OpCode::Data(kind), rest.is_empty());
            self.stream.feed(Message::Frame(frame)).await.map_err(ended)?;
            (self.is_within_message, kind) = (!rest.is_empty(), Data::Continue);
            if self.bytes_since_ping >= WEBSOCKET_FRAGMENT_BYTES {
                self.ping().await?;
            }
        }
        self.stream.flush().await.map_err(ended)
    }

    /// Asks the client for a sign of life.
    ///
    /// # Errors
    /// [`Ended`].
    pub async fn ping(&mut self) -> Result<(), Ended> {
        self.bytes_since_ping = 0;
        self.stream.send(Message::Ping(Bytes::new())).await.map_err(ended)
    }

    /// Sends a last message, and closes the connection.
    pub async fn close_with(mut self, message: Vec<u8>) {
        let closed = async {
            if !self.is_within_message {
                self.send(message).await.ok()?;
            }
            let stream = self.stream.get_mut();
            stream.shutdown().await.ok()?;
            // Unread bytes would cause a reset, which can overtake the message.
            copy(stream, &mut sink()).await.ok()
        };
        // The connection ends in any case.
        let _ = timeout(WEBSOCKET_CLOSE_TIMEOUT, closed).await;
    }
}

fn ended(error: tungstenite::Error) -> Ended {
    match error {
        tungstenite::Error::Io(error) if error.kind() == io::ErrorKind::TimedOut => Ended::Silent,
        tungstenite::Error::Capacity(CapacityError::MessageTooLong { size, max_size }) => {
            let detail = format!("the message has at least {size} bytes, the limit is {max_size}");
            Problem::new(ProblemKind::TooLarge, detail).into()
        }
        _ => Ended::Gone,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, DuplexStream, duplex, split};
    use tokio::time::{Instant, sleep};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(45);
    const LIMITS: SocketLimits =
        SocketLimits { message_bytes_max: 1 << 20, read_timeout: TIMEOUT, write_timeout: TIMEOUT };
    const LINE_BYTES_PER_SECOND: usize = 8_000;

    /// Takes 100 seconds on the line.
    fn long_message() -> Vec<u8> {
        (0..=250).cycle().take(100 * LINE_BYTES_PER_SECOND).collect()
    }

    /// Both ends of a slow line that buffers this many bytes from the server.
    async fn line(buffer_bytes: usize) -> (WebSocket, WebSocketStream<DuplexStream>) {
        async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
            let mut part = vec![0; LINE_BYTES_PER_SECOND];
            while let length @ 1.. = from.read(&mut part).await? {
                sleep(Duration::from_secs(1)).await;
                to.write_all(&part[..length]).await?;
            }
            Ok(())
        }
        let ((server, near), (far, client)) = (duplex(buffer_bytes), duplex(LINE_BYTES_PER_SECOND));
        let ((from_server, to_server), (from_client, to_client)) = (split(near), split(far));
        tokio::spawn(carry(from_server, to_client));
        tokio::spawn(carry(from_client, to_server));
        (WebSocket::new(server, LIMITS).await, WebSocketStream::from_raw_socket(client, Role::Client, None).await)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_downloads_and_uploads_a_long_message() {
        for buffer_bytes in [LINE_BYTES_PER_SECOND, 1 << 20] {
            let (mut server, mut client) = line(buffer_bytes).await;
            tokio::spawn(async move {
                while let Some(Ok(message)) = client.next().await {
                    if message.is_binary() {
                        client.send(message).await.unwrap();
                    }
                }
            });
            let began = Instant::now();
            server.send(long_message()).await.unwrap();
            assert!(server.receive().await.unwrap() == long_message());
            assert!(began.elapsed() > 4 * TIMEOUT);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pings_do_not_keep_a_dead_client_connected() {
        let (mut server, _client) = line(LINE_BYTES_PER_SECOND).await;
        let began = Instant::now();
        assert!(timeout(TIMEOUT / 2, server.receive()).await.is_err());
        server.ping().await.unwrap();
        assert_eq!((server.receive().await, began.elapsed()), (Err(Ended::Silent), TIMEOUT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_is_disconnected() {
        let (mut server, _client) = line(LINE_BYTES_PER_SECOND).await;
        assert_eq!(server.send(long_message()).await, Err(Ended::Silent));
    }

    #[tokio::test(start_paused = true)]
    async fn the_sender_of_too_long_a_message_learns_the_limit() {
        let (mut server, client) = line(LINE_BYTES_PER_SECOND).await;
        let (mut sent, mut heard) = client.split();
        tokio::spawn(async move { sent.send(Message::binary(vec![0; LIMITS.message_bytes_max + 1])).await });
        let Err(Ended::Refused(problem)) = server.receive().await else { panic!("the message was not refused") };
        server.close_with(problem.detail.into_bytes()).await;
        let last = heard.next().await.unwrap().unwrap().into_data();
        assert_eq!(last, "the message has at least 1048577 bytes, the limit is 1048576");
    }
}
