//! The migration of release 0.1.0: a single node and a cluster of three, killed during writes, each with two edges.
//! The oracle has what the old programs responded when they went on with the same folders.

mod make;
mod rows;

use std::collections::BTreeMap;
use std::fs;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skerry_channel::frame;
use skerry_channel::message::Answer;
use skerry_host::shard::format::Format;
use skerry_tests::processes::{Cluster, Edge, http, http_client, metrics, until};
use tempfile::TempDir;

use super::shops::send;
use super::{BINARIES, KEEP_EVERYTHING, unpacked, until_format};

const SHARDS: u16 = 3;

/// By `collection/key`.
type Responses = BTreeMap<String, Value>;

#[derive(Serialize, Deserialize)]
struct Oracle {
    /// At the core, before any edge has synced.
    stored: Responses,
    /// Of `accounts/ann`.
    versions: Vec<Value>,
    /// At the edge `shop`, before it has synced.
    offline: Responses,
    stranded: Vec<Value>,
    /// At the core, after [`carry_on`].
    synced: Responses,
    hello: (Vec<(String, String)>, Vec<u8>),
}

#[test]
fn a_single_node_and_its_edges_are_migrated() {
    check(1);
}

#[test]
fn a_stopped_cluster_and_its_edges_are_migrated() {
    check(3);
}

fn check(nodes: usize) {
    let (mut cluster, oracle) = start(nodes);
    let core = cluster.url(nodes - 1);
    cluster
        .urls()
        .iter()
        .for_each(|node| assert_same(&responses(node), &oracle.stored, &["body", "etag", "automerge", "conflicts"]));
    // On a nearly full disk, a node shortens its history whatever the options say.
    if (0..nodes).all(|node| !cluster.node(node).said().contains("versions older than an hour are deleted")) {
        for version in &oracle.versions {
            let etag = version["etag"].as_str().unwrap().trim_matches('"');
            assert_eq!(get(&format!("{}?as_of={etag}", document(&core, "accounts/ann"))), *version);
        }
    }
    let mut shop = Edge::start_offline(&cluster, "shop");
    assert_same(&responses(&shop.url()), &oracle.offline, &["body", "conflicts"]);
    assert_eq!(stranded(&shop), oracle.stranded);

    carry_on(&core, &mut shop);
    let new = Edge::start(&cluster, "new");
    sync(&new);
    for place in [&core, &shop.url(), &new.url()] {
        assert_same(&responses(place), &oracle.synced, &["body"]);
    }
    assert_eq!(read(&core, "visits/today"), json!({ "value": 1 + 2 + 4 + 8 + 16 + 32 + 64 }));
    assert_eq!(read(&core, "items/tent"), json!({ "remaining": 50 - 4 - 1 - 1 }));
    assert_eq!(read(&core, "seats/bus"), json!({ "value": 14, "rights": { "core": 9, "shop": 5 } }));
    assert_eq!(stranded(&shop).len(), 1);

    until("a ticket", || (http(&format!("{core}/v1/sync/ticket"), "POST", None).unwrap().0 == 201).then_some(()));
    cluster.kill(nodes - 1);
    cluster.start_node(nodes - 1);
    cluster.ready();
    assert_same(&responses(&core), &oracle.synced, &["body"]);
    for node in 0..nodes {
        assert!(!cluster.node(node).said().contains("other rows"), "{}", cluster.node(node).said());
        assert!(metrics(&cluster.url(node), "skerry_differing_nodes") < 1.0);
    }
}

/// What the users do next, with either release.
fn carry_on(core: &str, shop: &mut Edge) {
    for (place, inc) in [(core, 32), (&shop.url(), 64)] {
        let remaining = read(place, "items/tent")["remaining"].as_i64().unwrap() - 1;
        send("PATCH", &document(place, "items/tent"), &json!({ "remaining": remaining }));
        operate(place, "seats/bus", &json!({ "take": 1 }));
        operate(place, "tags/tent", &json!({ "add": inc }));
        operate(place, "visits/today", &json!({ "inc": inc }));
        operate(place, "visits/again", &json!({ "inc": inc }));
    }
    send("PUT", &format!("{core}/v1/collections/visits"), &json!({ "policy": "counter" }));
    send("PATCH", &document(core, "accounts/ann"), &json!({ "balance": 9 }));
    send("PATCH", &document(core, "notes/plan"), &json!({ "todo": ["buy", "go"] }));
    operate(core, "seats/boat", &json!({ "add": 3 }));
    operate(core, "seats/boat", &json!({ "give": { "to": "shop", "n": 2 } }));
    shop.restart();
    sync(shop);
    operate(&shop.url(), "seats/boat", &json!({ "take": 1 }));
    retry(shop, "map");
}

#[test]
fn changes_under_the_numbers_of_a_copied_folder_are_not_lost() {
    let (cluster, _) = start(1);
    let twin = Edge::start(&cluster, "twin");
    sync(&twin);
    assert_eq!(read(&cluster.url(0), "prices/twin"), json!({ "copy": 2, "own": 4 }));
    retry(&twin, "twin");
    assert_eq!(read(&cluster.url(0), "visits/twin"), json!({ "value": 1 + 2 + 4 }));
}

