//! `/metrics`: the state of the sync in the OpenMetrics text format.

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::{Router, routing::get};
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use skerry_api::metrics::{MemoryMetrics, QueryMetrics, ServerMetrics};
use skerry_api::problem::ProblemResponse;
use skerry_api::queries::Queries as _;
use skerry_api::respond::OPEN_METRICS;
use skerry_model::problem::{Problem, ProblemKind};

use crate::edge::Edge;

pub(super) fn routes(edge: Edge, shared: ServerMetrics) -> Router {
    Router::new().route("/metrics", get(show)).with_state((edge, shared))
}

async fn show(State((edge, shared)): State<(Edge, ServerMetrics)>) -> Result<Response, ProblemResponse> {
    let status = edge.status();
    let mut registry = Registry::with_prefix("skerry");
    let mut gauge = |name: &str, help: &str, value: u64| registry.register(name, help, ConstGauge::new(value));
    gauge("edge_documents", "Documents at this edge", status.documents);
    gauge("edge_unsent", "Changes that the core has not judged yet", status.unsent);
    gauge("edge_stranded", "Changes that the core refused and that wait for a person", status.stranded);
    gauge("edge_connected", "1 if the last exchange with the core worked", status.connected.into());
    gauge("edge_copied", "1 if the first copy is complete", status.copied.into());
    gauge("edge_to_copy", "About how many documents the first copy still lacks", status.to_copy);
    gauge("edge_withheld", "Documents that can only be written at the core", status.withheld);
    let divergence = "Views of the core that this edge has computed differently: more than 0 is an alarm";
    registry.register("plugin_divergence", divergence, ConstCounter::<u64>::new(status.divergences));
    registry.register_collector(Box::new(shared));
    registry.register_collector(Box::new(MemoryMetrics(edge.memory())));
    registry.register_collector(Box::new(QueryMetrics(edge.live_queries().clone())));
    let mut text = String::new();
    let failed = |_| Problem::new(ProblemKind::Internal, "the metrics cannot be encoded");
    encode(&mut text, &registry).map_err(failed)?;
    Ok(([(CONTENT_TYPE, OPEN_METRICS)], text).into_response())
}
