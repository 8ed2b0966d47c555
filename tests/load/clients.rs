//! Load from wrk, a load generator for HTTP.

use std::process::Command;
use std::time::Duration;

use serde::Deserialize;

/// One load: the requests, and how long they are sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load<'a> {
    /// `skerry` or `etcd`.
    pub(super) system: &'a str,
    pub(super) url: &'a str,
    /// `put`, `get`, `get@SCN` for a moment in the past, or `patch`. `get+10` also writes, see `load.lua`.
    pub(super) operation: &'a str,
    /// The number of keys; 0 for a new key in each request.
    pub(super) keys: u32,
    pub(super) connections: u32,
    pub(super) time: Duration,
}

/// The result of a load.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) struct Report {
    requests: u64,
    micros: u64,
    failed: u64,
    pub(super) p50_micros: u64,
    pub(super) p99_micros: u64,
}

impl Report {
    pub(super) fn requests(&self) -> u64 {
        self.requests
    }

    pub(super) fn per_second(&self) -> f64 {
        self.requests as f64 * 1e6 / self.micros as f64
    }
}

/// Runs the load with one thread of wrk.
pub(super) fn run(load: Load<'_>) -> Report {
    run_with(load, &[])
}

/// Like [`run`], with more options for wrk.
pub(super) fn run_with(load: Load<'_>, options: &[&str]) -> Report {
    let arguments = [load.system, load.operation, &load.keys.to_string(), &format!("of-{}-", load.keys)];
    wrk("load.lua", load.url, (load.connections, load.time), &[options, &["-t1"]].concat(), &arguments)
}

/// The requests per second of a load in which all must succeed. Each round draws other keys, so that it does not find
/// those of the last one in a cache.
pub(super) fn rate(load: Load<'_>, round: usize) -> f64 {
    let arguments =
        [load.system, load.operation, &load.keys.to_string(), &format!("of-{}-", load.keys), &round.to_string()];
    let report = wrk("load.lua", load.url, (load.connections, load.time), &["-t1"], &arguments);
    assert!(report.requests > 0 && report.failed == 0, "{report:?}");
    report.per_second()
}

/// Runs wrk with one of the scripts in this folder, which gets the `arguments`.
pub(super) fn wrk(
    script: &str,
    url: &str,
    (connections, time): (u32, Duration),
    options: &[&str],
    arguments: &[&str],
) -> Report {
    let script = format!("{}/load/{script}", env!("CARGO_MANIFEST_DIR"));
    let (connections, time) = (connections.to_string(), format!("{}s", time.as_secs()));
    let mut wrk = Command::new("wrk");
    wrk.args(options)
        .args(["-c", &connections, "-d", &time, "--timeout", "10s", "-s", &script, url, "--"])
        .args(arguments);
    let out = wrk.output().expect("wrk is installed (Debian: apt-get install wrk)");
    let out = String::from_utf8_lossy(&out.stdout);
    let line = out.lines().find(|line| line.starts_with('{')).unwrap_or_else(|| panic!("wrk: {out}"));
    let report: Report = serde_json::from_str(line).expect("the script prints a report");
    if report.failed > 0 {
        println!("{} of {} requests failed: {arguments:?}", report.failed, report.requests);
    }
    report
}
