//! Frames and plugins over HTTP. Interrupted transfers continue where they stopped: long frames are sent in parts, and the
//! rest of an answer is requested again.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use skerry_api::bodies::FrameReceived;
use skerry_api::tasks::{Instant, sleep};
use skerry_channel::message::Answer;
use skerry_channel::pace::Pace;
use skerry_channel::{frame, limits as channel_limits};
use skerry_model::{PluginDigest, PluginName, bytecode};

use super::{HttpClient, HttpRequest, HttpResponse, Wire};
use crate::core_client::Error;
use crate::limits;

const FRAMES: &[(&str, &str)] = &[("content-type", frame::MEDIA_TYPE), ("accept", frame::MEDIA_TYPE)];
const PLUGINS: &[(&str, &str)] = &[("accept", "application/wasm")];
/// The status while parts of a frame are missing.
const ACCEPTED: u16 = 202;

/// A [`Wire`] over the HTTP client of a platform.
#[derive(Debug)]
pub struct HttpWire<C> {
    client: C,
    /// The longest body that is sent in one request. Longer frames are sent in parts.
    parts: Pace,
}

impl<C: HttpClient> HttpWire<C> {
    /// A wire that sends its requests with this client.
    pub fn new(client: C) -> Self {
        Self { client, parts: Pace::new(channel_limits::FRAME_BYTES_MAX) }
    }

    /// Like [`Wire::component`], but downloads the plugin's [`bytecode`].
    ///
    /// # Errors
    /// The node cannot be reached, or cannot compile for this release.
    pub async fn bytecode(&self, url: &str, name: &PluginName, digest: &PluginDigest) -> Result<Bytes, Error> {
        let path = format!("/v1/plugins/{name}?digest={digest}&target={}", bytecode::TARGET);
        self.download(url, path, limits::BYTECODE_BYTES_MAX).await
    }

    async fn download(&self, url: &str, path: String, bytes_max: usize) -> Result<Bytes, Error> {
        let from = |at| HttpRequest { method: "GET", path: format!("{path}&from={at}"), headers: PLUGINS, body: None };
        let response = self.client.send(url, &from(0), limits::EXCHANGE_TIMEOUT).await?;
        self.read(url, response, bytes_max, |at| Some(from(at))).await
    }

    /// Sends a frame, in parts if it is long, and waits until the answer begins.
    async fn send(&self, url: &str, frame: &Bytes, silence: Duration) -> Result<HttpResponse, Error> {
        let pace = self.parts.bytes();
        if frame.len() <= pace {
            let (path, body) = ("/v1/sync".to_owned(), Some(frame.clone()));
            let request = HttpRequest { method: "POST", path, headers: FRAMES, body };
            let began = Instant::now();
            match self.client.send(url, &request, silence).await {
                Err(Error::Status { status: 413, .. }) if self.parts.refused(frame.len().max(2)) => {}
                answered => {
                    match &answered {
                        // If the core was asked to wait, the time says nothing about the connection.
                        Ok(_) if silence <= limits::EXCHANGE_TIMEOUT => {
                            self.parts.went(pace, frame.len(), began.elapsed());
                        }
                        Err(Error::Unreachable { .. }) => self.parts.slow_down(pace),
                        Ok(_) | Err(_) => {}
                    }
                    return answered;
                }
            }
        }
        self.send_in_parts(url, frame, silence).await
    }

