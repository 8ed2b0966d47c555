//! `/v1/plugins` and `/v1/plugins/{name}`.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_api::bodies::{
    Deployed, DocumentTrial, LastMerge, Plugin, PluginVersion, Rollback, RolledBack, Trial, TrialResult,
};
use skerry_api::extract::{AtDocument, Named, Parameters};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::{JsonBody, OptionalJsonBody, RawBody};
use skerry_api::problem::ProblemResponse;
use skerry_api::resolvers::{AffectedPage, TrialWithQuestions};
use skerry_api::respond::Json;
use skerry_api::rules::{AllPlugins, DeploymentTrial, PluginWithExports, Verdict, WriteTrial};
use skerry_model::limits::PLUGIN_BYTES_MAX;
use skerry_model::plugin::PluginCalls;
use skerry_model::policy::{Conflict, DocumentConflict};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{PluginDigest, PluginName};

use crate::api::limits::TRIAL_BYTES_MAX;
use crate::evaluate::storage_problem;
use crate::messages::plugin::Deployment;
use crate::node::Node;
use crate::plugins::PluginService;
use crate::shard::catalog::{self, Catalog};
use crate::shard::read;

const WASM: &str = "application/wasm";
const AFFECTED: &str = "/v1/plugins/{name}/affected";
const LAST_MERGE: &str = "/v1/collections/{collection}/documents/{key}/last-merge";

pub(super) fn routes(node: Node, plugins: PluginService) -> Router {
    Router::new()
        .route("/v1/plugins", get(list))
        .route("/v1/plugins/{name}", get(show).put(deploy))
        .route("/v1/plugins/{name}/rollback", post(roll_back))
        .layer(DefaultBodyLimit::max(PLUGIN_BYTES_MAX))
        .with_state((node, plugins))
}

/// The routes that try a resolver. They change nothing, so requests are not logged.
pub(super) fn trials(plugins: PluginService) -> Router {
    let route = post(try_resolver).layer(DefaultBodyLimit::max(TRIAL_BYTES_MAX));
    Router::new()
        .route("/v1/plugins/{name}/try", route)
        .route(LAST_MERGE, get(last_merge))
        .route(AFFECTED, get(affected))
        .with_state(plugins)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::PluginNotFound];
    api.get("/v1/plugins", "Lists all plugins").answers::<AllPlugins>(200);
    let mut show = api.get("/v1/plugins/{name}", "Describes a plugin, or sends its component");
    show.query::<ShowParameters>().answers::<PluginWithExports>(200).answers_as(200, WASM).problems(NOT_FOUND);
    show.problems(&[ProblemKind::Refused]);
    let mut deploy = api.put("/v1/plugins/{name}", "Deploys a component, or says what that would change");
    deploy.query::<DeployParameters>().takes_as(WASM).answers::<Outcome>(200).problems(&[ProblemKind::NotWritableHere]);
    let mut trial =
        api.post("/v1/plugins/{name}/try", "Says how a resolver would decide conflicts, or a rule would judge a write");
    trial.takes::<AnyTrial>().answers::<AnyTrialResult>(200).problems(NOT_FOUND);
    let mut last_merge = api.get(LAST_MERGE, "The last input that a document resolver gets for the view of a document");
    last_merge.answers::<LastMerge>(200).problems(&[ProblemKind::CollectionNotFound]);
    let mut affected = api.get(AFFECTED, "Lists the documents in which something has built on a decision of a version");
    affected.query::<AffectedParameters>().answers::<AffectedPage>(200).problems(NOT_FOUND);
    affected.problems(&[ProblemKind::Refused]);
    let mut roll_back = api.post("/v1/plugins/{name}/rollback", "Returns to an earlier version");
    roll_back.takes::<Rollback>().without_body().answers::<RolledBack>(200).problems(NOT_FOUND);
    roll_back.problems(&[ProblemKind::NotWritableHere]);
}

/// Answer of `PUT /v1/plugins/{name}`.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum Outcome {
    Deployed(Deployed),
    /// With `?dry_run=true`.
    Tried(DeploymentTrial),
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ShowParameters {
    digest: Option<String>,
    /// Asks for byte code instead of the component, such as `pulley32-48`.
    target: Option<String>,
    /// Number of bytes of the component that the client already has. The answer leaves them out.
    #[serde(default)]
    from: usize,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DeployParameters {
    #[serde(default)]
    dry_run: bool,
}

async fn list(State((node, plugins)): State<(Node, PluginService)>) -> Result<Json<AllPlugins>, ProblemResponse> {
    let catalog = node.newest_catalog().await?;
    let digests: Vec<_> =
        catalog.plugins().flat_map(|(_, known)| &known.versions).map(|version| version.digest).collect();
    let mut calls = plugins.plugin_calls(&digests).await.into_iter();
    let mut all = Vec::new();
    for (name, known) in catalog.plugins() {
        let exports = plugins.exports(known.active).await?;
        all.push(PluginWithExports { plugin: describe(&catalog, name, known, &mut calls), exports });
    }
    Ok(Json(AllPlugins { plugins: all }))
}

async fn show(
    State((node, plugins)): State<(Node, PluginService)>,
    Named(name): Named<PluginName>,
    Parameters(parameters): Parameters<ShowParameters>,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let catalog = node.newest_catalog().await?;
    let missing = || Problem::new(ProblemKind::PluginNotFound, format!("there is no plugin {name}"));
    let known = catalog.plugin(&name).ok_or_else(missing)?;
    let wants_component = headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes() == WASM.as_bytes());
    if !wants_component {
        let digests: Vec<_> = known.versions.iter().map(|version| version.digest).collect();
        let mut calls = plugins.plugin_calls(&digests).await.into_iter();
        let exports = plugins.exports(known.active).await?;
        return Ok(
            Json(PluginWithExports { plugin: describe(&catalog, &name, known, &mut calls), exports }).into_response()
        );
    }
    let digest = parameters.digest.map(|digest| digest.parse::<PluginDigest>()).transpose()?.unwrap_or(known.active);
    let component =
        read::plugin(&node.catalog_shard().state.store(), digest).map_err(|error| storage_problem(&error))?;
    let detail = format!("plugin {name} has no version {digest}");
    let component: Bytes = component.ok_or_else(|| Problem::new(ProblemKind::PluginNotFound, detail))?;
    let component = match parameters.target {
        Some(target) => plugins.bytecode(digest, component, &target).await?,
        None => component,
    };
    let component = component.slice(parameters.from.min(component.len())..);
    Ok(([(CONTENT_TYPE, WASM)], component).into_response())
}

