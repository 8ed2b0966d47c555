//! `POST /v1/sync`: one frame in, one frame out. A long frame may take several requests.

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, Extension, Path, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE, ETAG, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures::StreamExt;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::access::{Principal, Tenure};
use skerry_api::bodies::FrameReceived;
use skerry_api::extract::Parameters;
use skerry_api::memory::{REQUESTS, Reserved};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::{RawBody, unreadable};
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_channel::frame;
use skerry_channel::limits::REQUEST_BYTES_MAX;
use skerry_channel::message::{Answer, Hello, OLDEST_PROTOCOL, Pull, Push, Refusal, Request};
use skerry_channel::subscription::Subscription;
use skerry_model::limits::KEY_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};

use crate::api::limits::ANSWER_HELD_BYTES_MIN;
use crate::env::executor::compute;
use crate::node::Node;
use crate::shard::limits::VERSION_CHARS_MAX;
use crate::sync::SyncService;
use crate::sync::frames::{self, Frames, failed};
use crate::telemetry::metrics::Metrics;

pub(super) fn routes(node: Node, service: SyncService, metrics: Metrics) -> Router {
    let route = Router::new().route("/v1/sync", post(sync));
    let route = route.route("/v1/sync/frames/{digest}", get(rest_of_answer).put(take_part));
    route.layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX)).with_state(Core {
        node,
        service,
        metrics,
        frames: Frames::default(),
    })
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const GONE: &[ProblemKind] = &[ProblemKind::CursorGone];
    const PAUSED: &[ProblemKind] = &[ProblemKind::Paused];
    const FRAMES: &str = "/v1/sync/frames/{digest}";
    let mut frame = api.post("/v1/sync", "Syncs with an edge: takes a frame and answers with one");
    frame.takes_as(frame::MEDIA_TYPE).answers_as(200, frame::MEDIA_TYPE).problems(GONE).problems(PAUSED);
    let mut part = api.put(FRAMES, "Takes a part of a long frame; the last part gets the answer to the frame");
    part.query::<PartParameters>().takes_as(frame::MEDIA_TYPE).answers_as(200, frame::MEDIA_TYPE);
    part.answers::<FrameReceived>(202).problems(GONE).problems(PAUSED);
    let mut rest = api.get(FRAMES, "Sends the rest of an answer that was cut off");
    rest.query::<RestParameters>().answers_as(200, frame::MEDIA_TYPE).problems(GONE);
}

#[derive(Clone)]
struct Core {
    node: Node,
    service: SyncService,
    metrics: Metrics,
    frames: Frames,
}

#[derive(Deserialize, JsonSchema)]
struct PartParameters {
    /// Offset of the part in the frame.
    at: usize,
    /// Length of the whole frame.
    length: usize,
}

/// Receives one part of a frame. The request that completes the frame gets the answer to the frame.
async fn take_part(
    State(core): State<Core>,
    sender: Extension<Principal>,
    tenure: Option<Extension<Tenure>>,
    Path(digest): Path<String>,
    Parameters(PartParameters { mut at, length }): Parameters<PartParameters>,
    body: Body,
) -> Result<Response, ProblemResponse> {
    if length == 0 || length > REQUEST_BYTES_MAX {
        let detail = format!("length is {length}, but must be from 1 to {REQUEST_BYTES_MAX} bytes");
        let kind = if length == 0 { ProblemKind::Malformed } else { ProblemKind::TooLarge };
        return Err(Problem::new(kind, detail).into());
    }
    check_digest(&digest)?;

    // Looked up for each use, so that a slow request does not keep a frame in memory that the node has dropped.
    let part = || core.frames.arriving(&digest, length);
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
    if frames::digest(&frame) != digest {
        core.frames.forget(&digest);
        return Err(Problem::new(ProblemKind::Malformed, "the frame does not match its digest: send it again").into());
    }
    sync(State(core), sender, tenure, HeaderMap::new(), RawBody(frame)).await
}

fn check_digest(digest: &str) -> Result<(), Problem> {
    let wrong = |_| Problem::new(ProblemKind::Malformed, "the path must end with the frame's BLAKE3 hash");
    blake3::Hash::from_hex(digest).map(drop).map_err(wrong)
}

#[derive(Deserialize, JsonSchema)]
struct RestParameters {
    /// Number of bytes of the answer that the edge already has.
    from: usize,
}

