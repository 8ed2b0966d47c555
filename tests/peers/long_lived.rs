//! Documents that are written for years: their history must not grow for ever, and nothing may be lost when it is replaced.
//!
//! `cargo test --release -p skerry-tests --test peers -- --ignored long_lived` runs these tests.

use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant};

use reqwest::Client;
use serde_json::{Value, json};
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::{Author, Engine as _, MergeDocument, Write, WriteContext};
use skerry_model::policy::Chooser;
use skerry_model::{Incarnation, Nonce};
use skerry_tests::processes::{Cluster, Edge, http, http_client, memory, until};

use super::automerge_repo::binaries;
use super::figures::{create, paper, stored};

/// The number of writes, unless `SKERRY_WRITES` says another.
const WRITES: usize = 3_000_000;
const PARTS: usize = 10;
/// The space in which an edge keeps acknowledged changes. The default of 256 MiB would fill only near the end.
const KEPT_BYTES: u64 = 8 << 20;
/// By the end of this part, all caches are full, and the core has deleted old versions for some minutes.
const FULL_PART: usize = 6;
/// Each writer waits for an answer before it writes again. So many write at each place.
const WRITERS: usize = 32;
/// How much more a process may hold at one time than at another.
const SPREAD_BYTES: u64 = 64 << 20;
/// The databases rewrite their files now and then, so the sizes go up and down. The test measures this often, and compares
/// the peaks.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// What a process holds, in bytes.
#[derive(Debug, Clone, Copy, Default)]
struct Held {
    disk: u64,
    memory: u64,
}

impl Held {
    fn max(self, other: Self) -> Self {
        Self { disk: self.disk.max(other.disk), memory: self.memory.max(other.memory) }
    }
}

/// Waits for the work. Returns the most that each of these processes held meanwhile, in memory and in its folder.
async fn peaks_during(work: impl Future<Output = ()>, processes: &[(u32, PathBuf); 2]) -> [Held; 2] {
    let (mut work, mut peaks) = (pin!(work), [Held::default(); 2]);
    loop {
        for (peak, (process, folder)) in peaks.iter_mut().zip(processes) {
            *peak = peak.max(Held { disk: stored(folder), memory: memory(*process, "VmRSS") });
        }
        if tokio::time::timeout(MEASURE_EVERY, &mut work).await.is_ok() {
            return peaks;
        }
    }
}

fn document(place: &str) -> String {
    format!("{place}/v1/collections/boards/documents/one")
}

async fn write(client: &Client, request: reqwest::RequestBuilder) {
    let answer = client.execute(request.build().unwrap()).await.unwrap();
    let status = answer.status();
    assert!(status.is_success(), "{status}: {}", answer.text().await.unwrap());
}

/// One writer at each place writes the numbers in a range to a field of its own.
async fn write_all(places: &[String], numbers: std::ops::Range<usize>) {
    let client = http_client().build().unwrap();
    let writers = (0..places.len() * WRITERS).map(|writer| {
        let (client, numbers, url) = (&client, numbers.clone(), document(&places[writer % places.len()]));
        async move {
            for number in numbers {
                let body = format!("{{\"writer-{writer}\":{number}}}");
                write(client, client.patch(&url).header("content-type", "application/merge-patch+json").body(body))
                    .await;
            }
        }
    });
    futures::future::join_all(writers).await;
}

#[test]
#[ignore = "takes half an hour or more"]
fn long_lived_documents_stay_small() {
    let writes = std::env::var("SKERRY_WRITES").map_or(WRITES, |writes| writes.parse().unwrap());
    let mut cluster = Cluster::start_with(binaries(), 1, 1, &["--history", "5"]);
    let core = cluster.url(0);
    create(&core, "boards", &json!({ "policy": "lww" }));
    assert_eq!(http(&document(&core), "PUT", Some(&json!({}))).unwrap().0, 201);
    let options = ["--kept-bytes", &KEPT_BYTES.to_string()];
    let mut edges = ["one", "two"].map(|name| Edge::start_with(&cluster, name, &options));
    edges.iter().for_each(Edge::synced);
    let places: Vec<_> = edges.iter().map(Edge::url).chain([core.clone()]).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let each = writes / PARTS / places.len() / WRITERS;
    let processes = [(cluster.process_id(0), cluster.data(0)), (edges[0].process().id(), cluster.folder().join("one"))];
    let mut held = Vec::new();
    for part in 0..PARTS {
        let began = Instant::now();
        let peaks = runtime.block_on(peaks_during(write_all(&places, part * each..(part + 1) * each), &processes));
        let took = began.elapsed().as_secs_f64();
        edges.iter().for_each(Edge::synced);
        let [core, edge] =
            peaks.map(|held| format!("{} MiB stored, {} MiB of memory", held.disk >> 20, held.memory >> 20));
        println!("{} writes: the last part took {took:.1} s; core: {core}; edge: {edge}", (part + 1) * writes / PARTS);
        held.push(peaks);
    }
    let expected: Value =
        (0..places.len() * WRITERS).map(|writer| (format!("writer-{writer}"), json!(PARTS * each - 1))).collect();
    for place in &places {
        until("all writes", || (http(&document(place), "GET", None).ok()?.1 == expected).then_some(()));
    }
    for at in [0, 1] {
        let most = |parts: &[[Held; 2]]| parts.iter().map(|part| part[at]).fold(Held::default(), Held::max);
        let (before, after) = (most(&held[..=FULL_PART]), most(&held[FULL_PART + 1..]));
        assert!(after.disk < before.disk + SPREAD_BYTES, "{after:?} after {before:?}");
        assert!(after.memory < before.memory + SPREAD_BYTES, "{after:?} after {before:?}");
    }
    cluster.kill(0);
    cluster.start_node(0);
    cluster.ready();
    let began = Instant::now();
    assert_eq!(http(&document(&core), "PATCH", Some(&json!({ "last": true }))).unwrap().0, 200);
    println!("the first write after a restart took {} ms", began.elapsed().as_millis());
}

