//! The metrics that core nodes and edges share: their release, refused requests, and the expiry of certificates.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use skerry_tls::Expiries;

use crate::refusals;

/// Adds the shared metrics to a registry. It reads their values each time the registry is encoded.
#[derive(Debug, Clone)]
pub struct ServerMetrics {
    /// The certificates of all ports of the process.
    pub certificates: Vec<Expiries>,
}

impl Collector for ServerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let build = encoder.encode_descriptor("build", "The release of this program.", None, MetricType::Info)?;
        Info::new([("version", env!("CARGO_PKG_VERSION"))]).encode(build)?;

        let help = "HTTP requests that were answered with 401 or 403.";
        let mut refused = encoder.encode_descriptor("auth_refusals", help, None, MetricType::Counter)?;
        for (reason, count) in refusals::counts() {
            ConstCounter::new(count).encode(refused.encode_family(&[("reason", reason)])?)?;
        }

        let help = "When a certificate in use expires, in seconds since 1970.";
        let mut expiry = encoder.encode_descriptor("certificate_expiry_seconds", help, None, MetricType::Gauge)?;
        // Two ports may use the same file.
        let files: BTreeMap<_, _> = self.certificates.iter().flat_map(Expiries::current).collect();
        for (file, expires) in files {
            ConstGauge::new(expires).encode(expiry.encode_family(&[("file", file.display().to_string())])?)?;
        }
        Ok(())
    }
}
