//! `POST /v1/sync/ticket`: a credential for the URL of a stream, because `WebSocket` and `EventSource` send no headers.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::routing::post;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::problem::{Problem, ProblemKind};

use crate::access::Principal;
use crate::extract::Parameters;
use crate::limits::{TICKET_LIFETIME, TICKET_SECONDS_MAX};
use crate::openapi::OpenApi;
use crate::problem::ProblemResponse;
use crate::respond::Json;

const TICKET: &str = "/v1/sync/ticket";

/// Signs a ticket for a sender and a number of seconds. Also returns the real lifetime, in milliseconds.
pub type Signer = Arc<dyn Fn(&Principal, u64) -> Result<(String, u64), Problem> + Send + Sync>;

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
    /// Value for `?ticket=`. It is valid wherever its token is.
    ticket: String,
    expires_in_ms: u64,
}

/// The route that creates tickets.
pub fn routes(sign: Signer) -> Router {
    Router::new().route(TICKET, post(create)).with_state(sign)
}

/// Describes [`routes`].
pub fn describe_routes(api: &mut OpenApi) {
    api.post(TICKET, "Creates a ticket with which a web page opens streams").query::<Lifetime>().answers::<Ticket>(201);
}

async fn create(
    State(sign): State<Signer>,
    Extension(sender): Extension<Principal>,
    Parameters(Lifetime { seconds }): Parameters<Lifetime>,
) -> Result<(StatusCode, Json<Ticket>), ProblemResponse> {
    let seconds = seconds.unwrap_or(TICKET_LIFETIME.as_secs());
    if !(1..=TICKET_SECONDS_MAX).contains(&seconds) {
        let detail = format!("seconds is {seconds}, it must be 1 to {TICKET_SECONDS_MAX}");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let (ticket, expires_in_ms) = sign(&sender, seconds)?;
    Ok((StatusCode::CREATED, Json(Ticket { ticket, expires_in_ms })))
}
