//! A problem as the response of a route.

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use skerry_model::problem::{Problem, ProblemKind};

use super::{status, to_json};
use crate::limits::RETRY_AFTER_SECONDS;
use crate::wire::media;

/// A [`Problem`] as the response to a request. Middleware finds the problem in the extensions of the response.
#[derive(Debug)]
pub struct ProblemResponse(
    /// The problem.
    pub Problem,
);

impl<E: Into<Problem>> From<E> for ProblemResponse {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ProblemResponse {
    fn into_response(self) -> Response {
        let Self(problem) = self;
        if problem.kind == ProblemKind::Internal {
            tracing::error!(detail = %problem.detail, "answering with an internal problem");
        }
        let status = StatusCode::from_u16(status(problem.kind)).expect("every kind has a valid status");
        let body = to_json(&problem);
        let mut response = (status, [(CONTENT_TYPE, media::PROBLEM)], body).into_response();
        if matches!(problem.kind, ProblemKind::Overloaded | ProblemKind::Locked | ProblemKind::Unavailable) {
            response.headers_mut().insert(RETRY_AFTER, RETRY_AFTER_SECONDS.into());
        }
        if problem.kind == ProblemKind::Unauthenticated {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response.extensions_mut().insert(problem);
        response
    }
}
