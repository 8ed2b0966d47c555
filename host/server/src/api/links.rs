//! `POST /v1/link`: the requests of linked clusters. One frame in, one frame out. A long frame may take several requests.

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Extension, Path, State};
use axum::response::Response;
use axum::routing::{get, post};
use skerry_api::access::Principal;
use skerry_api::extract::Parameters;
use skerry_api::limits::LARGE_REQUEST_BYTES_MIN;
use skerry_api::memory::ANSWERS;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::serve::Client;
use skerry_channel::frame;
use skerry_model::problem::ProblemKind;

use super::parts::{self, PartParameters};
use super::{Services, audit};
use crate::env::executor::compute;
use crate::links::limits::LINK_FRAME_BYTES_MAX;
use crate::links::message::{Call, Request};
use crate::sync::{EncodedAnswer, SharedFrames, frames};

const LINK: &str = "/v1/link";
const FRAMES: &str = "/v1/link/frames/{digest}";

pub(super) fn routes(services: Services) -> Router {
    let frames = services.sync.frames(LINK);
    Router::new()
        .route(LINK, post(exchange))
        .route(FRAMES, get(parts::rest_of_answer).with_state(frames.clone()).put(take_part))
        .layer(DefaultBodyLimit::max(LINK_FRAME_BYTES_MAX))
        .with_state((services, frames))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const PROBLEMS: &[ProblemKind] =
        &[ProblemKind::CursorGone, ProblemKind::Paused, ProblemKind::CollectionNotFound, ProblemKind::NotWritableHere];
    let mut exchange = api.post(LINK, "Replicates with a linked cluster: takes a frame and answers with one");
    exchange.takes_as(frame::MEDIA_TYPE).answers_as(200, frame::MEDIA_TYPE).problems(PROBLEMS);
    parts::describe_routes(api, FRAMES, PROBLEMS);
}

async fn take_part(
    State((services, frames)): State<(Services, SharedFrames)>,
    sender: Extension<Principal>,
    client: Option<Extension<Client>>,
    Path(digest): Path<String>,
    Parameters(part): Parameters<PartParameters>,
    body: Body,
) -> Result<Response, ProblemResponse> {
    let state = State((services, frames.clone()));
    let answer = |frame| exchange(state, sender, client, RawBody(frame));
    parts::take(frames, &digest, part, body, LINK_FRAME_BYTES_MAX, answer).await
}

async fn exchange(
    State((Services { node, links, access, .. }, frames)): State<(Services, SharedFrames)>,
    Extension(sender): Extension<Principal>,
    client: Option<Extension<Client>>,
    RawBody(body): RawBody,
) -> Result<Response, ProblemResponse> {
    let (request, turn): (Request, _) = frames::decode_claiming(&node, body, LINK_FRAME_BYTES_MAX).await?;
    let joins = matches!(request.call, Call::Join { .. }).then_some(request.from);
    let reply = links.serve(request, &sender).await?;
    drop(turn);
    if let Some(cluster) = joins {
        let (client, path) = (client.map(|Extension(client)| client), format!("/v1/link (cluster {cluster} joins)"));
        audit::note((&node, &access), (&sender, client), "POST".to_owned(), path).await;
    }
    let encoded = compute(node.readers(), move || EncodedAnswer::of(&reply)).await.ok_or_else(frames::failed)??;
    let reserved = match encoded.frame.len() {
        ..LARGE_REQUEST_BYTES_MIN => None,
        bytes => Some(ANSWERS.reserve(bytes).await?),
    };
    Ok(parts::respond(&frames, encoded, reserved))
}
