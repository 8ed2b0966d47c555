//! `/v1/blocked-users`.

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::users::{BLOCKED_USERS, BlockedUser, BlockedUsers};
use skerry_model::problem::{Problem, ProblemKind};

use super::milliseconds;
use crate::access::AccessService;
use crate::shard::keys::block::{Block, Subject};

const BLOCKED_USER: &str = "/v1/blocked-users/{user}";

pub(super) fn routes(access: AccessService) -> Router {
    Router::new().route(BLOCKED_USERS, get(list)).route(BLOCKED_USER, put(block).delete(unblock)).with_state(access)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const REFUSED: &[ProblemKind] = &[ProblemKind::Refused];
    api.get(BLOCKED_USERS, "Lists the blocked users").answers::<BlockedUsers>(200);
    api.put(BLOCKED_USER, "Refuses all tokens and tickets of a user").answers_empty(204).problems(REFUSED);
    api.delete(BLOCKED_USER, "Admits a blocked user again").answers_empty(204).problems(REFUSED);
}

async fn list(State(access): State<AccessService>) -> Result<Json<BlockedUsers>, ProblemResponse> {
    let describe = |Block { subject, since_ms, .. }| match subject {
        Subject::User(user) => Some(BlockedUser { name: user.to_string(), since: milliseconds(since_ms?) }),
        Subject::Edge(_) => None,
    };
    Ok(Json(BlockedUsers { users: access.blocks().await?.into_iter().filter_map(describe).collect() }))
}

async fn block(
    State(access): State<AccessService>,
    path: Result<Path<String>, PathRejection>,
) -> Result<StatusCode, ProblemResponse> {
    access.block_user(&name_in(path)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn unblock(
    State(access): State<AccessService>,
    path: Result<Path<String>, PathRejection>,
) -> Result<StatusCode, ProblemResponse> {
    access.unblock_user(&name_in(path)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn name_in(path: Result<Path<String>, PathRejection>) -> Result<String, Problem> {
    path.map(|Path(name)| name).map_err(|error| Problem::new(ProblemKind::Malformed, error.body_text()))
}
