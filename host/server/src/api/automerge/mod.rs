//! `GET /v1/sync/automerge` serves clients of automerge-repo over its WebSocket protocol.

mod connection;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::extract::{Extension, Request, State};
use axum::http::header::ORIGIN;
use axum::response::Response;
use axum::routing::get;
use skerry_api::access::{AUTOMERGE, Principal, Tenure, invalid_ticket};
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::websocket::{Handshake, SocketLimits};
use skerry_channel::automerge::Ephemeral;
use skerry_model::env::{Random, SystemRandom};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_pool::{Pool, PoolName, Size};
use tokio::sync::broadcast;

use self::connection::Connection;
use super::tickets::TicketParameter;
use crate::access::AccessService;
use crate::api::limits::{
    CLIENT_MESSAGE_BYTES_MAX, CLIENT_SEND_TIMEOUT, CLIENT_SILENCE_MAX, CLIENTS_MAX, EPHEMERAL_QUEUE_MAX,
};
use crate::node::Node;
use crate::sync::SyncService;
use crate::telemetry::metrics::Metrics;

const LIMITS: SocketLimits = SocketLimits {
    message_bytes_max: CLIENT_MESSAGE_BYTES_MAX,
    read_timeout: CLIENT_SILENCE_MAX,
    write_timeout: CLIENT_SEND_TIMEOUT,
};

/// Shared by all connections of a node.
#[derive(Clone)]
struct Hub {
    node: Node,
    sync: SyncService,
    metrics: Metrics,
    /// One unit for each connection.
    places: Pool,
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

pub(super) fn routes(node: Node, sync: SyncService, metrics: Metrics, access: AccessService) -> Router {
    let hub = Hub {
        node,
        sync,
        metrics,
        places: Pool::new(PoolName::Feeds, Size::of(CLIENTS_MAX)),
        connections: Arc::default(),
        access,
        ephemeral: broadcast::Sender::new(EPHEMERAL_QUEUE_MAX),
    };
    Router::new().route(AUTOMERGE, get(connect)).with_state(hub)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut connect = api.get(AUTOMERGE, "Opens a WebSocket for a client of automerge-repo");
    connect.query::<TicketParameter>().answers_empty(101);
}

/// The guard sends some of the problems on the open socket ([`skerry_api::reconnect`]).
async fn connect(
    State(hub): State<Hub>,
    Extension(sender): Extension<Principal>,
    tenure: Option<Extension<Tenure>>,
    Parameters(TicketParameter { ticket }): Parameters<TicketParameter>,
    request: Request,
) -> Result<Response, ProblemResponse> {
    let handshake = Handshake::of(&request)?;
    // The guard has checked the Origin. The ticket also proves that the page can read answers of this node.
    let needs_ticket = request.headers().contains_key(ORIGIN);
    match ticket {
        Some(ticket) if !hub.access.is_stream_ticket(&ticket)? => return Err(invalid_ticket().into()),
        None if needs_ticket => {
            let detail = "a browser needs a ticket: get one with POST /v1/sync/ticket, then add ?ticket= to the URL";
            return Err(Problem::new(ProblemKind::Forbidden, detail).into());
        }
        Some(_) | None => {}
    }
    let place = hub.places.try_take(1).ok_or_else(|| {
        let detail = format!("{CLIENTS_MAX} clients are connected to this node, the limit: ask another node");
        hub.metrics.refused(ProblemKind::Overloaded.name());
        hub.places.refusal(detail)
    })?;
    let name = hex::encode(SystemRandom.id());
    Ok(handshake.accept(LIMITS, move |socket| async move {
        Connection::new(hub, socket, &name, sender).run(tenure.map(|Extension(tenure)| tenure)).await;
        drop(place);
    }))
}
