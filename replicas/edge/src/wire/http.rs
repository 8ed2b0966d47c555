//! Frames and plugins over HTTP. The [`Transport`] resumes interrupted transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use skerry_api::attachments::{FILE_FRAME_BYTES_MAX, TRANSFERS};
use skerry_api::tasks::Instant;
use skerry_api::transport::{self, Endpoint, FrameRoute, Response, Transport};
use skerry_channel::envelope::AnswerEnvelope;
use skerry_channel::message::Answer;
use skerry_channel::{frame, limits as channel_limits};
use skerry_model::{PluginDigest, PluginName, bytecode};

use super::{EnvelopeWire, HttpClient, HttpRequest, Wire};
use crate::core_client::Error;
use crate::limits;

const SYNC: FrameRoute = FrameRoute {
    path: "/v1/sync",
    bytes_max: channel_limits::FRAME_BYTES_MAX,
    silence: limits::EXCHANGE_TIMEOUT,
    resumes_max: limits::RESUMES_MAX,
};
const FILES: FrameRoute = FrameRoute { path: TRANSFERS, bytes_max: FILE_FRAME_BYTES_MAX, ..SYNC };
/// A node responds here to anybody. So a request carries no credential, and its success says nothing about one.
pub const READY: &str = "/readyz";
const PLUGINS: &[(&str, &str)] = &[("accept", "application/wasm")];

/// A [`Wire`] over the HTTP client of a platform.
#[derive(Debug)]
pub struct HttpWire<C> {
    client: C,
    transport: Transport,
    files: Transport,
    /// When each node has last sent bytes.
    heard: Mutex<BTreeMap<String, LastHeard>>,
}

type LastHeard = Arc<Mutex<Option<Instant>>>;

impl<C: HttpClient> HttpWire<C> {
    /// A wire that sends its requests with this client.
    pub fn new(client: C) -> Self {
        Self {
            client,
            transport: Transport::new(SYNC),
            files: Transport::in_background(FILES),
            heard: Mutex::default(),
        }
    }

    /// Like [`Wire::component`], but downloads the plugin's [`bytecode`].
    ///
    /// # Errors
    /// The node cannot be reached, or cannot compile for this release.
    pub async fn bytecode(&self, url: &str, name: &PluginName, digest: &PluginDigest) -> Result<Bytes, Error> {
        let path = format!("/v1/plugins/{name}?digest={digest}&target={}", bytecode::TARGET);
        self.download(url, path, limits::BYTECODE_BYTES_MAX).await
    }

    fn node<'a>(&'a self, url: &'a str) -> CoreNode<'a, C> {
        CoreNode { client: &self.client, url, heard: Arc::clone(self.heard.lock().entry(url.to_owned()).or_default()) }
    }

    async fn carry(&self, transport: &Transport, url: &str, frame: &Bytes, silence: Duration) -> Result<Bytes, Error> {
        let node = self.node(url);
        let failed = |error| failure(url, error);
        let response = transport.send(&node, frame, silence).await.map_err(failed)?;
        transport.receive(&node, response).await.map_err(failed)
    }

    async fn download(&self, url: &str, path: String, bytes_max: usize) -> Result<Bytes, Error> {
        let from = |at| HttpRequest { method: "GET", path: format!("{path}&from={at}"), headers: PLUGINS, body: None };
        let node = self.node(url);
        let response = node.ask(&from(0), limits::EXCHANGE_TIMEOUT).await?;
        self.transport.read(&node, response, bytes_max, |at| Some(from(at))).await.map_err(|error| failure(url, error))
    }
}

impl<C: HttpClient> Wire for HttpWire<C> {
    fn set_token(&self, token: &str) -> Result<(), Error> {
        self.client.set_token(token)
    }

    fn exchange<'a>(&'a self, url: &'a str, frame: Bytes, silence: Duration) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move { Ok(self.exchange_envelope(url, frame, silence).await?.message) })
    }

    fn envelopes(&self) -> Option<&dyn EnvelopeWire> {
        Some(self)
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

impl<C: HttpClient> EnvelopeWire for HttpWire<C> {
    fn exchange_file<'a>(&'a self, url: &'a str, frame: Bytes) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move { self.carry(&self.files, url, &frame, FILES.silence).await })
    }

    fn exchange_envelope<'a>(
        &'a self,
        url: &'a str,
        frame: Bytes,
        silence: Duration,
    ) -> BoxFuture<'a, Result<AnswerEnvelope, Error>> {
        Box::pin(async move { decode(self.carry(&self.transport, url, &frame, silence).await?).await })
    }

    fn is_ready<'a>(&'a self, url: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let request = HttpRequest { method: "GET", path: READY.to_owned(), headers: &[], body: None };
            let response = self.node(url).ask(&request, limits::EXCHANGE_TIMEOUT).await;
            // A proxy may not pass this route on.
            matches!(response, Ok(_) | Err(Error::Status { status: ..500, .. }))
        })
    }

    fn silence(&self, url: &str) -> Duration {
        self.node(url).heard.lock().map_or(Duration::MAX, |heard| heard.elapsed())
    }
}

struct CoreNode<'a, C> {
    client: &'a C,
    url: &'a str,
    heard: LastHeard,
}

impl<C: HttpClient> CoreNode<'_, C> {
    async fn ask(&self, request: &HttpRequest, silence: Duration) -> Result<Response, Error> {
        let response = self.client.send(self.url, request, silence).await?.into_transport();
        let heard = Arc::clone(&self.heard);
        let hear = move || *heard.lock() = Some(Instant::now());
        hear();
        Ok(Response { body: response.body.inspect_ok(move |_| hear()).boxed(), ..response })
    }
}

impl<C: HttpClient> Endpoint for CoreNode<'_, C> {
    type Refusal = Error;

    async fn send(&self, request: &HttpRequest, silence: Duration) -> Result<Response, transport::Error<Error>> {
        match self.ask(request, silence).await {
            Ok(response) => Ok(response),
            Err(Error::Unreachable { source, .. }) => Err(transport::Error::Broken(source)),
            Err(error @ Error::Status { status: 413, .. }) => Err(transport::Error::BodyRefused(error)),
            Err(error) => Err(transport::Error::Refused(error)),
        }
    }
}

fn failure(url: &str, error: transport::Error<Error>) -> Error {
    let url = url.to_owned();
    match error {
        transport::Error::Broken(source) => Error::Unreachable { url, source },
        transport::Error::BodyRefused(error) | transport::Error::Refused(error) => error,
        transport::Error::TooLarge { max } => Error::TooLarge { url, max },
        transport::Error::PartsLost => Error::PartsLost { url },
    }
}

#[cfg(not(target_family = "wasm"))]
async fn decode(answer: Bytes) -> Result<AnswerEnvelope, Error> {
    match frame::decode_within(&answer, limits::SHORT_ANSWER_BYTES_MAX) {
        Err(frame::Error::TooLarge { .. } | frame::Error::Bomb { .. }) => {}
        short => return Ok(short?),
    }
    // Decompressing megabytes would block the threads that serve requests.
    let decoded = tokio::task::spawn_blocking(move || frame::decode(&answer)).await;
    Ok(decoded.map_err(|_| Error::Stopping)??)
}

#[cfg(target_family = "wasm")]
async fn decode(answer: Bytes) -> Result<AnswerEnvelope, Error> {
    Ok(frame::decode(&answer)?)
}
