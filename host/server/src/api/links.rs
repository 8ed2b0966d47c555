//! `POST /v1/link`: the requests of linked clusters. One frame in, one frame out.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use skerry_api::access::Principal;
use skerry_api::limits::LARGE_REQUEST_BYTES_MIN;
use skerry_api::memory::ANSWERS;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::serve::Client;
use skerry_channel::frame;
use skerry_model::problem::{Problem, ProblemKind};

use super::{Services, audit};
use crate::env::executor::compute;
use crate::links::limits::LINK_FRAME_BYTES_MAX;
use crate::links::message::{Call, Request};
use crate::sync::frames;

pub(super) fn routes(services: Services) -> Router {
    Router::new()
        .route("/v1/link", post(exchange))
        .layer(DefaultBodyLimit::max(LINK_FRAME_BYTES_MAX))
        .with_state(services)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut exchange = api.post("/v1/link", "Replicates with a linked cluster: takes a frame and answers with one");
    exchange.takes_as(frame::MEDIA_TYPE).answers_as(200, frame::MEDIA_TYPE);
    exchange.problems(&[
        ProblemKind::CursorGone,
        ProblemKind::Paused,
        ProblemKind::CollectionNotFound,
        ProblemKind::NotWritableHere,
    ]);
}

async fn exchange(
    State(Services { node, links, access, .. }): State<Services>,
    Extension(sender): Extension<Principal>,
    client: Option<Extension<Client>>,
    RawBody(body): RawBody,
) -> Result<Response, ProblemResponse> {
    let (request, turn): (Request, _) = frames::decode(&node, body, LINK_FRAME_BYTES_MAX).await?;
    let joins = matches!(request.call, Call::Join { .. }).then_some(request.from);
    let reply = links.serve(request, &sender).await?;
    drop(turn);
    if let Some(cluster) = joins {
        let (client, path) = (client.map(|Extension(client)| client), format!("/v1/link (cluster {cluster} joins)"));
        audit::note(&access, (&sender, client), "POST".to_owned(), path).await;
    }
    let encoded = compute(node.readers(), move || frame::encode(&reply)).await.ok_or_else(frames::failed)?;
    let frame = encoded.map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))?;
    let frame = match frame.len() {
        ..LARGE_REQUEST_BYTES_MIN => frame,
        bytes => ANSWERS.reserve(bytes).await?.hold(frame),
    };
    Ok(([(CONTENT_TYPE, frame::MEDIA_TYPE)], frame).into_response())
}
