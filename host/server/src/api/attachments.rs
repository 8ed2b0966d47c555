//! The routes for attachments that only a core has: the store, and calls that arrive in pieces.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, put};
use axum::{Extension, Router};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::access::Principal;
use skerry_api::attachments::bodies::{STORE, StoreChange, StoreStatus, VERIFICATION, Verified};
use skerry_api::attachments::routes::{self, FileService};
use skerry_api::attachments::{FILE_FRAME_BYTES_MAX, TRANSFERS};
use skerry_api::bodies::FrameReceived;
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::{JsonBody, RawBody};
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;

use super::parts::{self, PartParameters};
use crate::attachments::AttachmentService;
use crate::sync::{SharedFrames, SyncService};

const FRAMES: &str = "/v1/attachments/transfers/frames/{digest}";

pub(super) fn transfers(service: AttachmentService, sync: &SyncService) -> Router {
    let service: Arc<dyn FileService> = Arc::new(service);
    let frames = sync.frames(TRANSFERS);
    routes::routes(Arc::clone(&service)).route(FRAMES, put(take_piece).with_state((service, frames)))
}

pub(super) fn administration(service: AttachmentService) -> Router {
    Router::new().route(STORE, get(status).put(change_store)).route(VERIFICATION, get(verify)).with_state(service)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const CBOR: &str = "application/cbor";
    routes::describe_routes(api);
    let mut piece = api.put(FRAMES, "Takes a piece of a step of a transfer; the last piece gets the reply");
    piece.query::<PartParameters>().takes_as(CBOR).answers_as(200, CBOR).answers::<FrameReceived>(202);
    api.get(STORE, "Shows the store of attachments, and counts the files").answers::<StoreStatus>(200);
    api.put(STORE, "Sets the store of attachments, or takes over after a restore")
        .takes::<StoreChange>()
        .answers_empty(204);
    api.get(VERIFICATION, "Reads and verifies the next attachments")
        .query::<VerifyParameters>()
        .answers::<Verified>(200);
}

async fn take_piece(
    State((service, frames)): State<(Arc<dyn FileService>, SharedFrames)>,
    sender: Extension<Principal>,
    Path(digest): Path<String>,
    Parameters(piece): Parameters<PartParameters>,
    body: Body,
) -> Result<Response, ProblemResponse> {
    let answer = |frame| {
        frames.local.forget(&digest);
        routes::transfer(State(service), sender, RawBody(frame))
    };
    parts::take(frames.clone(), &digest, piece, body, FILE_FRAME_BYTES_MAX, answer).await
}

async fn status(State(service): State<AttachmentService>) -> Result<Json<StoreStatus>, ProblemResponse> {
    Ok(Json(service.status().await?))
}

async fn change_store(
    State(service): State<AttachmentService>,
    JsonBody(change): JsonBody<StoreChange>,
) -> Result<StatusCode, ProblemResponse> {
    service.change_store(change).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct VerifyParameters {
    after: Option<String>,
}

async fn verify(
    State(service): State<AttachmentService>,
    Parameters(VerifyParameters { after }): Parameters<VerifyParameters>,
) -> Result<Json<Verified>, ProblemResponse> {
    Ok(Json(service.verify(after.as_deref()).await?))
}
