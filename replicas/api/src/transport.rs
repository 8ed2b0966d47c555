//! Frames over HTTP, for edges and for linked clusters. Interrupted transfers continue where they stopped: long frames are
//! sent in parts, and the rest of an answer is requested again. The receiver may get a frame more than once.
//!
//! Knows nothing of credentials or of a platform's HTTP client, which an [`Endpoint`] provides.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{BoxStream, TryStreamExt as _};
use serde::de::DeserializeOwned;
use skerry_channel::frame;
use skerry_channel::pace::Pace;

use crate::bodies::FrameReceived;
use crate::limits::{RESUME_DELAY_MAX, RESUME_DELAY_MIN, SHORT_BODY_BYTES_MAX};
use crate::tasks::{Instant, sleep, timeout};

const FRAMES: &[(&str, &str)] = &[("content-type", frame::MEDIA_TYPE), ("accept", frame::MEDIA_TYPE)];
/// The status while parts of a frame are missing.
const ACCEPTED: u16 = 202;

/// Why a connection failed.
pub type NetworkError = Box<dyn std::error::Error + Send + Sync>;

/// Why a transfer failed. `R` is the [`Endpoint::Refusal`]. The caller words the message, since it knows the receiver.
#[derive(Debug)]
pub enum Error<R> {
    /// The node cannot be reached, or the connection broke.
    Broken(NetworkError),
    /// The body of a request is too long, for instance for a proxy. Shorter parts may pass.
    BodyRefused(R),
    /// A request failed for another reason.
    Refused(R),
    /// The answer is too long.
    TooLarge {
        /// The limit, in bytes.
        max: usize,
    },
    /// The receiver keeps asking for parts that it has already received.
    PartsLost,
}

/// Sends single HTTP requests to one core node, with the sender's credential.
pub trait Endpoint: Sync {
    /// Why a request failed, unless its connection broke.
    type Refusal: Send;

    /// Waits for the headers of the response. A status without success is an error, and so is a silence this long.
    fn send(
        &self,
        request: &HttpRequest,
        silence: Duration,
    ) -> impl Future<Output = Result<Response, Error<Self::Refusal>>> + Send;
}

/// A request to a core node, without a credential.
#[derive(Debug)]
pub struct HttpRequest {
    /// In capitals.
    pub method: &'static str,
    /// The path and the query.
    pub path: String,
    /// Names and values.
    pub headers: &'static [(&'static str, &'static str)],
    /// `None` for a `GET`.
    pub body: Option<Bytes>,
}

/// A response whose headers have arrived. Dropping it cancels the request.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The header `ETag`.
    pub etag: Option<String>,
    /// The chunks of the body.
    pub body: BoxStream<'static, Result<Bytes, NetworkError>>,
}

impl Response {
    /// Reads a short body, or the beginning of a long one.
    ///
    /// # Errors
    /// The connection breaks, or is silent for as long as `silence`.
    pub async fn beginning(mut self, silence: Duration) -> Result<BytesMut, NetworkError> {
        let mut body = BytesMut::new();
        while let Some(chunk) = self.chunk(silence).await?.filter(|_| body.len() < SHORT_BODY_BYTES_MAX) {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    /// Parses a short body.
    ///
    /// # Errors
    /// Those of [`Self::beginning`], or the body is not a `T`.
    pub async fn json<T: DeserializeOwned>(self, silence: Duration) -> Result<T, NetworkError> {
        Ok(serde_json::from_slice(&self.beginning(silence).await?)?)
    }

    async fn chunk(&mut self, silence: Duration) -> Result<Option<Bytes>, NetworkError> {
        within(silence, self.body.try_next()).await
    }
}

/// Waits for one step of a request.
///
/// # Errors
/// The step fails, or takes longer than `silence`.
pub async fn within<T>(
    silence: Duration,
    step: impl Future<Output = Result<T, NetworkError>>,
) -> Result<T, NetworkError> {
    timeout(silence, step).await.unwrap_or_else(|elapsed| Err(elapsed.into()))
}

/// A route that takes frames, and the limits of its senders.
#[derive(Debug, Clone, Copy)]
pub struct FrameRoute {
    /// Takes whole frames. Parts, and the rest of an answer, are at `frames/{digest}` below it.
    pub path: &'static str,
    /// The longest frame, in bytes.
    pub bytes_max: usize,
    /// How long the node may stay silent, unless a frame asks it to wait.
    pub silence: Duration,
    /// After this many attempts in a row without a new byte, a transfer fails.
    pub resumes_max: usize,
}

/// Carries frames to the nodes of one cluster.
#[derive(Debug)]
pub struct Transport {
    route: FrameRoute,
    /// The longest body that is sent in one request. Longer frames are sent in parts.
    parts: Pace,
}

impl Transport {
    /// A transport that does not know the speed of the connection yet.
    #[must_use]
    pub fn new(route: FrameRoute) -> Self {
        Self { route, parts: Pace::new(route.bytes_max) }
    }

    /// The same, with parts so short that other requests hardly wait behind them.
    #[doc(hidden)]
    #[must_use]
    pub fn in_background(route: FrameRoute) -> Self {
        Self { route, parts: Pace::in_background(route.bytes_max) }
    }

    /// Sends a frame, in parts if it is long, and waits until the answer begins.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn send<E: Endpoint>(
        &self,
        node: &E,
        frame: &Bytes,
        silence: Duration,
    ) -> Result<Response, Error<E::Refusal>> {
        if frame.len() <= self.parts.bytes() {
            match self.send_whole(node, frame, silence).await {
                Err(Error::BodyRefused(_)) if self.parts.refused(frame.len().max(2)) => {}
                answered => return answered,
            }
        }
        self.send_in_parts(node, frame, silence).await
    }

    /// Like [`Self::send`], but always in one request.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn send_whole<E: Endpoint>(
        &self,
        node: &E,
        frame: &Bytes,
        silence: Duration,
    ) -> Result<Response, Error<E::Refusal>> {
        let (path, body) = (self.route.path.to_owned(), Some(frame.clone()));
        let (pace, began) = (self.parts.bytes(), Instant::now());
        let answered = node.send(&HttpRequest { method: "POST", path, headers: FRAMES, body }, silence).await;
        match &answered {
            // If the node was asked to wait, the time says nothing about the connection.
            Ok(_) if silence <= self.route.silence => self.parts.went(pace, frame.len(), began.elapsed()),
            Err(Error::Broken(_)) => self.parts.slow_down(pace),
            Ok(_) | Err(_) => {}
        }
        answered
    }

