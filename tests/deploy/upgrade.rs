//! Nodes and edges are upgraded one after another. The next release is this one with a higher format.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::{Value, json};
use skerry_host::shard::format::Format;
use skerry_tests::processes::{Cluster, Edge, http, until};

use super::guarded::BINARIES;

const NODES: usize = 3;

fn format(cluster: &Cluster, node: usize) -> Option<String> {
    let (_, status) = http(&format!("{}/v1/cluster", cluster.url(node)), "GET", None).ok()?;
    status["format"].as_str().map(str::to_owned)
}

fn restart(cluster: &mut Cluster, node: usize, is_next: bool) {
    assert!(cluster.node(node).stop(), "{}", cluster.node(node).said());
    cluster.set_next_release(is_next);
    cluster.start_node(node);
    cluster.ready();
}

/// Writes to any node that answers, until it is told to stop. Returns the number of acknowledged writes.
fn write(urls: &[String], stop: &AtomicBool, written: &AtomicU64) {
    while !stop.load(Ordering::Relaxed) {
        let number = written.load(Ordering::Relaxed) + 1;
        let at = |url: &String| format!("{url}/v1/collections/items/documents/{number}");
        let is_written = |url| matches!(http(&at(url), "PUT", Some(&json!({ "n": number }))), Ok((200 | 201, _)));
        if urls.iter().any(is_written) {
            written.store(number, Ordering::Relaxed);
        }
    }
}

#[test]
fn nodes_are_upgraded_one_after_another_under_load() {
    let mut cluster = Cluster::start(BINARIES, NODES, 2);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    let (stop, written, urls) = (AtomicBool::new(false), AtomicU64::new(0), cluster.urls());
    let old =
        until("the format of this release", || format(&cluster, 0).filter(|old| *old == Format::newest().to_string()));
    let old_edge = Edge::start(&cluster, "old");
    std::thread::scope(|scope| {
        scope.spawn(|| write(&urls, &stop, &written));
        let grows = |by: u64| {
            let before = written.load(Ordering::Relaxed);
            until("more writes", || (written.load(Ordering::Relaxed) >= before + by).then_some(()));
        };
        restart(&mut cluster, 0, true);
        grows(20);
        // Half-way, somebody goes back to the old release.
        restart(&mut cluster, 0, false);
        grows(20);
        for node in 0..NODES {
            assert_eq!(format(&cluster, node), Some(old.clone()));
            restart(&mut cluster, node, true);
        }
        let new = until("the new format", || format(&cluster, 0).filter(|format| *format != old));
        for node in 0..NODES {
            until("the new format everywhere", || (format(&cluster, node)? == new).then_some(()));
        }
        grows(20);
        stop.store(true, Ordering::Relaxed);
    });
    let new_edge = Edge::start(&cluster, "new");
    for edge in [&old_edge, &new_edge] {
        until("all documents", || (edge.status()?["documents"] == written.load(Ordering::Relaxed)).then_some(()));
    }
    for number in 1..=written.load(Ordering::Relaxed) {
        let at = format!("{}/v1/collections/items/documents/{number}", cluster.url(1));
        assert_eq!(http(&at, "GET", None).unwrap(), (200, json!({ "n": number })));
    }
    // It is too late to go back now, and the node says so.
    assert!(cluster.node(2).stop());
    cluster.set_next_release(false);
    cluster.start_node(2);
    until("the end of the node", || cluster.node(2).has_ended().then_some(()));
    let said = cluster.node(2).said();
    assert!(said.contains("start a newer release"), "{said}");
}

/// An edge of the next release syncs with this core.
#[test]
fn an_edge_may_be_newer_than_its_core() {
    let mut cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    cluster.set_next_release(true);
    let edge = Edge::start(&cluster, "new");
    let at = format!("{}/v1/collections/items/documents/a", edge.url());
    assert_eq!(http(&at, "PUT", Some(&json!({}))).unwrap().0, 201);
    edge.synced();
    let stored = http(&at.replace(&edge.url(), &cluster.url(0)), "GET", None).unwrap();
    assert_eq!(stored, (200, Value::Object(serde_json::Map::new())));
}
