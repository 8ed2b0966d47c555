//! `GET /v1/conflicts`.

use axum::Router;
use axum::extract::{Extension, State};
use axum::routing::get;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::access::Principal;
use skerry_api::bodies::ConflictPage;
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::CollectionName;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX};

use crate::documents::DocumentService;
use crate::documents::changes::Filter;

pub(super) fn routes(documents: DocumentService) -> Router {
    Router::new().route("/v1/conflicts", get(list)).with_state(documents)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut list = api.get("/v1/conflicts", "Lists the documents with open conflicts, the oldest conflict first");
    list.query::<ListParameters>().answers::<ConflictPage>(200).problems(&[ProblemKind::CollectionNotFound]);
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ListParameters {
    collection: Option<CollectionName>,
    #[serde(default)]
    prefix: String,
    #[schemars(range(min = 1, max = SCAN_LIMIT_MAX))]
    limit: Option<u32>,
    cursor: Option<String>,
    /// Only the documents that wait for a person, or only those whose conflicts a resolver has decided.
    waiting: Option<bool>,
}

async fn list(
    State(documents): State<DocumentService>,
    Extension(sender): Extension<Principal>,
    Parameters(ListParameters { collection, prefix, limit, cursor, waiting }): Parameters<ListParameters>,
) -> Result<Json<ConflictPage>, ProblemResponse> {
    let limit = limit.unwrap_or(SCAN_LIMIT_DEFAULT);
    if !(1..=SCAN_LIMIT_MAX).contains(&limit) {
        let detail = format!("limit is {limit}, it must be 1 to {SCAN_LIMIT_MAX}");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let scope = sender.scope_in(collection.as_ref(), &prefix);
    let filter = Filter { collection, prefix };
    Ok(Json(documents.conflicted_within(&scope, (&filter, waiting), cursor.as_deref(), limit as usize).await?))
}