async fn rest_of_answer(
    State(core): State<Core>,
    Path(digest): Path<String>,
    Parameters(RestParameters { from }): Parameters<RestParameters>,
) -> Result<Response, ProblemResponse> {
    check_digest(&digest)?;
    let answer = core.frames.answer(&digest).filter(|answer| from <= answer.len());
    let answer =
        answer.ok_or_else(|| Problem::new(ProblemKind::CursorGone, "this answer is gone: send the request again"))?;
    Ok(([(CONTENT_TYPE, frame::MEDIA_TYPE)], answer.slice(from..)).into_response())
}

async fn sync(
    State(Core { node, service, metrics, frames }): State<Core>,
    Extension(sender): Extension<Principal>,
    tenure: Option<Extension<Tenure>>,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<Response, ProblemResponse> {
    let answered = answer(&node, &service, (&sender, tenure), &headers, body).await;
    match &answered {
        Ok((Answer::Pushed(pushed), _)) => metrics.pushed(pushed),
        Ok((Answer::JointPushed(parts), _)) => parts.iter().flatten().for_each(|pushed| metrics.pushed(pushed)),
        Ok((Answer::Refused(refusal), _)) => metrics.refused(&refusal.kind),
        Ok((Answer::Welcome(_) | Answer::Pulled(_) | Answer::Contained(_), _)) => {}
        Err(problem) => metrics.refused(problem.kind.name()),
    }
    let (answer, reserved) = answered?;
    let encode = move || {
        let frame = frame::encode(&answer)?;
        let digest = (frame.len() >= ANSWER_HELD_BYTES_MIN).then(|| frames.keep(&frame));
        Ok::<_, frame::Error>((frame, digest))
    };
    let encoded = match reserved {
        Some(_) => compute(node.readers(), encode).await.ok_or_else(failed)?,
        None => encode(),
    };
    let (frame, digest) = encoded.map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))?;
    let frame = match reserved {
        Some(reserved) => reserved.hold(frame),
        None => frame,
    };
    let tag = digest.map(|digest| [(ETAG, format!("\"{digest}\""))]);
    Ok(([(CONTENT_TYPE, frame::MEDIA_TYPE)], tag, frame).into_response())
}

async fn answer(
    node: &Node,
    service: &SyncService,
    (sender, tenure): (&Principal, Option<Extension<Tenure>>),
    headers: &HeaderMap,
    body: Bytes,
) -> Result<(Answer, Option<Reserved>), Problem> {
    let (mut request, mut turn) = frames::decode(node, body, REQUEST_BYTES_MAX).await?;
    if is_of_first_release(headers, &request) {
        let detail = "this edge runs release 0.1.0: upgrade it, which keeps its unsent changes (another client must send a \
                      secret or a User-Agent)";
        return Ok((
            Answer::Refused(Refusal { kind: ProblemKind::Refused.name().to_owned(), detail: detail.to_owned() }),
            None,
        ));
    }
    if let Request::Pull(pull) = &mut request {
        // A pull may wait half a minute for changes, but must not keep a permit or much memory for so long.
        if is_small(pull) {
            turn = None;
        } else if turn.is_some() {
            pull.wait_ms = 0;
        }
    }
    let waits = matches!(request, Request::Pull(_));
    let answering = service.sync(request, sender);
    let answered = match tenure.filter(|_| waits) {
        // The token may be revoked while a pull waits for changes.
        Some(Extension(tenure)) => tokio::select! {
            biased;
            problem = tenure.revoked() => Err(problem),
            answered = answering => answered,
        },
        None => answering.await,
    };
    drop(turn);
    answered
}

/// Recognizes an edge of release 0.1.0, which can read neither new epochs nor the writers in a state. Its messages are
/// those of any client without a secret, so only the headers tell the two apart.
fn is_of_first_release(headers: &HeaderMap, request: &Request) -> bool {
    matches!(
        request,
        Request::Hello(Hello { protocol: OLDEST_PROTOCOL, secret: None, .. })
            | Request::Push(Push { secret: None, .. })
    ) && headers.get(ACCEPT).is_some_and(|accepted| accepted == frame::MEDIA_TYPE)
        && !headers.contains_key(USER_AGENT)
}

/// Whether a pull takes little memory. A subscription with valid prefixes takes at most about 150 KiB.
fn is_small(pull: &Pull) -> bool {
    let has_short_prefixes = match &pull.subscription {
        Subscription::All => true,
        Subscription::Only(entries) => entries.iter().all(|entry| entry.prefix.len() <= KEY_BYTES_MAX),
    };
    let has_short_version = pull.report.as_ref().is_none_or(|report| report.version.len() <= VERSION_CHARS_MAX);
    has_short_prefixes && has_short_version && pull.manifests.is_empty()
}
