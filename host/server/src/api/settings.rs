//! `/v1/collections/{c}/settings` and `…/reviewers`.

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use skerry_api::claims::Reviewers;
use skerry_api::extract::{Named, Parameters};
use skerry_api::limits::SCHEMA_BODY_BYTES_MAX;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::settings::{SETTINGS, Settings};
use skerry_model::CollectionName;
use skerry_model::document::{self, View};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Moment;

use super::collections::{self, ShowParameters, checked_options, spec_of};
use super::{Services, restores};
use crate::documents::requests::NOW;
use crate::lifecycle::rule_of;
use crate::shard::catalog::settings::CollectionSettings;

const REVIEWERS: &str = "/v1/collections/{collection}/reviewers";
const BODY_BYTES_MAX: usize = collections::BODY_BYTES_MAX + SCHEMA_BODY_BYTES_MAX;

pub(super) fn routes(services: Services) -> Router {
    let set = |services, Named(name), JsonBody(Reviewers { role })| set_reviewers(services, name, Some(role));
    let remove = |services, Named(name)| set_reviewers(services, name, None);
    let routes = Router::new().route(SETTINGS, get(show).put(restore)).route(REVIEWERS, put(set).delete(remove));
    routes.layer(DefaultBodyLimit::max(BODY_BYTES_MAX)).with_state(services)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    use ProblemKind::{CollectionExists, CollectionNotFound, NotWritableHere, PastHorizon, PluginNotFound, Refused};
    let mut show = api.get(SETTINGS, "Shows all settings of a collection");
    show.query::<ShowParameters>().answers::<Settings>(200).problems(&[CollectionNotFound, PastHorizon]);
    let mut restore = api.put(SETTINGS, "Creates a collection with all its settings, and begins its restore");
    restore.query::<RestoreParameters>().takes::<Settings>().answers_empty(204);
    restore.problems(&[CollectionExists, CollectionNotFound, NotWritableHere, PluginNotFound, Refused]);
    let mut set = api.put(REVIEWERS, "Names the role that may discard refused work");
    set.takes::<Reviewers>().answers_empty(204).problems(&[CollectionNotFound, NotWritableHere, Refused]);
    let mut remove = api.delete(REVIEWERS, "Lets every writer discard refused work");
    remove.answers_empty(204).problems(&[CollectionNotFound, NotWritableHere]);
}

async fn set_reviewers(
    State(Services { documents, .. }): State<Services>,
    name: CollectionName,
    role: Option<String>,
) -> Result<StatusCode, ProblemResponse> {
    documents.set_reviewers(name, role).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RestoreParameters {
    /// The id of the restore.
    #[schemars(regex(pattern = restores::ID))]
    restore: String,
    /// The SCN at which the original was created. The erasures of its name since then apply to the restored collection.
    born: Option<String>,
}

async fn show(
    State(Services { documents, .. }): State<Services>,
    Named(name): Named<CollectionName>,
    Parameters(ShowParameters { as_of }): Parameters<ShowParameters>,
) -> Result<Json<Settings>, ProblemResponse> {
    let moment = as_of.filter(|moment| moment != NOW).map(Moment);
    let CollectionSettings { options, schema, indexes, rule, expiry, reviewers } =
        documents.settings(&name, moment.as_ref()).await?;
    Ok(Json(Settings {
        options: spec_of(options),
        schema: schema.map(|schema| schema.object()).transpose().map_err(Problem::from)?,
        indexes,
        rule,
        expiry: expiry.as_ref().map(rule_of),
        reviewers,
    }))
}

async fn restore(
    State(services): State<Services>,
    Named(name): Named<CollectionName>,
    Parameters(RestoreParameters { restore, born }): Parameters<RestoreParameters>,
    JsonBody(settings): JsonBody<Settings>,
) -> Result<StatusCode, ProblemResponse> {
    let id = restore.parse()?;
    let born = born
        .map(|scn| scn.parse())
        .transpose()
        .map_err(|_| Problem::new(ProblemKind::Malformed, "born must be an SCN"))?;
    let settings = checked(&services, settings).await?;
    if services.node.newest_catalog().await?.settings(&name).is_some_and(|present| !only_adds(&present, &settings)) {
        let detail = format!("collection {name} already exists with other settings, and a restore replaces none");
        return Err(Problem::new(ProblemKind::CollectionExists, detail).into());
    }
    services.transactions.begin_restore(&name, settings.restoration(&name, id, born)).await?;
    if born.is_some() {
        services.lifecycle().repeat_erasures().await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Makes the checks that the routes for single settings make before they change the catalog.
async fn checked(services: &Services, settings: Settings) -> Result<CollectionSettings, Problem> {
    let Settings { options, schema, indexes, rule, expiry, reviewers } = settings;
    let options = checked_options(options)?;
    let catalog = services.node.newest_catalog().await?;
    services.plugins.check_policy(&catalog, &options.policy).await?;
    services.plugins.check_rule(&catalog, rule.as_ref()).await?;
    let schema = schema.map(|schema| View::of(&document::check(Value::Object(schema))?)).transpose()?;
    services.documents.check_schema(schema.as_ref()).await?;
    let expiry = services.lifecycle().checked_expiry(expiry).await?;
    Ok(CollectionSettings { options, schema, indexes, rule, expiry, reviewers })
}

/// Whether a collection keeps all its settings. The catalog itself refuses other options and indexes, and drops no index.
fn only_adds(present: &CollectionSettings, new: &CollectionSettings) -> bool {
    let CollectionSettings { schema, rule, expiry, reviewers, options: _, indexes: _ } = present;
    (schema.is_none() || *schema == new.schema)
        && (reviewers.is_none() || *reviewers == new.reviewers)
        && (rule.is_none() || *rule == new.rule)
        && (expiry.is_none() || expiry.as_ref().map(rule_of) == new.expiry.as_ref().map(rule_of))
}
