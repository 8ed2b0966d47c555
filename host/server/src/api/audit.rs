//! `GET /v1/audit`, and the middleware that records who has changed the cluster.

use axum::Router;
use axum::extract::{Extension, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use axum::routing::get;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::access::Principal;
use skerry_api::bodies::{Audit, AuditEntry};
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::serve::Client;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use tokio::sync::oneshot;

use super::milliseconds;
use crate::access::AccessService;
use crate::access::limits::AUDIT_ENTRIES_MAX;
use crate::api::limits::AUDIT_LISTED;
use crate::node::Node;
use crate::shard::keys::audit;

pub(super) fn routes(access: AccessService) -> Router {
    Router::new().route("/v1/audit", get(list)).with_state(access)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut list = api.get("/v1/audit", "Lists requests that have changed the cluster, the newest first");
    list.query::<AuditParameters>().answers::<Audit>(200);
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AuditParameters {
    #[schemars(range(min = 1, max = AUDIT_ENTRIES_MAX))]
    limit: Option<usize>,
}

async fn list(
    State(access): State<AccessService>,
    Parameters(AuditParameters { limit }): Parameters<AuditParameters>,
) -> Result<Json<Audit>, ProblemResponse> {
    let limit = limit.unwrap_or(AUDIT_LISTED);
    if !(1..=AUDIT_ENTRIES_MAX).contains(&limit) {
        let detail = format!("limit is {limit}, but must be from 1 to {AUDIT_ENTRIES_MAX}");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let entries = access.audit(limit).await?.into_iter().map(|entry| AuditEntry {
        time: milliseconds(entry.time_ms),
        principal: entry.principal,
        from: entry.from,
        method: entry.method,
        path: entry.path,
    });
    Ok(Json(Audit { entries: entries.collect() }))
}

/// Adds an entry to the audit log.
pub(super) async fn note(
    (node, access): (&Node, &AccessService),
    (principal, client): (&Principal, Option<Client>),
    method: String,
    path: String,
) {
    let from = client.map_or_else(String::new, |client| client.address.to_string());
    tracing::info!(%principal, from, %method, path, "administrative request");
    let principal = principal.to_string();
    let time_ms = node.clock().now_ms();
    if let Err(error) = access.record(audit::AuditEntry { time_ms, principal, from, method, path }).await {
        tracing::warn!(%error, "the audit log lacks this request");
    }
}

/// Records each request that has changed the cluster, its collections, plugins, tokens or edges. Also records a request
/// whose outcome is unknown, because its client has left or the leader has lost its quorum.
pub(super) async fn record(
    State((node, access)): State<(Node, AccessService)>,
    Extension(principal): Extension<Principal>,
    request: Request,
    next: Next,
) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let (method, path) = (request.method().to_string(), request.uri().path().to_owned());
    let client = request.extensions().get::<Client>().cloned();
    let (succeeded, has_succeeded) = oneshot::channel();
    // On its own task, because this function is cancelled when the client leaves.
    let recording = tokio::spawn(async move {
        let path = match has_succeeded.await {
            Ok(true) => path,
            Ok(false) => return,
            Err(_never_sent) => path + " (outcome unknown)",
        };
        note((&node, &access), (&principal, client), method, path).await;
    });
    let response = next.run(request).await;
    let outcome = response.extensions().get::<Problem>().and_then(|problem| problem.outcome);
    if outcome != Some(Outcome::Unknown) {
        // Both fail only if the node is stopping.
        let _ = succeeded.send(response.status().is_success());
        let _ = recording.await;
    }
    response
}
