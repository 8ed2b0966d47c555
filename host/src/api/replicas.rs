//! `/v1/enrol`, `/v1/replicas` and the routes below it.

use std::collections::BTreeMap;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::map_request;
use axum::routing::{get, post};
use skerry_api::bodies::{Enrol, Enrolled, Replica, Replicas};
use skerry_api::extract::Named;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::Origin;
use skerry_model::problem::{Problem, ProblemKind};

use super::{Services, milliseconds};
use crate::consensus::network::message::Contact;
use crate::limits::ENROL_BYTES_MAX;
use crate::shard::keys::edge::StoredEdge;
use crate::sync::SyncService;

/// The route for new edges. Anybody can ask, so requests are not logged.
pub(super) fn enrolment(services: Services) -> Router {
    Router::new().route("/v1/enrol", post(enrol).route_layer(map_request(with_whole_body))).with_state(services)
}

/// Waits for the whole body. Otherwise slow clients without credentials could occupy all memory for large requests.
pub(super) async fn with_whole_body(request: Request) -> Result<Request, ProblemResponse> {
    let (parts, body) = request.into_parts();
    let refused = |_| {
        Problem::new(ProblemKind::TooLarge, format!("the body is incomplete or longer than {ENROL_BYTES_MAX} bytes"))
    };
    let whole = to_bytes(body, ENROL_BYTES_MAX).await.map_err(refused)?;
    Ok(Request::from_parts(parts, Body::from(whole)))
}

pub(super) fn routes(services: Services) -> Router {
    Router::new()
        .route("/v1/replicas", get(list))
        .route("/v1/replicas/{name}", get(show))
        .route("/v1/replicas/{name}/block", post(block))
        .route("/v1/replicas/{name}/unblock", post(unblock))
        .with_state(services)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::ReplicaNotFound];
    api.post("/v1/enrol", "Enrols an edge").takes::<Enrol>().answers::<Enrolled>(200);
    api.get("/v1/replicas", "Lists the edges").answers::<Replicas>(200);
    api.get("/v1/replicas/{name}", "Describes an edge").answers::<Replica>(200).problems(NOT_FOUND);
    api.post("/v1/replicas/{name}/block", "Blocks an edge").answers::<Replica>(200).problems(NOT_FOUND);
    api.post("/v1/replicas/{name}/unblock", "Unblocks an edge").answers::<Replica>(200).problems(NOT_FOUND);
}

async fn enrol(
    State(Services { access, node, .. }): State<Services>,
    JsonBody(Enrol { replica, key, proof }): JsonBody<Enrol>,
) -> Result<Json<Enrolled>, ProblemResponse> {
    let (edge, receipt) = access.enrol(replica.clone(), key, &proof).await?;
    let cluster = node.peers().founding().cluster;
    Ok(Json(Enrolled { replica, cluster, may: edge.rights.into(), receipt }))
}

async fn list(State(services): State<Services>) -> Result<Json<Replicas>, ProblemResponse> {
    Ok(Json(Replicas { replicas: all(&services).await? }))
}

async fn show(State(services): State<Services>, Named(name): Named<Origin>) -> Result<Json<Replica>, ProblemResponse> {
    let found = all(&services).await?.into_iter().find(|replica| replica.name == name);
    let none = || Problem::new(ProblemKind::ReplicaNotFound, format!("no node has heard of an edge {name}"));
    Ok(Json(found.ok_or_else(none)?))
}

async fn block(state: State<Services>, name: Named<Origin>) -> Result<Json<Replica>, ProblemResponse> {
    set_blocked(state, name, true).await
}

async fn unblock(state: State<Services>, name: Named<Origin>) -> Result<Json<Replica>, ProblemResponse> {
    set_blocked(state, name, false).await
}

async fn set_blocked(
    State(Services { access, sync, .. }): State<Services>,
    Named(name): Named<Origin>,
    blocked: bool,
) -> Result<Json<Replica>, ProblemResponse> {
    let edge = access.block(name.clone(), blocked).await?;
    Ok(Json(describe(&sync, name, (Some(edge), None))?))
}

/// All edges that were enrolled, or that a node has heard of since its start.
async fn all(Services { access, sync, .. }: &Services) -> Result<Vec<Replica>, Problem> {
    let mut known: BTreeMap<Origin, (Option<StoredEdge>, Option<Contact>)> = BTreeMap::new();
    for (name, edge) in access.edges().await? {
        known.entry(name).or_default().0 = Some(edge);
    }
    for (name, contact) in sync.contacts_of_all().await {
        known.entry(name).or_default().1 = Some(contact);
    }
    known.into_iter().map(|(name, known)| describe(sync, name, known)).collect()
}

fn describe(
    sync: &SyncService,
    name: Origin,
    (edge, contact): (Option<StoredEdge>, Option<Contact>),
) -> Result<Replica, Problem> {
    let lag = contact.as_ref().map(|contact| sync.lag(contact)).transpose()?.flatten();
    let last_contact = contact.as_ref().map(|contact| milliseconds(contact.at_ms));
    Ok(Replica {
        name,
        enrolled: edge.as_ref().map(|edge| milliseconds(edge.enrolled_ms)),
        blocked: edge.as_ref().is_some_and(|edge| edge.blocked),
        may: edge.map(|edge| edge.rights.into()),
        last_contact,
        lag_ms: lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
        report: contact.and_then(|contact| contact.report),
    })
}
