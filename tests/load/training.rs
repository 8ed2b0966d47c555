//! The load from which `cargo xtask dist --pgo` learns which code of `skerry` is hot. Code that it leaves out is optimized for size,
//! so it has each kind of frequent work. Its documents and queries differ from those of the measurements.

use reqwest::Method;
use serde_json::{Value, json};
use skerry_tests::cities::city;
use skerry_tests::processes::{Binaries, Cluster, Edge};
use skerry_tests::tills::{Till, sync_all};

use super::clusters::{NAMES, until_equal};
use super::documents::{random_text, send};

const NODES: usize = 3;
const SHARDS: u16 = 2;
const TICKETS: u32 = 20_000;
const TEAMS: u32 = 40;
const GETS: u32 = 200_000;
const PAGES: u32 = 4_000;
const SCANS: u32 = 60;
const SALES: u32 = 300;
/// The collections of tickets, and their policies.
const COLLECTIONS: [(&str, &str); 2] = [("open", "lww"), ("closed", "strict")];

#[test]
#[ignore = "`cargo xtask dist --pgo` runs it"]
fn measure_which_code_is_hot() {
    let mut cluster = city(Binaries::release(), NAMES[0], NODES, SHARDS);
    let mut linked = city(Binaries::release(), NAMES[1], 1, SHARDS);
    for (name, policy) in COLLECTIONS {
        cluster.cli(&["collection", "create", name, "--policy", policy]).unwrap();
        cluster.cli(&["index", "create", name, "by-team", "--fields", "team,hours"]).unwrap();
        cluster.cli(&["index", "create", name, "by-words", "--fields", "$words(title)"]).unwrap();
        eprintln!("training: the collection {name}");
        write(&cluster, name);
        read(&cluster, name);
    }
    eprintln!("training: edges");
    sync_edges(&cluster);
    eprintln!("training: a link");
    linked.cli(&["replica", "link", &cluster.url(0)]).unwrap();
    until_equal([&cluster, &linked]);
    send((0..TICKETS).map(|number| (Method::PUT, at(&linked, "open", TICKETS + number), Some(ticket(number)))));
    until_equal([&cluster, &linked]);
    // A process writes its counts only if it ends by itself.
    assert!(linked.node(0).stop());
    (0..NODES).for_each(|node| assert!(cluster.node(node).stop()));
}

fn ticket(number: u32) -> Value {
    json!({
        "team": team(number),
        "title": format!("Pump {} leaks at valve {}", number % 97, number % 13),
        "hours": number % 500,
        "urgent": number.is_multiple_of(7),
        "parts": [{ "code": random_text(number, 12), "price": f64::from(number % 1_000) / 4.0 }],
        "note": random_text(number, (number % 300) as usize),
    })
}

fn team(number: u32) -> String {
    format!("team-{}", number % TEAMS)
}

/// The nodes take turns.
fn node(cluster: &Cluster, number: u32) -> String {
    cluster.url(number as usize % cluster.urls().len())
}

fn at(cluster: &Cluster, collection: &str, number: u32) -> String {
    format!("{}/v1/collections/{collection}/documents/t{number}", node(cluster, number))
}

fn write(cluster: &Cluster, collection: &str) {
    let at = |number| at(cluster, collection, number);
    let put_two = |number| {
        let put = |number| json!({ "put": format!("{collection}/t{number}"), "value": ticket(number + 2) });
        let writes = json!({ "write": [put(number), put(number + 1)] });
        (Method::POST, format!("{}/v1/transactions", node(cluster, number)), Some(writes))
    };
    let numbers = || 0..TICKETS;
    send(numbers().map(|number| (Method::PUT, at(number), Some(ticket(number)))));
    send(numbers().step_by(2).map(|number| (Method::PUT, at(number), Some(ticket(number + 1)))));
    send(numbers().step_by(4).map(|number| (Method::PATCH, at(number), Some(json!({ "hours": number % 11 })))));
    send(numbers().step_by(10).map(put_two));
    send(numbers().skip(TICKETS as usize * 9 / 10).map(|number| (Method::DELETE, at(number), None)));
}

fn read(cluster: &Cluster, collection: &str) {
    let query = |number, body| {
        (Method::POST, format!("{}/v1/collections/{collection}/query", node(cluster, number)), Some(body))
    };
    let page = |number| json!({ "where": { "team": team(number) }, "sort": ["-hours"], "limit": 25 });
    let search =
        |number| json!({ "where": { "$search": { "text": format!("pump {}", number % 97), "fields": ["title"] } } });
    let sums = json!({ "group": { "by": ["urgent"], "values": { "hours": { "$sum": "hours" } } } });
    send((0..GETS).map(|number| (Method::GET, at(cluster, collection, number % (TICKETS / 4)), None)));
    send((0..PAGES).map(|number| query(number, page(number))));
    send((0..PAGES / 10).map(|number| query(number, search(number))));
    (0..SCANS).for_each(|number| send([query(number, sums.clone())].into_iter()));
}

/// Two edges copy all tickets, push new ones, and sell one article under a resolver.
fn sync_edges(cluster: &Cluster) {
    cluster.cli(&["plugin", "deploy", "stock"]).unwrap();
    cluster.cli(&["collection", "create", "parts", "--policy", "plugin:stock"]).unwrap();
    let core = Till::new(&cluster.url(0), "parts");
    core.stock_up("valve", i64::from(2 * SALES));
    let edges = ["van-1", "van-2"].map(|name| Edge::start(cluster, name));
    let tills = edges.each_ref().map(|edge| Till::new(&edge.url(), "parts"));
    sync_all(&tills);
    for (index, edge) in edges.iter().enumerate() {
        let at = |number| format!("{}/v1/collections/open/documents/van{index}-{number}", edge.url());
        send((0..TICKETS / 2).map(|number| (Method::PUT, at(number), Some(ticket(number)))));
    }
    (0..SALES).for_each(|_| tills.iter().for_each(|till| till.sell("valve", 1)));
    sync_all(&tills);
    assert_eq!(core.stock("valve"), 0);
}
