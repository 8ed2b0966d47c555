//! Sends one request to one node of the core. Real edges use HTTP; simulations have a network of their own.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, ETAG};
use reqwest::{RequestBuilder, Response, StatusCode};
use skerry_api::bodies::{Enrol, Enrolled, FrameReceived};
use skerry_channel::message::Answer;
use skerry_channel::pace::Pace;
use skerry_channel::{frame, limits as channel_limits};
use skerry_model::{PluginDigest, PluginName};
use skerry_tls::Trust;
use tokio::time::{Instant, sleep, timeout};

use crate::core_client::Error;
use crate::core_token::CoreToken;
use crate::credential::{CoreTime, Signer};
use crate::edge::CoreTrust;
use crate::limits;

/// The length to which the text of an error response is cut, in characters.
const DETAIL_CHARS_MAX: usize = 300;

/// Sends requests to core nodes. It may lose, delay and repeat them.
pub trait Wire: Debug + Send + Sync + 'static {
    /// Replaces the token for later requests.
    ///
    /// # Errors
    /// The token cannot be used.
    fn set_token(&self, _token: &str) -> Result<(), Error> {
        Err(Error::Credential("this edge's connection takes no token".to_owned()))
    }

    /// Sends a frame to the node at `url` and returns its answer. Fails when the node is silent for as long as
    /// `silence`.
    fn exchange<'a>(&'a self, url: &'a str, frame: Bytes, silence: Duration) -> BoxFuture<'a, Result<Answer, Error>>;

    /// Downloads the component of a plugin from the node at `url`. The caller has to check its digest.
    fn component<'a>(
        &'a self,
        url: &'a str,
        name: &'a PluginName,
        digest: &'a PluginDigest,
    ) -> BoxFuture<'a, Result<Bytes, Error>>;
}

/// Sends requests over HTTP. Interrupted transfers continue where they stopped: long frames are sent in parts, and the
/// rest of an answer is requested again.
#[derive(Debug)]
pub(crate) struct Http {
    client: reqwest::Client,
    /// The longest body that is sent in one request. Longer frames are sent in parts.
    parts: Pace,
    token: Arc<CoreToken>,
    /// Signs the requests while there is no token.
    signer: Option<Signer>,
    time: CoreTime,
}

impl Http {
    /// `heard_ms` is the last time that the core has stated, in milliseconds since 1970; 0 if unknown.
    ///
    /// # Errors
    /// [`Error::Client`] and [`Error::Tls`].
    pub(crate) fn new(cores: &[String], trust: &CoreTrust, heard_ms: u64) -> Result<Self, Error> {
        let authorities = Trust::of(cores, trust.authority.as_deref());
        let time = CoreTime::new(heard_ms);
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(skerry_tls::client_at(authorities, time.heard_ms())?)
            .connect_timeout(limits::CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none());
        // Without `no_proxy`, the client uses the proxy that HTTPS_PROXY or HTTP_PROXY names.
        let client = if cores.iter().all(|url| is_loopback(url)) { client.no_proxy() } else { client }.build();
        let parts = Pace::new(channel_limits::FRAME_BYTES_MAX);
        Ok(Self { client: client.map_err(Error::Client)?, parts, token: Arc::default(), signer: None, time })
    }

    pub(crate) fn with_token(self, token: Arc<CoreToken>) -> Self {
        Self { token, ..self }
    }

    /// Signs all requests with the key of the edge.
    pub(crate) fn signed_by(self, signer: Signer) -> Self {
        Self { signer: Some(signer), ..self }
    }

    /// Asks the first core node that answers to accept the key of an edge.
    pub(crate) async fn enrol_at_any(&self, cores: &[String], request: &Enrol) -> Result<Enrolled, Error> {
        let mut failed = Error::Urls { found: cores.len(), max: limits::CORE_URLS_MAX };
        for url in cores {
            match self.enrol(url.trim_end_matches('/'), request).await {
                Err(error @ (Error::Unreachable { .. } | Error::Status { status: 429 | 500.., .. })) => failed = error,
                answered => return answered,
            }
        }
        Err(failed)
    }

