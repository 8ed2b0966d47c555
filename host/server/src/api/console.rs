//! The console of a core node, and `/v1/console/…`, where a browser signs in to it.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Extension, State};
use axum::middleware::map_request;
use axum::routing::post;
use futures::future::{FutureExt, select_all};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_api::access::{Access, Principal};
use skerry_api::bodies::ConsoleTicket;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_console::{Console, CoreOptions, Server};

use super::replicas::with_whole_body;
use super::{Services, rights};
use crate::access::Purpose;
use crate::node::Node;

/// Adds the pages of the console to the routes of the API.
pub(super) fn with_pages(api: Router, node: Node, options: CoreOptions, access: &Access) -> Router {
    let next_change = Arc::new(move || {
        let watched = node.shards().iter().map(|shard| shard.state.watch());
        select_all(watched.map(|mut progress| async move { progress.changed().await }.boxed())).map(drop).boxed()
    });
    Console { api, rule: rights::needed, server: Server::Core(options), next_change }.routes(access)
}

pub(super) fn routes(services: Services) -> Router {
    Router::new()
        .route("/v1/console/ticket", post(ticket))
        .route("/v1/console/session", post(session).route_layer(map_request(with_whole_body)))
        .with_state(services)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    api.post("/v1/console/ticket", "Makes a ticket for a link to the console").answers::<ConsoleTicket>(200);
    let mut session = api.post("/v1/console/session", "Exchanges that ticket for a token of twelve hours");
    session.takes::<SignIn>().answers::<Session>(200);
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SignIn {
    ticket: String,
}

#[derive(Serialize, JsonSchema)]
struct Session {
    token: String,
}

async fn ticket(
    State(Services { node, access, .. }): State<Services>,
    Extension(sender): Extension<Principal>,
) -> Result<Json<ConsoleTicket>, ProblemResponse> {
    let ticket = access.ticket(Purpose::SignIn, &sender)?;
    tracing::info!(%sender, "made a ticket for the console");
    let url = node.members_now().remove(&node.id()).map(|address| address.http);
    Ok(Json(ConsoleTicket { ticket, expires_in_ms: Purpose::SignIn.lifetime_ms(), url }))
}

async fn session(
    State(services): State<Services>,
    JsonBody(SignIn { ticket }): JsonBody<SignIn>,
) -> Result<Json<Session>, ProblemResponse> {
    Ok(Json(Session { token: services.access.begin_session(&ticket)? }))
}
