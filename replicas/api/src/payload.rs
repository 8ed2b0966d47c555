//! Reads request bodies within the limits of their route. A body that is rejected becomes a [`Problem`].

use std::error::Error;

use axum::RequestExt;
use axum::body::{Body, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_ENCODING;
use bytes::Bytes;
use futures::TryStreamExt as _;
use http_body_util::LengthLimitError;
use serde::de::DeserializeOwned;
use skerry_model::document;
use skerry_model::problem::{Problem, ProblemKind};

use crate::memory::REQUESTS;
use crate::problem::ProblemResponse;
use crate::spool::incoming::{Patience, collect};

/// The bytes of a request body, within the length limit of the route.
pub struct RawBody(
    /// The bytes.
    pub Bytes,
);

impl<S: Send + Sync> FromRequest<S> for RawBody {
    type Rejection = ProblemResponse;

    async fn from_request(request: Request, _state: &S) -> Result<Self, ProblemResponse> {
        let length = request.body().size_hint().exact();
        refuse_encoded(request.headers())?;
        let bytes = read(request.into_limited_body()).await.map_err(|error| match error {
            Unread::TooLong => {
                let found = length.map_or_else(String::new, |length| format!(" of {length} bytes"));
                Problem::new(ProblemKind::TooLarge, format!("the body{found} is longer than this route accepts"))
            }
            Unread::Problem(problem) => problem,
        })?;
        Ok(Self(bytes))
    }
}

pub(crate) enum Unread {
    /// The body is longer than the route accepts.
    TooLong,
    Problem(Problem),
}

impl From<Problem> for Unread {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<axum::Error> for Unread {
    fn from(error: axum::Error) -> Self {
        match cause::<LengthLimitError>(&error) {
            Some(_) => Self::TooLong,
            None => unreadable(&error).into(),
        }
    }
}

/// The problem for a body that was cut off, by the client or because its token was revoked.
#[must_use]
pub fn unreadable(error: &axum::Error) -> Problem {
    let malformed = || Problem::new(ProblemKind::Malformed, format!("the body cannot be read: {error}"));
    cause::<Problem>(error).cloned().unwrap_or_else(malformed)
}

fn cause<E: Error + 'static>(error: &axum::Error) -> Option<&E> {
    let mut causes = std::iter::successors(Some(error as &(dyn Error + 'static)), |cause| (**cause).source());
    causes.find_map(|cause| cause.downcast_ref())
}

/// Reads a whole body, whose length the caller has limited.
pub(crate) fn read(body: Body) -> impl Future<Output = Result<Bytes, Unread>> {
    let length = body.size_hint();
    collect(body.into_data_stream().err_into(), length, &REQUESTS, Patience::Limited)
}

/// A JSON body, parsed as `T`.
pub struct JsonBody<T>(
    /// The parsed body.
    pub T,
);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ProblemResponse;

    async fn from_request(request: Request, state: &S) -> Result<Self, ProblemResponse> {
        let RawBody(bytes) = RawBody::from_request(request, state).await?;
        Ok(Self(parsed(&bytes)?))
    }
}

/// A JSON body, parsed as `T`. An empty body becomes the default value of `T`.
pub struct OptionalJsonBody<T>(
    /// The parsed body.
    pub T,
);

impl<T: DeserializeOwned + Default, S: Send + Sync> FromRequest<S> for OptionalJsonBody<T> {
    type Rejection = ProblemResponse;

    async fn from_request(request: Request, state: &S) -> Result<Self, ProblemResponse> {
        let RawBody(bytes) = RawBody::from_request(request, state).await?;
        Ok(Self(if bytes.is_empty() { T::default() } else { parsed(&bytes)? }))
    }
}

fn parsed<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let parsed = serde_json::from_slice(body)
        .map_err(|error| Problem::new(ProblemKind::Malformed, format!("the body is not valid: {error}")))?;
    // serde would take an array for the fields of a struct, in their order.
    if document::parse_value(body)?.is_array() {
        return Err(Problem::new(ProblemKind::Malformed, "the body must be a JSON object, this is an array"));
    }
    Ok(parsed)
}

/// Rejects a compressed body, which would otherwise be reported as malformed JSON.
pub(crate) fn refuse_encoded(headers: &HeaderMap) -> Result<(), Problem> {
    let encoding =
        headers.get(CONTENT_ENCODING).filter(|encoding| !encoding.as_bytes().eq_ignore_ascii_case(b"identity"));
    encoding.map_or(Ok(()), |encoding| {
        let detail = format!("the body's Content-Encoding is {encoding:?}: send the body uncompressed");
        Err(Problem::new(ProblemKind::UnsupportedMediaType, detail))
    })
}
