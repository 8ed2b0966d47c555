//! The HTTP routes of a core node. The document routes, which edges have as well, are in skerry-api.

mod attachments;
mod audit;
mod automerge;
mod backups;
pub(crate) mod caches;
mod changes;
mod cluster;
mod collections;
mod conflicts;
mod console;
mod events;
mod history;
mod indexes;
mod issuers;
mod lifecycle;
pub mod limits;
mod links;
mod metrics;
mod openapi;
mod parts;
mod plugins;
mod replicas;
mod restores;
mod rights;
mod rules;
mod schemas;
mod settings;
mod stranded;
mod sync;
mod tickets;
mod tokens;
mod users;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL};
use axum::middleware;
use axum::response::IntoResponse;
use axum::routing::get;
use skerry_api::access::Access;
use skerry_api::dispatch::Dispatcher;
use skerry_api::guard::{Allowed, Guard};
use skerry_api::memory::Memory;
use skerry_api::problem::ProblemResponse;
use skerry_api::reconnect::Reconnecting;
use skerry_api::routes::{self, DocumentRoutes};
use skerry_console::CoreOptions;
use skerry_model::env::Random;
use skerry_model::problem::{Outcome, Problem};

use crate::access::AccessService;
use crate::archive::{self, ArchiveService};
use crate::attachments::AttachmentService;
use crate::documents::DocumentService;
use crate::lifecycle::LifecycleService;
use crate::links::{LinkOptions, LinkService};
use crate::membership::MembershipService;
use crate::node::Node;
use crate::plugins::PluginService;
use crate::plugins::audit::AuditOptions;
use crate::queries::QueryService;
use crate::sync::SyncService;
use crate::telemetry::metrics::Metrics;
use crate::transactions::TransactionService;

/// The services that the routes call. Cheap to clone.
#[derive(Clone)]
pub struct Services {
    pub node: Node,
    pub documents: DocumentService,
    pub queries: QueryService,
    pub transactions: TransactionService,
    pub plugins: PluginService,
    pub membership: MembershipService,
    pub archive: ArchiveService,
    pub access: AccessService,
    /// Serves edges and Automerge clients.
    pub sync: SyncService,
    pub links: LinkService,
}

impl Services {
    #[doc(hidden)]
    #[must_use]
    pub fn lifecycle(&self) -> LifecycleService {
        let Self { node, documents, queries, archive, access, sync, links, .. } = self.clone();
        LifecycleService { node, documents, queries, archive, access, sync, links }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn attachments(&self) -> AttachmentService {
        let Self { node, documents, archive, links, .. } = self.clone();
        AttachmentService { node, documents, archive, links }
    }

    pub(crate) fn new(
        documents: DocumentService,
        audit: AuditOptions,
        archive: archive::Options,
        links: LinkOptions,
        answers: &'static Memory,
        random: Arc<dyn Random>,
    ) -> Self {
        let node = documents.node().clone();
        let plugins = PluginService::new(node.clone(), documents.clone(), audit);
        let links = LinkService::new(documents.clone(), plugins.clone(), Arc::clone(&random), links);
        Self {
            plugins,
            membership: MembershipService::new(node.clone()),
            archive: ArchiveService::new(node.clone(), archive),
            queries: QueryService::new(documents.clone()),
            transactions: TransactionService::new(documents.clone(), Arc::clone(&random)),
            access: AccessService::new(node.clone(), random),
            sync: SyncService::new(node.clone(), documents.clone(), answers),
            links,
            documents,
            node,
        }
    }
}

/// The routes of a node that is starting or has no cluster yet: `/healthz` works, all others answer that the node is
/// not ready.
pub fn waiting_router() -> Router {
    let not_yet = |request: Request| async move {
        let detail = "this node is still starting or waits to join a cluster: ask another node, or see this node's log";
        let response = ProblemResponse(Problem::unavailable(Outcome::NotProposed, detail)).into_response();
        let Some(client) = Reconnecting::of(&request) else { return response };
        // An `EventSource` ends at a response that its page may not read. This one is the same for everybody.
        ([(ACCESS_CONTROL_ALLOW_ORIGIN, "*"), (CACHE_CONTROL, "no-cache")], client.adapt(response)).into_response()
    };
    Router::new().route("/healthz", get(healthy)).fallback(not_yet)
}

/// A time in milliseconds since 1970, as JSON bodies have it.
fn milliseconds(since_1970: u64) -> i64 {
    i64::try_from(since_1970).unwrap_or(i64::MAX)
}

async fn healthy() -> &'static str {
    "ok\n"
}

