//! `/v1/collections/{c}/rule`.

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use skerry_api::conditions;
use skerry_api::extract::{Named, Parameters};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::routes::CONDITION;
use skerry_api::rules::{CollectionRule, NewRule, RULE, RuleCandidate, RuleTrial};
use skerry_model::CollectionName;
use skerry_model::problem::ProblemKind;
use skerry_model::request::Moment;

use super::Services;
use super::collections::ShowParameters;
use super::limits::TRIAL_BYTES_MAX;
use crate::documents::requests::NOW;
use crate::plugins::PluginService;

const DRY_RUN: &str = "/v1/collections/{collection}/rule/dry-run";

pub(super) fn routes(services: Services) -> Router {
    Router::new().route(RULE, get(show).put(set).delete(remove)).with_state(services)
}

/// The route that changes nothing, and so stays out of the audit log.
pub(super) fn trials(plugins: PluginService) -> Router {
    Router::new().route(DRY_RUN, post(dry_run)).layer(DefaultBodyLimit::max(TRIAL_BYTES_MAX)).with_state(plugins)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::CollectionNotFound];
    const NO_PLUGIN: &[ProblemKind] = &[ProblemKind::PluginNotFound];
    const REFUSALS: &[ProblemKind] = &[ProblemKind::NotWritableHere, ProblemKind::PreconditionFailed];
    let mut show = api.get(RULE, "Names the write rule of a collection");
    show.query::<ShowParameters>()
        .answers::<CollectionRule>(200)
        .problems(NOT_FOUND)
        .problems(&[ProblemKind::PastHorizon]);
    let mut set = api.put(RULE, "Sets the write rule for later writes");
    set.takes::<NewRule>()
        .header("If-Match", CONDITION)
        .answers_empty(204)
        .problems(NOT_FOUND)
        .problems(NO_PLUGIN)
        .problems(REFUSALS);
    let mut remove = api.delete(RULE, "Removes the write rule");
    remove.header("If-Match", CONDITION).answers_empty(204).problems(NOT_FOUND).problems(REFUSALS);
    let mut dry_run = api.post(DRY_RUN, "Says which recent writes a rule would have refused");
    dry_run.takes::<RuleCandidate>().answers::<RuleTrial>(200).problems(NOT_FOUND).problems(NO_PLUGIN);
}

async fn show(
    State(Services { documents, .. }): State<Services>,
    Named(name): Named<CollectionName>,
    Parameters(ShowParameters { as_of }): Parameters<ShowParameters>,
) -> Result<Json<CollectionRule>, ProblemResponse> {
    let moment = as_of.filter(|moment| moment != NOW).map(Moment);
    Ok(Json(CollectionRule { plugin: documents.settings(&name, moment.as_ref()).await?.rule }))
}

async fn set(
    State(Services { plugins, .. }): State<Services>,
    Named(name): Named<CollectionName>,
    headers: HeaderMap,
    JsonBody(NewRule { plugin }): JsonBody<NewRule>,
) -> Result<StatusCode, ProblemResponse> {
    plugins.set_rule(name, Some(plugin), &conditions::parse(&headers)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(Services { plugins, .. }): State<Services>,
    Named(name): Named<CollectionName>,
    headers: HeaderMap,
) -> Result<StatusCode, ProblemResponse> {
    plugins.set_rule(name, None, &conditions::parse(&headers)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn dry_run(
    State(plugins): State<PluginService>,
    Named(name): Named<CollectionName>,
    JsonBody(RuleCandidate { plugin, component }): JsonBody<RuleCandidate>,
) -> Result<Json<RuleTrial>, ProblemResponse> {
    Ok(Json(plugins.try_rule(&name, plugin, component).await?))
}
