//! The metrics that show how many edges a node serves, and how much work they share.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use skerry_api::serve::Capacity;

use crate::sync::{SyncLoad, SyncService};

pub(crate) struct FleetMetrics(pub(crate) SyncService);

impl fmt::Debug for FleetMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.load().fmt(f)
    }
}

impl Collector for FleetMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let SyncLoad { seats, reads, encodings } = self.0.load();
        for (name, help, value) in [
            ("sync_edges", "Requests of edges in progress, which is about one for each connected edge.", seats),
            ("sync_edges_limit", "Edges that can wait for changes at this node.", Capacity::of_process().edges),
        ] {
            ConstGauge::new(value as u64).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        for (name, help, value) in [
            ("sync_reads", "Reads of the change feed. Edges with the same subscription and position share one.", reads),
            ("sync_encodings", "Frames that were encoded from these reads.", encodings),
        ] {
            ConstCounter::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        Ok(())
    }
}
