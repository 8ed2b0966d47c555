//! `POST /v1/sync`: one frame in, one frame out. A long frame may take several requests.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, Extension, Path, State};
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, USER_AGENT};
use axum::response::Response;
use axum::routing::{get, post};
use futures::future::OptionFuture;
use skerry_api::access::{Principal, Tenure};
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_channel::call::SyncCall;
use skerry_channel::envelope::{AnswerEnvelope, RequestEnvelope};
use skerry_channel::frame;
use skerry_channel::limits::REQUEST_BYTES_MAX;
use skerry_channel::message::{Answer, Hello, OLDEST_PROTOCOL, Pull, Push, Refusal, Request};
use skerry_channel::selection::Selection;
use skerry_channel::subscription::Subscription;
use skerry_model::limits::KEY_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};

use super::limits::WAITING_SELECTION_BYTES_MAX;
use super::parts::{self, PartParameters};
use crate::node::Node;
use crate::shard::limits::VERSION_CHARS_MAX;
use crate::sync::{Reply, SharedFrames, SyncService, frames};
use crate::telemetry::metrics::Metrics;

const SYNC: &str = "/v1/sync";
const FRAMES: &str = "/v1/sync/frames/{digest}";

pub(super) fn routes(node: Node, service: SyncService, metrics: Metrics) -> Router {
    let frames = service.frames(SYNC);
    Router::new()
        .route(SYNC, post(sync))
        .route(FRAMES, get(parts::rest_of_answer).with_state(frames.clone()).put(take_part))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(Arc::new(Core { node, service, metrics, frames }))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const PROBLEMS: &[ProblemKind] = &[ProblemKind::CursorGone, ProblemKind::Paused, ProblemKind::QueryTooCostly];
    let mut frame = api.post(SYNC, "Syncs with an edge: takes a frame and answers with one");
    frame.takes_as(frame::MEDIA_TYPE).answers_as(200, frame::MEDIA_TYPE).problems(PROBLEMS);
    parts::describe_routes(api, FRAMES, PROBLEMS);
}

struct Core {
    node: Node,
    service: SyncService,
    metrics: Metrics,
    frames: SharedFrames,
}

async fn take_part(
    State(core): State<Arc<Core>>,
    sender: Extension<Principal>,
    tenure: Option<Extension<Tenure>>,
    Path(digest): Path<String>,
    Parameters(part): Parameters<PartParameters>,
    body: Body,
) -> Result<Response, ProblemResponse> {
    let frames = core.frames.clone();
    let answer = |frame| sync(State(core), sender, tenure, HeaderMap::new(), RawBody(frame));
    parts::take(frames, &digest, part, body, REQUEST_BYTES_MAX, answer).await
}

async fn sync(
    State(core): State<Arc<Core>>,
    Extension(sender): Extension<Principal>,
    tenure: Option<Extension<Tenure>>,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<Response, ProblemResponse> {
    let Core { node, service, metrics, frames } = &*core;
    let answered = answer(node, service, (&sender, tenure), headers, body).await;
    match answered.as_ref().map(|reply| &reply.outline.message) {
        Ok(Answer::Pushed(pushed)) => metrics.pushed(pushed),
        Ok(Answer::JointPushed(parts)) => parts.iter().flatten().for_each(|pushed| metrics.pushed(pushed)),
        Ok(Answer::Refused(refusal)) => metrics.refused(&refusal.kind),
        Ok(Answer::Welcome(_) | Answer::Pulled(_) | Answer::Contained(_)) => {}
        Err(problem) => metrics.refused(problem.kind.name()),
    }
    let (answer, reserved) = Box::pin(service.encode(answered?)).await?;
    Ok(parts::respond(frames, answer, reserved))
}

async fn answer(
    node: &Node,
    service: &SyncService,
    (sender, tenure): (&Principal, Option<Extension<Tenure>>),
    headers: HeaderMap,
    body: Bytes,
) -> Result<Reply, Problem> {
    let (mut request, mut turn) = frames::decode_claiming::<Box<SyncCall>>(node, body, REQUEST_BYTES_MAX).await?;
    if request.base().is_some_and(|request| is_of_first_release(&headers, request)) {
        let detail = "this edge runs release 0.1.0: upgrade it, which keeps its unsent changes (another client must send a \
                      secret or a User-Agent)";
        let refusal = Refusal { kind: ProblemKind::Refused.name().to_owned(), detail: detail.to_owned() };
        return Ok(AnswerEnvelope::from(Answer::Refused(refusal)).into());
    }
    // They refer to the whole buffer of the request.
    drop(headers);
    if let SyncCall::Base(RequestEnvelope { message: Request::Pull(pull), with }) = &mut *request {
        // A pull may wait half a minute for changes, but must not keep a permit or much memory for so long.
        if turn.is_some() && is_small(pull, with.selection.as_deref()) {
            turn = None;
        } else if turn.is_some() {
            pull.wait_ms = 0;
        }
    }
    let waits = matches!(request.base(), Some(Request::Pull(_)));
    // The token may be revoked while a pull waits for changes.
    let answered = tokio::select! {
        biased;
        Some(problem) = OptionFuture::from(tenure.filter(|_| waits).map(|tenure| tenure.0.revoked())) => Err(problem),
        answered = service.reply(request, sender) => answered,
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
fn is_small(pull: &Pull, selection: Option<&Selection>) -> bool {
    let selected_bytes: usize = selection.and_then(Selection::entries).iter().flatten().map(String::len).sum();
    let has_short_prefixes = match &pull.subscription {
        Subscription::All => true,
        Subscription::Only(entries) => entries.iter().all(|entry| entry.prefix.len() <= KEY_BYTES_MAX),
    };
    let has_short_version = pull.report.as_ref().is_none_or(|report| report.version.len() <= VERSION_CHARS_MAX);
    has_short_prefixes
        && has_short_version
        && pull.manifests.is_empty()
        && selected_bytes <= WAITING_SELECTION_BYTES_MAX
}
