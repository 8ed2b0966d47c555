//! `/v1/stranded-documents`: what waits at the core for a person. Administrators see what linked clusters could not merge. The
//! refused work of edges is for all who may write its documents.
//!
//! The path differs from an edge's `/v1/stranded`, whose entries are changes of that edge.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{delete, get, post};
use axum::{Extension, Router};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::access::Principal;
use skerry_api::bodies::{StrandedDocument, Wanted};
use skerry_api::claims::{
    AllStranded, Claim, ClaimedWrite, Decisions, FieldChoice, REFUSED_AT_EDGE, StrandedWithClaim, WorkDecision,
    WorkPreview,
};
use skerry_api::extract::{Named, Parameters};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_channel::refused::{Edit, RefusedWork, RefusedWrite};
use skerry_model::Nonce;
use skerry_model::document::{self, View};
use skerry_model::problem::{Problem, ProblemKind};

use super::{Services, audit};
use crate::access::AccessService;
use crate::api::limits::{STRANDED_LIMIT_DEFAULT, STRANDED_LIMIT_MAX};
use crate::documents::refused::{WorkPage, not_listed};
use crate::node::Node;
use crate::shard::keys::decided::{DecidedWork, WorkOutcome};
use crate::shard::keys::refused::ListedWork;
use crate::shard::keys::stranded;
use crate::transactions::refused::ChosenFields;

const APPLY: &str = "/v1/stranded-documents/{entry}/apply";
const APPLY_FIELDS: &str = "/v1/stranded-documents/{entry}/apply-fields";
const PREVIEW: &str = "/v1/stranded-documents/{entry}/preview";
const DECIDED: &str = "/v1/decided-work";
const DECIDED_CONTENT: &str = "/v1/decided-work/{entry}/content";

pub(super) fn routes(services: Services) -> Router {
    Router::new()
        .route("/v1/stranded-documents", get(list))
        .route("/v1/stranded-documents/{entry}", get(show).delete(discard))
        .route(APPLY, post(|services, sender, id| apply(services, sender, id, ChosenFields::new())))
        .route(APPLY_FIELDS, post(apply_fields))
        .route(PREVIEW, get(preview))
        .route(DECIDED, get(decided))
        .route(DECIDED_CONTENT, delete(delete_content))
        .route_layer(middleware::from_fn_with_state((services.node.clone(), services.access.clone()), admit))
        .with_state(services)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::StrandedNotFound];
    api.segment::<Nonce>("entry");
    let mut list =
        api.get("/v1/stranded-documents", "Lists refused work of edges, and what linked clusters could not merge");
    list.query::<ListParameters>().answers::<AllStranded>(200);
    let mut show = api.get("/v1/stranded-documents/{entry}", "Shows a stranded document");
    show.answers::<StrandedWithClaim>(200).problems(NOT_FOUND);
    let mut discard = api.delete("/v1/stranded-documents/{entry}", "Removes a stranded document from the list");
    discard.answers_empty(204).problems(NOT_FOUND);
    let mut apply = api.post(APPLY, "Applies the refused work of an edge, as a write of the sender");
    apply.answers_empty(204).problems(NOT_FOUND).problems(&[ProblemKind::CollectionNotFound, ProblemKind::Refused]);
    let mut apply = api.post(APPLY_FIELDS, "Applies some fields of refused work, and discards the others");
    apply.takes::<FieldChoice>().answers_empty(204).problems(NOT_FOUND);
    apply.problems(&[ProblemKind::CollectionNotFound, ProblemKind::Refused]);
    let mut preview = api.get(PREVIEW, "Shows what applying refused work would change in the present documents");
    preview.answers::<WorkPreview>(200).problems(NOT_FOUND);
    let mut decided = api.get(DECIDED, "Lists who has applied, retried or discarded refused work");
    decided.query::<ListParameters>().answers::<Decisions>(200);
    api.delete(DECIDED_CONTENT, "Deletes the kept content of discarded work").answers_empty(204).problems(NOT_FOUND);
}