    async fn enrol(&self, url: &str, request: &Enrol) -> Result<Enrolled, Error> {
        let request = self.client.post(format!("{url}/v1/enrol")).json(request);
        let response = self.ask(url, request, limits::EXCHANGE_TIMEOUT).await?;
        response.json().await.map_err(|error| unreachable(url, error))
    }

    /// Sends a request with the credential of the edge, and waits for the headers of the answer. An answer without success
    /// becomes an error.
    async fn answer(&self, url: &str, request: RequestBuilder, silence: Duration) -> Result<Response, Error> {
        if let Some(token) = self.token.get(self.time.now_ms()).await? {
            let answered = self.ask(url, request.header(AUTHORIZATION, &token.header), silence).await;
            if answered.is_ok() {
                self.token.note_acceptance(token).await?;
            } else if matches!(answered, Err(Error::Status { status: 401, .. })) {
                token.note_refusal();
            }
            return answered;
        }
        let Some(signer) = &self.signer else { return self.ask(url, request, silence).await };
        let (again, signed) = (request.try_clone(), signer.sign(self.time.now_ms()));
        let answered = self.ask(url, request.header(AUTHORIZATION, signed.header), silence).await;
        let (Err(Error::Status { status: 401, .. }), Some(again)) = (&answered, again) else { return answered };
        // The answer contained the core's time. If that explains the refusal, a new JWT is enough.
        let was_late = self.time.now_ms().abs_diff(signed.at_ms) > limits::JWT_LATE_MS;
        if !was_late {
            // The core may have been restored to a moment before this edge was enrolled, or has just changed its rights. The
            // edge has to say hello in both cases, so the connection ends nevertheless.
            let (replica, proof) = (signer.name.clone(), signer.receipt.clone());
            self.enrol(url, &Enrol { replica, key: signer.key.public(), proof }).await?;
            return answered;
        }
        self.ask(url, again.header(AUTHORIZATION, signer.sign(self.time.now_ms()).header), silence).await
    }

    async fn ask(&self, url: &str, request: RequestBuilder, silence: Duration) -> Result<Response, Error> {
        let answered = timeout(silence, request.send()).await.map_err(|elapsed| silent(url, elapsed))?;
        let mut response = answered.map_err(|error| unreachable(url, error))?;
        self.time.hear(response.headers());
        if response.status().is_success() {
            return Ok(response);
        }
        let mut body = BytesMut::new();
        while let Some(chunk) = chunk(url, &mut response).await?.filter(|_| body.len() < limits::ERROR_BYTES_MAX) {
            body.extend_from_slice(&chunk);
        }
        Err(Error::Status { url: url.to_owned(), status: response.status().as_u16(), detail: detail(&body) })
    }

