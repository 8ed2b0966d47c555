//! Files from an edge through the core to another edge, beside three CouchDB servers, and small writes during an upload.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster, Edge, http, http_client, memory, until};

use crate::couchdb::CouchDb;
use crate::documents::ask;

/// 2 Mbit/s.
const LINE_BYTES_PER_SECOND: f64 = 250_000.0;

fn random_files(count: u64, bytes: usize) -> Vec<Bytes> {
    let file = |seed| {
        let mut content = vec![0; bytes];
        StdRng::seed_from_u64(seed).fill_bytes(&mut content);
        content.into()
    };
    (0..count).map(file).collect()
}

/// Sends one file after another. At Skerry, a second request names each.
fn attach(server: &str, is_couch: bool, files: &[Bytes]) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = http_client().build().unwrap();
        for (key, file) in files.iter().enumerate() {
            let document = format!("{server}/v1/collections/load/documents/{key}");
            let request = if is_couch {
                client.put(format!("{server}/load/{key}/photo"))
            } else {
                client.post(format!("{document}/attachments"))
            };
            let response = request
                .header("content-type", "image/jpeg")
                .body(file.clone())
                .send()
                .await
                .unwrap()
                .error_for_status()
                .unwrap();
            if !is_couch {
                client
                    .put(document)
                    .json(&response.json::<Value>().await.unwrap())
                    .send()
                    .await
                    .unwrap()
                    .error_for_status()
                    .unwrap();
            }
        }
    });
}

fn core() -> Cluster {
    let cluster = Cluster::start(Binaries::release(), 1, 1);
    cluster.cli(&["collection", "create", "load", "--policy", "lww"]).unwrap();
    cluster
}

fn through_couchdb(files: &[Bytes]) -> f64 {
    let [first, core, second] = [(); 3].map(|()| CouchDb::start());
    let began = Instant::now();
    attach(&first.url, true, files);
    first.replicate(&first, &core, files.len());
    second.replicate(&core, &second, files.len());
    began.elapsed().as_secs_f64()
}

/// Takes the same three steps one after another.
fn through_skerry(files: &[Bytes]) -> f64 {
    let (cluster, bytes) = (core(), files.iter().map(Bytes::len).sum::<usize>());
    let mut edges = ["first", "second"].map(|name| Edge::start_with(&cluster, name, &["--eager-attachments", "load"]));
    let processes = [edges[0].process().id(), cluster.process_id(0), edges[1].process().id()];
    let post = |edge: &Edge, path: &str| drop(ask(&format!("{}/v1/sync/{path}", edge.url()), "POST", None));
    edges.iter().for_each(|edge| post(edge, "offline"));
    let (before, began) = (processes.map(|id| memory(id, "VmRSS")), Instant::now());
    attach(&edges[0].url(), false, files);
    let mut steps = vec![began.elapsed()];
    for edge in &edges {
        post(edge, "online");
        let status = || ask(&format!("{}/v1/sync/attachments", edge.url()), "GET", None);
        until("the files", || {
            Some(status()).filter(|it| it["unsent"] == 0 && it["missing"] == 0 && it["stored_bytes"] == bytes)
        });
        steps.push(began.elapsed());
    }
    let growth = [0, 1, 2].map(|at| (memory(processes[at], "VmHWM") - before[at]) >> 20);
    let disk = edges.each_ref().map(|edge| crate::disk::disk_bytes(edge.data()) as f64 / bytes as f64);
    println!("  steps end at {steps:.1?}; edge, core and edge grow by {growth:?} MiB; disk of the edges {disk:.3?}");
    steps[2].as_secs_f64()
}

#[test]
#[ignore = "a measurement; needs CouchDB"]
fn measure_files_beside_couchdb() {
    for (count, bytes) in [(200, 3_000_000), (1, 500_000_000)] {
        let files = random_files(count, bytes);
        let (theirs, ours) = (through_couchdb(&files), through_skerry(&files));
        println!("{count} of {bytes} bytes: CouchDB {theirs:.1} s, Skerry {ours:.1} s, ratio {:.1}", theirs / ours);
    }
}

/// All connections share one endless queue towards the server, as behind a modem with a large buffer.
#[expect(clippy::disallowed_methods, reason = "the pause is the time on the line")]
fn bottleneck(server: &str) -> String {
    let (listener, server) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), server.trim_start_matches("http://").to_owned());
    let (url, free) = (format!("http://{}", listener.local_addr().unwrap()), Arc::new(Mutex::new(Instant::now())));
    spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(&server) else { return };
            let (mut back, (queue, queued), free) =
                ((server.try_clone().unwrap(), client.try_clone().unwrap()), mpsc::channel(), Arc::clone(&free));
            spawn(move || std::io::copy(&mut back.0, &mut back.1));
            spawn(move || {
                let mut packet = [0; 1_500];
                while let Ok(length @ 1..) = client.read(&mut packet) {
                    let mut free = free.lock();
                    *free = Instant::now().max(*free) + Duration::from_secs_f64(length as f64 / LINE_BYTES_PER_SECOND);
                    drop(queue.send((*free, packet[..length].to_vec())));
                }
            });
            spawn(move || {
                queued.iter().try_for_each(|(due, packet)| {
                    sleep(due.saturating_duration_since(Instant::now()));
                    server.write_all(&packet)
                })
            });
        }
    });
    url
}

#[test]
#[ignore = "a measurement"]
#[expect(clippy::disallowed_methods, reason = "the writes come at the pace of a user")]
fn measure_writes_during_an_upload() {
    let cluster = core();
    let (edge, bytes) = (Edge::start_to(&cluster, "edge", &bottleneck(&cluster.url(0))), 6_000_000);
    let url = edge.url();
    attach(&url, false, &random_files(1, bytes));
    let (began, mut times) = (Instant::now(), Vec::new());
    while ask(&format!("{url}/v1/sync/attachments"), "GET", None)["unsent"] != 0 {
        let (sent, document) =
            (Instant::now(), format!("{url}/v1/collections/load/documents/small-{}?wait=core", times.len()));
        assert_eq!(http(&document, "PUT", Some(&json!({}))).unwrap().0, 201);
        times.push(sent.elapsed());
        sleep(Duration::from_millis(330));
    }
    times.sort();
    let share = bytes as f64 / began.elapsed().as_secs_f64() / LINE_BYTES_PER_SECOND;
    println!(
        "{} writes: median {:.2?}, longest {:.2?}; the upload has {share:.2} of the line",
        times.len(),
        times[times.len() / 2],
        times[times.len() - 1]
    );
}