    async fn send_in_parts(&self, url: &str, frame: &Bytes, silence: Duration) -> Result<HttpResponse, Error> {
        let address = format!("/v1/sync/frames/{}?length={}", blake3::hash(frame), frame.len());
        let mut pauses = pauses();
        // An empty part asks how much of the frame has arrived already.
        let (mut at, mut part) = (0, 0);
        let mut losses = self::pauses();
        loop {
            let end = frame.len().min(at + part);
            let (path, body) = (format!("{address}&at={at}"), Some(frame.slice(at..end)));
            let request = HttpRequest { method: "PUT", path, headers: FRAMES, body };
            let began = Instant::now();
            match self.client.send(url, &request, silence).await {
                Ok(response) if response.status == ACCEPTED => {
                    let FrameReceived { received } = response.json(url).await?;
                    if part > 0 {
                        self.parts.went(part, part, began.elapsed());
                    }
                    if received > at {
                        pauses = self::pauses();
                    } else if received < at {
                        sleep(losses.next().ok_or_else(|| Error::PartsLost { url: url.to_owned() })?).await;
                    }
                    (at, part) = (received.min(frame.len()), self.parts.bytes());
                }
                Ok(answered) => return Ok(answered),
                Err(Error::Status { status: 413, .. }) if self.parts.refused(part) => part = self.parts.bytes(),
                Err(error @ Error::Unreachable { .. }) => {
                    self.parts.slow_down(part);
                    sleep(pauses.next().ok_or(error)?).await;
                    part = 0;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the body of an answer. When the connection breaks, `rest` makes the request for the bytes from a position
    /// on.
    async fn read(
        &self,
        url: &str,
        mut response: HttpResponse,
        bytes_max: usize,
        rest: impl Fn(usize) -> Option<HttpRequest>,
    ) -> Result<Bytes, Error> {
        let mut body = BytesMut::new();
        let mut pauses = pauses();
        loop {
            let broke = match response.chunk(url).await {
                Ok(Some(chunk)) if body.len() + chunk.len() > bytes_max => {
                    return Err(Error::TooLarge { url: url.to_owned(), max: bytes_max });
                }
                Ok(Some(chunk)) => {
                    body.extend_from_slice(&chunk);
                    pauses = self::pauses();
                    continue;
                }
                Ok(None) => return Ok(body.freeze()),
                Err(error) => error,
            };
            response = loop {
                let (Some(request), Some(pause)) = (rest(body.len()), pauses.next()) else { return Err(broke) };
                sleep(pause).await;
                match self.client.send(url, &request, limits::EXCHANGE_TIMEOUT).await {
                    Ok(response) => break response,
                    Err(Error::Unreachable { .. }) => {}
                    Err(_) => return Err(broke),
                }
            };
        }
    }
}

impl<C: HttpClient> Wire for HttpWire<C> {
    fn set_token(&self, token: &str) -> Result<(), Error> {
        self.client.set_token(token)
    }

    fn exchange<'a>(&'a self, url: &'a str, frame: Bytes, silence: Duration) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let mut response = self.send(url, &frame, silence).await?;
            let tag = response.etag.take();
            let rest = |from| {
                let path = format!("/v1/sync/frames/{}?from={from}", tag.as_ref()?.trim_matches('"'));
                Some(HttpRequest { method: "GET", path, headers: &[], body: None })
            };
            decode(self.read(url, response, channel_limits::FRAME_BYTES_MAX, rest).await?).await
        })
    }

    fn component<'a>(
        &'a self,
        url: &'a str,
        name: &'a PluginName,
        digest: &'a PluginDigest,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(self.download(url, format!("/v1/plugins/{name}?digest={digest}"), limits::COMPONENT_BYTES_MAX))
    }
}

#[cfg(not(target_family = "wasm"))]
async fn decode(answer: Bytes) -> Result<Answer, Error> {
    match frame::decode_within(&answer, limits::SHORT_ANSWER_BYTES_MAX) {
        Err(frame::Error::TooLarge { .. } | frame::Error::Bomb { .. }) => {}
        short => return Ok(short?),
    }
    // Decompressing megabytes would block the threads that serve requests.
    let decoded = tokio::task::spawn_blocking(move || frame::decode(&answer)).await;
    Ok(decoded.map_err(|_| Error::Stopping)??)
}

#[cfg(target_family = "wasm")]
async fn decode(answer: Bytes) -> Result<Answer, Error> {
    Ok(frame::decode(&answer)?)
}

/// The pauses between attempts that transfer nothing new. After the last one the transfer fails.
fn pauses() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::default()
        .with_min_delay(limits::RETRY_DELAY_MIN)
        .with_max_delay(limits::RETRY_DELAY_MAX)
        .with_max_times(limits::RESUMES_MAX)
        .build()
}