async fn deploy(
    State((node, plugins)): State<(Node, PluginService)>,
    Named(name): Named<PluginName>,
    Parameters(parameters): Parameters<DeployParameters>,
    RawBody(component): RawBody,
) -> Result<Json<Outcome>, ProblemResponse> {
    if parameters.dry_run {
        return Ok(Json(Outcome::Tried(plugins.try_deploy_with_rule(&name, component).await?)));
    }
    // Afterwards every shard of this node has the change.
    let deployment = plugins.deploy(&name, component).await?;
    let catalog = node.catalog_shard().state.catalog();
    let collections = catalog.users(&name).cloned().collect();
    let Deployment { digest, replaced, staged_on, laws, .. } = deployment;
    Ok(Json(Outcome::Deployed(Deployed { name, digest, replaced, staged_on, collections, laws })))
}

/// The input for a field resolver, a document resolver or a write rule.
// An untagged enum would not say which field of a body is wrong.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Trial")]
struct AnyTrial {
    /// The conflicts of one document, for a field resolver.
    conflicts: Option<Vec<Conflict>>,
    /// Instead of `conflicts`: the concurrent writes for a document resolver.
    document: Option<DocumentConflict>,
    /// Instead of `conflicts`: a write for a write rule.
    write: Option<WriteTrial>,
    /// A component in Base64, which decides instead of the active version.
    component: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum AnyTrialResult {
    Fields(TrialResult),
    Document(TrialWithQuestions),
    Write(Verdict),
}

async fn try_resolver(
    State(plugins): State<PluginService>,
    Named(name): Named<PluginName>,
    JsonBody(AnyTrial { conflicts, document, write, component }): JsonBody<AnyTrial>,
) -> Result<Json<AnyTrialResult>, ProblemResponse> {
    let result = match (conflicts, document, write) {
        (None, None, Some(write)) => plugins.try_write(name, component, write).await.map(AnyTrialResult::Write),
        (Some(conflicts), None, None) => {
            plugins.try_resolver(name, Trial { conflicts, component }).await.map(AnyTrialResult::Fields)
        }
        (None, Some(document), None) => {
            plugins.try_asking_resolver(name, DocumentTrial { document, component }).await.map(AnyTrialResult::Document)
        }
        _ => Err(Problem::new(ProblemKind::Malformed, "the body needs one of `conflicts`, `document` and `write`")),
    };
    Ok(Json(result?))
}

async fn last_merge(
    State(plugins): State<PluginService>,
    AtDocument(at): AtDocument,
) -> Result<Json<LastMerge>, ProblemResponse> {
    Ok(Json(plugins.last_merge(at).await?))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AffectedParameters {
    /// By default, the last version that was rolled back.
    version: Option<PluginDigest>,
    cursor: Option<String>,
}

async fn affected(
    State(plugins): State<PluginService>,
    Named(name): Named<PluginName>,
    Parameters(AffectedParameters { version, cursor }): Parameters<AffectedParameters>,
) -> Result<Json<AffectedPage>, ProblemResponse> {
    Ok(Json(plugins.affected(name, version, cursor.as_deref()).await?))
}

async fn roll_back(
    State((node, plugins)): State<(Node, PluginService)>,
    Named(name): Named<PluginName>,
    OptionalJsonBody(rollback): OptionalJsonBody<Rollback>,
) -> Result<Json<RolledBack>, ProblemResponse> {
    let done = plugins.roll_back(&name, rollback.to).await?;
    let collections = node.catalog_shard().state.catalog().users(&name).cloned().collect();
    Ok(Json(RolledBack { name, digest: done.digest, replaced: done.replaced, collections }))
}

/// `calls` has one item for each version, in the same order.
fn describe(
    catalog: &Catalog,
    name: &PluginName,
    known: &catalog::Plugin,
    calls: &mut impl Iterator<Item = PluginCalls>,
) -> Plugin {
    let version = |version: &catalog::PluginVersion| PluginVersion {
        digest: version.digest,
        bytes: version.bytes,
        state_version: (version.state_version > 0).then_some(version.state_version),
        profile: version.profile.clone(),
        calls: calls.next().unwrap_or_default(),
    };
    let (rolled_back, reason) = known.rolled_back.as_ref().map(|back| (back.digest, back.reason.clone())).unzip();
    Plugin {
        name: name.clone(),
        world: known.world,
        active: known.active,
        versions: known.versions.iter().map(version).collect(),
        collections: catalog.users(name).cloned().collect(),
        rolled_back,
        reason,
    }
}
