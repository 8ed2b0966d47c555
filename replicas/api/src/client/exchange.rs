//! Sends one request and reads its answer.

use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Method, StatusCode};
use bytes::{Bytes, BytesMut};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{ETag, Stamp, VersionState};

use super::carrier::Connection;
use super::error::{Effect, Error};
use super::events::Events;
use crate::limits::{ANSWER_BYTES_MAX, REQUEST_TIMEOUT};
use crate::reconnect::EVENTS;
use crate::wire::{headers, media, problem_in};

/// A request that can be sent again, also to other nodes.
pub(super) struct Request {
    method: Method,
    pub(super) only_reads: bool,
    /// Path and query, percent-encoded.
    path: String,
    headers: HeaderMap,
    body: Bytes,
    timeout: Duration,
    /// What the request may have done if no answer comes.
    effect: Effect,
    is_endless: bool,
}

impl Request {
    pub(super) fn new(method: Method, path: String) -> Self {
        let effect = Effect::of(&method);
        Self {
            only_reads: method.is_safe(),
            method,
            path,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout: REQUEST_TIMEOUT,
            effect,
            is_endless: false,
        }
    }

    /// The request changes nothing, whatever its method says.
    pub(super) fn without_effect(self) -> Self {
        Self { effect: Effect::None, ..self }
    }

    /// The request can be repeated like a `GET`.
    pub(super) fn only_reading(self) -> Self {
        Self { only_reads: true, ..self.without_effect() }
    }

    /// A successful answer is an event stream. The timeout then applies only to its head.
    pub(super) fn endless(self) -> Self {
        Self { is_endless: true, ..self }
    }

    pub(super) fn get(path: String) -> Self {
        Self::new(Method::GET, path)
    }

    pub(super) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    pub(super) fn body(mut self, media_type: &'static str, body: Bytes) -> Self {
        self.body = body;
        self.header(CONTENT_TYPE, HeaderValue::from_static(media_type))
    }

    pub(super) fn json(self, value: &impl Serialize) -> Self {
        self.body(media::JSON, serde_json::to_vec(value).expect("plain data serializes").into())
    }

    pub(super) fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sends the request to a node and reads the whole answer. An answer without success becomes an error. `left` is the
    /// time that the caller has left, if it is limited.
    pub(super) async fn send(
        &self,
        connection: &Connection,
        node: &str,
        common: &HeaderMap,
        left: Option<Duration>,
    ) -> Result<Answer, Error> {
        let timeout = left.unwrap_or(self.timeout);
        let mut headers = self.headers.clone();
        headers.extend(common.clone());
        let url = format!("{node}{}", self.path);
        let exchange = async {
            let sent = connection.send(self.method.clone(), url, headers, self.body.clone()).await;
            let response = sent.map_err(|error| self.failure(node, timeout, error))?;
            let (status, headers) = (response.status(), response.headers().clone());
            let (body, unread) = match self.is_endless && status.is_success() {
                true => (Bytes::new(), Some(Box::new(response))),
                false => (self.collect(node, timeout, response).await?, None),
            };
            Answer { node: node.to_owned(), status, headers, body, unread }.success()
        };
        let answered = tokio::time::timeout(timeout, Box::pin(exchange)).await;
        answered.map_err(|_elapsed| Error::TimedOut { url: node.to_owned(), after: timeout, effect: self.effect })?
    }

    async fn collect(&self, node: &str, timeout: Duration, mut response: reqwest::Response) -> Result<Bytes, Error> {
        let mut body = BytesMut::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.failure(node, timeout, error))? {
            if body.len() + chunk.len() > ANSWER_BYTES_MAX {
                return Err(Error::TooLarge { url: node.to_owned(), max: ANSWER_BYTES_MAX });
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.freeze())
    }

    fn failure(&self, node: &str, after: Duration, source: reqwest::Error) -> Error {
        let (url, effect) = (node.to_owned(), self.effect);
        if source.is_connect() {
            Error::Unreachable { url, source }
        } else if source.is_timeout() {
            Error::TimedOut { url, after, effect }
        } else {
            Error::Interrupted { url, effect, source }
        }
    }
}

pub(super) struct Answer {
    node: String,
    pub(super) status: StatusCode,
    headers: HeaderMap,
    pub(super) body: Bytes,
    /// The response to an endless request.
    unread: Option<Box<reqwest::Response>>,
}

impl Answer {
    fn success(self) -> Result<Self, Error> {
        let status = self.status;
        if status.is_success() {
            return Ok(self);
        }
        match problem_in(&self.body) {
            Some(problem) => Err(Error::Problem { problem }),
            None if status == StatusCode::PAYLOAD_TOO_LARGE => {
                let detail = format!("a proxy at {} refuses a body of this size: raise its limit", self.node);
                Err(Error::Problem { problem: Problem::new(ProblemKind::TooLarge, detail) })
            }
            None => Err(self.not_understood(format!("status {status} without a problem document"))),
        }
    }

    pub(super) fn into_events(mut self) -> Result<Events, Error> {
        let is_stream = self.text(&CONTENT_TYPE)?.is_some_and(|named| named.starts_with(EVENTS));
        let response =
            self.unread.take().filter(|_| is_stream).ok_or_else(|| self.not_understood("no event stream"))?;
        Ok(Events::new(self.node, *response))
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| self.not_understood(error))
    }

    pub(super) fn not_understood(&self, reason: impl ToString) -> Error {
        Error::NotUnderstood { url: self.node.clone(), reason: reason.to_string() }
    }

    pub(super) fn text(&self, name: &HeaderName) -> Result<Option<&str>, Error> {
        let text = self.headers.get(name).map(HeaderValue::to_str).transpose();
        text.map_err(|_| self.not_understood(format!("the header {name} is not text")))
    }

    /// The version that the headers of the answer describe.
    pub(super) fn stamp(&self) -> Result<Stamp, Error> {
        let missing = |name| self.not_understood(format!("the header {name} is missing or damaged"));
        let etag = self.text(&ETAG)?.and_then(|text| text.strip_prefix('"')?.strip_suffix('"'));
        let state = match self.text(&headers::STATE)? {
            Some("committed") => VersionState::Committed,
            Some("provisional") => VersionState::Provisional,
            _ => return Err(missing(headers::STATE)),
        };
        Ok(Stamp {
            etag: ETag(etag.ok_or_else(|| missing(ETAG))?.to_owned()),
            scn: self.scn()?,
            policy: self.text(&headers::POLICY)?.ok_or_else(|| missing(headers::POLICY))?.to_owned(),
            state,
            automerge: self.text(&headers::AUTOMERGE_URL)?.and_then(|url| url.parse().ok()),
        })
    }

    pub(super) fn scn(&self) -> Result<Option<String>, Error> {
        Ok(self.text(&headers::SCN)?.map(str::to_owned))
    }

    /// The number of open conflicts.
    pub(super) fn conflicts(&self) -> Result<u32, Error> {
        let count = self.text(&headers::CONFLICTS)?.unwrap_or("0");
        count.parse().map_err(|_| self.not_understood(format!("{} is {count:?}", headers::CONFLICTS)))
    }

    /// Why the policy's plugin did not choose the view.
    pub(super) fn fallback(&self) -> Result<Option<String>, Error> {
        let reason = self.text(&headers::FALLBACK)?;
        Ok(reason.map(|reason| percent_decode_str(reason).decode_utf8_lossy().into_owned()))
    }
}
