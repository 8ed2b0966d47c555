//! Folders with an index, a schema, and an edge's unsent transaction under an idempotency key.

use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster, Edge, http, until};

use super::{document, open, pack, unpacked, until_format};

/// The first format that has these parts.
const FORMAT_MIN: u16 = 14;

fn sell(cluster: &Cluster, edge: &Edge, order: &str, total: u32) {
    let file = cluster.folder().join("sale.json");
    let put = json!({ "put": format!("orders/{order}"), "value": { "total": total } });
    let sale = json!({ "write": [put, { "operate": "takings/today", "value": { "inc": total } }] });
    std::fs::write(&file, sale.to_string()).unwrap();
    cluster.cli_through(&edge.url(), &["txn", file.to_str().unwrap(), "--key", order]).unwrap();
}

/// The keys of the orders, the highest total first.
fn indexed_orders(place: &str) -> Value {
    let url = format!("{place}/v1/collections/orders/query");
    let ask = |explain| http(&url, "POST", Some(&json!({ "sort": ["-total"], "explain": explain }))).unwrap().1;
    until("the index", || (ask(true)["index"] == "by-total").then_some(()));
    ask(false)["documents"].as_array().unwrap().iter().map(|found| found["key"].clone()).collect()
}

#[test]
fn indexes_schemas_and_unsent_transactions_survive_an_upgrade() {
    for folder in unpacked(&["till-"]) {
        let cluster = open(folder);
        assert_eq!(indexed_orders(&cluster.url(0)), json!(["sent"]));
        let edge = Edge::start(&cluster, "till");
        edge.synced();
        assert_eq!(indexed_orders(&cluster.url(0)), json!(["unsent", "sent"]));
        sell(&cluster, &edge, "unsent", 7);
        edge.synced();
        for place in [cluster.url(0), edge.url()] {
            assert_eq!(indexed_orders(&place), json!(["unsent", "sent"]));
            assert_eq!(http(&document(&place, "takings", "today"), "GET", None).unwrap().1, json!({ "value": 12 }));
            assert_eq!(http(&document(&place, "orders", "empty"), "PUT", Some(&json!({}))).unwrap().0, 422);
        }
    }
}

pub(super) fn make(binaries: Binaries, format: &str) {
    if format.parse::<u16>().unwrap() < FORMAT_MIN {
        return;
    }
    let mut cluster = Cluster::start(binaries, 1, 2);
    until_format(&cluster, format);
    cluster.cli(&["collection", "create", "orders", "--policy", "lww"]).unwrap();
    cluster.cli(&["collection", "create", "takings", "--policy", "counter"]).unwrap();
    cluster.cli(&["schema", "set", "orders", r#"{"required": ["total"]}"#]).unwrap();
    cluster.cli(&["index", "create", "orders", "by-total", "--fields", "total"]).unwrap();
    let mut edge = Edge::start(&cluster, "till");
    edge.synced();
    sell(&cluster, &edge, "sent", 5);
    edge.synced();
    assert!(edge.process().stop());
    edge.restart_offline();
    sell(&cluster, &edge, "unsent", 7);
    assert_eq!(indexed_orders(&edge.url()), json!(["unsent", "sent"]));
    assert!(edge.process().stop() && cluster.node(0).stop());
    pack(cluster.folder(), &format!("till-{format}"));
}
