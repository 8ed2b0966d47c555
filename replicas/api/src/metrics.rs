//! The metrics that core nodes and edges share: release, memory, live queries, refused requests, pools, expiry of certificates.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use skerry_model::memory::MemoryBudget;
use skerry_pool::{PoolName, Tally};
use skerry_tls::Expiries;

use crate::queries::LiveQueries;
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

        let help = "Requests for which a pool had no room within their tenant's share.";
        encode_pools(&mut encoder, ("pool_refusals", help), Tally::refusals)?;
        encode_pools(&mut encoder, ("pool_waits", "Requests that have waited for a pool."), Tally::waits)?;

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

fn encode_pools(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help): (&str, &str),
    count: fn(&Tally) -> u64,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for pool in PoolName::ALL {
        ConstCounter::new(count(pool.tally())).encode(family.encode_family(&[("pool", pool.label())])?)?;
    }
    Ok(())
}

/// Adds a server's memory budget to a registry, and on Linux the memory that its process uses.
#[derive(Debug, Clone, Copy)]
pub struct MemoryMetrics(pub MemoryBudget);

impl Collector for MemoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut gauge = |name, help, bytes: u64| {
            ConstGauge::new(bytes).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
        };
        gauge("memory_budget_bytes", "The memory budget, from --memory or its default.", self.0.bytes())?;
        resident_bytes().map_or(Ok(()), |bytes| gauge("memory_resident_bytes", "Memory that the process uses.", bytes))
    }
}

/// Adds a server's live queries to a registry.
#[derive(Debug, Clone)]
pub struct QueryMetrics(pub LiveQueries);

impl Collector for QueryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let open = encoder.encode_descriptor("live_queries", "Open live queries.", None, MetricType::Gauge)?;
        ConstGauge::new(self.0.open() as u64).encode(open)?;
        let runs = encoder.encode_descriptor("live_query_runs", "Runs of live queries.", None, MetricType::Counter)?;
        ConstCounter::new(self.0.runs()).encode(runs)
    }
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(size.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}
