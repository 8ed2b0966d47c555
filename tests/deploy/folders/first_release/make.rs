//! Makes the folders with the programs of release 0.1.0, and records their responses.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster, Edge, http};

use super::{Oracle, SHARDS, carry_on, document, get, operate, responses, send, stranded, sync};
use crate::folders::{archives, pack};

#[test]
#[ignore = "adds files to the repository"]
fn make_first_release() {
    let binaries = Binaries::release();
    let stock = std::env::var("SKERRY_STOCK").expect("SKERRY_STOCK names the stock.wasm of release 0.1.0");
    let all = tempfile::tempdir().unwrap();
    let (single, cluster) = (all.path().join("1"), all.path().join("3"));
    let addresses = make(binaries, Path::new(&stock), &single);
    copy(&single, &cluster);
    let script = archives().join("first_release/grow.py");
    let grown = Command::new("python3").arg(script).arg(binaries.skerry).arg(cluster).args(addresses).status();
    assert!(grown.unwrap().success());
    pack(all.path(), "first-release");
}

/// Returns the addresses of the node.
fn make(binaries: Binaries, stock: &Path, to: &Path) -> [String; 2] {
    let mut cluster = Cluster::start_with(binaries, 1, SHARDS, &["--rejoin-window=3"]);
    let core = cluster.url(0);
    create_collections(&cluster, stock);
    let versions = write_documents(&core);
    let mut shop = make_conflicts(&cluster);
    leave_unsent(&cluster, &mut shop);
    make_twin(&cluster);
    let hello = record_hello(&cluster);
    cluster.cli(&["collection", "create", "late", "--policy", "counter"]).unwrap();
    // The state is written twice a second, so the last of these are only in the log.
    (0..12).for_each(|at| operate(&core, &format!("late/{}", at % 6), &json!({ "inc": 1 })));
    cluster.kill(0);
    copy(cluster.folder(), to);

    // The old release goes on, to show what the new one must respond.
    cluster.start_node(0);
    cluster.ready();
    shop.restart_offline();
    let (stored, offline, stranded) = (responses(&core), responses(&shop.url()), stranded(&shop));
    carry_on(&core, &mut shop);
    let oracle = Oracle { stored, versions, offline, stranded, synced: responses(&core), hello };
    fs::write(to.join("oracle.json"), serde_json::to_vec_pretty(&oracle).unwrap()).unwrap();
    [core.replace("http://", ""), cluster.node_port(0).to_string()]
}

fn create_collections(cluster: &Cluster, stock: &Path) {
    for plugin in ["stock", "bounded-counter"] {
        let component = stock.with_file_name(format!("{plugin}.wasm"));
        cluster.cli(&["plugin", "deploy", plugin, component.to_str().unwrap()]).unwrap();
    }
    let collections = json!({
        "accounts": { "policy": "strict" },
        "gone": { "policy": "lww" },
        "items": { "policy": "plugin:stock" },
        "notes": { "policy": "json", "text": ["/text"], "template": { "text": "", "todo": [] } },
        "prices": { "policy": "lww" },
        "seats": { "policy": "plugin:bounded-counter" },
        "tags": { "policy": "set" },
        "visits": { "policy": "counter" },
    });
    for (name, settings) in collections.as_object().unwrap() {
        send("PUT", &format!("{}/v1/collections/{name}", cluster.url(0)), settings);
    }
}

/// Returns the versions of a document that is long enough to be stored as differences.
fn write_documents(core: &str) -> Vec<Value> {
    let documents = json!({
        "accounts/closed": { "balance": 0 },
        "gone/old": { "n": 1 },
        "items/lantern": { "remaining": 1 },
        "items/tent": { "remaining": 50 },
        "notes/plan": { "text": "Pack the tent.", "todo": ["buy"] },
        "prices/map": { "price": 5 },
        "prices/peg": { "price": 1 },
        "prices/rope": { "price": 10 },
    });
    documents.as_object().unwrap().iter().for_each(|(at, body)| send("PUT", &document(core, at), body));
    operate(core, "seats/bus", &json!({ "add": 20 }));
    operate(core, "seats/bus", &json!({ "give": { "to": "shop", "n": 10 } }));
    operate(core, "tags/tent", &json!({ "add": "red" }));
    for at in ["visits/today", "visits/deleted", "visits/again"] {
        operate(core, at, &json!({ "inc": 1 }));
    }
    ["accounts/closed", "visits/deleted", "visits/again"].into_iter().for_each(|at| delete(core, at));
    operate(core, "visits/again", &json!({ "inc": 2 }));
    let write = |balance: usize| {
        let terms = ["a", "b", "c"][balance / 2].repeat(2_000);
        send("PUT", &document(core, "accounts/ann"), &json!({ "balance": balance, "terms": terms }));
        get(&document(core, "accounts/ann"))
    };
    (0..6).map(write).collect()
}

