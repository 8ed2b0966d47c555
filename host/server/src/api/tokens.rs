//! `/v1/tokens`.

use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{delete, get};
use skerry_api::bodies::{NewToken, Token, TokenCreated, Tokens};
use skerry_api::extract::Named;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::TokenName;

use super::milliseconds;
use crate::access::{AccessService, Grant};
use crate::api::limits::ENROLMENT_DAYS;
use crate::shard::keys::token::{Enrols, StoredToken};

pub(super) fn routes(access: AccessService) -> Router {
    Router::new()
        .route("/v1/tokens", get(list).post(create))
        .route("/v1/tokens/{name}", delete(revoke))
        .with_state(access)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    api.get("/v1/tokens", "Lists all tokens").answers::<Tokens>(200);
    api.post("/v1/tokens", "Creates a token").takes::<NewToken>().answers::<TokenCreated>(201);
    api.delete("/v1/tokens/{name}", "Revokes a token").answers_empty(204);
}

async fn list(State(access): State<AccessService>) -> Result<Json<Tokens>, ProblemResponse> {
    let mut tokens: Vec<_> = access.all().await?.into_iter().map(|(_, token)| describe(token)).collect();
    tokens.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(Tokens { tokens }))
}

async fn create(
    State(access): State<AccessService>,
    JsonBody(wanted): JsonBody<NewToken>,
) -> Result<(StatusCode, Json<TokenCreated>), ProblemResponse> {
    let (rights, given) = wanted.check()?;
    let NewToken { name, days, enrol, uses, replace_key, .. } = wanted;
    let enrols = enrol.map(|names| Enrols { names, left: uses.unwrap_or(1), replaces_key: replace_key });
    // An enrolment token is written down and sent around, so it always expires.
    let days = days.or_else(|| enrols.is_some().then_some(ENROLMENT_DAYS));
    let lifetime = days.map(|days| Duration::from_secs(u64::from(days) * 24 * 60 * 60));
    let (token, stored) = access.create(Grant { name, rights, lifetime, enrols }, given).await?;
    Ok((StatusCode::CREATED, Json(TokenCreated { secret: token.reveal(), token: describe(stored) })))
}

async fn revoke(
    State(access): State<AccessService>,
    Named(name): Named<TokenName>,
) -> Result<StatusCode, ProblemResponse> {
    access.revoke(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn describe(StoredToken { name, rights, created_ms, expires_ms, enrols, .. }: StoredToken) -> Token {
    Token {
        name,
        may: rights.into(),
        created: milliseconds(created_ms),
        expires: expires_ms.map(milliseconds),
        uses: enrols.as_ref().map(|enrols| enrols.left),
        enrol: enrols.map(|enrols| enrols.names),
    }
}
