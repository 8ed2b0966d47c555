//! `GET /v1/sync/automerge` serves clients of automerge-repo over its WebSocket protocol. `POST /v1/sync/ticket` gives
//! web pages a ticket for it, because a browser cannot send headers with a WebSocket request.

mod connection;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::{Extension, Query, State};
use axum::http::header::ORIGIN;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_api::access::{AUTOMERGE, Principal, Principals as _, Tenure};
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_channel::automerge::Ephemeral;
use skerry_model::env::{Random, SystemRandom};
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::{Semaphore, broadcast};

use self::connection::Connection;
use crate::access::{AccessService, Purpose};
use crate::api::limits::{CLIENT_MESSAGE_BYTES_MAX, CLIENTS_MAX, EPHEMERAL_QUEUE_MAX};
use crate::node::Node;
use crate::sync::SyncService;
use crate::telemetry::metrics::Metrics;

/// Shared by all connections of a node.
#[derive(Clone)]
struct Hub {
    node: Node,
    sync: SyncService,
    metrics: Metrics,
    /// One permit for each connection.
    places: Arc<Semaphore>,
    /// Number of connections since the start.
    connections: Arc<AtomicU64>,
    access: AccessService,
    /// Ephemeral messages between clients, with the number of the sender's connection.
    ephemeral: broadcast::Sender<(u64, Arc<Ephemeral>)>,
}

impl Hub {
    /// Returns a number that identifies a connection of this node.
    fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed)
    }
}

/// Answer to `POST /v1/sync/ticket`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
struct Ticket {
    /// Value for `?ticket=`. Every node accepts it.
    ticket: String,
    expires_in_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Parameters {
    ticket: Option<String>,
}

pub(super) fn routes(node: Node, sync: SyncService, metrics: Metrics, access: AccessService) -> Router {
    let hub = Hub {
        node,
        sync,
        metrics,
        places: Arc::new(Semaphore::new(CLIENTS_MAX)),
        connections: Arc::default(),
        access,
        ephemeral: broadcast::Sender::new(EPHEMERAL_QUEUE_MAX),
    };
    Router::new().route(AUTOMERGE, get(connect)).route("/v1/sync/ticket", post(ticket)).with_state(hub)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut connect = api.get(AUTOMERGE, "Opens a WebSocket for a client of automerge-repo");
    connect.query::<Parameters>().answers_empty(101).answers_as(400, "text/plain").answers_as(426, "text/plain");
    api.post("/v1/sync/ticket", "Creates a ticket with which a web page can open the WebSocket").answers::<Ticket>(201);
}

async fn ticket(
    State(hub): State<Hub>,
    Extension(sender): Extension<Principal>,
) -> Result<(StatusCode, Json<Ticket>), ProblemResponse> {
    let ticket = hub.access.ticket(Purpose::WebSocket, &sender)?;
    Ok((StatusCode::CREATED, Json(Ticket { ticket, expires_in_ms: Purpose::WebSocket.lifetime_ms() })))
}

async fn connect(
    State(hub): State<Hub>,
    Extension(sender): Extension<Principal>,
    tenure: Option<Extension<Tenure>>,
    Query(Parameters { ticket }): Query<Parameters>,
    headers: HeaderMap,
    upgrade: WebSocketUpgrade,
) -> Result<Response, ProblemResponse> {
    // The guard has checked the Origin. The ticket also proves that the page can read answers of this node.
    let needs_ticket = headers.contains_key(ORIGIN);
    match ticket {
        Some(ticket) if hub.access.redeem(&ticket)?.is_none() => {
            let detail = "the ticket is not valid or has expired: get a new one with POST /v1/sync/ticket";
            return Err(Problem::new(ProblemKind::Forbidden, detail).into());
        }
        None if needs_ticket => {
            let detail = "a browser needs a ticket: get one with POST /v1/sync/ticket, then add ?ticket= to the URL";
            return Err(Problem::new(ProblemKind::Forbidden, detail).into());
        }
        Some(_) | None => {}
    }
    let place = Arc::clone(&hub.places).try_acquire_owned().map_err(|_| {
        let detail = format!("{CLIENTS_MAX} clients are connected to this node, the limit: ask another node");
        Problem::new(ProblemKind::Overloaded, detail)
    });
    let name = hex::encode(SystemRandom.id());
    let upgrade = upgrade.max_message_size(CLIENT_MESSAGE_BYTES_MAX).max_frame_size(CLIENT_MESSAGE_BYTES_MAX);
    // If the node is full, the client learns it on the open connection: clients in Node.js throw an exception at an
    // HTTP error, but connect again after a close.
    Ok(upgrade.on_upgrade(move |socket| async move {
        let tenure = tenure.map(|Extension(tenure)| tenure);
        Connection::new(hub, socket, &name, (sender, tenure))
            .run(place.as_ref().map(|_| ()).map_err(Problem::clone))
            .await;
    }))
}

/// The same route while the node is starting. It closes each connection at once, and the client connects again later.
pub(super) fn waiting() -> Router {
    let closed = |upgrade: WebSocketUpgrade| async { upgrade.on_upgrade(|socket| async { drop(socket) }) };
    Router::new().route(AUTOMERGE, get(closed))
}
