//! Random groups and searches give SQLite's answers, with and without indexes, at the core and at an offline edge.

use std::path::Path;
use std::process::Command;

use skerry_tests::processes::{Binaries, Cluster, Edge};

#[test]
#[ignore = "needs Python, and the invoices in SKERRY_DATA"]
fn groups_and_searches_agree_with_sqlite() {
    let (skerry, edge) = (env!("CARGO_BIN_EXE_skerry-under-test"), env!("CARGO_BIN_EXE_skerry-edge-under-test"));
    let data = std::env::var("SKERRY_DATA").expect("SKERRY_DATA names the folder of the invoices");
    let cluster = Cluster::start(Binaries { skerry, edge }, 1, 3);
    let edge = Edge::start(&cluster, "shop");
    let mut oracle = Command::new("python3");
    oracle.args([
        "-B",
        concat!(env!("CARGO_MANIFEST_DIR"), "/peers/sqlite/compare.py"),
        &cluster.url(0),
        &edge.url(),
        "--retail",
    ]);
    assert!(oracle.arg(Path::new(&data).join("retail-2010-12-01.csv.gz")).status().unwrap().success());
}
