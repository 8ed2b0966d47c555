//! The past of a document: `/v1/collections/{c}/documents/{key}/history` and `…/undelete`.

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::access::Principal;
use skerry_api::extract::{AtDocument, Parameters};
use skerry_api::issuers::HistoryWithUsers;
use skerry_api::limits::PAGE_BYTES_MAX;
use skerry_api::memory::ANSWERS;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::undelete::{UndeleteRequest, Undeleted};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Moment;

use crate::api::limits::{HISTORY_LIMIT_DEFAULT, HISTORY_LIMIT_MAX};
use crate::consensus::network::call::Undelete;
use crate::documents::DocumentService;
use crate::documents::history::HistoryRequest;

pub(super) fn routes(documents: DocumentService) -> Router {
    Router::new().route(PATH, get(show)).route(UNDELETE, post(undelete)).with_state(documents)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut show = api.get(PATH, "Lists the versions of a document, the newest first");
    show.query::<HistoryParameters>().answers::<HistoryWithUsers>(200);
    show.problems(&[ProblemKind::CollectionNotFound, ProblemKind::DocumentNotFound, ProblemKind::CursorGone]);
    show.problems(&[ProblemKind::PastHorizon]);
    let mut undelete = api.post(UNDELETE, "Takes back the last delete, with the document's conflicts and history");
    undelete.takes::<UndeleteRequest>().answers::<Undeleted>(200);
    undelete.problems(&[ProblemKind::CollectionNotFound, ProblemKind::PreconditionFailed, ProblemKind::Refused]);
}

const PATH: &str = "/v1/collections/{collection}/documents/{key}/history";
const UNDELETE: &str = "/v1/collections/{collection}/documents/{key}/undelete";

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct HistoryParameters {
    #[serde(default)]
    values: bool,
    #[schemars(range(min = 1, max = HISTORY_LIMIT_MAX))]
    limit: Option<usize>,
    cursor: Option<String>,
    as_of: Option<Moment>,
}

async fn show(
    State(documents): State<DocumentService>,
    AtDocument(at): AtDocument,
    Extension(sender): Extension<Principal>,
    Parameters(HistoryParameters { values, limit, cursor, as_of }): Parameters<HistoryParameters>,
) -> Result<Response, ProblemResponse> {
    let limit = limit.unwrap_or(HISTORY_LIMIT_DEFAULT);
    if !(1..=HISTORY_LIMIT_MAX).contains(&limit) {
        let detail = format!("limit is {limit}, it must be 1 to {HISTORY_LIMIT_MAX}");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let reserved = ANSWERS.reserve(PAGE_BYTES_MAX).await?;
    let scope = sender.scope_in(Some(&at.collection), at.key.as_str());
    let history =
        documents.history_within(scope, at, HistoryRequest { with_values: values, limit, cursor, as_of }).await?;
    let body = serde_json::to_vec(&history).expect("plain data serializes");
    Ok(([(CONTENT_TYPE, "application/json")], reserved.hold(body)).into_response())
}

async fn undelete(
    State(documents): State<DocumentService>,
    AtDocument(at): AtDocument,
    Extension(sender): Extension<Principal>,
    JsonBody(UndeleteRequest { etag, dry_run }): JsonBody<UndeleteRequest>,
) -> Result<Json<Undeleted>, ProblemResponse> {
    let request = Undelete { at, deleted: etag, is_dry_run: dry_run };
    Ok(Json(Undeleted { change: Box::pin(documents.undelete(sender.authority(), request)).await? }))
}
