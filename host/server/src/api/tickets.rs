//! `POST /v1/sync/ticket`: a credential for the URL of a stream, because `WebSocket` and `EventSource` send no headers.

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::routing::post;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_api::access::Principal;
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;

use crate::access::AccessService;
use crate::access::limits::{TICKET_LIFETIME, TICKET_SECONDS_MAX};

/// The query of a stream that has no other parameters.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TicketParameter {
    /// Takes the place of a token.
    pub(super) ticket: Option<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Lifetime {
    /// How long the ticket is valid, unless its token ends earlier.
    #[schemars(range(min = 1, max = TICKET_SECONDS_MAX))]
    seconds: Option<u64>,
}

/// Answer to `POST /v1/sync/ticket`.
#[derive(Debug, Serialize, JsonSchema)]
struct Ticket {
    /// Value for `?ticket=`. Every node accepts it.
    ticket: String,
    expires_in_ms: u64,
}

pub(super) fn routes(access: AccessService) -> Router {
    Router::new().route("/v1/sync/ticket", post(create)).with_state(access)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut create = api.post("/v1/sync/ticket", "Creates a ticket that opens the WebSocket and the event streams");
    create.query::<Lifetime>().answers::<Ticket>(201);
}

async fn create(
    State(access): State<AccessService>,
    Extension(sender): Extension<Principal>,
    Parameters(Lifetime { seconds }): Parameters<Lifetime>,
) -> Result<(StatusCode, Json<Ticket>), ProblemResponse> {
    let (ticket, expires_in_ms) = access.stream_ticket(&sender, seconds.unwrap_or(TICKET_LIFETIME.as_secs()))?;
    Ok((StatusCode::CREATED, Json(Ticket { ticket, expires_in_ms })))
}
