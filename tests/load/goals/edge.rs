//! A device loads documents while it is offline and pushes them to a server. Then a new device copies them. Two edges
//! and a core node do that, and three CouchDB servers.

use std::time::Instant;

use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster, Edge, memory, settle_down, until};

use super::Goal::{MebibytesAtMost, RatioAtLeast, RatioAtMost};
use super::{Rounds, Table};
use crate::couchdb::CouchDb;
use crate::disk::disk_bytes;
use crate::documents::{ask, random_text};

const CORE_MEBIBYTES: u32 = 256;
/// With its key and its number, a document then has about 200 bytes.
const TEXT_BYTES: usize = 170;
const COUCHDB_BATCH: usize = 1_000;

/// Rates are documents per second, and sizes are MiB.
#[derive(Debug)]
struct Figures {
    load: f64,
    push: f64,
    copy: f64,
    device_peak: f64,
    device_idle: f64,
    device_disk: f64,
    server_peak: f64,
}

pub(super) fn measure(table: &mut Table, count: u32) {
    // Canonical JSON, so that an export has the same bytes.
    let document = |n: u32| format!(r#"{{"_id":"{}","n":{n},"v":"{}"}}"#, key(n as usize), random_text(n, TEXT_BYTES));
    let documents: Vec<_> = (0..count).map(document).collect();
    let rounds = Rounds::measure("CouchDB", |_| couchdb(&documents), |_| skerry(&documents));
    table.add("edge: peak memory, MiB", &rounds, |it| it.device_peak, RatioAtMost(0.5));
    table.add("edge: memory when idle afterwards, MiB", &rounds, |it| it.device_idle, MebibytesAtMost(25));
    table.add("edge: disk right afterwards, MiB", &rounds, |it| it.device_disk, RatioAtMost(2.0));
    table.add("core: peak memory, MiB", &rounds, |it| it.server_peak, MebibytesAtMost(CORE_MEBIBYTES));
    table.add("bulk load at an edge, documents/s", &rounds, |it| it.load, RatioAtLeast(3.0));
    table.add("push, documents/s", &rounds, |it| it.push, RatioAtLeast(12.0));
    table.add("first copy, documents/s", &rounds, |it| it.copy, RatioAtLeast(20.0));
}

fn key(number: usize) -> String {
    format!("k{number:07}")
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn per_second<T>(documents: &[String], step: impl FnOnce() -> T) -> (f64, T) {
    let began = Instant::now();
    let result = step();
    (documents.len() as f64 / began.elapsed().as_secs_f64(), result)
}

fn couchdb(documents: &[String]) -> Figures {
    let [server, device, fresh] = [(); 3].map(|()| CouchDb::start());
    let batches: Vec<_> =
        documents.chunks(COUCHDB_BATCH).map(|batch| format!(r#"{{"docs":[{}]}}"#, batch.join(","))).collect();
    let (load, ()) =
        per_second(documents, || batches.into_iter().for_each(|batch| drop(device.post("/load/_bulk_docs", batch))));
    let (push, ()) = per_second(documents, || device.replicate(&device, &server, documents.len()));
    let device_disk = mebibytes(disk_bytes(&device.data()));
    let (copy, ()) = per_second(documents, || fresh.replicate(&server, &fresh, documents.len()));

    let sample = (0..documents.len()).step_by(100);
    let wanted = json!({ "keys": sample.clone().map(key).collect::<Vec<_>>() }).to_string();
    let found: Value = serde_json::from_str(&fresh.post("/load/_all_docs?include_docs=true", wanted)).unwrap();
    for (row, number) in sample.enumerate() {
        assert_eq!(found["rows"][row]["doc"]["v"], serde_json::from_str::<Value>(&documents[number]).unwrap()["v"]);
    }
    let [device_peak, device_idle] = ["VmHWM", "VmRSS"].map(|field| mebibytes(memory(device.process.id(), field)));
    let server_peak = mebibytes(memory(server.process.id(), "VmHWM"));
    Figures { load, push, copy, device_peak, device_idle, device_disk, server_peak }
}

fn skerry(documents: &[String]) -> Figures {
    let cluster = Cluster::start_with(Binaries::release(), 1, 1, &["--memory", &format!("{CORE_MEBIBYTES}MiB")]);
    cluster.cli(&["collection", "create", "load", "--policy", "lww"]).unwrap();
    let post = |edge: &Edge, path: &str| ask(&format!("{}/v1/{path}", edge.url()), "POST", None);
    let mut device = Edge::start(&cluster, "device");
    post(&device, "sync");
    post(&device, "sync/offline");
    let file = cluster.folder().join("documents");
    std::fs::write(&file, documents.join("\n")).unwrap();
    let import = ["import", "load", file.to_str().unwrap(), "--key-field", "_id"];
    let (load, _) = per_second(documents, || cluster.cli_through(&device.url(), &import).unwrap());
    let (push, _) = per_second(documents, || {
        post(&device, "sync/online");
        until("the push", || device.status().filter(|status| status["unsent"] == 0))
    });
    // Memory and disk include the versions that come back from the core.
    post(&device, "sync");
    let device_disk = mebibytes(disk_bytes(device.data()));
    // An edge begins to copy when it starts, so the time includes its start.
    let (copy, fresh) = per_second(documents, || {
        let fresh = Edge::start(&cluster, "fresh");
        let is_whole = |status: &Value| status["copied"] == true && status["documents"] == documents.len();
        until("the first copy", || fresh.status().filter(is_whole));
        fresh
    });

    let exported = cluster.cli_through(&fresh.url(), &["export", "load"]).unwrap();
    assert_eq!(exported.lines().count(), documents.len());
    for (number, (line, document)) in exported.lines().zip(documents).enumerate() {
        assert_eq!(line, format!(r#"{{"key":"{}","value":{document}}}"#, key(number)));
    }
    settle_down();
    let [device_peak, device_idle] = ["VmHWM", "VmRSS"].map(|field| mebibytes(memory(device.process().id(), field)));
    let server_peak = mebibytes(memory(cluster.process_id(0), "VmHWM"));
    Figures { load, push, copy, device_peak, device_idle, device_disk, server_peak }
}
