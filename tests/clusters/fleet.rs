//! Many edges at one cluster: shared deliveries, full nodes, the return after an outage, and spreading.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_channel::subscription::Subscription;
use skerry_tests::crowd::{Crowd, ORDERS_PER_SHIFT, check_orders, prices_and_orders_of};
use skerry_tests::processes::{Cluster, Edge, metric, run, until, until_periodic};

use super::requests::{BINARIES, create, read, sync_status, write};

fn start(nodes: usize, shards: u16) -> Cluster {
    let cluster = Cluster::start(BINARIES, nodes, shards);
    ["prices", "orders"].into_iter().for_each(|name| create(&cluster.url(0), name, "lww"));
    cluster
}

fn until_held(crowd: &Crowd, documents: usize) {
    let what = std::fmt::from_fn(|f| write!(f, "{documents} documents, and not {}", crowd.documents()));
    until(what, || (crowd.unsent() == 0 && crowd.documents() == documents).then_some(()));
}

fn until_waiting(url: &str, edges: usize) {
    until("the edges to wait", || (metric(url, "skerry_sync_edges") >= edges as f64).then_some(()));
}

/// Leaves node 1 room for so few edges that a test can fill it. Returns their number.
fn shrink(cluster: &Cluster) -> usize {
    let limit = ["--pid", &cluster.process_id(0).to_string(), "--nofile=640"];
    assert!(Command::new("prlimit").args(limit).status().unwrap().success());
    assert_eq!(metric(&cluster.url(0), "skerry_sync_edges_limit"), 143.0);
    143
}

#[test]
fn a_write_is_read_and_encoded_once_for_each_protocol() {
    const EDGES: usize = 60;
    let cluster = start(1, 1);
    let (core, crowd) = (cluster.url(0), Crowd::start(&cluster.urls(), EDGES, |_| Subscription::All));
    let deliver = |count: usize| {
        assert_eq!(
            write(&core, "PUT", "prices", &count.to_string(), &json!({ "text": "x".repeat(1 << (3 * count)) })),
            201
        );
        until_held(&crowd, count * EDGES);
        ["reads", "encodings"].map(|name| metric(&core, &format!("skerry_sync_{name}_total")))
    };
    let counts = [1, 2, 3, 4, 5].map(deliver);
    for at in [0, 1] {
        // Another entry of the log can divide the edges.
        assert!((8.0..=12.0).contains(&(counts[4][at] - counts[0][at])), "{counts:?}");
    }
    // Each edge checks that it gets no echo of another one.
    crowd.work();
    until_held(&crowd, (5 + EDGES * ORDERS_PER_SHIFT) * EDGES);
}

#[test]
fn all_edges_return_with_their_work_although_they_do_not_fit() {
    const EDGES: usize = 200;
    let mut cluster = start(1, 2);
    let crowd = Crowd::start(&cluster.urls(), EDGES, prices_and_orders_of);
    cluster.kill(0);
    crowd.work();
    cluster.start_node(0);
    cluster.ready();
    shrink(&cluster);
    assert_eq!(write(&cluster.url(0), "PUT", "prices", "rope", &json!({})), 201);
    until_held(&crowd, EDGES * (1 + ORDERS_PER_SHIFT));
    until("an edge without room", || (crowd.sent_away() > 0).then_some(()));
    check_orders(&cluster.cli(&["export", "orders"]).unwrap(), EDGES, 1);
}

#[test]
fn an_edge_without_room_syncs_in_pauses_until_a_node_is_added() {
    let mut cluster = start(1, 1);
    let (core, room) = (cluster.url(0), shrink(&cluster));
    let _crowd = Crowd::start(&cluster.urls(), room, prices_and_orders_of);
    until_waiting(&core, room);
    let edge = Edge::start(&cluster, "shop");
    until("the reason", || {
        sync_status(&edge, "error").as_str().filter(|error| error.contains("limit of edges")).map(drop)
    });
    assert_eq!(write(&edge.url(), "PUT", "orders", "sent", &json!({})), 201);
    until("the push", || read(&core, "orders", "sent"));
    assert_eq!(write(&core, "PUT", "orders", "received", &json!({})), 201);
    until("the pull", || read(&edge.url(), "orders", "received"));

    let new = add_node(&mut cluster);
    until("the edge to have room", || {
        (sync_status(&edge, "core") == new || sync_status(&edge, "error").is_null()).then_some(())
    });
}

