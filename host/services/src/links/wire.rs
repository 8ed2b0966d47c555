//! Sends requests to the nodes of another cluster, over HTTP or in a simulation.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{StreamExt as _, TryStreamExt as _};
use reqwest::StatusCode;
use reqwest::header::ETAG;
use skerry_api::attachments::{FILE_FRAME_BYTES_MAX, TRANSFERS};
use skerry_api::limits::{CONNECT_TIMEOUT, LINK_RESUMES_MAX};
use skerry_api::transport::{Endpoint, Error, FrameRoute, HttpRequest, NetworkError, Response, Transport, within};
use skerry_api::wire::problem_in;
use skerry_channel::frame;
use skerry_model::causes::causes;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_tls::Trust;

use super::message::{Reply, Request};
use crate::env::executor::{Executor, compute};
use crate::links::limits::{LINK_FRAME_BYTES_MAX, LINK_SILENCE_MAX, SLOWEST_LINK_BYTES_PER_SECOND};
use crate::proxy::HttpClients;

const LINK: FrameRoute = FrameRoute {
    path: "/v1/link",
    bytes_max: LINK_FRAME_BYTES_MAX,
    silence: LINK_SILENCE_MAX,
    resumes_max: LINK_RESUMES_MAX,
};

const FILES: FrameRoute = FrameRoute { path: TRANSFERS, bytes_max: FILE_FRAME_BYTES_MAX, ..LINK };

/// How to reach another cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub(super) urls: Vec<String>,
    /// As PEM text. `None` for the public authorities.
    pub(super) authority: Option<String>,
    pub(super) token: Option<String>,
}

/// Makes the wires of one node.
pub trait Dialer: Send + Sync {
    /// A wire to the nodes of one cluster.
    ///
    /// # Errors
    /// A problem if the authority of the target cannot be used.
    fn dial(&self, target: &Target) -> Result<Box<dyn Wire>, Problem>;
}

/// Carries frames to the nodes of one cluster.
#[async_trait]
pub trait Wire: Send + Sync {
    /// Sends a request to the node with this base URL, and returns its reply.
    async fn post(&self, url: &str, frame: Bytes) -> Result<Bytes, Problem>;

    /// The same for a step in the transfer of a file.
    #[doc(hidden)]
    async fn post_file(&self, url: &str, frame: Bytes) -> Result<Bytes, Problem> {
        self.post(url, frame).await
    }
}

pub(crate) struct Connection {
    wire: Box<dyn Wire>,
    /// At least one.
    urls: Vec<String>,
    /// Counts the failures. It chooses the URL.
    failures: usize,
}

impl Connection {
    pub(super) fn new(dialer: &dyn Dialer, target: Target) -> Result<Self, Problem> {
        if target.urls.is_empty() {
            return Err(refused(&"the other cluster has no URL: name one with `skerry replica link`"));
        }
        Ok(Self { wire: dialer.dial(&target)?, urls: target.urls, failures: 0 })
    }

    /// Lets the next request go to another node.
    pub(crate) const fn turn_away(&mut self) {
        self.failures += 1;
    }

    pub(super) fn url(&self) -> &str {
        &self.urls[self.failures % self.urls.len()]
    }

    /// Sends a request to one node. Frames are encoded and decoded on the threads of `readers`.
    pub(super) async fn call(&self, readers: &dyn Executor, request: Request) -> Result<Reply, Problem> {
        let failed = || Problem::new(ProblemKind::Internal, "this node failed to process a frame, which is a bug");
        let encoded = compute(readers, move || frame::encode(&request)).await.ok_or_else(failed)?;
        let request = encoded.map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))?;
        let reply = self.wire.post(self.url(), request).await?;
        let decoded =
            compute(readers, move || frame::decode_within(&reply, LINK_FRAME_BYTES_MAX)).await.ok_or_else(failed)?;
        decoded.map_err(|error| self.not_understood(&error))
    }

    pub(crate) async fn post_file(&self, frame: Bytes) -> Result<Bytes, Problem> {
        self.wire.post_file(self.url(), frame).await
    }

    pub(super) fn not_understood(&self, reason: &dyn Display) -> Problem {
        not_understood(self.url(), reason)
    }
}

pub(super) struct OverHttp;

impl Dialer for OverHttp {
    fn dial(&self, target: &Target) -> Result<Box<dyn Wire>, Problem> {
        let trust = target.authority.as_deref().map_or_else(|| Trust::of(&target.urls, None), Trust::Text);
        let tls = skerry_tls::client(trust).map_err(|error| refused(&error))?;
        let builder = || {
            reqwest::Client::builder()
                .connect_timeout(CONNECT_TIMEOUT)
                .redirect(reqwest::redirect::Policy::none())
                .tls_backend_preconfigured(tls.clone())
        };
        let http = HttpClients::new(builder, None).map_err(|error| refused(&error))?;
        let (token, transport) = (target.token.clone(), Transport::new(LINK));
        Ok(Box::new(HttpWire {
            http,
            token,
            transport,
            files: Transport::in_background(FILES),
            sends_whole: AtomicBool::new(false),
        }))
    }
}

struct HttpWire {
    http: HttpClients,
    token: Option<String>,
    transport: Transport,
    files: Transport,
    /// Set if parts did not arrive: the other cluster is older, or a load balancer spreads them over its nodes. Parts get a
    /// new chance when a whole frame fails.
    sends_whole: AtomicBool,
}

