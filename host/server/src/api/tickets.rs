//! Tickets at a core node ([`skerry_api::tickets`]).

use std::sync::Arc;

use axum::Router;
use schemars::JsonSchema;
use serde::Deserialize;
pub(super) use skerry_api::tickets::describe_routes;

use crate::access::AccessService;

/// The query of a stream that has no other parameters.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TicketParameter {
    /// Takes the place of a token.
    pub(super) ticket: Option<String>,
}

pub(super) fn routes(access: AccessService) -> Router {
    skerry_api::tickets::routes(Arc::new(move |sender, seconds| access.stream_ticket(sender, seconds)))
}