fn add_node(cluster: &mut Cluster) -> String {
    let node = cluster.add_node();
    let (id, address) = ((node + 1).to_string(), cluster.address(node));
    cluster.cli_at(0, &[&["cluster", "add", &id], &address.each_ref().map(String::as_str)[..]].concat()).unwrap();
    cluster.ready();
    cluster.url(node)
}

#[test]
fn edges_spread_from_a_crowded_node_and_remember_the_new_ones() {
    let mut cluster = start(1, 1);
    let first = cluster.url(0);
    let mut edges: Vec<_> = (0..8).map(|number| Edge::start(&cluster, &format!("shop-{number}"))).collect();
    let added = [add_node(&mut cluster), add_node(&mut cluster)];
    let deliver = |edges: &[Edge], key| {
        until("a write", || (write(&added[0], "PUT", "prices", key, &json!({})) < 300).then_some(()));
        edges.iter().for_each(|edge| drop(until("the delivery", || read(&edge.url(), "prices", key))));
    };
    deliver(&edges, "few");
    assert!(edges.iter().all(|edge| sync_status(edge, "core") == first));

    cluster.node(2).signal("STOP");
    let crowd = Crowd::start(std::slice::from_ref(&first), 110, prices_and_orders_of);
    until_waiting(&first, 118);
    // An edge that went to the stopped node would name it until its long poll fails.
    for key in ["a", "b", "c", "d"] {
        deliver(&edges, key);
        assert!(edges.iter().all(|edge| sync_status(edge, "core") != added[1]));
    }
    cluster.node(2).signal("CONT");
    let mut number = 0;
    until_periodic(Duration::from_secs(30), "edges at all nodes", || {
        number += 1;
        write(&first, "PUT", "orders", "busy", &json!({ "number": number }));
        cluster.urls().iter().all(|url| edges.iter().any(|edge| sync_status(edge, "core") == *url)).then_some(())
    });
    drop(crowd);

    cluster.kill(0);
    edges[0].restart();
    deliver(&edges, "later");
}

#[test]
fn a_push_and_its_long_poll_leave_a_node_that_hangs() {
    let mut cluster = start(3, 1);
    let mut edge = Edge::start_to(&cluster, "till", &cluster.url(2));
    edge.synced();
    cluster.node(2).signal("STOP");
    assert_eq!(write(&edge.url(), "PUT", "orders", "sale", &json!({})), 201);
    until("the edge to notice", || edge.process().said().contains("this node hangs").then_some(()));
    until("the push", || read(&cluster.url(0), "orders", "sale"));
    assert_eq!(write(&cluster.url(0), "PUT", "prices", "rope", &json!({})), 201);
    until("the pull", || read(&edge.url(), "prices", "rope"));
    assert_ne!(sync_status(&edge, "core"), cluster.url(2));
    cluster.node(2).signal("CONT");
}

#[test]
fn a_command_passes_a_node_that_hangs() {
    let mut cluster = start(3, 1);
    let follower = (cluster.leader() + 1) % 3;
    let urls = [follower, cluster.leader()].map(|node| cluster.url(node)).join(",");
    cluster.node(follower).signal("STOP");
    let written = cluster.cli_through(&urls, &["put", "orders", "sale", "{}"]);
    cluster.node(follower).signal("CONT");
    written.unwrap();
}

#[test]
fn a_small_subscription_gets_each_change_from_a_backlog_of_others() {
    let cluster = start(1, 2);
    let (core, edge) = (cluster.url(0), Edge::start_with(&cluster, "shop", &["--subscribe", "orders/own-"]));
    let (mut random, mut ledger) = (StdRng::seed_from_u64(1), BTreeMap::<String, Option<Value>>::new());
    let tell = |command| drop(run(BINARIES.edge, &edge.url(), &[command]).unwrap());
    for round in 0..8 {
        tell("offline");
        for step in 0..60 {
            let key = if random.random_ratio(1, 6) {
                format!("own-{}", random.random_range(0..4))
            } else {
                format!("other-{step}")
            };
            let document = ledger.entry(key.clone()).or_default();
            if document.take_if(|_| random.random_ratio(1, 3)).is_some() {
                cluster.cli(&["delete", "orders", &key]).unwrap();
            } else {
                let document = document.get_or_insert(json!({}));
                document[format!("{round}-{step}")] = json!(true);
                assert!(write(&core, "PUT", "orders", &key, document) < 300);
            }
        }
        ["online", "sync"].into_iter().for_each(tell);
        for (key, document) in ledger.iter().filter(|(key, _)| key.starts_with("own-")) {
            assert_eq!(read(&edge.url(), "orders", key), *document, "{key} in round {round}");
        }
    }
}
