//! `/v1/stranded-documents`: what linked clusters could not merge, for a person to read and discard.
//!
//! The path differs from an edge's `/v1/stranded`, because the entries are whole documents and cannot be retried.

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::bodies::{StrandedDocument, StrandedDocuments};
use skerry_api::extract::{Named, Parameters};
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::Nonce;
use skerry_model::problem::{Problem, ProblemKind};

use crate::api::limits::{STRANDED_LIMIT_DEFAULT, STRANDED_LIMIT_MAX};
use crate::links::LinkService;
use crate::shard::keys::stranded;

pub(super) fn routes(links: LinkService) -> Router {
    Router::new()
        .route("/v1/stranded-documents", get(list))
        .route("/v1/stranded-documents/{entry}", get(show).delete(discard))
        .with_state(links)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::StrandedNotFound];
    api.segment::<Nonce>("entry");
    let mut list = api.get("/v1/stranded-documents", "Lists the documents that linked clusters could not merge");
    list.query::<ListParameters>().answers::<StrandedDocuments>(200);
    let mut show = api.get("/v1/stranded-documents/{entry}", "Shows a stranded document");
    show.answers::<StrandedDocument>(200).problems(NOT_FOUND);
    let mut discard = api.delete("/v1/stranded-documents/{entry}", "Removes a stranded document from the list");
    discard.answers_empty(204).problems(NOT_FOUND);
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ListParameters {
    #[schemars(range(min = 1, max = STRANDED_LIMIT_MAX))]
    limit: Option<usize>,
    after: Option<Nonce>,
}

async fn list(
    State(links): State<LinkService>,
    Parameters(ListParameters { limit, after }): Parameters<ListParameters>,
) -> Result<Json<StrandedDocuments>, ProblemResponse> {
    let limit = limit.unwrap_or(STRANDED_LIMIT_DEFAULT);
    if !(1..=STRANDED_LIMIT_MAX).contains(&limit) {
        let detail = format!("limit is {limit}, it must be 1 to {STRANDED_LIMIT_MAX}");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let page = links.stranded(after, limit).await?;
    // Large documents shorten a page, so a short page need not be the last one.
    let after = match page.last() {
        Some((last, _)) if !links.stranded(Some(*last), 1).await?.is_empty() => Some(last.to_string()),
        _ => None,
    };
    let stranded = page.into_iter().map(|(id, document)| describe(id, document)).collect::<Result<_, _>>()?;
    Ok(Json(StrandedDocuments { stranded, after }))
}

async fn show(
    State(links): State<LinkService>,
    Named(EntryId(id)): Named<EntryId>,
) -> Result<Json<StrandedDocument>, ProblemResponse> {
    let document = links.stranded_document(id).await?.ok_or_else(|| not_found(id))?;
    Ok(Json(describe(id, document)?))
}

async fn discard(
    State(links): State<LinkService>,
    Named(EntryId(id)): Named<EntryId>,
) -> Result<StatusCode, ProblemResponse> {
    if links.discard_stranded(id).await? { Ok(StatusCode::NO_CONTENT) } else { Err(not_found(id).into()) }
}

struct EntryId(Nonce);

impl std::str::FromStr for EntryId {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Self, Problem> {
        let detail = "the id of a stranded document has 32 hexadecimal digits: `skerry stranded list` shows it";
        text.parse().map(Self).map_err(|_| Problem::new(ProblemKind::Malformed, detail))
    }
}

fn not_found(id: Nonce) -> Problem {
    let detail = format!("this cluster has no stranded document {id}: each linked cluster has its own list");
    Problem::new(ProblemKind::StrandedNotFound, detail)
}

fn describe(id: Nonce, document: stranded::StrandedDocument) -> Result<StrandedDocument, Problem> {
    let damaged = |error| Problem::new(ProblemKind::Internal, format!("stranded document {id} is damaged: {error}"));
    Ok(StrandedDocument {
        id: id.to_string(),
        collection: document.at.collection,
        key: document.at.key,
        time: document.time_ms,
        kind: document.cause.name().to_owned(),
        detail: document.reason,
        value: document.content.map(|view| view.object()).transpose().map_err(damaged)?,
    })
}