    async fn send_in_parts<E: Endpoint>(
        &self,
        node: &E,
        frame: &Bytes,
        silence: Duration,
    ) -> Result<Response, Error<E::Refusal>> {
        let address = format!("{}/frames/{}?length={}", self.route.path, frame::digest(frame), frame.len());
        let (mut pauses, mut losses) = (self.pauses(), self.pauses());
        // An empty part asks how much of the frame has arrived already.
        let (mut at, mut part) = (0, 0);
        loop {
            let end = frame.len().min(at + part);
            let (path, body) = (format!("{address}&at={at}"), Some(frame.slice(at..end)));
            let request = HttpRequest { method: "PUT", path, headers: FRAMES, body };
            let began = Instant::now();
            let receipt = match node.send(&request, silence).await {
                Ok(answer) if answer.status != ACCEPTED => return Ok(answer),
                Ok(receipt) => receipt.json(self.route.silence).await.map_err(Error::Broken),
                Err(error) => Err(error),
            };
            match receipt {
                Ok(FrameReceived { received }) => {
                    self.parts.went(part, end - at, began.elapsed());
                    if received > at {
                        pauses = self.pauses();
                    } else if received < at {
                        sleep(losses.next().ok_or(Error::PartsLost)?).await;
                    }
                    (at, part) = (received.min(frame.len()), self.parts.bytes());
                }
                Err(Error::BodyRefused(_)) if self.parts.refused(part) => part = self.parts.bytes(),
                Err(error @ Error::Broken(_)) => {
                    self.parts.slow_down(part);
                    sleep(pauses.next().ok_or(error)?).await;
                    part = 0;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the frame with which a node answers. Only an answer with an ETag can be resumed.
    ///
    /// # Errors
    /// [`Error::Broken`] and [`Error::TooLarge`].
    pub async fn receive<E: Endpoint>(&self, node: &E, mut response: Response) -> Result<Bytes, Error<E::Refusal>> {
        let tag = response.etag.take();
        let rest = |from| {
            let path = format!("{}/frames/{}?from={from}", self.route.path, tag.as_ref()?.trim_matches('"'));
            Some(HttpRequest { method: "GET", path, headers: &[], body: None })
        };
        self.read(node, response, self.route.bytes_max, rest).await
    }

    /// Reads the body of any answer. When the connection breaks, `rest` makes the request for the bytes from a position on.
    ///
    /// # Errors
    /// [`Error::Broken`] and [`Error::TooLarge`].
    pub async fn read<E: Endpoint>(
        &self,
        node: &E,
        mut response: Response,
        bytes_max: usize,
        rest: impl Fn(usize) -> Option<HttpRequest>,
    ) -> Result<Bytes, Error<E::Refusal>> {
        let mut body = BytesMut::new();
        let mut pauses = self.pauses();
        loop {
            let broke = match response.chunk(self.route.silence).await {
                Ok(Some(chunk)) if body.len() + chunk.len() > bytes_max => {
                    return Err(Error::TooLarge { max: bytes_max });
                }
                Ok(Some(chunk)) => {
                    body.extend_from_slice(&chunk);
                    pauses = self.pauses();
                    continue;
                }
                Ok(None) => return Ok(body.freeze()),
                Err(error) => Error::Broken(error),
            };
            response = loop {
                let (Some(request), Some(pause)) = (rest(body.len()), pauses.next()) else { return Err(broke) };
                sleep(pause).await;
                match node.send(&request, self.route.silence).await {
                    Ok(response) => break response,
                    Err(Error::Broken(_)) => {}
                    Err(_) => return Err(broke),
                }
            };
        }
    }

    /// The pauses between attempts that transfer nothing new. After the last one the transfer fails.
    fn pauses(&self) -> impl Iterator<Item = Duration> + use<> {
        let doubled = |pause: &Duration| Some(RESUME_DELAY_MAX.min(*pause * 2));
        std::iter::successors(Some(RESUME_DELAY_MIN), doubled).take(self.route.resumes_max)
    }
}