#[async_trait]
impl Wire for HttpWire {
    async fn post(&self, url: &str, frame: Bytes) -> Result<Bytes, Problem> {
        self.exchange(&self.transport, url, &frame).await
    }

    async fn post_file(&self, url: &str, frame: Bytes) -> Result<Bytes, Problem> {
        self.exchange(&self.files, url, &frame).await
    }
}

impl HttpWire {
    async fn exchange(&self, transport: &Transport, url: &str, frame: &Bytes) -> Result<Bytes, Problem> {
        let node = RemoteNode { wire: self, url };
        let response = self.send(transport, &node, frame).await.map_err(|error| failure(url, error))?;
        transport.receive(&node, response).await.map_err(|error| failure(url, error))
    }

    async fn send(
        &self,
        transport: &Transport,
        node: &RemoteNode<'_>,
        frame: &Bytes,
    ) -> Result<Response, Error<Refusal>> {
        if !self.sends_whole.load(Ordering::Relaxed) {
            match transport.send(node, frame, LINK.silence).await {
                Err(Error::Refused(refusal)) if refusal.is_against_parts() => {}
                Err(Error::PartsLost) => {}
                answered => return answered,
            }
        }
        let answered = transport.send_whole(node, frame, LINK.silence).await;
        self.sends_whole.store(answered.is_ok(), Ordering::Relaxed);
        answered
    }
}

struct RemoteNode<'a> {
    wire: &'a HttpWire,
    url: &'a str,
}

impl Endpoint for RemoteNode<'_> {
    type Refusal = Refusal;

    async fn send(&self, request: &HttpRequest, silence: Duration) -> Result<Response, Error<Refusal>> {
        let (Self { wire, url }, HttpRequest { method, path, headers, body }) = (self, request);
        let mut request =
            wire.http.for_url(url).request(method.parse().expect("it is a method"), format!("{url}{path}"));
        request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        if let Some(token) = &wire.token {
            request = request.bearer_auth(token);
        }
        let mut patience = silence;
        if let Some(body) = body {
            patience += Duration::from_secs(body.len() as u64 / SLOWEST_LINK_BYTES_PER_SECOND);
            request = request.body(body.clone());
        }
        let response = within(patience, async { Ok(request.send().await?) }).await.map_err(Error::Broken)?;
        let etag = response.headers().get(ETAG).and_then(|tag| Some(tag.to_str().ok()?.to_owned()));
        let (status, body) = (response.status(), response.bytes_stream().map_err(NetworkError::from).boxed());
        let response = Response { status: status.as_u16(), etag, body };
        if status.is_success() {
            return Ok(response);
        }
        let problem = problem_in(&response.beginning(silence).await.map_err(Error::Broken)?);
        // A node's own 413 is about the whole frame or its reply, so shorter parts would not help.
        let is_proxy_limit = status == StatusCode::PAYLOAD_TOO_LARGE && problem.is_none();
        let refusal = Refusal { is_of_part: *method == "PUT", status, problem };
        Err(if is_proxy_limit { Error::BodyRefused(refusal) } else { Error::Refused(refusal) })
    }
}

/// A response without success.
struct Refusal {
    is_of_part: bool,
    status: StatusCode,
    /// `None` if a proxy or another server has answered.
    problem: Option<Problem>,
}

impl Refusal {
    /// Whether the route for parts is missing. An older node asks for the right `admin` on a route that it does not know,
    /// and a proxy may pass only whole frames.
    fn is_against_parts(&self) -> bool {
        let is_unknown =
            |problem: &Problem| matches!(problem.kind, ProblemKind::RouteNotFound | ProblemKind::NotAllowed);
        self.is_of_part && self.problem.as_ref().map_or(!self.status.is_server_error(), is_unknown)
    }
}

fn failure(url: &str, error: Error<Refusal>) -> Problem {
    match error {
        Error::Broken(error) => {
            let reason = causes(&*error).last().map_or_else(|| error.to_string(), ToString::to_string);
            let detail = format!("no answer from {url} ({reason}): check the URL and the network");
            Problem::unavailable(Outcome::NotProposed, detail)
        }
        Error::BodyRefused(refusal) | Error::Refused(refusal) => explain(url, refusal),
        Error::TooLarge { max } => not_understood(url, &format_args!("its answer is longer than {max} bytes")),
        Error::PartsLost => not_understood(url, &"it loses parts of a long message"),
    }
}

fn explain(url: &str, Refusal { status, problem, .. }: Refusal) -> Problem {
    match problem {
        Some(problem) if problem.kind == ProblemKind::RouteNotFound => {
            let detail =
                format!("{url} is an edge, or runs an older release of Skerry: name a core node, or upgrade it");
            Problem::new(ProblemKind::Refused, detail)
        }
        Some(problem) => problem.about(url),
        None if status == StatusCode::PAYLOAD_TOO_LARGE => {
            Problem::new(ProblemKind::TooLarge, format!("a proxy at {url} refuses large requests: raise its limit"))
        }
        None if status.is_server_error() => {
            Problem::unavailable(Outcome::NotProposed, format!("{url} answers with {status}"))
        }
        None => not_understood(url, &format_args!("it answers with {status}")),
    }
}

fn not_understood(url: &str, reason: &dyn Display) -> Problem {
    refused(&format_args!("{url} does not answer like a Skerry cluster ({reason}): check the URL"))
}

fn refused(detail: &dyn Display) -> Problem {
    Problem::new(ProblemKind::Refused, detail.to_string())
}
