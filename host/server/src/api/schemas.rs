//! `/v1/collections/{c}/schema`.

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use skerry_api::extract::{Named, Parameters};
use skerry_api::limits::SCHEMA_BODY_BYTES_MAX;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::schemas::{CollectionSchema, SCHEMA, SchemaTrial};
use skerry_model::CollectionName;
use skerry_model::document::{self, View};
use skerry_model::problem::{Problem, ProblemKind};

use crate::documents::DocumentService;
use crate::node::steps::known;

const DRY_RUN: &str = "/v1/collections/{collection}/schema/dry-run";

pub(super) fn routes(documents: DocumentService) -> Router {
    let routes = Router::new().route(SCHEMA, get(show).put(set).delete(remove));
    routes.layer(DefaultBodyLimit::max(SCHEMA_BODY_BYTES_MAX)).with_state(documents)
}

/// The route that changes nothing, and so stays out of the audit log.
pub(super) fn trials(documents: DocumentService) -> Router {
    Router::new()
        .route(DRY_RUN, post(dry_run))
        .layer(DefaultBodyLimit::max(SCHEMA_BODY_BYTES_MAX))
        .with_state(documents)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::CollectionNotFound];
    const NOT_HOME: &[ProblemKind] = &[ProblemKind::NotWritableHere];
    api.get(SCHEMA, "Shows the JSON Schema of a collection").answers::<CollectionSchema>(200).problems(NOT_FOUND);
    let mut set = api.put(SCHEMA, "Sets the JSON Schema for later writes");
    set.takes::<Map<String, Value>>().answers_empty(204).problems(NOT_FOUND).problems(NOT_HOME);
    api.delete(SCHEMA, "Removes the JSON Schema").answers_empty(204).problems(NOT_FOUND).problems(NOT_HOME);
    let mut dry_run = api.post(DRY_RUN, "Checks one page of documents against a JSON Schema");
    dry_run.query::<TrialParameters>().takes::<Map<String, Value>>().answers::<SchemaTrial>(200);
    dry_run.problems(NOT_FOUND).problems(&[ProblemKind::CursorGone]);
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TrialParameters {
    cursor: Option<String>,
}

async fn show(
    State(documents): State<DocumentService>,
    Named(name): Named<CollectionName>,
) -> Result<Json<CollectionSchema>, ProblemResponse> {
    let catalog = documents.node().newest_catalog().await?;
    Ok(Json(CollectionSchema::of(catalog.schema(known(&catalog, &name)?.id))?))
}

async fn set(
    State(documents): State<DocumentService>,
    Named(name): Named<CollectionName>,
    RawBody(body): RawBody,
) -> Result<StatusCode, ProblemResponse> {
    documents.set_schema(name, Some(parse(&body)?)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(documents): State<DocumentService>,
    Named(name): Named<CollectionName>,
) -> Result<StatusCode, ProblemResponse> {
    documents.set_schema(name, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn dry_run(
    State(documents): State<DocumentService>,
    Named(name): Named<CollectionName>,
    Parameters(TrialParameters { cursor }): Parameters<TrialParameters>,
    RawBody(body): RawBody,
) -> Result<Json<SchemaTrial>, ProblemResponse> {
    Ok(Json(documents.try_schema(name, parse(&body)?, cursor).await?))
}

fn parse(body: &[u8]) -> Result<View, Problem> {
    let schema = document::parse(body).map_err(|error| Problem::from(error).about("the schema"))?;
    // JSON Schema ignores unknown keywords, so these would be schemas that accept everything.
    if let Some(wrapper) =
        ["schema", "$jsonSchema"].into_iter().find(|name| schema.len() == 1 && schema.contains_key(*name))
    {
        return Err(Problem::new(
            ProblemKind::Malformed,
            format!("send the schema itself, without the field {wrapper} around it"),
        ));
    }
    Ok(View::of(&schema)?)
}
