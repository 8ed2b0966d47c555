//! Measures puts and gets of Skerry and etcd, one after the other.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use skerry_tests::processes::{Binaries, Cluster, http, metric, metrics};

use super::clients::{Load, Report, run};
use super::etcd::Etcd;
use super::processor::{pause, used_by};

/// The number of keys that are written repeatedly.
const KEYS: u32 = 1_000;
const CONNECTIONS: u32 = 64;
/// How long each kind of load runs, and how long the load with new keys runs.
const TIME: Duration = Duration::from_secs(10);
const TIME_UNIQUE: Duration = Duration::from_secs(60);

/// The results for one system.
pub(super) struct Figures {
    pub(super) puts: Report,
    pub(super) cpu_per_put: Duration,
    pub(super) syncs_per_put: Option<f64>,
    pub(super) gets: Report,
    pub(super) single_puts: Report,
    pub(super) single_gets: Report,
    pub(super) unique: Report,
    /// The puts in the slowest second, divided by the average of all seconds.
    pub(super) slowest: f64,
}

/// A system under load.
struct Subject<'a> {
    system: &'a str,
    url: String,
    processes: Vec<u32>,
    /// The number of puts that the system has committed so far.
    committed: Box<dyn Fn() -> f64 + Sync + 'a>,
    /// The number of fsyncs of the logs on all nodes so far; `None` if the system does not report it.
    syncs: Box<dyn Fn() -> Option<f64> + Sync + 'a>,
}

impl Subject<'_> {
    fn load(&self, operation: &str, keys: u32, connections: u32, time: Duration) -> Report {
        run(Load { system: self.system, url: &self.url, operation, keys, connections, time })
    }

    fn measure(&self) -> Figures {
        self.load("put", KEYS, CONNECTIONS, Duration::from_secs(3));
        let (used, synced) = (used_by(&self.processes), (self.syncs)());
        let puts = self.load("put", KEYS, CONNECTIONS, TIME);
        let requests = puts.requests();
        let cpu_per_put = (used_by(&self.processes) - used) / u32::try_from(requests).unwrap();
        let syncs_per_put = (self.syncs)().zip(synced).map(|(after, before)| (after - before) / requests as f64);
        let gets = self.load("get", KEYS, CONNECTIONS, TIME);
        let single_puts = self.load("put", KEYS, 1, TIME);
        let single_gets = self.load("get", KEYS, 1, TIME);
        let (unique, slowest) = self.unique();
        Figures { puts, cpu_per_put, syncs_per_put, gets, single_puts, single_gets, unique, slowest }
    }

    /// Puts with new keys for a long time. Also returns [`Figures::slowest`].
    fn unique(&self) -> (Report, f64) {
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let watching = scope.spawn(|| {
                let (mut seconds, mut last, mut at) = (Vec::new(), (self.committed)(), Instant::now());
                while !done.load(Ordering::Relaxed) {
                    pause(Duration::from_secs(1));
                    let now = (self.committed)();
                    seconds.push((now - last) / at.elapsed().as_secs_f64());
                    (last, at) = (now, Instant::now());
                }
                seconds
            });
            let report = self.load("put", 0, CONNECTIONS, TIME_UNIQUE);
            done.store(true, Ordering::Relaxed);
            let seconds = watching.join().unwrap();
            // The load does not fill the first and the last second, so these do not count.
            let whole = &seconds[1..seconds.len() - 2];
            let mean = whole.iter().sum::<f64>() / whole.len() as f64;
            (report, whole.iter().copied().fold(f64::MAX, f64::min) / mean)
        })
    }
}

pub(super) fn skerry(binaries: Binaries) -> Figures {
    let mut cluster = Cluster::start(binaries, 3, 1);
    let made = http(&format!("{}/v1/collections/load", cluster.url(0)), "PUT", Some(&json!({ "policy": "strict" })));
    assert!(made.unwrap().0 < 300);
    let (url, urls) = (cluster.url(cluster.leader()), cluster.urls());
    let processes = (0..3).map(|node| cluster.node(node).id()).collect();
    let at = url.clone();
    // One record can contain many puts, so requests are counted.
    let committed = Box::new(move || metrics(&at, "skerry_http_requests_total{method=\"PUT\""));
    let syncs = Box::new(move || Some(urls.iter().map(|url| metric(url, "skerry_log_sync_seconds_count")).sum()));
    Subject { system: "skerry", url, processes, committed, syncs }.measure()
}

pub(super) fn etcd() -> Figures {
    let etcd = Etcd::start();
    let url = etcd.leader();
    let at = url.clone();
    let committed = Box::new(move || metric(&at, "etcd_server_proposals_committed_total"));
    Subject { system: "etcd", url, processes: etcd.processes(), committed, syncs: Box::new(|| None) }.measure()
}
