//! The metrics of the maintenance jobs.

use std::fmt;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::node::Node;

/// Reads the values each time the metrics are encoded.
pub(crate) struct MaintenanceMetrics(pub(crate) Node);

impl fmt::Debug for MaintenanceMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaintenanceMetrics")
    }
}

impl Collector for MaintenanceMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let duties = self.0.maintenance_counts();
        let help = "Failed steps of a maintenance job.";
        let mut failures = encoder.encode_descriptor("maintenance_failures", help, None, MetricType::Counter)?;
        for (duty, counts) in &duties {
            ConstCounter::new(counts.failures).encode(failures.encode_family(&[("name", duty.name())])?)?;
        }
        let help = "When a maintenance job last finished its work on this node, or 0 if it has not since the start.";
        let name = "maintenance_last_success_timestamp_seconds";
        let mut successes = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (duty, counts) in &duties {
            let time = Duration::from_millis(counts.last_success_ms.unwrap_or_default());
            ConstGauge::new(time.as_secs_f64()).encode(successes.encode_family(&[("name", duty.name())])?)?;
        }
        let help = "For how long a maintenance job has been waiting or failing.";
        let mut stalls = encoder.encode_descriptor("maintenance_stalled_seconds", help, None, MetricType::Gauge)?;
        for (duty, counts) in &duties {
            ConstGauge::new(counts.stalled.as_secs_f64()).encode(stalls.encode_family(&[("name", duty.name())])?)?;
        }
        Ok(())
    }
}
