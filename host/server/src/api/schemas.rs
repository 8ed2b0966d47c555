//! `/v1/collections/{c}/schema`.

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use skerry_api::conditions;
use skerry_api::extract::{Named, Parameters};
use skerry_api::limits::SCHEMA_BODY_BYTES_MAX;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::routes::CONDITION;
use skerry_api::schemas::{CollectionSchema, SCHEMA, SchemaTrial};
use skerry_model::CollectionName;
use skerry_model::document::{self, View};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Moment;

use super::collections::ShowParameters;
use crate::documents::DocumentService;
use crate::documents::requests::NOW;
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
    const REFUSALS: &[ProblemKind] = &[ProblemKind::NotWritableHere, ProblemKind::PreconditionFailed];
    let mut show = api.get(SCHEMA, "Shows the JSON Schema of a collection");
    show.query::<ShowParameters>()
        .answers::<CollectionSchema>(200)
        .problems(NOT_FOUND)
        .problems(&[ProblemKind::PastHorizon]);
    let mut set = api.put(SCHEMA, "Sets the JSON Schema for later writes");
    set.takes::<Map<String, Value>>()
        .header("If-Match", CONDITION)
        .answers_empty(204)
        .problems(NOT_FOUND)
        .problems(REFUSALS);
    let mut remove = api.delete(SCHEMA, "Removes the JSON Schema");
    remove.header("If-Match", CONDITION).answers_empty(204).problems(NOT_FOUND).problems(REFUSALS);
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
    Parameters(ShowParameters { as_of }): Parameters<ShowParameters>,
) -> Result<Json<CollectionSchema>, ProblemResponse> {
    let catalog = documents.node().newest_catalog().await?;
    let text = match as_of.filter(|moment| moment != NOW) {
        Some(moment) => documents.collection_as_of(&name, &Moment(moment)).await?.schema.text,
        None => known(&catalog, &name)?.schema.text.clone(),
    };
    Ok(Json(CollectionSchema::of(text.as_ref())?))
}

async fn set(
    State(documents): State<DocumentService>,
    Named(name): Named<CollectionName>,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<StatusCode, ProblemResponse> {
    documents.set_schema(name, Some(parse(&body)?), &conditions::parse(&headers)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(documents): State<DocumentService>,
    Named(name): Named<CollectionName>,
    headers: HeaderMap,
) -> Result<StatusCode, ProblemResponse> {
    documents.set_schema(name, None, &conditions::parse(&headers)?).await?;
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