#[test]
fn unsent_sales_count_in_a_new_epoch() {
    let (cluster, _) = start(1);
    let (core, mut noise) = (cluster.url(0), blake3::Hasher::new().finalize_xof());
    let tent = document(&core, "items/tent");
    let before = get(&tent)["automerge"].take();
    send("PATCH", &tent, &json!({ "remaining": 50 - 2 - 10 }));
    until("a new epoch", || {
        let mut photo = vec![0; 100_000];
        noise.fill(&mut photo);
        send("PATCH", &tent, &json!({ "photo": hex::encode(photo) }));
        send("PATCH", &tent, &json!({ "photo": null }));
        (get(&tent)["automerge"] != before).then_some(())
    });
    sync(&Edge::start(&cluster, "shop"));
    assert_eq!(read(&core, "items/tent"), json!({ "remaining": 50 - 4 - 10 }));
    assert_eq!(read(&core, "seats/bus")["value"], 20 - 4);
    assert_eq!(read(&core, "visits/today")["value"], 1 + 2 + 4 + 8 + 16);
}

#[test]
fn an_old_edge_is_told_to_upgrade_but_another_client_is_welcome() {
    let (cluster, oracle) = start(1);
    let ask = |client| frame::decode(&old_hello(&cluster, &oracle, client)).unwrap();
    assert!(matches!(ask(http_client()), Answer::Refused(refusal) if refusal.detail.contains("upgrade it")));
    assert!(matches!(ask(http_client().user_agent("node")), Answer::Welcome(_)));
}

#[test]
fn a_migrated_edge_sends_nothing_to_an_old_core() {
    let (cluster, oracle) = start(1);
    let welcome = old_hello(&cluster, &oracle, http_client().user_agent("node"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let old_core = format!("http://{}", listener.local_addr().unwrap());
    let routes = axum::Router::new().fallback(move || std::future::ready(welcome.clone()));
    runtime.spawn(axum::serve(listener, routes).into_future());
    let shop = Edge::start_to(&cluster, "shop", &old_core);
    let status = until("the advice", || shop.status().filter(|status| status.to_string().contains("upgrade the core")));
    assert_eq!((&status["unsent"], &status["stranded"]), (&json!(3 * 6 + 2), &json!(2)));
}

/// The core's response to the recorded hello.
fn old_hello(
    cluster: &Cluster,
    Oracle { hello: (headers, body), .. }: &Oracle,
    client: reqwest::ClientBuilder,
) -> bytes::Bytes {
    let request = client.build().unwrap().post(format!("{}/v1/sync", cluster.url(0))).body(body.clone());
    let headers = headers.iter().filter(|(name, _)| name != "host");
    let request = headers.fold(request, |request, (name, value)| request.header(name, value));
    wait(async { request.send().await?.bytes().await }).unwrap()
}

fn folders(nodes: usize) -> TempDir {
    let (all, folder) = (unpacked(&["first-release"]).remove(0), tempfile::tempdir().unwrap());
    fs::rename(all.path().join(nodes.to_string()), folder.path()).unwrap();
    folder
}

fn start(nodes: usize) -> (Cluster, Oracle) {
    let cluster = Cluster::start_in(folders(nodes), BINARIES, nodes, SHARDS, &KEEP_EVERYTHING);
    until_format(&cluster, &Format::newest().to_string());
    let oracle = serde_json::from_slice(&fs::read(cluster.folder().join("oracle.json")).unwrap()).unwrap();
    (cluster, oracle)
}

#[track_caller]
fn assert_same(found: &Responses, expected: &Responses, fields: &[&str]) {
    assert_eq!(Vec::from_iter(found.keys()), Vec::from_iter(expected.keys()));
    for (at, expected) in expected {
        fields.iter().for_each(|field| assert_eq!(found[at][field], expected[field], "{field} of {at}"));
    }
}

/// All documents, each with its conflicts.
fn responses(place: &str) -> Responses {
    let mut found = Responses::new();
    for collection in list(&format!("{place}/v1/collections"), "collections") {
        let name = collection["name"].as_str().unwrap();
        for listed in list(&format!("{place}/v1/collections/{name}/documents"), "documents") {
            let at = format!("{name}/{}", listed["key"].as_str().unwrap());
            let mut response = get(&document(place, &at));
            response["conflicts"] = get(&(document(place, &at) + "/conflicts"))["body"]["conflicts"].clone();
            for conflict in response["conflicts"].as_array_mut().into_iter().flatten() {
                // Later releases have added fields.
                conflict
                    .as_object_mut()
                    .unwrap()
                    .retain(|name, _| ["path", "ancestor", "candidates", "shown"].contains(&&**name));
            }
            found.insert(at, response);
        }
    }
    found
}

fn stranded(edge: &Edge) -> Vec<Value> {
    list(&format!("{}/v1/stranded", edge.url()), "stranded")
}

fn retry(edge: &Edge, key: &str) {
    let change = stranded(edge).into_iter().find(|change| change["key"] == key).unwrap();
    send("POST", &format!("{}/v1/stranded", edge.url()), &json!({ "retry": change["id"] }));
    sync(edge);
}

fn sync(edge: &Edge) {
    until("a sync", || (http(&format!("{}/v1/sync", edge.url()), "POST", None).unwrap().0 < 300).then_some(()));
}

fn document(place: &str, at: &str) -> String {
    let (collection, key) = at.split_once('/').unwrap();
    super::document(place, collection, key)
}

fn operate(place: &str, at: &str, operation: &Value) {
    send("POST", &(document(place, at) + "/operations"), operation);
}

fn read(place: &str, at: &str) -> Value {
    get(&document(place, at))["body"].take()
}

fn list(url: &str, field: &str) -> Vec<Value> {
    serde_json::from_value(get(url)["body"][field].take()).expect(url)
}

fn get(url: &str) -> Value {
    wait(async {
        let response = http_client().build().unwrap().get(url).send().await.unwrap();
        let header = |name| response.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
        let (etag, automerge) = (header("etag"), header("skerry-automerge-url"));
        json!({ "etag": etag, "automerge": automerge, "body": response.json::<Value>().await.unwrap() })
    })
}

fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}