/// All routes. `access` says whom the node trusts.
pub fn router(
    services: &Services,
    metrics: &Metrics,
    console: CoreOptions,
    allowed: Allowed,
    access: Access,
) -> Router {
    dispatcher(services, metrics, console, allowed, access).into_router()
}

/// Like [`router`], in the form that the node's own server takes.
pub(crate) fn dispatcher(
    services: &Services,
    metrics: &Metrics,
    console: CoreOptions,
    allowed: Allowed,
    access: Access,
) -> Dispatcher {
    let Services { node, documents, transactions, plugins, membership, archive, access: tokens, sync, links, queries } =
        services.clone();
    let administration = Router::new()
        .merge(collections::routes(services))
        .merge(indexes::routes(queries.clone()))
        .merge(plugins::routes(node.clone(), plugins.clone()))
        .merge(cluster::routes(node.clone(), membership))
        .merge(restores::routes(transactions.clone()))
        .merge(schemas::routes(documents.clone()))
        .merge(rules::routes(services.clone()))
        .merge(settings::routes(services.clone()))
        .merge(lifecycle::routes(services.lifecycle()))
        .merge(backups::routes(archive))
        .merge(attachments::administration(services.attachments()))
        .merge(tokens::routes(tokens.clone()))
        .merge(issuers::routes(tokens.clone()))
        .merge(users::routes(tokens.clone()))
        .merge(replicas::routes(services.clone()))
        .layer(middleware::from_fn_with_state((node.clone(), tokens.clone()), audit::record));
    let administration =
        administration.merge(replicas::enrolment(services.clone())).merge(audit::routes(tokens.clone()));
    let queries = Arc::new(queries);
    let of_documents = DocumentRoutes::of_core_with(
        documents.clone(),
        transactions,
        links,
        Some(queries.clone()),
        Some(Arc::new(services.attachments())),
    )
    .with_queries(queries.clone());
    let router = Router::new()
        .merge(of_documents.router())
        .merge(attachments::transfers(services.attachments(), &sync))
        .merge(links::routes(services.clone()))
        .merge(history::routes(documents.clone()))
        .merge(stranded::routes(services.clone()))
        .merge(schemas::trials(documents.clone()))
        .merge(conflicts::routes(documents.clone()))
        .merge(changes::routes(documents, queries))
        .merge(rules::trials(plugins.clone()))
        .merge(plugins::trials(plugins))
        .merge(tokens::explanation(tokens.clone()))
        .merge(console::routes(services.clone()))
        .merge(administration)
        .merge(sync::routes(node.clone(), sync.clone(), metrics.clone()))
        .merge(events::routes(node.clone()))
        .merge(tickets::routes(tokens.clone()))
        .merge(automerge::routes(node, sync, metrics.clone(), tokens))
        .route("/healthz", get(healthy));
    let router = metrics::observed(router, metrics.clone()).merge(metrics::routes(services.clone(), metrics.clone()));
    let router = openapi::with_description(router, &access);
    let router = console::with_pages(router, services.node.clone(), console, &access);
    let metrics = metrics.clone();
    Dispatcher::new(routes::with_problem_fallbacks(router), Guard { allowed, access, rule: rights::needed })
        .with_documents(&of_documents)
        .with_observer(move |method, route, status, took| metrics.observe(method, Some(route), status, took))
}
