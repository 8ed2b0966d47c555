//! Frames that take several requests, of edges and of linked clusters. [`skerry_api::transport`] is the client.

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, ETAG};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::bodies::FrameReceived;
use skerry_api::extract::Parameters;
use skerry_api::memory::{REQUESTS, Reserved};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::unreadable;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_channel::frame;
use skerry_model::problem::{Problem, ProblemKind};

use crate::sync::{EncodedAnswer, SharedFrames};

/// `problems` are those with which a whole frame can be answered.
pub(super) fn describe_routes(api: &mut OpenApi, path: &str, problems: &[ProblemKind]) {
    let mut part = api.put(path, "Takes a part of a long frame; the last part gets the answer to the frame");
    part.query::<PartParameters>().takes_as(frame::MEDIA_TYPE).answers_as(200, frame::MEDIA_TYPE);
    part.answers::<FrameReceived>(202).problems(problems);
    let mut rest = api.get(path, "Sends the rest of an answer that was cut off");
    rest.query::<RestParameters>().answers_as(200, frame::MEDIA_TYPE).problems(&[ProblemKind::CursorGone]);
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct PartParameters {
    /// Offset of the part in the frame.
    at: usize,
    /// Length of the whole frame.
    length: usize,
}

/// Receives one part of a frame of at most `bytes_max` bytes. The request that completes the frame gets its `answer`.
pub(super) async fn take<F: Future<Output = Result<Response, ProblemResponse>>>(
    frames: SharedFrames,
    digest: &str,
    PartParameters { mut at, length }: PartParameters,
    body: Body,
    bytes_max: usize,
    answer: impl FnOnce(Bytes) -> F,
) -> Result<Response, ProblemResponse> {
    if length == 0 || length > bytes_max {
        let detail = format!("length is {length}, but must be from 1 to {bytes_max} bytes");
        let kind = if length == 0 { ProblemKind::Malformed } else { ProblemKind::TooLarge };
        return Err(Problem::new(kind, detail).into());
    }
    check_digest(digest)?;
    frames.catch_up(digest, length, at).await;

    // Looked up for each use, so that a slow request does not keep a frame in memory that the node has dropped.
    let part = || frames.local.arriving(digest, length);
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| unreadable(&error))?;
        part().add(at, &chunk);
        at = at.saturating_add(chunk.len());
    }
    let is_complete = part().received() == length;
    let memory = if is_complete { Some(REQUESTS.reserve(length).await?) } else { None };
    let Some(frame) = memory.and_then(|memory| Some(memory.hold(part().whole()?))) else {
        return Ok((StatusCode::ACCEPTED, Json(FrameReceived { received: part().received() })).into_response());
    };
    if frame::digest(&frame) != digest {
        frames.forget(digest).await;
        return Err(Problem::new(ProblemKind::Malformed, "the frame does not match its digest: send it again").into());
    }
    frames.local.keep_complete(digest, &frame);
    answer(frame).await
}

fn check_digest(digest: &str) -> Result<(), Problem> {
    let wrong = |_| Problem::new(ProblemKind::Malformed, "the path must end with the frame's BLAKE3 hash");
    blake3::Hash::from_hex(digest).map(drop).map_err(wrong)
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct RestParameters {
    /// Number of bytes of the answer that the client already has.
    from: usize,
}

pub(super) async fn rest_of_answer(
    State(frames): State<SharedFrames>,
    Path(digest): Path<String>,
    Parameters(RestParameters { from }): Parameters<RestParameters>,
) -> Result<Response, ProblemResponse> {
    check_digest(&digest)?;
    let answer = frames.answer(&digest).await?.filter(|answer| from <= answer.len());
    let answer =
        answer.ok_or_else(|| Problem::new(ProblemKind::CursorGone, "this answer is gone: send the request again"))?;
    Ok(([(CONTENT_TYPE, frame::MEDIA_TYPE)], answer.slice(from..)).into_response())
}

/// A long answer is kept for [`rest_of_answer`].
pub(super) fn respond(frames: &SharedFrames, answer: EncodedAnswer, reserved: Option<Reserved>) -> Response {
    let tag = answer.digest.as_deref().map(|digest| {
        frames.local.keep_encoded(digest, &answer.frame);
        [(ETAG, format!("\"{digest}\""))]
    });
    let frame = match reserved {
        Some(reserved) => reserved.hold(answer.frame),
        None => answer.frame,
    };
    ([(CONTENT_TYPE, frame::MEDIA_TYPE)], tag, frame).into_response()
}
