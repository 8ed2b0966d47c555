//! The metrics page of a cache node.

use std::sync::atomic::Ordering;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use skerry_api::metrics::MemoryMetrics;
use skerry_model::memory::MemoryBudget;

use super::documents::CachedDocuments;
use crate::telemetry::metrics::ReadLabels;

pub(super) fn page(documents: &CachedDocuments) -> String {
    let mut registry = Registry::with_prefix("skerry");
    let (reads, counts) = (Family::<ReadLabels, Counter>::default(), documents.reads());
    for (how, count) in
        [("copy", &counts.copy), ("leader", &counts.leader), ("replica", &counts.replica), ("core", &counts.core)]
    {
        reads.get_or_create(&ReadLabels { how }).inc_by(count.load(Ordering::Relaxed));
    }
    let how =
        "Reads of documents answered from memory (copy), with a new copy (leader, replica), or by a core node (core)";
    registry.register("reads", how, reads);
    let bytes = Gauge::<i64>::default();
    bytes.set(i64::try_from(documents.bytes()).unwrap_or(i64::MAX));
    registry.register("cache_bytes", "Memory that copies of documents use", bytes);
    registry.register_collector(Box::new(MemoryMetrics(MemoryBudget::of_process())));
    let mut page = String::new();
    encode(&mut page, &registry).expect("memory takes every write");
    page
}