/// The audit log has only administrators, so that other writers cannot fill it.
async fn admit(
    state: State<(Node, AccessService)>,
    sender: Extension<Principal>,
    request: Request,
    next: Next,
) -> Response {
    if sender.rights.are_all() {
        audit::record(state, sender, request, next).await
    } else if sender.rights.allow_some_writes() {
        next.run(request).await
    } else {
        ProblemResponse(sender.lacks(&"write")).into_response()
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ListParameters {
    #[schemars(range(min = 1, max = STRANDED_LIMIT_MAX))]
    limit: Option<usize>,
    after: Option<Nonce>,
}

fn checked_limit(limit: Option<usize>) -> Result<usize, Problem> {
    let limit = limit.unwrap_or(STRANDED_LIMIT_DEFAULT);
    if !(1..=STRANDED_LIMIT_MAX).contains(&limit) {
        let detail = format!("limit is {limit}, it must be 1 to {STRANDED_LIMIT_MAX}");
        return Err(Problem::new(ProblemKind::Malformed, detail));
    }
    Ok(limit)
}

async fn decided(
    State(Services { documents, .. }): State<Services>,
    Parameters(ListParameters { limit, after }): Parameters<ListParameters>,
) -> Result<Json<Decisions>, ProblemResponse> {
    let page = documents.decided_work(after, checked_limit(limit)?).await?;
    let decided = page.into_iter().map(|(decided, content)| describe_decision(decided, content));
    Ok(Json(Decisions { decided: decided.collect::<Result<_, _>>()? }))
}

async fn delete_content(
    State(Services { documents, .. }): State<Services>,
    Named(EntryId(id)): Named<EntryId>,
) -> Result<StatusCode, ProblemResponse> {
    documents.delete_decided_content(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn preview(
    State(Services { transactions, .. }): State<Services>,
    Extension(sender): Extension<Principal>,
    Named(EntryId(id)): Named<EntryId>,
) -> Result<Json<WorkPreview>, ProblemResponse> {
    Ok(Json(WorkPreview { writes: Box::pin(transactions.preview_work(&sender, id)).await? }))
}

async fn list(
    State(Services { documents, links, .. }): State<Services>,
    Extension(sender): Extension<Principal>,
    Parameters(ListParameters { limit, after }): Parameters<ListParameters>,
) -> Result<Json<AllStranded>, ProblemResponse> {
    let limit = checked_limit(limit)?;
    let WorkPage { entries, after: end_of_work } =
        documents.refused_work(Arc::clone(&sender.rights), after, limit).await?;
    let of_links = if sender.rights.are_all() { links.stranded(after, limit).await? } else { Vec::new() };
    // Large documents shorten a page, so a short page need not be the last one.
    let end_of_links = match of_links.last() {
        Some((last, _)) if !links.stranded(Some(*last), 1).await?.is_empty() => Some(*last),
        _ => None,
    };
    let entries = entries.into_iter().map(|listed| (listed.id, describe_work(listed)));
    let mut all: BTreeMap<_, _> = entries.chain(of_links.into_iter().map(|(id, it)| (id, describe(id, it)))).collect();
    let end_of_page = all.keys().nth(limit - 1).copied().filter(|_| all.len() > limit);
    let end = [end_of_work, end_of_links, end_of_page].into_iter().flatten().min();
    all.retain(|id, _| end.is_none_or(|end| *id <= end));
    let stranded =
        all.into_iter().map(|(id, entry)| entry.map_err(|error| damaged(id, &error))).collect::<Result<_, _>>()?;
    Ok(Json(AllStranded { stranded, after: end.map(|end| end.to_string()) }))
}

async fn show(
    State(Services { documents, links, .. }): State<Services>,
    Extension(sender): Extension<Principal>,
    Named(EntryId(id)): Named<EntryId>,
) -> Result<Json<StrandedWithClaim>, ProblemResponse> {
    let entry = match documents.find_work(Arc::clone(&sender.rights), id).await? {
        Some((_, listed)) => Some(describe_work(listed)),
        None if sender.rights.are_all() => links.stranded_document(id).await?.map(|document| describe(id, document)),
        None => None,
    };
    Ok(Json(entry.ok_or_else(|| not_listed(id))?.map_err(|error| damaged(id, &error))?))
}

async fn discard(
    State(Services { documents, links, .. }): State<Services>,
    Extension(sender): Extension<Principal>,
    Named(EntryId(id)): Named<EntryId>,
) -> Result<StatusCode, ProblemResponse> {
    match documents.find_work(Arc::clone(&sender.rights), id).await? {
        Some((shard, listed)) => {
            let listed = Arc::new(listed);
            let decider = documents.decider(&sender, &listed, WorkOutcome::Discarded).await?;
            documents.close_work(shard, id, decider).await?;
            tracing::info!(%id, writer = listed.writer, by = %sender, "refused work was discarded");
        }
        None if sender.rights.are_all() && links.discard_stranded(id).await? => {}
        None => return Err(not_listed(id).into()),
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn apply_fields(
    services: State<Services>,
    sender: Extension<Principal>,
    id: Named<EntryId>,
    JsonBody(FieldChoice { fields }): JsonBody<FieldChoice>,
) -> Result<StatusCode, ProblemResponse> {
    if fields.values().all(Vec::is_empty) {
        return Err(Problem::new(ProblemKind::Malformed, "choose at least one field, or discard the work").into());
    }
    let chosen = fields.into_iter().map(|(at, pointers)| Ok((at.parse()?, pointers)));
    apply(services, sender, id, chosen.collect::<Result<_, Problem>>()?).await
}

async fn apply(
    State(Services { transactions, links, .. }): State<Services>,
    Extension(sender): Extension<Principal>,
    Named(EntryId(id)): Named<EntryId>,
    chosen: ChosenFields,
) -> Result<StatusCode, ProblemResponse> {
    if sender.rights.are_all() && links.stranded_document(id).await?.is_some() {
        let detail =
            "only the work of an edge can be applied: write what you need of this document, and discard the entry";
        return Err(Problem::new(ProblemKind::Refused, detail).into());
    }
    Box::pin(transactions.apply_work(&sender, id, &chosen)).await?;
    Ok(StatusCode::NO_CONTENT)
}

struct EntryId(Nonce);

impl std::str::FromStr for EntryId {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Self, Problem> {
        let detail = "the id of a stranded document has 32 hexadecimal digits: `skerry stranded list` shows it";
        text.parse().map(Self).map_err(|_| Problem::new(ProblemKind::Malformed, detail))
    }
}

fn damaged(id: Nonce, error: &document::Error) -> Problem {
    Problem::new(ProblemKind::Internal, format!("stranded document {id} is damaged: {error}"))
}

fn describe(id: Nonce, document: stranded::StrandedDocument) -> Result<StrandedWithClaim, document::Error> {
    let document = StrandedDocument {
        id: id.to_string(),
        kind: document.kind().to_owned(),
        collection: document.at.collection,
        key: document.at.key,
        time: document.time_ms,
        detail: document.reason,
        value: document.content.map(|view| view.object()).transpose()?,
    };
    Ok(StrandedWithClaim { document, claim: None })
}

fn describe_work(listed: ListedWork) -> Result<StrandedWithClaim, document::Error> {
    let ListedWork { id, writer, replica, time_ms, work: RefusedWork { time_ms: time, refusal, writes }, .. } = listed;
    let writes = writes.into_iter().map(describe_write).collect::<Result<Vec<_>, _>>()?;
    let ClaimedWrite { collection, key, value, .. } = writes[0].clone();
    let (id, kind) = (id.to_string(), REFUSED_AT_EDGE.to_owned());
    let document = StrandedDocument { id, collection, key, time: time_ms, kind, detail: refusal.detail, value };
    Ok(StrandedWithClaim { document, claim: Some(Claim { writer, replica, time, refusal: refusal.kind, writes }) })
}

fn describe_decision(decided: DecidedWork, content: Option<ListedWork>) -> Result<WorkDecision, Problem> {
    let DecidedWork { id, outcome, decider, scn, writer, replica, documents } = decided;
    let outcome = match outcome {
        WorkOutcome::Applied => "applied",
        WorkOutcome::AppliedInPart => "applied-in-part",
        WorkOutcome::Retried => "retried",
        WorkOutcome::Discarded => "discarded",
    };
    Ok(WorkDecision {
        id: id.to_string(),
        outcome: outcome.to_owned(),
        by: decider,
        time: super::milliseconds(scn.millis()),
        writer,
        replica,
        documents: documents.iter().map(ToString::to_string).collect(),
        entry: content.map(describe_work).transpose().map_err(|error| damaged(id, &error))?,
    })
}

fn describe_write(write: RefusedWrite) -> Result<ClaimedWrite, document::Error> {
    let (base, value) =
        (write.base.view().map(View::object).transpose()?, write.result()?.map(|it| it.object()).transpose()?);
    let wanted = match &write.edit {
        Edit::Put(document) => Wanted::Put(document.object()?.into()),
        Edit::Patch(patch) => Wanted::Patch(document::parse(patch)?.into()),
        Edit::Delete => Wanted::Delete,
        Edit::Operation(operation, _) => Wanted::Operation(document::parse(operation)?.into()),
    };
    Ok(ClaimedWrite { collection: write.at.collection, key: write.at.key, base, value, wanted })
}
