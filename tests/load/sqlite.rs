//! An offline edge inside a program, beside SQLite with the same JSON documents, index and durability. SQLite keeps no changes for a
//! sync, so it is the limit and no peer.
//!
//! One program for each language copies the orders from a core, and inserts them into SQLite. Both databases then take turns at each
//! operation, and parse the documents that they read. The program prints an object with SQLite's `version`, and for each operation the
//! rounds: pairs of the microseconds that a call takes in Skerry and in SQLite.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster};

use super::documents::random_text;
use super::time::median;

/// The larger collection is the largest that a query scans.
const ORDERS: [u32; 2] = [10_000, 100_000];
const SHOPS: u32 = 100;
const NOTE_BYTES: usize = 160;
const LANGUAGES: [&str; 2] = ["Rust", "Python"];
const OPERATIONS: [(&str, &str); 5] = [
    ("get", "get"),
    ("page", "indexed page of 50"),
    ("scan", "scan without an index"),
    ("put", "durable put"),
    ("patch", "durable patch"),
];

#[test]
#[ignore = "needs an idle machine, skerry-ffi-sqlite, and the Python package with a release build of the library"]
fn measure_beside_sqlite() {
    let [small, large] = ORDERS.map(measure);
    for (language, (small, large)) in LANGUAGES.iter().zip(small.iter().zip(&large)) {
        println!("{language}, beside SQLite {}, with {ORDERS:?} documents:", small["version"].as_str().unwrap());
        for (operation, title) in OPERATIONS {
            let [small, large] = [small, large].map(|results| Times::of(&results[operation]));
            println!("  {title}: {small}; {large}; Skerry's time grows {:.2} times", large.skerry / small.skerry);
        }
    }
}

/// The median microseconds of a call.
struct Times {
    skerry: f64,
    sqlite: f64,
}

impl Times {
    fn of(rounds: &Value) -> Self {
        let rounds: Vec<[f64; 2]> = serde_json::from_value(rounds.clone()).unwrap();
        let [skerry, sqlite] = [0, 1].map(|side| median(rounds.iter().map(|round| round[side]).collect()));
        Self { skerry, sqlite }
    }
}

impl std::fmt::Display for Times {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.1} µs, SQLite {:.1} µs, ratio {:.2}", self.skerry, self.sqlite, self.skerry / self.sqlite)
    }
}

/// The results in the order of [`LANGUAGES`].
fn measure(count: u32) -> [Value; 2] {
    let binaries = Binaries::release();
    let cluster = Cluster::start(binaries, 1, 1);
    let orders = cluster.folder().join("orders.ndjson");
    std::fs::write(&orders, (0..count).map(order_line).collect::<String>()).unwrap();
    cluster.cli(&["collection", "create", "orders", "--policy", "lww"]).unwrap();
    cluster.cli(&["index", "create", "orders", "by-shop", "--fields", "shop,total"]).unwrap();
    cluster.cli(&["import", "orders", orders.to_str().unwrap()]).unwrap();
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../replicas/python");
    let mut python = Command::new(package.join("target/installed/bin/python"));
    python.arg("-I").arg(package.join("tests/bench_sqlite.py"));
    let rust = Command::new(Path::new(binaries.skerry).with_file_name("skerry-ffi-sqlite"));
    [rust, python].map(|mut program| {
        let folder = tempfile::tempdir().unwrap();
        let output = program.arg(cluster.url(0)).arg(folder.path()).arg(&orders).stderr(Stdio::inherit()).output();
        let output = output.unwrap_or_else(|error| panic!("{program:?} does not start: {error}"));
        assert!(output.status.success(), "{program:?} has failed");
        serde_json::from_slice(&output.stdout).unwrap()
    })
}

fn order_line(number: u32) -> String {
    let order =
        json!({ "shop": format!("s{}", number % SHOPS), "total": number, "note": random_text(number, NOTE_BYTES) });
    format!("{}\n", json!({ "key": format!("k{number:07}"), "value": order }))
}
