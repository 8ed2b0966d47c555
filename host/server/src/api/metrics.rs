//! `/metrics`, and the middleware that counts and times all other routes.

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::OPEN_METRICS;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Services;
use crate::env::executor::compute_apart;
use crate::telemetry::metrics::Metrics;

/// Held while a page is rendered.
static RENDERING: Semaphore = Semaphore::const_new(1);

pub(super) fn routes(services: Services, metrics: Metrics) -> Router {
    Router::new().route("/metrics", get(show)).with_state((services, metrics))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    api.get("/metrics", "The metrics of this node").answers_as(200, OPEN_METRICS);
}

async fn show(State((services, metrics)): State<(Services, Metrics)>) -> Result<Response, ProblemResponse> {
    let Services { node, documents, plugins, archive, sync, links, .. } = services.clone();
    metrics.census().refresh(&node);
    let mut edges = sync.contacts_of_all().await;
    // Each random name would be a new time series, and a closed tab would raise an alert.
    edges.retain(|(name, _)| !name.is_transient());
    let turn = RENDERING.acquire().await;
    // On a thread of its own, because it reads a row for each edge and must also work when the node is overloaded.
    let render = move || {
        let _turn = turn;
        metrics.render(&node, &documents, &plugins, &archive, (&sync, &edges), &links)
    };
    let page = compute_apart(services.node.readers(), render).await;
    let page = page.ok_or_else(|| Problem::new(ProblemKind::Internal, "the metrics cannot be encoded"))?;
    Ok(([(CONTENT_TYPE, OPEN_METRICS)], page).into_response())
}

/// Adds counting and timing to all routes of `router`.
pub(super) fn observed(router: Router, metrics: Metrics) -> Router {
    router.layer(middleware::from_fn_with_state(metrics, observe))
}

async fn observe(State(metrics): State<Metrics>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().map(|path| path.as_str().to_owned());
    let method = request.method().clone();
    let began = Instant::now();
    let response = next.run(request).await;
    metrics.observe(&method, route.as_deref(), response.status(), began.elapsed());
    response
}
