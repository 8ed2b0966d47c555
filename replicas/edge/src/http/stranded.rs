//! `/v1/stranded`: lists the changes that the core refused, and carries out what a person decides about them.

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use skerry_api::bodies::{
    StrandedAction, StrandedDone, StrandedEntries, StrandedEntry, StrandedOutcome, StrandedWork, Wanted,
};
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::problem::{Problem, ProblemKind};

use crate::edge::Edge;
use crate::keys::outbox::Operation;
use crate::limits::{STRANDED_PAGE_BYTES, STRANDED_PAGE_DEFAULT, STRANDED_PAGE_MAX};
use crate::replica::{BadId, Retried, StrandedChange, StrandedId};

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
    let found = edge.stranded(after.as_deref().map(id).transpose()?, limit).await?;
    let (mut stranded, mut after, mut bytes) = (Vec::new(), None, 0);
    for change in found {
        after = Some(change.id.to_string());
        let entry = match entry(&edge, change).await {
            // Somebody has just decided about it.
            Err(problem) if problem.kind == ProblemKind::StrandedNotFound => continue,
            entry => entry?,
        };
        bytes += serde_json::to_vec(&entry.transaction).map_or(0, |json| json.len());
        stranded.push(entry);
        if bytes >= STRANDED_PAGE_BYTES {
            break;
        }
    }
    Ok(Json(StrandedEntries { stranded, after }))
}

async fn show(State(edge): State<Edge>, Path(named): Path<String>) -> Result<Json<StrandedEntry>, ProblemResponse> {
    Ok(Json(entry(&edge, edge.stranded_one(id(&named)?).await?).await?))
}

async fn act(
    State(edge): State<Edge>,
    JsonBody(action): JsonBody<StrandedAction>,
) -> Result<Json<StrandedDone>, ProblemResponse> {
    let (id, outcome) = match action {
        StrandedAction::Retry(named) => {
            let outcome = match edge.retry_stranded(id(&named)?).await? {
                Retried::MadeAgain => StrandedOutcome::MadeAgain,
                Retried::Moot => StrandedOutcome::Moot,
            };
            (named, outcome)
        }
        StrandedAction::Discard(named) => {
            edge.discard_stranded(id(&named)?).await?;
            (named, StrandedOutcome::Discarded)
        }
    };
    Ok(Json(StrandedDone { id, outcome }))
}

fn id(named: &str) -> Result<StrandedId, Problem> {
    named.parse().map_err(|error: BadId| Problem::new(ProblemKind::Malformed, error.to_string()))
}

async fn entry(edge: &Edge, change: StrandedChange) -> Result<StrandedEntry, Problem> {
    let transaction =
        edge.stranded_transaction(change.id).await?.into_iter().map(described).collect::<Result<_, _>>()?;
    Ok(StrandedEntry { change: described(change)?, transaction })
}

fn described(change: StrandedChange) -> Result<StrandedWork, Problem> {
    let StrandedChange { id, collection, key, time_ms: time, operation, refusal } = change;
    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).map_err(skerry_model::document::Error::Syntax);
    let wanted = match operation {
        Operation::Put { document, .. } => Wanted::Put(json(document.bytes())?),
        Operation::Patch { patch, .. } => Wanted::Patch(json(&patch)?),
        Operation::Delete | Operation::Nothing => Wanted::Delete,
        Operation::Operate { operation, .. } => Wanted::Operation(json(&operation)?),
        Operation::Settle { settlement, .. } => Wanted::Settle(json(&settlement)?),
    };
    Ok(StrandedWork { id: id.to_string(), collection, key, time, wanted, kind: refusal.kind, detail: refusal.detail })
}
