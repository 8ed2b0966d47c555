//! Queries, indexes and live queries on the command line.

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, http, run};
use skerry_tests::watching::Watcher;

use super::writing::BINARIES;

const NORTH: &str = r#"{"shop": "north"}"#;

#[test]
fn the_core_and_an_offline_edge_find_count_and_watch() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    cluster.cli(&["collection", "create", "orders", "--policy", "lww"]).unwrap();
    for (key, shop, total) in [("a", "north", 9), ("b", "south", 50), ("c", "north", 30), ("d", "north", 10)] {
        cluster.cli(&["put", "orders", key, &json!({ "shop": shop, "total": total }).to_string()]).unwrap();
    }
    let plan = || cluster.cli(&["find", "orders", NORTH, "--sort", "-total", "--explain"]).unwrap();
    assert!(plan().contains("suggested index  shop,"), "{}", plan());
    let created = cluster.cli(&["index", "create", "orders", "by-shop", "--fields", "shop,-total"]).unwrap();
    assert_eq!(created.trim_end(), "index by-shop of orders is ready");
    assert!(plan().contains("by-shop"), "{}", plan());
    let edge = Edge::start(&cluster, "till");
    for command in ["sync", "offline"] {
        run(BINARIES.edge, &edge.url(), &[command]).unwrap();
    }
    for (program, url) in [(BINARIES.skerry, cluster.url(0)), (BINARIES.edge, edge.url())] {
        let command = |arguments: &[&str]| run(program, &url, arguments).unwrap();
        assert!(command(&["index", "list", "orders"]).contains("shop,-total"));
        assert_eq!(command(&["find", "orders", NORTH, "--count"]).trim_end(), "3");
        let best = command(&["find", "orders", NORTH, "--sort=-total", "--limit", "1", "--fields", "total", "--json"]);
        assert_eq!(serde_json::from_str::<Value>(&best).unwrap()["value"], json!({ "total": 30 }));
        let watcher = Watcher::start(program, &url, &["orders", NORTH, "--sort=-total", "--limit", "2"]);
        watcher.shows(&["c", "d"]);
        command(&["delete", "orders", "c"]);
        watcher.shows(&["d", "a"]);
        command(&["put", "orders", "b", NORTH, "--patch"]);
        watcher.shows(&["b", "d"]);
    }
    let refused = run(BINARIES.edge, &edge.url(), &["index", "drop", "orders", "by-shop"]).unwrap_err();
    assert!(refused.contains("core"), "{refused}");
    cluster.cli(&["index", "drop", "orders", "by-shop"]).unwrap();
    assert_eq!(cluster.cli(&["audit"]).unwrap().matches("/indexes/by-shop").count(), 2);
}

#[test]
fn find_continues_beyond_one_page() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "rows", "--policy", "strict"]).unwrap();
    for part in [0..600, 600..1_200] {
        let writes: Vec<_> = part.map(|n| json!({ "put": n.to_string(), "value": { "n": n } })).collect();
        let url = format!("{}/v1/collections/rows/documents", cluster.url(0));
        assert_eq!(http(&url, "POST", Some(&json!({ "write": writes }))).unwrap().0, 200);
    }
    for (option, count) in [("--all", 1_200), ("--limit=1001", 1_001)] {
        let lines = cluster.cli(&["find", "rows", "--sort", "n", "--as-of", "now", "--json", option]).unwrap();
        let found = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["value"]["n"].take());
        assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(0..count));
    }
}
