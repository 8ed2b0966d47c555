//! Calls the server's API in the name of the visitor. Calls block, because pages are made outside the tokio workers.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, Method, Request, Uri};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_api::access::{Principal, authorize_route};
use skerry_api::limits::ANSWER_BYTES_MAX;
use skerry_api::serve::Client;
use skerry_channel::subscription::{Entry, Subscription};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, ETag};
use skerry_pool::Tenant;
use tokio::sync::oneshot;
use tower::ServiceExt as _;

use crate::{Console, CoreOptions, Server};

/// The API, as one visitor may use it.
pub(crate) struct Api {
    pub(crate) console: Arc<Console>,
    pub(crate) visitor: Principal,
    /// The visitor's connection, for the audit log.
    pub(crate) client: Option<Client>,
}

/// A successful answer.
pub(crate) struct Answer {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Api {
    /// `None` at an edge.
    pub(crate) fn core(&self) -> Option<&CoreOptions> {
        match &self.console.server {
            Server::Core(options) => Some(options),
            Server::Edge { .. } => None,
        }
    }

    /// Whether the visitor has the rights for a request. Pages ask this before they show a link or a button.
    pub(crate) fn may(&self, method: Method, path: &str) -> bool {
        path.parse().is_ok_and(|uri| self.authorize(&method, &uri).is_ok())
    }

    /// Whether the visitor can change collections, indexes and schemas at this server.
    pub(crate) fn may_change_catalog(&self) -> bool {
        self.core().is_some() && self.visitor.rights.are_all()
    }

    /// Whether both the visitor and this server have the rights to write a document.
    pub(crate) fn may_write(&self, at: &Address) -> bool {
        let is_allowed_here = match &self.console.server {
            Server::Core(_) => true,
            Server::Edge { may_write } => may_write(at),
        };
        is_allowed_here && self.may(Method::PUT, &document_path(at))
    }

    /// The parts of collections in which the visitor may read, without overlaps. `None` if the visitor may read everything.
    pub(crate) fn readable_parts(&self) -> Option<Vec<Entry>> {
        let Subscription::Only(mut parts) = self.visitor.rights.selection().keys() else { return None };
        parts.dedup_by(|next, kept| kept.includes(next));
        Some(parts)
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Problem> {
        self.send(Method::GET, path, Bytes::new())?.json()
    }

    /// Like [`Self::get`], but `None` if the visitor lacks the rights.
    pub(crate) fn get_if_allowed<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Problem> {
        self.may(Method::GET, path).then(|| self.get(path)).transpose()
    }

    pub(crate) fn post(&self, path: &str, body: &impl Serialize) -> Result<Answer, Problem> {
        self.send(Method::POST, path, json(body))
    }

    pub(crate) fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Answer, Problem> {
        self.call(Request::builder().method(method).uri(path).body(body.into()))
    }

    /// Like [`Self::send`], but only if the document is still at the version `seen`. `None` means that there was no
    /// document. Every write of the console that can overwrite another has this condition.
    pub(crate) fn send_if(
        &self,
        seen: Option<&ETag>,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Answer, Problem> {
        let (name, value) = seen.map_or((IF_NONE_MATCH, "*".to_owned()), |ETag(tag)| (IF_MATCH, format!("\"{tag}\"")));
        self.call(Request::builder().method(method).uri(path).header(name, value).body(body.into()))
    }

    fn authorize(&self, method: &Method, uri: &Uri) -> Result<Principal, Problem> {
        authorize_route(self.visitor.clone(), (self.console.rule)(method, uri)?, uri)
    }

    fn call(&self, request: Result<Request<Body>, axum::http::Error>) -> Result<Answer, Problem> {
        let mut request = request.map_err(|error| malformed(format!("the link is not valid: {error}")))?;
        let principal = self.authorize(request.method(), request.uri())?;
        request.extensions_mut().insert(principal);
        if let Some(client) = &self.client {
            request.extensions_mut().insert(client.clone());
        }
        let responding = self.console.api.clone().oneshot(request);
        let answering = async move {
            let Ok(response) = responding.await;
            let (mut head, body) = response.into_parts();
            if !head.status.is_success() {
                return Err(head.extensions.remove().unwrap_or_else(|| internal(head.status)));
            }
            Ok(Answer { headers: head.headers, body: to_bytes(body, ANSWER_BYTES_MAX).await.map_err(internal)? })
        };
        let (done, answer) = oneshot::channel();
        tokio::spawn(Tenant::carry(async move { done.send(answering.await) }));
        answer.blocking_recv().map_err(|_dropped| Problem::unavailable(Outcome::Unknown, "this server is stopping"))?
    }
}

impl Answer {
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(&self.body).map_err(internal)
    }

    /// The version of the document. `None` after a delete.
    pub(crate) fn etag(&self) -> Option<ETag> {
        Some(ETag(self.headers.get(ETAG)?.to_str().ok()?.trim_matches('"').to_owned()))
    }
}

/// The path of a document in the API.
pub(crate) fn document_path(at: &Address) -> String {
    format!("/v1/collections/{}/documents/{}", at.collection, encoded(at.key.as_str()))
}

/// `&name=value` for a query, or nothing without a value.
pub(crate) fn parameter(name: &str, value: Option<&str>) -> String {
    value.map(|value| format!("&{name}={}", encoded(value))).unwrap_or_default()
}

pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

pub(crate) fn json(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body).expect("plain data serializes").into()
}

/// Turns the problem that there is no such document into `None`.
pub(crate) fn if_found<T>(result: Result<T, Problem>) -> Result<Option<T>, Problem> {
    match result {
        Err(problem) if problem.kind == ProblemKind::DocumentNotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn malformed(detail: impl ToString) -> Problem {
    Problem::new(ProblemKind::Malformed, detail.to_string())
}

pub(crate) fn internal(error: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemKind::Internal, format!("the console has failed: {error}"))
}
