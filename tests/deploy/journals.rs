//! Edges and nodes start by themselves after a power cut. A journal that the disk has damaged needs a decision.

use std::path::Path;

use serde_json::json;
use skerry_store::fjall::{FjallLog, FjallRaftLog};
use skerry_store::{Batch, Durability, LogDb};
use skerry_tests::processes::{Cluster, Edge, Process, http};

use super::guarded::BINARIES;

const DOCUMENTS: usize = 10;

fn start(nodes: usize) -> Cluster {
    let cluster = Cluster::start(BINARIES, nodes, 1);
    cluster.cli(&["collection", "create", "sales", "--policy", "lww"]).unwrap();
    cluster
}

fn sale(url: &str, number: usize) -> String {
    format!("{url}/v1/collections/sales/documents/sale-{number}")
}

fn sell(url: &str, number: usize) {
    assert_eq!(http(&sale(url, number), "PUT", Some(&json!({ "n": number }))).unwrap().0, 201);
}

fn sold(url: &str) -> usize {
    (0..=DOCUMENTS).filter(|n| http(&sale(url, *n), "GET", None).unwrap() == (200, json!({ "n": n }))).count()
}

/// Zeroes the first occurrence of a text in the journal.
fn erase(database: &Path, text: &[u8]) {
    let mut journal = std::fs::read(database.join("0.jnl")).unwrap();
    let at = journal.windows(text.len()).position(|found| found == text).unwrap();
    journal[at..at + text.len()].fill(0);
    std::fs::write(database.join("0.jnl"), journal).unwrap();
}

/// Adds two unsynced batches, of which only the second has reached the disk completely.
fn tear(database: &Path) {
    let log: Box<dyn LogDb> = match database.ends_with("log") {
        true => Box::new(FjallRaftLog::open(database).unwrap()),
        false => Box::new(FjallLog::open(database).unwrap()),
    };
    for value in ["a lost page", "a written page"] {
        let mut batch = Batch::new();
        batch.put("unsynced", value);
        log.commit(batch, Durability::Buffered).unwrap();
    }
    drop(log);
    erase(database, b"a lost page");
}

fn killed_with_unsent_changes(cluster: &Cluster) -> Edge {
    let mut edge = Edge::start(cluster, "till");
    edge.synced();
    edge.restart_offline();
    (0..DOCUMENTS).for_each(|number| sell(&edge.url(), number));
    edge.process().kill();
    edge
}

#[test]
fn an_edge_keeps_its_outbox_after_a_power_cut() {
    let cluster = start(1);
    let mut edge = killed_with_unsent_changes(&cluster);
    tear(&edge.data().join("edge"));
    edge.restart();
    edge.synced();
    assert_eq!(sold(&cluster.url(0)), DOCUMENTS);
    assert!(edge.process().said().contains("journal.torn"));
}

#[test]
fn an_edge_gives_up_changes_behind_damage_only_on_request() {
    let cluster = start(1);
    let edge = killed_with_unsent_changes(&cluster);
    erase(&edge.data().join("edge"), b"sale-4");
    let (core, data) = (cluster.url(0), edge.data().to_str().unwrap());
    let arguments = ["serve", "--replica", "till", "--http", "127.0.0.1:0", "--core", &core, "--data", data];
    let mut refused = Process::start(BINARIES.edge, &arguments.map(str::to_owned));
    assert!(!refused.ended());
    assert!(refused.said().contains("0.jnl is damaged at byte"), "{}", refused.said());
    let edge = Edge::start_with(&cluster, "till", &["--cut-damaged-journal"]);
    edge.synced();
    assert_eq!(sold(&core), 4);
    assert!(edge.data().join("edge/0.jnl.damaged-1").exists());
}

#[test]
fn all_nodes_keep_their_writes_after_a_power_cut() {
    for nodes in [1, 3] {
        let mut cluster = start(nodes);
        (0..DOCUMENTS).for_each(|number| sell(&cluster.url(0), number));
        (0..nodes).for_each(|node| cluster.kill(node));
        tear(&cluster.data(0).join("log"));
        cluster.cli(&["recover", "--data", cluster.data(0).to_str().unwrap()]).unwrap();
        for node in 0..nodes {
            tear(&cluster.data(node).join("log"));
            cluster.start_node(node);
        }
        cluster.ready();
        assert_eq!(sold(&cluster.url(0)), DOCUMENTS);
    }
}

/// The state has applied all writes, so the recovery loses none.
#[test]
fn a_single_node_with_a_damaged_log_is_recovered() {
    let mut cluster = start(1);
    (0..DOCUMENTS).for_each(|number| sell(&cluster.url(0), number));
    assert!(cluster.node(0).stop());
    let data = cluster.data(0);
    erase(&data.join("log"), b"sale-4");
    cluster.start_node(0);
    assert!(!cluster.node(0).ended());
    assert!(cluster.node(0).said().contains("0.jnl is damaged at byte"), "{}", cluster.node(0).said());
    let recover = |options: &[&str]| cluster.cli(&[&["recover", "--data", data.to_str().unwrap()], options].concat());
    assert!(recover(&[]).unwrap_err().contains("--cut-damaged-journal"));
    let report: serde_json::Value = recover(&["--cut-damaged-journal", "--json"]).unwrap().parse().unwrap();
    recover(&["--make-sole-member", "--older-copy", "--confirm", report["cluster"].as_str().unwrap()]).unwrap();
    cluster.start_node(0);
    cluster.ready();
    sell(&cluster.url(0), DOCUMENTS);
    assert_eq!(sold(&cluster.url(0)), DOCUMENTS + 1);
}
