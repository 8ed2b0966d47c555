//! Syncing as an edge's user sees it: changes of the subscription, a long absence, and events.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use skerry_channel::subscription::Subscription;
use skerry_tests::crowd::Crowd;
use skerry_tests::processes::{Cluster, Edge, PATIENCE, http, run, until};

use super::requests::{BINARIES, create, read, sync_status, write};

fn hold(edge: &Edge, arguments: &[&str]) -> Result<String, String> {
    run(BINARIES.edge, &edge.url(), &[&["subscription"], arguments].concat())
}

#[test]
fn a_subscription_changes_while_the_edge_runs() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    for number in 0..20 {
        for letter in ["a", "b"] {
            assert_eq!(write(&core, "PUT", "items", &format!("{letter}{number}"), &json!({})), 201);
        }
    }
    let mut edge = Edge::start(&cluster, "shop");
    assert_eq!(hold(&edge, &["show"]).unwrap(), "everything\n");
    assert!(hold(&edge, &["remove", "items"]).unwrap_err().contains("subscription set"));
    assert_eq!(hold(&edge, &["set", "items/a"]).unwrap(), "items/a\n");
    until("the other documents to be deleted", || (sync_status(&edge, "documents") == 20).then_some(()));
    assert_eq!(write(&edge.url(), "PUT", "items", "b1", &json!({})), 409);
    // The edge waits in a long poll for changes of `a`. That must not delay the new part of the subscription.
    assert_eq!(hold(&edge, &["add", "items/b1"]).unwrap(), "items/a\nitems/b1\n");
    until("the new part of the subscription", || {
        (sync_status(&edge, "documents") == 31 && sync_status(&edge, "copied") == true).then_some(())
    });
    assert_eq!(write(&core, "PUT", "items", "b1", &json!({ "n": 2 })), 200);
    until("a change of the new part", || read(&edge.url(), "items", "b1").filter(|shown| *shown == json!({ "n": 2 })));
    assert!(edge.process().stop(), "{}", edge.process().said());
    edge.restart();
    edge.synced();
    assert_eq!(hold(&edge, &["show"]).unwrap(), "items/a\nitems/b1\n");
    assert!(hold(&edge, &["remove", "orders"]).unwrap_err().contains("items/a, items/b1"));
    hold(&edge, &["remove", "items/a"]).unwrap();
    until("the other documents to be deleted", || (sync_status(&edge, "documents") == 11).then_some(()));
    hold(&edge, &["set", "--all"]).unwrap();
    until("all documents", || (sync_status(&edge, "documents") == 40).then_some(()));
}

/// With many polls at a node, each one is held for a second and skips the entries of the feed from that time.
#[test]
fn an_edge_among_many_gets_each_of_its_documents() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    let own = |number| Subscription::only(vec![format!("items/idle-{number}-").parse().unwrap()]).unwrap();
    let _crowd = Crowd::start(&cluster.urls(), 100, own);
    let edge = Edge::start_with(&cluster, "shop", &["--subscribe", "items/a"]);
    edge.synced();
    for number in 0..20 {
        for letter in ["b", "c", "a", "d"] {
            assert_eq!(write(&core, "PUT", "items", &format!("{letter}{number}"), &json!({})), 201);
        }
    }
    until("all documents of the subscription", || (sync_status(&edge, "documents") == 20).then_some(()));
}

#[test]
fn an_edge_that_was_away_for_longer_than_the_rejoin_window_syncs_again() {
    let cluster = Cluster::start_with(BINARIES, 3, 2, &["--rejoin-window", "1"]);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    for number in 0..20 {
        assert_eq!(write(&core, "PUT", "items", &format!("k{number}"), &json!({})), 201);
    }
    let mut edge = Edge::start(&cluster, "shop");
    edge.synced();
    until("the first copy", || (sync_status(&edge, "documents") == 20).then_some(()));
    assert!(edge.process().stop(), "{}", edge.process().said());
    edge.restart_offline();
    assert_eq!(write(&edge.url(), "PUT", "items", "own", &json!({ "n": 1 })), 201);
    assert_eq!(http(&format!("{core}/v1/collections/items/documents/k7"), "DELETE", None).unwrap().0, 200);
    let newest = |field: &str| -> u64 {
        let (_, page) = http(&format!("{core}/v1/cluster"), "GET", None).unwrap();
        page["shards"].as_array().unwrap().iter().map(|shard| shard[field].as_u64().unwrap()).max().unwrap()
    };
    let before = newest("scn");
    assert_eq!(write(&core, "PUT", "items", "k8", &json!({ "n": 8 })), 200);
    assert!(edge.process().stop(), "{}", edge.process().said());
    // This edge stays connected, so the feed brings it all changes.
    let other = Edge::start(&cluster, "depot");
    other.synced();
    until("the change to leave the feed", || (newest("feed_from") > before).then_some(()));
    edge.restart();
    run(BINARIES.edge, &edge.url(), &["sync"]).unwrap();
    assert_eq!(read(&edge.url(), "items", "k7"), None);
    assert_eq!(read(&edge.url(), "items", "k8"), Some(json!({ "n": 8 })));
    assert_eq!(sync_status(&edge, "documents"), 20);
    until("the edge's own change at the core", || read(&core, "items", "own"));
    assert!(edge.process().said().contains("comparing its documents with the core's"), "{}", edge.process().said());
}

#[test]
fn events_announce_new_versions() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    let mut stream = TcpStream::connect(core.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET /v1/sync/events HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let mut next = || -> Value {
        let data = lines.find_map(|line| line.strip_prefix("data: ").map(str::to_owned)).unwrap();
        serde_json::from_str(&data).unwrap()
    };
    let first = next();
    assert_eq!(first["shards"].as_array().unwrap().len(), 1);
    assert_eq!(write(&core, "PUT", "items", "one", &json!({})), 201);
    let second = next();
    assert_ne!(first["shards"][0]["scn"], second["shards"][0]["scn"]);
    assert_eq!(first["timeline"], second["timeline"]);
}

#[test]
fn the_log_names_the_url_that_leads_to_another_cluster() {
    let home = Cluster::start(BINARIES, 1, 1);
    let stranger = Cluster::start(BINARIES, 1, 1);
    let mut edge = Edge::start(&home, "shop");
    edge.synced();
    assert!(edge.process().stop());
    let mut edge = Edge::start_through(&home, "shop", &stranger.url(0), &["--core", &home.url(0)]);
    let said = until("the failed sync", || Some(edge.process().said()).filter(|said| said.contains("not connected")));
    let names_stranger = |line: &str| line.contains("another cluster") && line.contains(&stranger.url(0));
    assert!(said.lines().any(names_stranger), "{said}");
}
