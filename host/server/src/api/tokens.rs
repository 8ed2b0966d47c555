//! `/v1/tokens`.

use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{delete, get, post};
use skerry_api::bodies::{Token, TokenCreated};
use skerry_api::extract::Named;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::selectors::{AllTokens, TokenExplanation, TokenQuestion, TokenRequest, WithSelectors};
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

/// This route changes nothing, so it is not in the audit log.
pub(super) fn explanation(access: AccessService) -> Router {
    Router::new().route("/v1/explain-token", post(explain)).with_state(access)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut explain = api.post("/v1/explain-token", "Says which rights a token gets, and why");
    explain.takes::<TokenQuestion>().answers::<TokenExplanation>(200);
    api.get("/v1/tokens", "Lists all tokens").answers::<AllTokens>(200);
    api.post("/v1/tokens", "Creates a token").takes::<TokenRequest>().answers::<WithSelectors<TokenCreated>>(201);
    api.delete("/v1/tokens/{name}", "Revokes a token").answers_empty(204);
}

async fn list(State(access): State<AccessService>) -> Result<Json<AllTokens>, ProblemResponse> {
    let mut tokens: Vec<_> = access
        .all()
        .await?
        .into_iter()
        .map(|(_, token)| WithSelectors::new(describe(token.clone()), &token.rights))
        .collect();
    tokens.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(AllTokens { tokens }))
}

async fn create(
    State(access): State<AccessService>,
    JsonBody(wanted): JsonBody<TokenRequest>,
) -> Result<(StatusCode, Json<WithSelectors<TokenCreated>>), ProblemResponse> {
    let (rights, given) = wanted.check()?;
    let TokenRequest { name, days, enrol, uses, replace_key, .. } = wanted;
    let enrols = enrol.map(|names| Enrols { names, left: uses.unwrap_or(1), replaces_key: replace_key });
    // An enrolment token is written down and sent around, so it always expires.
    let days = days.or_else(|| enrols.is_some().then_some(ENROLMENT_DAYS));
    let lifetime = days.map(|days| Duration::from_secs(u64::from(days) * 24 * 60 * 60));
    let (token, stored) = access.create(Grant { name, rights, lifetime, enrols }, given).await?;
    let created = TokenCreated { secret: token.reveal(), token: describe(stored.clone()) };
    Ok((StatusCode::CREATED, Json(WithSelectors::new(created, &stored.rights))))
}

async fn explain(
    State(access): State<AccessService>,
    JsonBody(TokenQuestion { token }): JsonBody<TokenQuestion>,
) -> Result<Json<TokenExplanation>, ProblemResponse> {
    Ok(Json(access.explain(token.trim()).await?))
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
