//! The routes for erasure, expiry and sizes.

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::extract::{AtDocument, Named, Parameters};
use skerry_api::lifecycle::{
    CollectionSize, ErasedKeys, ErasedPage, ErasureStatus, ExpiryRule, ExpiryStatus, Incarnation,
};
use skerry_api::limits::BULK_WRITES_MAX;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Moment};
use skerry_model::{CollectionName, DocumentKey};

use crate::lifecycle::LifecycleService;
use crate::shard::keys::erasure::ErasureScope;

const ERASE_ONE: &str = "/v1/collections/{collection}/documents/{key}/erase";
const ERASE_MANY: &str = "/v1/collections/{collection}/erase";
const ERASE_HISTORY: &str = "/v1/collections/{collection}/documents/{key}/erase-history";
const ERASE_HISTORIES: &str = "/v1/collections/{collection}/erase-history";
const ERASURES: &str = "/v1/erasures";
const ERASED: &str = "/v1/collections/{collection}/erased";
const EXPIRY: &str = "/v1/collections/{collection}/expiry";
const SIZE: &str = "/v1/collections/{collection}/size";

type Done = Result<StatusCode, ProblemResponse>;

pub(super) fn routes(lifecycle: LifecycleService) -> Router {
    let one = |scope| post(move |service, AtDocument(at), body| erase_one(service, at, body, scope));
    let many =
        |scope| post(move |service, Named(name), JsonBody(ErasedKeys { keys })| erase(service, name, keys, scope));
    let set = |service, Named(name), JsonBody(rule)| set_expiry(service, name, Some(rule));
    Router::new()
        .route(ERASE_ONE, one(ErasureScope::Document))
        .route(ERASE_MANY, many(ErasureScope::Document))
        .route(ERASE_HISTORY, one(ErasureScope::History))
        .route(ERASE_HISTORIES, many(ErasureScope::History))
        .route(ERASURES, get(status))
        .route(ERASED, get(erased))
        .route(EXPIRY, get(expiry).put(set).delete(|service, Named(name)| set_expiry(service, name, None)))
        .route(SIZE, get(size))
        .with_state(lifecycle)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    use ProblemKind::{CollectionNotFound, DocumentNotFound, NotWritableHere};
    const OF_HISTORY: &[ProblemKind] = &[CollectionNotFound, DocumentNotFound, NotWritableHere];
    api.post(ERASE_ONE, "Erases a document for good").answers_empty(204).problems(&[CollectionNotFound]);
    api.post(ERASE_MANY, "Erases documents for good")
        .takes::<ErasedKeys>()
        .answers_empty(204)
        .problems(&[CollectionNotFound]);
    api.post(ERASE_HISTORY, "Erases the old values of a document").answers_empty(204).problems(OF_HISTORY);
    api.post(ERASE_HISTORIES, "Erases the old values of documents")
        .takes::<ErasedKeys>()
        .answers_empty(204)
        .problems(OF_HISTORY);
    let mut status = api.get(ERASURES, "Says where copies of erased content may remain");
    status.query::<StatusParameters>().answers::<ErasureStatus>(200).problems(&[DocumentNotFound]);
    let mut erased = api.get(ERASED, "Lists the keys whose erasures apply to a collection");
    erased
        .query::<ErasedParameters>()
        .answers::<ErasedPage>(200)
        .problems(&[CollectionNotFound, ProblemKind::PastHorizon]);
    api.get(EXPIRY, "Shows the expiry of a collection").answers::<ExpiryStatus>(200).problems(&[CollectionNotFound]);
    let mut set = api.put(EXPIRY, "Deletes each document some time after the moment in one of its fields");
    set.takes::<ExpiryRule>().answers_empty(204).problems(&[CollectionNotFound, NotWritableHere]);
    api.delete(EXPIRY, "Removes the expiry").answers_empty(204).problems(&[CollectionNotFound]);
    api.get(SIZE, "Counts the documents, index entries and bytes")
        .answers::<CollectionSize>(200)
        .problems(&[CollectionNotFound]);
}

/// An option in the body would be ignored, and nothing undoes an erasure.
async fn erase_one(service: State<LifecycleService>, at: Address, body: Bytes, scope: ErasureScope) -> Done {
    if !matches!(body.trim_ascii(), b"" | b"{}" | b"null") {
        let detail = "the erasure of one document takes no body, so nothing was erased";
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    erase(service, at.collection, vec![at.key], scope).await
}

async fn erase(
    State(service): State<LifecycleService>,
    name: CollectionName,
    keys: Vec<DocumentKey>,
    scope: ErasureScope,
) -> Done {
    if keys.len() > BULK_WRITES_MAX {
        let detail = format!("the request has {} keys, the limit is {BULK_WRITES_MAX}", keys.len());
        return Err(Problem::new(ProblemKind::TooLarge, detail).into());
    }
    service.erase(&name, keys.into_iter().collect(), scope).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct StatusParameters {
    collection: Option<CollectionName>,
    key: Option<DocumentKey>,
}

async fn status(
    State(service): State<LifecycleService>,
    Parameters(StatusParameters { collection, key }): Parameters<StatusParameters>,
) -> Result<Json<ErasureStatus>, ProblemResponse> {
    if collection.is_some() != key.is_some() {
        return Err(Problem::new(ProblemKind::Malformed, "give both collection and key, or neither").into());
    }
    Ok(Json(service.erasure_status(collection.zip(key).map(|(collection, key)| Address { collection, key })).await?))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ErasedParameters {
    /// Means the collection that had the name at this moment.
    as_of: Option<String>,
    /// Means a collection that was created at this SCN.
    born: Option<String>,
    after: Option<String>,
}

async fn erased(
    State(service): State<LifecycleService>,
    Named(name): Named<CollectionName>,
    Parameters(ErasedParameters { as_of, born, after }): Parameters<ErasedParameters>,
) -> Result<Json<ErasedPage>, ProblemResponse> {
    let moment = as_of.map(Moment);
    let of = match (&moment, &born) {
        (None, None) => Incarnation::Present,
        (Some(moment), None) => Incarnation::AsOf(moment),
        (None, Some(scn)) => Incarnation::Born(scn),
        (Some(_), Some(_)) => return Err(Problem::new(ProblemKind::Malformed, "give as_of or born, not both").into()),
    };
    Ok(Json(service.erased_keys(&name, of, after.as_deref()).await?))
}

async fn expiry(
    State(service): State<LifecycleService>,
    Named(name): Named<CollectionName>,
) -> Result<Json<ExpiryStatus>, ProblemResponse> {
    Ok(Json(service.expiry(&name).await?))
}

async fn set_expiry(State(service): State<LifecycleService>, name: CollectionName, rule: Option<ExpiryRule>) -> Done {
    service.set_expiry(name, rule).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn size(
    State(service): State<LifecycleService>,
    Named(name): Named<CollectionName>,
) -> Result<Json<CollectionSize>, ProblemResponse> {
    Ok(Json(service.size(name).await?))
}
