//! The metrics of linked clusters.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{Atomic, Gauge};
use prometheus_client::registry::Registry;
use skerry_api::bodies::{Replica, ReplicaState};

use crate::links::LinkService;

#[derive(Default)]
pub(super) struct LinkMetrics {
    in_contact: Family<ClusterLabels, Gauge>,
    behind: Family<ClusterLabels, Gauge>,
    held: Family<ClusterLabels, Gauge>,
    clock_seconds: Family<ClusterLabels, Gauge<f64, AtomicU64>>,
    clock_ms: Family<ClusterLabels, Gauge>,
    documents: Family<[(&'static str, &'static str); 1], Counter>,
    writes: Family<[(&'static str, &'static str); 1], Counter>,
    other_views: Counter,
    stranded: Gauge,
    verified: Counter,
    differences: Counter,
    reverts: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClusterLabels {
    replica: String,
}

impl LinkMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let contact =
            "1 if the linked cluster has asked for changes within the last seconds, and the link is not paused";
        registry.register("link_in_contact", contact, metrics.in_contact.clone());
        let behind = "Changes of this cluster that the linked cluster lacks, counted up to 10,000 for each shard";
        registry.register("link_behind_changes", behind, metrics.behind.clone());
        let held = "Documents and collections of the linked cluster that cannot be merged here";
        registry.register("link_held_documents", held, metrics.held.clone());
        let clock = "How far the clock of the linked cluster is ahead of this cluster's, at least";
        registry.register("link_clock_ahead_seconds", clock, metrics.clock_seconds.clone());
        let deprecated = "Deprecated: use skerry_link_clock_ahead_seconds";
        registry.register("link_clock_ahead_millis", deprecated, metrics.clock_ms.clone());
        let documents =
            "Documents in this node's answers to linked clusters: sent with their changes, named, or asked for";
        registry.register("link_documents", documents, metrics.documents.clone());
        let writes = "Writes with wait=clusters at this node: confirmed by a majority, committed only here, or refused";
        registry.register("link_quorum_writes", writes, metrics.writes.clone());
        let views = "Documents with another view in a linked cluster, at the same version: more than 0 is an alarm";
        registry.register("link_differing_views", views, metrics.other_views.clone());
        let stranded = "Documents that linked clusters could not merge, and that wait in this cluster for a person";
        registry.register("link_stranded_documents", stranded, metrics.stranded.clone());
        let verified = "Documents that this node has compared with a linked cluster in the background";
        registry.register("link_verified_documents", verified, metrics.verified.clone());
        let differences = "Differences from a linked cluster that this node has found in the background";
        registry.register("link_differences", differences, metrics.differences.clone());
        let reverts = "Times that this node has learnt from a linked cluster that this cluster runs on older folders";
        registry.register("link_reverts", reverts, metrics.reverts.clone());
        metrics
    }

    /// Only one caller at a time, or two would add the same difference to a counter.
    pub(super) fn show(&self, links: &LinkService, clusters: &[Replica]) {
        let counts = links.counts();
        let raise = |counter: &Counter, to: &AtomicU64| {
            counter.inc_by(to.load(Ordering::Relaxed).saturating_sub(counter.get()))
        };
        for (how, count) in [("sent", &counts.sent), ("named", &counts.named), ("asked", &counts.asked)] {
            raise(&self.documents.get_or_create(&[("how", how)]), count);
        }
        for (outcome, count) in
            [("confirmed", &counts.confirmed), ("here", &counts.unconfirmed), ("refused", &counts.refused)]
        {
            raise(&self.writes.get_or_create(&[("outcome", outcome)]), count);
        }
        raise(&self.other_views, &counts.other_views);
        raise(&self.verified, &counts.verified);
        raise(&self.differences, &counts.differences);
        raise(&self.reverts, &counts.reverts);
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        // After a failed read the last value stays, so that the alert does not end.
        if let Ok(count) = links.stranded_count() {
            self.stranded.set(signed(count));
        }
        let is_in_contact = |it: &Replica| !matches!(it.state, ReplicaState::Silent | ReplicaState::Paused);
        set(&self.in_contact, clusters, |it| Some(i64::from(is_in_contact(it))));
        set(&self.behind, clusters, |it| it.lag_changes.map(signed));
        set(&self.held, clusters, |it| it.link.as_ref().map(|link| signed(link.held)));
        let ahead_ms = |it: &Replica| it.link.as_ref()?.clock_ahead_ms;
        set(&self.clock_ms, clusters, ahead_ms);
        set(&self.clock_seconds, clusters, |it| ahead_ms(it).map(|ms| ms as f64 / 1e3));
    }
}

/// Replaces the gauges by one for each cluster that has a value.
fn set<N, A: Atomic<N> + Default>(
    gauges: &Family<ClusterLabels, Gauge<N, A>>,
    clusters: &[Replica],
    value: impl Fn(&Replica) -> Option<N>,
) {
    gauges.clear();
    for (cluster, value) in clusters.iter().filter_map(|cluster| Some((cluster, value(cluster)?))) {
        gauges.get_or_create(&ClusterLabels { replica: cluster.name.to_string() }).set(value);
    }
}