/// Returns the edge `shop`, with two stranded changes.
fn make_conflicts(cluster: &Cluster) -> Edge {
    let (core, mut shop) = (cluster.url(0), Edge::start(cluster, "shop"));
    sync(&shop);
    shop.restart_offline();
    for (place, price) in [(&core, 11), (&shop.url(), 12)] {
        send("PATCH", &document(place, "items/lantern"), &json!({ "remaining": 0 }));
        send("PATCH", &document(place, "prices/rope"), &json!({ "price": price }));
    }
    send("PATCH", &document(&shop.url(), "gone/old"), &json!({ "n": 2 }));
    assert_eq!(http(&format!("{core}/v1/collections/gone"), "DELETE", None).unwrap().0, 204);
    // The map has no room for a scale.
    send("PATCH", &document(&shop.url(), "prices/map"), &json!({ "scale": 7 }));
    send("PUT", &document(&core, "prices/map"), &json!({ "image": "x".repeat((1 << 20) - 14) }));
    shop.restart();
    sync(&shop);
    send("PUT", &document(&core, "prices/map"), &json!({ "edition": 2 }));
    sync(&shop);
    assert_eq!(stranded(&shop).len(), 2);
    shop
}

/// Leaves changes of two incarnations in the outbox. The core has the first ones, but the edge does not know that.
fn leave_unsent(cluster: &Cluster, shop: &mut Edge) {
    let url = shop.url();
    let write = |round: usize| {
        send("PATCH", &document(&url, "items/tent"), &json!({ "remaining": 50 - round }));
        send("PUT", &document(&url, &format!("prices/new-{round}")), &json!({ "price": round }));
        operate(&url, "notes/plan", &json!({ "splice": [{ "path": "/text", "at": 0, "insert": round.to_string() }] }));
        operate(&url, "seats/bus", &json!({ "take": 1 }));
        operate(&url, "tags/tent", &json!({ "add": round }));
        operate(&url, "visits/today", &json!({ "inc": 1 << round }));
    };
    write(1);
    sync(shop);
    assert!(shop.process().stop());
    shop.restart_offline();
    write(2);
    assert!(shop.process().stop());
    sync_a_copy(cluster, shop, "shop", |_| {});
    shop.restart_offline();
    write(3);
    shop.restart_offline();
    write(4);
    delete(&url, "prices/peg");
    operate(&url, "tags/tent", &json!({ "remove": "red" }));
    assert!(shop.process().stop());
}

/// Leaves the killed edge `twin`. A copy of its folder has sent other changes under the numbers of its unsent ones.
fn make_twin(cluster: &Cluster) {
    let mut twin = Edge::start(cluster, "twin");
    sync(&twin);
    assert!(twin.process().stop());
    let write = |url: &str, field: &str, inc: i64| {
        send("PATCH", &document(url, "prices/twin"), &json!({ field: inc }));
        operate(url, "visits/twin", &json!({ "inc": inc }));
    };
    sync_a_copy(cluster, &twin, "twin", |url| [1, 2].into_iter().for_each(|inc| write(url, "copy", inc)));
    twin.restart_offline();
    write(&twin.url(), "own", 4);
}

fn sync_a_copy(cluster: &Cluster, edge: &Edge, name: &str, write: impl Fn(&str)) {
    copy(edge.data(), &cluster.folder().join("copy"));
    let mut other = Edge::start_as(cluster, name, "copy");
    write(&other.url());
    sync(&other);
    assert!(other.process().stop());
    fs::remove_dir_all(other.data()).unwrap();
}

/// The headers and the body of an edge's first request.
fn record_hello(cluster: &Cluster) -> (Vec<(String, String)>, Vec<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut edge = Edge::start_to(cluster, "shop", &format!("http://{}", listener.local_addr().unwrap()));
    let mut request = BufReader::new(listener.accept().unwrap().0);
    let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()));
    let headers: Vec<_> = (&mut request).lines().skip(1).map(Result::unwrap).map_while(header).collect();
    let (_, length) = headers.iter().find(|(name, _)| name == "content-length").unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    request.read_exact(&mut body).unwrap();
    assert!(edge.process().stop());
    (headers, body)
}

fn delete(place: &str, at: &str) {
    assert!(http(&document(place, at), "DELETE", None).unwrap().0 < 300);
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
}