    /// Sends a frame, in parts if it is long, and waits until the answer begins.
    async fn send(&self, url: &str, frame: &Bytes, silence: Duration) -> Result<Response, Error> {
        let pace = self.parts.bytes();
        if frame.len() <= pace {
            let request = self.client.post(format!("{url}/v1/sync")).header(CONTENT_TYPE, frame::MEDIA_TYPE);
            let began = Instant::now();
            match self.answer(url, request.header(ACCEPT, frame::MEDIA_TYPE).body(frame.clone()), silence).await {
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

    async fn send_in_parts(&self, url: &str, frame: &Bytes, silence: Duration) -> Result<Response, Error> {
        let address = format!("{url}/v1/sync/frames/{}?length={}", blake3::hash(frame), frame.len());
        let mut pauses = pauses();
        // An empty part asks how much of the frame has arrived already.
        let (mut at, mut part) = (0, 0);
        let mut losses = self::pauses();
        loop {
            let end = frame.len().min(at + part);
            let request = self.client.put(format!("{address}&at={at}")).header(CONTENT_TYPE, frame::MEDIA_TYPE);
            let began = Instant::now();
            match self.answer(url, request.body(frame.slice(at..end)), silence).await {
                Ok(response) if response.status() == StatusCode::ACCEPTED => {
                    let FrameReceived { received } = response.json().await.map_err(|error| unreachable(url, error))?;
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
        mut response: Response,
        bytes_max: usize,
        rest: impl Fn(usize) -> Option<RequestBuilder>,
    ) -> Result<Bytes, Error> {
        let mut body = BytesMut::new();
        let mut pauses = pauses();
        loop {
            let broke = match chunk(url, &mut response).await {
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
                match self.answer(url, request, limits::EXCHANGE_TIMEOUT).await {
                    Ok(response) => break response,
                    Err(Error::Unreachable { .. }) => {}
                    Err(_) => return Err(broke),
                }
            };
        }
    }
}

impl Wire for Http {
    fn set_token(&self, token: &str) -> Result<(), Error> {
        self.token.set(token)
    }

    fn exchange<'a>(&'a self, url: &'a str, frame: Bytes, silence: Duration) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let response = self.send(url, &frame, silence).await?;
            let tag = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok());
            let address = tag.map(|tag| format!("{url}/v1/sync/frames/{}", tag.trim_matches('"')));
            let rest = |from| address.as_ref().map(|address| self.client.get(format!("{address}?from={from}")));
            let answer = self.read(url, response, channel_limits::FRAME_BYTES_MAX, rest).await?;
            match frame::decode_within(&answer, limits::SHORT_ANSWER_BYTES_MAX) {
                Err(frame::Error::TooLarge { .. } | frame::Error::Bomb { .. }) => {}
                short => return Ok(short?),
            }
            // Decompressing megabytes would block the threads that serve requests.
            let decoded = tokio::task::spawn_blocking(move || frame::decode(&answer)).await;
            Ok(decoded.map_err(|_| Error::Stopping)??)
        })
    }

    fn component<'a>(
        &'a self,
        url: &'a str,
        name: &'a PluginName,
        digest: &'a PluginDigest,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            let address = format!("{url}/v1/plugins/{name}?digest={digest}");
            let from = |from| self.client.get(format!("{address}&from={from}")).header(ACCEPT, "application/wasm");
            let response = self.answer(url, from(0), limits::EXCHANGE_TIMEOUT).await?;
            self.read(url, response, limits::COMPONENT_BYTES_MAX, |at| Some(from(at))).await
        })
    }
}

fn is_loopback(url: &str) -> bool {
    let url = reqwest::Url::parse(url).ok();
    let host = url.as_ref().and_then(reqwest::Url::host_str).unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The pauses between attempts that transfer nothing new. After the last one the transfer fails.
fn pauses() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::default()
        .with_min_delay(limits::RETRY_DELAY_MIN)
        .with_max_delay(limits::RETRY_DELAY_MAX)
        .with_max_times(limits::RESUMES_MAX)
        .build()
}

fn unreachable(url: &str, source: reqwest::Error) -> Error {
    Error::Unreachable { url: url.to_owned(), source: Box::new(source.without_url()) }
}

fn silent(url: &str, source: tokio::time::error::Elapsed) -> Error {
    Error::Unreachable { url: url.to_owned(), source: Box::new(source) }
}

async fn chunk(url: &str, response: &mut Response) -> Result<Option<Bytes>, Error> {
    let chunk = timeout(limits::EXCHANGE_TIMEOUT, response.chunk()).await.map_err(|elapsed| silent(url, elapsed))?;
    chunk.map_err(|error| unreachable(url, error))
}

/// The `detail` of a problem document, or the beginning of any other text.
pub(crate) fn detail(body: &[u8]) -> String {
    let problem: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    let sentence = problem.as_ref().and_then(|problem| problem.get("detail")).and_then(|detail| detail.as_str());
    let text = sentence.map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned);
    text.chars().take(DETAIL_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_sentences() {
        assert_eq!(detail(br#"{"detail":"No quorum.","status":503}"#), "No quorum.");
        assert_eq!(detail(&[b'x'; 400]).len(), DETAIL_CHARS_MAX);
    }
}
