//! `/openapi.json`: the description of all routes of a core node.

use axum::Router;
use skerry_api::access::Access;
use skerry_api::openapi::OpenApi;
use skerry_api::routes;
use skerry_model::{CollectionName, DocumentKey, NodeId, Origin, PluginDigest};

use super::{
    attachments, audit, automerge, backups, changes, cluster, collections, conflicts, console, events, history,
    indexes, issuers, lifecycle, links, metrics, plugins, replicas, restores, rights, rules, schemas, settings,
    stranded, sync, tickets, tokens, users,
};

pub(super) fn with_description(router: Router, access: &Access) -> Router {
    let mut api = OpenApi::new(access, rights::needed);
    // `{name}` is a token, an issuer, a plugin, a replica or a restore point.
    api.segment::<CollectionName>("collection").segment::<DocumentKey>("key").segment::<Origin>("name");
    api.segment::<NodeId>("id").segment::<PluginDigest>("digest");
    routes::describe_routes(&mut api);
    history::describe_routes(&mut api);
    changes::describe_routes(&mut api);
    conflicts::describe_routes(&mut api);
    console::describe_routes(&mut api);
    collections::describe_routes(&mut api);
    indexes::describe_routes(&mut api);
    plugins::describe_routes(&mut api);
    cluster::describe_routes(&mut api);
    backups::describe_routes(&mut api);
    issuers::describe_routes(&mut api);
    users::describe_routes(&mut api);
    tokens::describe_routes(&mut api);
    replicas::describe_routes(&mut api);
    stranded::describe_routes(&mut api);
    restores::describe_routes(&mut api);
    schemas::describe_routes(&mut api);
    settings::describe_routes(&mut api);
    lifecycle::describe_routes(&mut api);
    attachments::describe_routes(&mut api);
    rules::describe_routes(&mut api);
    audit::describe_routes(&mut api);
    sync::describe_routes(&mut api);
    links::describe_routes(&mut api);
    events::describe_routes(&mut api);
    automerge::describe_routes(&mut api);
    tickets::describe_routes(&mut api);
    metrics::describe_routes(&mut api);
    api.get("/healthz", "Succeeds while the process runs").answers_as(200, "text/plain");
    api.serve("Skerry core node", router)
}
