//! A thousand edges at one node. Ten of them are real processes. The others only hold long polls open, as real edges
//! do.

use std::time::{Duration, Instant};

use serde_json::json;
use skerry_channel::subscription::Subscription;
use skerry_tests::crowd::Crowd;
use skerry_tests::processes::{Binaries, Cluster, Edge, http_client, memory, settle_down};

use super::figures::create;

const EDGES: usize = 1_000;
const PROCESSES: usize = 10;
const SAMPLES: usize = 300;
const DOCUMENTS: usize = 100;

/// The time from a write at one edge until another edge shows it.
async fn arrival(client: &reqwest::Client, from: &str, to: &str, number: usize) -> Duration {
    let at = |edge: &str| format!("{edge}/v1/collections/items/documents/k{}", number % DOCUMENTS);
    let began = Instant::now();
    let body = json!({ "number": number }).to_string();
    let put = client.put(at(from)).header("content-type", "application/json").body(body.clone());
    let written = put.send().await.unwrap();
    assert!(written.status().is_success());
    loop {
        let read = client.get(at(to)).send().await.unwrap().text().await.unwrap();
        if read == body {
            return began.elapsed();
        }
    }
}

#[test]
#[ignore = "needs a release build as SKERRY_BINARY and an idle machine"]
fn measure_a_thousand_edges() {
    let mut cluster = Cluster::start(Binaries::release(), 1, 1);
    let core = cluster.url(0);
    create(&core, "items", &json!({ "policy": "lww" }));
    let edges: Vec<_> = (0..PROCESSES).map(|number| Edge::start(&cluster, &format!("shop-{number}"))).collect();
    edges.iter().for_each(Edge::synced);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let client = http_client().build().unwrap();
    let latencies = |of: &str| {
        let mut times: Vec<_> = runtime.block_on(async {
            let mut times = Vec::new();
            for number in 0..SAMPLES {
                let (from, to) = (&edges[number % PROCESSES], &edges[(number + 1) % PROCESSES]);
                times.push(arrival(&client, &from.url(), &to.url(), number).await);
            }
            times
        });
        times.sort_unstable();
        let milliseconds = |share: usize| times[times.len() * share / 100].as_secs_f64() * 1_000.0;
        println!("{of}: p50 {:.1} ms, p99 {:.1} ms", milliseconds(50), milliseconds(99));
    };
    latencies("10 edges");
    settle_down();
    let process = cluster.node(0).id();
    let before = memory(process, "VmRSS");
    let _crowd = Crowd::start(&cluster.urls(), EDGES - PROCESSES, |_| Subscription::All);
    settle_down();
    let waiting = memory(process, "VmRSS");
    latencies("1,000 edges");
    settle_down();
    let after = memory(process, "VmRSS");
    let each = |now: u64| now.saturating_sub(before) / (EDGES - PROCESSES) as u64;
    println!(
        "the core has {} MiB with 10 edges, {} with 1,000 that wait ({} bytes each), {} after news for all ({} each)",
        before >> 20,
        waiting >> 20,
        each(waiting),
        after >> 20,
        each(after)
    );
}
