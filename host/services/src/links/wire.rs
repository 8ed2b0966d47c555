//! Sends requests to the nodes of another cluster, over HTTP or in a simulation.

use std::error::Error as _;
use std::fmt::Display;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use reqwest::StatusCode;
use reqwest::header::CONTENT_TYPE;
use skerry_api::limits::CONNECT_TIMEOUT;
use skerry_api::wire::problem_in;
use skerry_channel::frame;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_tls::Trust;
use tokio::time::timeout;

use super::message::{Reply, Request};
use crate::env::executor::{Executor, compute};
use crate::links::limits::{LINK_FRAME_BYTES_MAX, LINK_SILENCE_MAX, SLOWEST_LINK_BYTES_PER_SECOND};
use crate::proxy::HttpClients;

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
}

pub(super) struct Connection {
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
    pub(super) const fn turn_away(&mut self) {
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
        Ok(Box::new(HttpWire { http, token: target.token.clone() }))
    }
}

struct HttpWire {
    http: HttpClients,
    token: Option<String>,
}

#[async_trait]
impl Wire for HttpWire {
    async fn post(&self, url: &str, frame: Bytes) -> Result<Bytes, Problem> {
        let broken = |reason: &dyn Display| {
            Problem::unavailable(
                Outcome::NotProposed,
                format!("no answer from {url} ({reason}): check the URL and the network"),
            )
        };
        let cause = |error: reqwest::Error| match std::iter::successors(error.source(), |&cause| cause.source()).last()
        {
            Some(cause) => broken(&cause),
            None => broken(&error),
        };
        let patience = LINK_SILENCE_MAX + Duration::from_secs(frame.len() as u64 / SLOWEST_LINK_BYTES_PER_SECOND);
        let mut request =
            self.http.for_url(url).post(format!("{url}/v1/link")).header(CONTENT_TYPE, frame::MEDIA_TYPE).body(frame);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let mut response = timeout(patience, request.send()).await.map_err(|late| broken(&late))?.map_err(cause)?;
        let mut body = BytesMut::new();
        while let Some(chunk) =
            timeout(LINK_SILENCE_MAX, response.chunk()).await.map_err(|late| broken(&late))?.map_err(cause)?
        {
            if body.len() + chunk.len() > LINK_FRAME_BYTES_MAX {
                return Err(not_understood(
                    url,
                    &format_args!("its answer is longer than {LINK_FRAME_BYTES_MAX} bytes"),
                ));
            }
            body.extend_from_slice(&chunk);
        }
        if response.status().is_success() { Ok(body.freeze()) } else { Err(refusal(url, response.status(), &body)) }
    }
}

fn refusal(url: &str, status: StatusCode, body: &[u8]) -> Problem {
    match problem_in(body) {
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