/// An operation that makes these edits of the paper.
fn splices(edits: &[Value]) -> Value {
    let patches = edits.iter().flat_map(|edit| edit["patches"].as_array().unwrap());
    let splices =
        patches.map(|patch| json!({ "path": "/text", "at": patch[0], "remove": patch[1], "insert": patch[2] }));
    json!({ "splice": splices.collect::<Vec<_>>() })
}

#[test]
#[ignore = "needs SKERRY_DATA"]
fn long_lived_texts_survive_an_epoch_every_5_000_edits() {
    const TOGETHER: usize = 20;
    let engine = JsonEngine::new(JsonSettings { template: None, text: vec!["/text".to_owned()] }).unwrap();
    let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
    let author = Author::new("core".parse().unwrap(), &incarnation);
    let context = WriteContext { author: &author, time_ms: 1_700_000_000_000, number: None, base: None, seen: None };
    let read = |document: &dyn MergeDocument| document.view(Chooser::Json).unwrap().view.unwrap().object().unwrap();
    let (paper, mut document, mut epochs) = (paper(), engine.empty(), 0);
    document.apply(&Write::Put(json!({ "text": "" }).as_object().unwrap().clone()), &context).unwrap();
    for (number, edits) in paper["txns"].as_array().unwrap().chunks(TOGETHER).enumerate() {
        let seen = read(&*document);
        let context = WriteContext { seen: Some(&seen), ..context };
        document.apply(&Write::Operation(splices(edits)), &context).unwrap();
        if number % (5_000 / TOGETHER) == 0 {
            // An epoch begins only if it halves the history.
            if let Some((next, _)) = document.renewed(&context, Chooser::Json).unwrap() {
                (document, epochs) = (next, epochs + 1);
            }
        }
    }
    assert!(epochs > 20, "{epochs}");
    assert_eq!(read(&*document)["text"], paper["endContent"]);
}

/// Types a paper at an edge, while another edge is mostly offline. The text must be exact at the end.
#[test]
#[ignore = "needs SKERRY_DATA"]
fn long_lived_texts_stay_exact() {
    /// An editor that saves while somebody types sends a few edits at a time.
    const EDITS_TOGETHER: usize = 25;
    const OFFLINE_FOR: usize = 1_200;
    let trace = paper();
    let cluster = Cluster::start(binaries(), 1, 1);
    let core = cluster.url(0);
    create(&core, "boards", &json!({ "policy": "json", "text": ["/text"] }));
    assert_eq!(http(&document(&core), "PUT", Some(&json!({ "text": "" }))).unwrap().0, 201);
    let (writer, mut reader) = (Edge::start(&cluster, "writer"), Edge::start(&cluster, "reader"));
    [&writer, &reader].into_iter().for_each(Edge::synced);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (client, began) = (http_client().build().unwrap(), Instant::now());
    let saves: Vec<_> = trace["txns"].as_array().unwrap().chunks(EDITS_TOGETHER).collect();
    for (number, edits) in saves.iter().enumerate() {
        let body = splices(edits).to_string();
        let request = client.post(format!("{}/operations", document(&writer.url())));
        runtime.block_on(write(&client, request.header("content-type", "application/json").body(body)));
        // This edge edits the document while it is offline.
        if number % OFFLINE_FOR == OFFLINE_FOR / 2 {
            reader.restart_offline();
            let own = json!({ format!("note-{number}"): number });
            assert_eq!(http(&document(&reader.url()), "PATCH", Some(&own)).unwrap().0, 200);
        } else if number % OFFLINE_FOR == OFFLINE_FOR - 1 {
            reader.restart();
            reader.synced();
        }
    }
    let took: Duration = began.elapsed();
    reader.restart();
    let notes = (0..saves.len()).filter(|number| number % OFFLINE_FOR == OFFLINE_FOR / 2);
    let mut expected: Value = notes.map(|number| (format!("note-{number}"), json!(number))).collect();
    expected["text"] = trace["endContent"].clone();
    for place in [writer.url(), reader.url(), core] {
        until("the whole paper", || (http(&document(&place), "GET", None).ok()?.1 == expected).then_some(()));
    }
    println!("{} saves: {:.1} s", saves.len(), took.as_secs_f64());
}
