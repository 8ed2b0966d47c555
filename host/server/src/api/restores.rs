//! `/v1/restores` and `/v1/collections/{c}/restore`: keeps transactions out of a collection while a client restores it.

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::bodies::{OpenRestore, OpenRestores};
use skerry_api::extract::{Named, Parameters};
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::CollectionName;
use skerry_model::problem::ProblemKind;

use crate::shard::catalog::restores::RestoreStep;
use crate::transactions::TransactionService;

const RESTORES: &str = "/v1/restores";
const RESTORE: &str = "/v1/collections/{collection}/restore";
pub(super) const ID: &str = "^[0-9a-f]{32}$";

pub(super) fn routes(transactions: TransactionService) -> Router {
    Router::new().route(RESTORES, get(list)).route(RESTORE, get(show).put(begin).delete(end)).with_state(transactions)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const REFUSALS: &[ProblemKind] =
        &[ProblemKind::CollectionNotFound, ProblemKind::NotWritableHere, ProblemKind::Refused];
    api.get(RESTORES, "Lists the collections that are being restored").answers::<OpenRestores>(200);
    let mut show = api.get(RESTORE, "Shows the open restore of a collection, or why none can begin here");
    show.answers::<OpenRestore>(200).problems(REFUSALS);
    let mut begin = api.put(RESTORE, "Begins a restore: no transaction commits on the collection until it ends");
    begin.query::<BeginParameters>().answers_empty(204).problems(REFUSALS);
    let mut end = api.delete(RESTORE, "Ends the restore with this id, or any restore of the collection");
    end.query::<EndParameters>().answers_empty(204).problems(&[ProblemKind::CollectionNotFound, ProblemKind::Refused]);
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BeginParameters {
    #[schemars(regex(pattern = ID))]
    id: String,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct EndParameters {
    #[schemars(regex(pattern = ID))]
    id: Option<String>,
}

async fn list(State(transactions): State<TransactionService>) -> Json<OpenRestores> {
    Json(OpenRestores { restores: transactions.open_restores() })
}

async fn show(
    State(transactions): State<TransactionService>,
    Named(name): Named<CollectionName>,
) -> Result<Json<OpenRestore>, ProblemResponse> {
    Ok(Json(OpenRestore { id: transactions.restore_of(&name).await?.map(|id| id.to_string()) }))
}

async fn begin(
    State(transactions): State<TransactionService>,
    Named(name): Named<CollectionName>,
    Parameters(BeginParameters { id }): Parameters<BeginParameters>,
) -> Result<StatusCode, ProblemResponse> {
    transactions.steer_restore(name, RestoreStep::Begin(id.parse()?)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn end(
    State(transactions): State<TransactionService>,
    Named(name): Named<CollectionName>,
    Parameters(EndParameters { id }): Parameters<EndParameters>,
) -> Result<StatusCode, ProblemResponse> {
    let step = id.map(|id| id.parse()).transpose()?.map_or(RestoreStep::Abandon, RestoreStep::Finish);
    transactions.steer_restore(name, step).await?;
    Ok(StatusCode::NO_CONTENT)
}
