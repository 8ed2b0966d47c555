//! The routes that create and drop indexes. Queries and the list of indexes are in skerry-api.

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::routing::put;
use skerry_api::bodies::IndexSpec;
use skerry_api::extract::AtIndex;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::queries::Queries;
use skerry_api::respond::Json;
use skerry_api::routes::INDEX;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::ProblemKind;
use skerry_query::limits::REQUEST_BYTES_MAX;
use skerry_query::{IndexState, IndexStatus};

use crate::queries::QueryService;

pub(super) fn routes(queries: QueryService) -> Router {
    Router::new()
        .route(INDEX, put(create).delete(delete))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(queries)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const OF_BOTH: &[ProblemKind] = &[ProblemKind::CollectionNotFound, ProblemKind::NotWritableHere];
    let mut create = api.put(INDEX, "Creates an index, which is built in the background");
    create.takes::<IndexSpec>().answers::<IndexStatus>(200).answers::<IndexStatus>(202);
    create.problems(OF_BOTH).problems(&[ProblemKind::IndexExists]);
    api.delete(INDEX, "Drops an index").answers_empty(204).problems(OF_BOTH).problems(&[ProblemKind::IndexNotFound]);
}

async fn create(
    State(queries): State<QueryService>,
    AtIndex { collection, name }: AtIndex,
    JsonBody(IndexSpec { fields }): JsonBody<IndexSpec>,
) -> Result<(StatusCode, Json<IndexStatus>), ProblemResponse> {
    queries.create_index(&collection, IndexDefinition { name: name.clone(), fields: fields.clone() }).await?;
    // The index is created, so the request must succeed even if its state cannot be read.
    let listed = queries.indexes(collection).await.map(|list| list.indexes).unwrap_or_default();
    let listed = listed.into_iter().find(|index| index.name == name);
    let index = listed.unwrap_or(IndexStatus { name, fields, state: IndexState::Building, overflow: 0, indexed: None });
    Ok((if index.state == IndexState::Ready { StatusCode::OK } else { StatusCode::ACCEPTED }, Json(index)))
}

async fn delete(
    State(queries): State<QueryService>,
    AtIndex { collection, name }: AtIndex,
) -> Result<StatusCode, ProblemResponse> {
    queries.drop_index(&collection, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
