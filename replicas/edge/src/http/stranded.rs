//! `/v1/stranded`: lists the changes that the core refused, and carries out what a person decides about them.

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::bodies::{StrandedAction, StrandedDone, StrandedEntries, StrandedEntry};
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::problem::{Problem, ProblemKind};

use crate::edge::Edge;
use crate::limits::{STRANDED_PAGE_DEFAULT, STRANDED_PAGE_MAX};

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ListParameters {
    #[schemars(range(min = 1, max = STRANDED_PAGE_MAX))]
    limit: Option<usize>,
    after: Option<String>,
}

pub(super) fn routes(edge: Edge) -> Router {
    Router::new().route("/v1/stranded", get(list).post(act)).route("/v1/stranded/{id}", get(show)).with_state(edge)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::StrandedNotFound, ProblemKind::CollectionNotFound];
    let mut list = api.get("/v1/stranded", "Lists the changes that the core has refused");
    list.query::<ListParameters>().answers::<StrandedEntries>(200);
    let mut act = api.post("/v1/stranded", "Retries or discards a refused change");
    act.takes::<StrandedAction>().answers::<StrandedDone>(200).problems(NOT_FOUND);
    act.problems(&[ProblemKind::NotWritableHere, ProblemKind::DocumentNotFound, ProblemKind::PreconditionFailed]);
    api.get("/v1/stranded/{id}", "Shows a refused change").answers::<StrandedEntry>(200).problems(NOT_FOUND);
}

async fn list(
    State(edge): State<Edge>,
    Parameters(ListParameters { limit, after }): Parameters<ListParameters>,
) -> Result<Json<StrandedEntries>, ProblemResponse> {
    let limit = limit.unwrap_or(STRANDED_PAGE_DEFAULT);
    if limit == 0 || limit > STRANDED_PAGE_MAX {
        let detail = format!("limit is {limit}, it must be 1 to {STRANDED_PAGE_MAX}");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    Ok(Json(edge.stranded_entries(after.as_deref(), limit).await?))
}

async fn show(State(edge): State<Edge>, Path(named): Path<String>) -> Result<Json<StrandedEntry>, ProblemResponse> {
    Ok(Json(edge.stranded_entry(&named).await?))
}

async fn act(
    State(edge): State<Edge>,
    JsonBody(action): JsonBody<StrandedAction>,
) -> Result<Json<StrandedDone>, ProblemResponse> {
    Ok(Json(edge.decide_stranded(action).await?))
}
