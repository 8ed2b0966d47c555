//! The route on which cache nodes get grants and copies. It exists only on connections of the node port that are for it.

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use bytes::Bytes;
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_model::ShardId;
use skerry_model::problem::{Problem, ProblemKind};

use crate::consensus::network::wire;
use crate::documents::DocumentService;

pub(crate) fn routes(documents: DocumentService) -> Router {
    Router::new().route("/{shard}", post(answer)).with_state(documents)
}

async fn answer(
    State(documents): State<DocumentService>,
    Path(shard): Path<ShardId>,
    RawBody(body): RawBody,
) -> Result<Bytes, ProblemResponse> {
    let malformed = |error: std::io::Error| Problem::new(ProblemKind::Malformed, error.to_string());
    let (cache, request) = wire::decode(&body).map_err(malformed)?;
    Ok(wire::encode(&documents.answer_cache(shard, cache, request).await))
}
