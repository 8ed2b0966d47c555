//! `/v1/issuers`.

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use skerry_api::extract::Named;
use skerry_api::issuers::{Issuer, IssuerSpec};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::selectors::{AllIssuers, IssuerRequest, WithSelectors};
use skerry_channel::rights::{Rights, Terms};
use skerry_model::TokenName;
use skerry_model::problem::{Problem, ProblemKind};

use crate::access::AccessService;
use crate::messages::access::IssuerChange;
use crate::shard::keys::issuers::{IssuerSettings, StoredIssuer};

const ISSUERS: &str = "/v1/issuers";
const ISSUER: &str = "/v1/issuers/{name}";

pub(super) fn routes(access: AccessService) -> Router {
    Router::new().route(ISSUERS, get(list)).route(ISSUER, get(show).put(set).delete(remove)).with_state(access)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const REFUSED: &[ProblemKind] = &[ProblemKind::Refused];
    api.get(ISSUERS, "Lists the identity providers whose tokens the cluster accepts").answers::<AllIssuers>(200);
    api.get(ISSUER, "Shows an issuer and the state of its keys")
        .answers::<WithSelectors<Issuer>>(200)
        .problems(REFUSED);
    let mut set = api.put(ISSUER, "Adds or replaces an issuer, and fetches its keys");
    set.takes::<IssuerRequest>().answers_empty(204).problems(REFUSED);
    api.delete(ISSUER, "Removes an issuer, which ends the access of its users").answers_empty(204).problems(REFUSED);
}

async fn list(State(access): State<AccessService>) -> Result<Json<AllIssuers>, ProblemResponse> {
    Ok(Json(AllIssuers { issuers: access.issuers().await?.by_name.into_iter().map(describe).collect() }))
}

async fn show(
    State(access): State<AccessService>,
    Named(name): Named<TokenName>,
) -> Result<Json<WithSelectors<Issuer>>, ProblemResponse> {
    let found = access.issuers().await?.by_name.remove_entry(&name);
    let missing = || Problem::new(ProblemKind::Refused, format!("there is no issuer {name}"));
    Ok(Json(describe(found.ok_or_else(missing)?)))
}

async fn set(
    State(access): State<AccessService>,
    Named(name): Named<TokenName>,
    JsonBody(request): JsonBody<IssuerRequest>,
) -> Result<StatusCode, ProblemResponse> {
    let IssuerRequest { issuer, jwks, audience, may, require, tenant_claim, attachment_quota } = request;
    let refused = |detail: String| Problem::new(ProblemKind::Refused, detail);
    let may = Rights::of(may).map_err(|error| refused(error.to_string()))?;
    let may = may.requiring(require).map_err(|error| refused(error.to_string()))?;
    let may = may.with_terms(Terms { tenant_claim: tenant_claim.map(Into::into), tenant: None, attachment_quota });
    access.change_issuer(&name, IssuerChange::Set(Box::new(IssuerSettings { issuer, jwks, audience, may }))).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(access): State<AccessService>,
    Named(name): Named<TokenName>,
) -> Result<StatusCode, ProblemResponse> {
    access.change_issuer(&name, IssuerChange::Remove).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn describe((name, StoredIssuer { settings, keys, error, .. }): (TokenName, StoredIssuer)) -> WithSelectors<Issuer> {
    let IssuerSettings { issuer, jwks, audience, may } = settings;
    let keys = keys.into_iter().map(|key| key.id.unwrap_or_default()).collect();
    let spec = IssuerSpec { issuer, jwks, audience, may: may.clone().into() };
    WithSelectors::new(Issuer { name: name.into(), spec, keys, error }, &may)
}
