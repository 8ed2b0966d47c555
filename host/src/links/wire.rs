//! Sends requests to the nodes of another cluster, over HTTP.

use std::error::Error as _;
use std::time::Duration;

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
use crate::limits::{LINK_FRAME_BYTES_MAX, LINK_SILENCE_MAX, SLOWEST_LINK_BYTES_PER_SECOND};

/// How to reach another cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    /// At least one.
    pub(super) urls: Vec<String>,
    /// As PEM text. `None` for the public authorities.
    pub(super) authority: Option<String>,
    pub(super) token: Option<String>,
}

pub(super) struct Connection {
    http: reqwest::Client,
    target: Target,
    /// Counts the failures. It chooses the URL.
    failures: usize,
}

impl Connection {
    pub(super) fn new(target: Target) -> Result<Self, Problem> {
        let refused = |detail: String| Problem::new(ProblemKind::Refused, detail);
        if target.urls.is_empty() {
            return Err(refused("the other cluster has no URL: name one with `skerry replica link`".to_owned()));
        }
        let trust = target.authority.as_deref().map_or_else(|| Trust::of(&target.urls, None), Trust::Text);
        let tls = skerry_tls::client(trust).map_err(|error| refused(error.to_string()))?;
        let http =
            reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).redirect(reqwest::redirect::Policy::none());
        let http =
            http.no_proxy().tls_backend_preconfigured(tls).build().map_err(|error| refused(error.to_string()))?;
        Ok(Self { http, target, failures: 0 })
    }

    /// Lets the next request go to another node.
    pub(super) const fn turn_away(&mut self) {
        self.failures += 1;
    }

    pub(super) fn url(&self) -> &str {
        &self.target.urls[self.failures % self.target.urls.len()]
    }

    /// Sends a request to one node. Frames are encoded and decoded on the threads of `readers`.
    pub(super) async fn call(&self, readers: &dyn Executor, request: Request) -> Result<Reply, Problem> {
        let failed = || Problem::new(ProblemKind::Internal, "this node failed to process a frame, which is a bug");
        let encoded = compute(readers, move || frame::encode(&request)).await.ok_or_else(failed)?;
        let (status, body) =
            self.post(encoded.map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))?).await?;
        if !status.is_success() {
            return Err(self.refusal(status, &body));
        }
        let decoded =
            compute(readers, move || frame::decode_within(&body, LINK_FRAME_BYTES_MAX)).await.ok_or_else(failed)?;
        decoded.map_err(|error| self.not_understood(&error))
    }

    async fn post(&self, frame: Bytes) -> Result<(StatusCode, Bytes), Problem> {
        let url = self.url();
        let broken = |reason: &dyn std::fmt::Display| {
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
        let mut request = self.http.post(format!("{url}/v1/link")).header(CONTENT_TYPE, frame::MEDIA_TYPE).body(frame);
        if let Some(token) = &self.target.token {
            request = request.bearer_auth(token);
        }
        let mut response = timeout(patience, request.send()).await.map_err(|late| broken(&late))?.map_err(cause)?;
        let mut body = BytesMut::new();
        while let Some(chunk) =
            timeout(LINK_SILENCE_MAX, response.chunk()).await.map_err(|late| broken(&late))?.map_err(cause)?
        {
            if body.len() + chunk.len() > LINK_FRAME_BYTES_MAX {
                return Err(
                    self.not_understood(&format_args!("its answer is longer than {LINK_FRAME_BYTES_MAX} bytes"))
                );
            }
            body.extend_from_slice(&chunk);
        }
        Ok((response.status(), body.freeze()))
    }

    fn refusal(&self, status: StatusCode, body: &[u8]) -> Problem {
        let url = self.url();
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
            None => self.not_understood(&format_args!("it answers with {status}")),
        }
    }

    pub(super) fn not_understood(&self, reason: &dyn std::fmt::Display) -> Problem {
        Problem::new(
            ProblemKind::Refused,
            format!("{} does not answer like a Skerry cluster ({reason}): check the URL", self.url()),
        )
    }
}
