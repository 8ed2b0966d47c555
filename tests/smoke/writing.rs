//! Writes at the core, at edges and in linked clusters.

use serde_json::{Value, json};
use skerry_tests::cities::Mesh;
use skerry_tests::processes::{Binaries, Cluster, Edge, http, run, until};

pub(super) const BINARIES: Binaries =
    Binaries { skerry: env!("CARGO_BIN_EXE_skerry-under-test"), edge: env!("CARGO_BIN_EXE_skerry-edge-under-test") };

pub(super) fn until_shown(url: &str, key: &str, expected: &Value) {
    let document = format!("{url}/v1/collections/items/documents/{key}");
    until(format!("{document} to be {expected}"), || {
        http(&document, "GET", None).ok().filter(|read| read.1 == *expected)
    });
}

#[test]
fn offline_sales_survive_kills_and_count_once() {
    let mut cluster = Cluster::start(BINARIES, 3, 1);
    cluster.cli(&["plugin", "deploy", "stock"]).unwrap();
    cluster.cli(&["collection", "create", "items", "--policy", "plugin:stock"]).unwrap();
    cluster.cli(&["put", "items", "rope", r#"{"remaining": 10}"#]).unwrap();
    let mut shops = ["shop-1", "shop-2"].map(|name| Edge::start(&cluster, name));
    for (shop, sold) in shops.iter_mut().zip([3, 4]) {
        until_shown(&shop.url(), "rope", &json!({ "remaining": 10 }));
        run(BINARIES.edge, &shop.url(), &["offline"]).unwrap();
        run(BINARIES.edge, &shop.url(), &["put", "items", "rope", &json!({ "remaining": 10 - sold }).to_string()])
            .unwrap();
        shop.process().kill();
    }
    cluster.cli(&["put", "items", "rope", r#"{"remaining": 5}"#]).unwrap();
    let leader = cluster.leader();
    cluster.kill(leader);
    for shop in &mut shops {
        shop.restart();
        run(BINARIES.edge, &shop.url(), &["online"]).unwrap();
    }
    let expected = json!({ "remaining": 0, "oversold": 3 + 4 + 5 - 10 });
    shops.iter().for_each(|shop| until_shown(&shop.url(), "rope", &expected));
    cluster.start_node(leader);
    cluster.urls().iter().for_each(|url| until_shown(url, "rope", &expected));
}

#[test]
fn a_transaction_that_is_repeated_under_its_key_counts_once() {
    let cluster = Cluster::start(BINARIES, 1, 4);
    cluster.cli(&["collection", "create", "items", "--policy", "counter"]).unwrap();
    let keys = ["lantern", "map", "rope", "tent"];
    let writes = keys.map(|key| json!({ "operate": format!("items/{key}"), "value": { "inc": 30 } }));
    let file = cluster.folder().join("delivery.json");
    std::fs::write(&file, json!({ "write": writes }).to_string()).unwrap();
    for key in ["monday", "monday", "tuesday"] {
        cluster.cli(&["txn", &format!("@{}", file.display()), "--key", key]).unwrap();
    }
    keys.iter().for_each(|key| until_shown(&cluster.url(0), key, &json!({ "value": 60 })));
}

#[test]
fn linked_clusters_merge_the_writes_that_they_took_apart() {
    let cities = Mesh::start(BINARIES, 2, 1);
    let skerry = |city, arguments: &[&str]| run(BINARIES.skerry, &cities.url(city), arguments).unwrap();
    skerry(0, &["collection", "create", "items", "--policy", "json"]);
    skerry(0, &["put", "items", "rope", r#"{"metres": 30}"#]);
    until_shown(&cities.url(1), "rope", &json!({ "metres": 30 }));
    cities.cut_off(&[0]);
    skerry(0, &["put", "items", "rope", r#"{"price": 12}"#, "--patch"]);
    skerry(1, &["put", "items", "rope", r#"{"colour": "red"}"#, "--patch"]);
    cities.heal();
    (0..2).for_each(|city| {
        until_shown(&cities.url(city), "rope", &json!({ "metres": 30, "price": 12, "colour": "red" }))
    });
}
