//! The HTTP API of an edge: the document routes that core nodes have too, the collections, and the state of the sync.

use std::future::Future;
use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, State};
use axum::http::{Method, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use futures::FutureExt as _;
use skerry_api::access::{Access, Needed, Principal, of_shared_routes, part_in_query, segments};
use skerry_api::bodies::{Collection, Collections, SubscriptionBody, SyncStatus};
use skerry_api::dispatch::Dispatcher;
use skerry_api::extract::Named;
use skerry_api::guard::{Allowed, Guard};
use skerry_api::listen::Listener;
use skerry_api::metrics::ServerMetrics;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::{JsonBody, RawBody};
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::{Json, OPEN_METRICS};
use skerry_api::routes::{self, DocumentRoutes};
use skerry_api::schemas::{CollectionSchema, SCHEMA};
use skerry_api::serve;
use skerry_channel::rights::Right;
use skerry_console::{Console, Server};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{CollectionName, DocumentKey, TokenName};

use crate::edge::Edge;
use crate::limits;

mod attachments;
mod changes;
mod deprecated;
mod metrics;
mod stranded;
mod tokens;
mod transactions;

#[expect(deprecated, reason = "kept for programs that use them")]
pub use self::deprecated::{Error, bind};
pub use self::tokens::TokenStore;

/// Serves until `shutdown` is done, then finishes the requests in progress.
pub async fn serve(
    edge: Edge,
    tokens: TokenStore,
    (listener, access): (Listener, Access),
    shutdown: impl Future<Output = ()>,
) {
    serve_allowing(edge, tokens, (listener, access), Allowed::default(), shutdown).await;
}

/// Like [`serve()`], and also admits the web pages of other origins.
pub async fn serve_allowing(
    edge: Edge,
    tokens: TokenStore,
    (listener, access): (Listener, Access),
    allowed: Allowed,
    shutdown: impl Future<Output = ()>,
) {
    let shared = ServerMetrics { certificates: listener.expiries().into_iter().collect() };
    serve::serve(listener, dispatcher(edge, tokens, access, allowed, shared), shutdown).await;
}

/// What each route needs. A route that is not named here needs the right `admin`.
fn needed(method: &Method, uri: &Uri) -> Result<Needed, Problem> {
    let decoded = segments(uri)?;
    let path: Vec<&str> = decoded.iter().map(AsRef::as_ref).collect();
    if let Some(needed) = of_shared_routes(method, uri, &path)? {
        return Ok(needed);
    }
    Ok(Needed::Right(match (method.is_safe(), &path[..]) {
        (true, ["v1", "sync", "status" | "subscription" | "attachments"]) => Right::Monitor,
        (true, ["v1", "changes"]) => Right::Read(part_in_query(uri, None)?),
        _ => Right::Admin,
    }))
}

/// All routes of an edge, behind the guard. `access` says whom the edge trusts.
pub fn router(edge: Edge, tokens: TokenStore, access: Access, shared: ServerMetrics) -> Router {
    dispatcher(edge, tokens, access, Allowed::default(), shared).into_router()
}

fn dispatcher(edge: Edge, tokens: TokenStore, access: Access, allowed: Allowed, shared: ServerMetrics) -> Dispatcher {
    let of_documents = DocumentRoutes::of_edge(edge.clone()).with_queries(Arc::new(edge.clone()));
    let own = Router::new()
        .route("/v1/collections", get(collections))
        .route("/v1/collections/{collection}", get(collection))
        .route(SCHEMA, get(schema))
        .route(routes::INDEX, put(refuse_index).delete(refuse_index))
        .route("/v1/sync", post(sync_now))
        .route("/v1/sync/status", get(status))
        .route("/v1/sync/offline", post(async |State(edge): State<Edge>| set_online(&edge, false)))
        .route("/v1/sync/online", post(async |State(edge): State<Edge>| set_online(&edge, true)))
        .route("/v1/sync/subscription", get(subscription).put(subscribe))
        .route("/healthz", get(healthy))
        .route("/readyz", get(ready))
        .layer(DefaultBodyLimit::max(limits::SYNC_BODY_BYTES_MAX))
        .with_state(edge.clone());
    let all = own
        .merge(changes::routes(edge.clone()))
        .merge(attachments::routes(edge.clone()))
        .merge(tokens::routes(tokens))
        .merge(stranded::routes(edge.clone()))
        .merge(metrics::routes(edge.clone(), shared))
        .merge(of_documents.router());
    let all = with_console(with_description(all, &access), edge, &access);
    let guard = Guard { allowed, access, rule: needed };
    Dispatcher::new(routes::with_problem_fallbacks(all), guard).with_documents(&of_documents)
}

fn with_console(api: Router, edge: Edge, access: &Access) -> Router {
    let reader = edge.reader().clone();
    let may_write = Box::new(move |at: &Address| reader.known().check_right_to_write(at).is_ok());
    let next_change = Arc::new(move || {
        let mut changes = edge.changes();
        async move { drop(changes.next().await) }.boxed()
    });
    Console { api, rule: needed, server: Server::Edge { may_write }, next_change }.routes(access)
}

/// Adds `/openapi.json`, which describes all routes.
fn with_description(router: Router, access: &Access) -> Router {
    const SUBSCRIPTION: &str = "/v1/sync/subscription";
    let mut api = OpenApi::new(access, needed);
    api.segment::<CollectionName>("collection").segment::<DocumentKey>("key").segment::<TokenName>("name");
    routes::describe_routes(&mut api);
    api.get("/v1/collections", "Lists the collections that this edge knows").answers::<Collections>(200);
    let mut collection = api.get("/v1/collections/{collection}", "Describes a collection");
    collection.answers::<Collection>(200).problems(&[ProblemKind::CollectionNotFound]);
    let mut schema = api.get(SCHEMA, "Shows the JSON Schema of a collection");
    schema.answers::<CollectionSchema>(200).problems(&[ProblemKind::CollectionNotFound]);
    api.put(routes::INDEX, "Fails: only the core creates indexes").problems(&[ProblemKind::NotWritableHere]);
    api.delete(routes::INDEX, "Fails: only the core drops indexes").problems(&[ProblemKind::NotWritableHere]);
    api.post("/v1/sync", "Syncs now, and answers when that is done").answers::<SyncStatus>(200);
    api.get("/v1/sync/status", "Tells the state of the sync").answers::<SyncStatus>(200);
    api.post("/v1/sync/offline", "Stops syncing").answers::<SyncStatus>(200);
    api.post("/v1/sync/online", "Syncs again").answers::<SyncStatus>(200);
    api.get(SUBSCRIPTION, "Tells which documents this edge holds").answers::<SubscriptionBody>(200);
    let mut subscribe = api.put(SUBSCRIPTION, "Chooses the documents that this edge holds");
    subscribe.takes::<SubscriptionBody>().answers::<SubscriptionBody>(200).problems(&[ProblemKind::NotWritableHere]);
    changes::describe_routes(&mut api);
    attachments::describe_routes(&mut api);
    stranded::describe_routes(&mut api);
    tokens::describe_routes(&mut api);
    api.get("/metrics", "The metrics of this edge").answers_as(200, OPEN_METRICS);
    api.get("/healthz", "Succeeds while the process runs").answers_as(200, "text/plain");
    api.get("/readyz", "Succeeds once this edge has its documents").answers_as(200, "text/plain");
    api.serve("Skerry edge", router)
}

async fn collections(
    State(edge): State<Edge>,
    sender: Option<Extension<Principal>>,
) -> Result<Json<Collections>, ProblemResponse> {
    let mut all = edge.collections()?;
    all.collections
        .retain(|collection| sender.as_ref().is_none_or(|sender| sender.rights.concern(Some(&collection.name))));
    Ok(Json(all))
}

async fn collection(
    State(edge): State<Edge>,
    Named(name): Named<CollectionName>,
) -> Result<Json<Collection>, ProblemResponse> {
    Ok(Json(edge.collection(&name)?))
}

async fn schema(
    State(edge): State<Edge>,
    Named(name): Named<CollectionName>,
) -> Result<Json<CollectionSchema>, ProblemResponse> {
    Ok(Json(CollectionSchema::of(edge.reader().known().collection(&name)?.schema.as_ref())?))
}

async fn refuse_index() -> ProblemResponse {
    let detail = "an edge gets its indexes from the core: create or drop them there, with `skerry index`";
    Problem::new(ProblemKind::NotWritableHere, detail).into()
}

fn set_online(edge: &Edge, online: bool) -> Json<SyncStatus> {
    edge.set_online(online);
    Json(edge.status())
}

async fn status(State(edge): State<Edge>) -> Json<SyncStatus> {
    Json(edge.status())
}

/// `POST /v1/sync` with an empty body starts a sync. Core nodes accept frames of replicas on the same route; edges do
/// not.
async fn sync_now(State(edge): State<Edge>, RawBody(body): RawBody) -> Result<Json<SyncStatus>, ProblemResponse> {
    if !body.is_empty() {
        let detail = "this is an edge, which accepts no frames of other replicas: send an empty body to make it sync";
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    Ok(Json(edge.sync_now().await?))
}

async fn subscription(State(edge): State<Edge>) -> Json<SubscriptionBody> {
    Json(SubscriptionBody::of(&edge.selection()))
}

async fn subscribe(
    State(edge): State<Edge>,
    JsonBody(SubscriptionBody { subscription }): JsonBody<SubscriptionBody>,
) -> Result<Json<SubscriptionBody>, ProblemResponse> {
    edge.try_select(subscription.selection()?).await?;
    Ok(Json(SubscriptionBody::of(&edge.selection())))
}

async fn healthy() -> &'static str {
    "ok\n"
}

async fn ready(State(edge): State<Edge>) -> Response {
    if edge.is_ready() {
        return "ready\n".into_response();
    }
    let error = edge.status().error.unwrap_or_else(|| "the core has not been reached yet".to_owned());
    ProblemResponse(Problem::unavailable(Outcome::NotProposed, error)).into_response()
}
