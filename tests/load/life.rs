//! An accelerated life, in which memory must level off. A core node and two edges create, change and delete documents under
//! ever new keys. One edge is offline half of the time.

use std::time::{Duration, Instant};

use reqwest::{Client, Method};
use serde_json::json;
use skerry_tests::processes::{Binaries, Cluster, Edge, http, http_client, memory, until};

use super::processor::pause;

const PERIODS: usize = 21;
const PERIOD: Duration = Duration::from_secs(12);
const QUIET: Duration = Duration::from_secs(30);
/// At each of the three servers.
const WRITERS: usize = 16;
/// Each writer keeps this many documents.
const KEPT: usize = 100;
/// Between the middle and the last third of the run, the peak may rise by this much.
const GROWTH_PERCENT_MAX: u64 = 10;

/// Writes for one period. `created` counts the documents of this writer.
async fn write(client: &Client, place: &str, writer: usize, created: &mut usize) {
    let send = async |method: Method, number: usize, body: String| {
        let request = client.request(method, format!("{place}/v1/collections/life/documents/{writer}-{number}"));
        let answer = request.body(body).send().await.unwrap();
        let (status, text) = (answer.status(), answer.text().await.unwrap());
        assert!(status.is_success(), "{status}: {text}");
    };
    let began = Instant::now();
    while began.elapsed() < PERIOD {
        let body = json!({ "number": *created, "text": format!("{created:09} ").repeat(18) }).to_string();
        send(Method::PUT, *created, body.clone()).await;
        if let Some(oldest) = created.checked_sub(KEPT) {
            send(Method::PUT, oldest + KEPT / 2, body).await;
            send(Method::GET, oldest, String::new()).await;
            send(Method::DELETE, oldest, String::new()).await;
        }
        *created += 1;
    }
}

#[test]
#[ignore = "takes five minutes: cargo xtask load"]
fn measure_life() {
    let options = ["--memory", "256MiB", "--history", "5", "--read-grace", "5", "--rejoin-window", "30"];
    let cluster = Cluster::start_with(Binaries::release(), 1, 2, &options);
    cluster.cli(&["collection", "create", "life", "--policy", "lww"]).unwrap();
    let mut edges = ["steady", "roaming"].map(|name| Edge::start_with(&cluster, name, &["--kept-bytes", "4000000"]));
    edges.iter().for_each(Edge::synced);
    let places = [cluster.url(0), edges[0].url(), edges[1].url()];
    let processes = [cluster.process_id(0), edges[0].process().id(), edges[1].process().id()];
    let mebibytes = |field| processes.map(|process| memory(process, field) >> 20);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (mut created, mut peaks) = ([0; 3 * WRITERS], Vec::new());
    println!("life: MiB of the core, the steady edge and the roaming edge");
    for period in 0..PERIODS {
        let line = ["online", "offline"][period % 2];
        assert_eq!(http(&format!("{}/v1/sync/{line}", places[2]), "POST", None).unwrap().0, 200);
        let client = http_client().build().unwrap();
        let writers = created.iter_mut().enumerate().map(|(at, created)| write(&client, &places[at % 3], at, created));
        runtime.block_on(futures::future::join_all(writers));
        let (documents, now, peak) = (created.iter().sum::<usize>(), mebibytes("VmRSS"), mebibytes("VmHWM"));
        println!("  {documents:>7} documents created: now {now:?}, peak {peak:?}");
        peaks.push(peak);
    }
    let kept: usize = created.iter().map(|created| KEPT.min(*created)).sum();
    for edge in &edges {
        until("the kept documents", || edge.status().filter(|now| now["unsent"] == 0 && now["documents"] == kept));
    }
    pause(QUIET);
    println!("  quiet for {QUIET:?}: {:?}, without the program {:?}", mebibytes("VmRSS"), mebibytes("RssAnon"));
    assert!(peaks[PERIODS - 1][0] <= 256, "the core has exceeded its budget");
    for (middle, end) in peaks[PERIODS * 2 / 3 - 1].into_iter().zip(peaks[PERIODS - 1]) {
        assert!(end * 100 <= middle * (100 + GROWTH_PERCENT_MAX), "the peak rose from {middle} to {end} MiB");
    }
}
