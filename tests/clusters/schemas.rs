//! JSON Schemas: every way to write, offline edges, merges, epochs, linked clusters and the dry run.

use serde_json::{Value, json};
use skerry_runtime::standard::STOCK;
use skerry_tests::cities::city;
use skerry_tests::processes::{Cluster, Edge, http, until};

use super::links::{automerge_url, link, put, until_read};
use super::plugins::deploy;
use super::requests::{BINARIES, create, sync_status};
use super::restore::archive;

/// The fields `a` and `b` exclude each other, so two valid writes can merge into an invalid document.
const SCHEMA: &str = r#"{"not": {"required": ["a", "b"]},
    "properties": {"n": {"minimum": 0}, "value": {"minimum": 0}, "remaining": {"minimum": 2}}}"#;

fn set(cluster: &Cluster, collection: &str) {
    cluster.cli(&["schema", "set", collection, SCHEMA]).unwrap();
}

fn send(url: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
    http(&format!("{url}/v1/{path}"), method, Some(body).filter(|body| !body.is_null())).unwrap()
}

fn path(name: &str) -> String {
    format!("collections/{}", name.replacen('/', "/documents/", 1))
}

/// Returns the ETag.
#[track_caller]
fn taken(url: &str, method: &str, name: &str, body: Value) -> String {
    let (status, answer) = send(url, method, &path(name), &body);
    assert!(status < 300, "{name}: {answer}");
    answer["etag"].as_str().unwrap_or_default().to_owned()
}

#[track_caller]
fn assert_below_minimum(problem: &Value, field: &str) {
    assert_eq!(
        json!([problem["status"], problem["path"], problem["rule"]]),
        json!([422, field, "minimum"]),
        "{problem}"
    );
}

#[track_caller]
fn refused(url: &str, method: &str, name: &str, body: Value, field: &str) {
    assert_below_minimum(&send(url, method, &path(name), &body).1, field);
}

fn offline_edge(cluster: &Cluster, name: &str) -> Edge {
    let edge = Edge::start(cluster, name);
    edge.synced();
    send(&edge.url(), "POST", "sync/offline", &Value::Null);
    edge
}

/// Returns the stranded changes.
fn reconnect(edge: &Edge) -> Vec<Value> {
    send(&edge.url(), "POST", "sync/online", &Value::Null);
    until("an empty outbox", || (sync_status(edge, "unsent") == 0).then_some(()));
    assert_eq!(send(&edge.url(), "POST", "sync", &Value::Null).0, 200);
    send(&edge.url(), "GET", "stranded", &Value::Null).1["stranded"].as_array().unwrap().clone()
}

fn shop() -> (Cluster, String) {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    for (name, policy) in [("items", "lww"), ("accounts", "strict"), ("visitors", "counter")] {
        create(&url, name, policy);
    }
    (cluster, url)
}

#[test]
fn every_way_to_write_is_checked_at_the_core_and_at_an_offline_edge() {
    let (cluster, core) = shop();
    ["items", "accounts", "visitors"].iter().for_each(|name| set(&cluster, name));
    let (edge, bad) = (offline_edge(&cluster, "till"), json!({"n": -1}));
    for (url, collection) in [(&core, "accounts"), (&core, "items"), (&edge.url(), "items")] {
        let name = format!("{collection}/rope");
        refused(url, "PUT", &name, bad.clone(), "/n");
        put(url, &name, &json!({"n": 1}));
        refused(url, "PUT", &name, bad.clone(), "/n");
        refused(url, "PATCH", &name, bad.clone(), "/n");
        let bulk = json!({"write": [{"put": "rope", "value": bad}]});
        let (_, answer) = send(url, "POST", &format!("collections/{collection}/documents"), &bulk);
        assert_below_minimum(&answer["results"][0]["problem"], "/n");
        let other = format!("{collection}/other");
        let both = json!({"write": [{"put": other, "value": {}}, {"put": name, "value": bad}]});
        assert_below_minimum(&send(url, "POST", "transactions", &both).1, "/n");
        until_read(url, &other, &Value::Null);
        until_read(url, &name, &json!({"n": 1}));
    }
    for url in [&core, &edge.url()] {
        refused(url, "POST", "visitors/door/operations", json!({"inc": -1}), "/value");
        let past = format!("items/net?base={}", taken(url, "PUT", "items/net", json!({"n": 1})));
        taken(url, "PATCH", "items/net", json!({"n": 2, "a": 1}));
        refused(url, "PATCH", &past, bad.clone(), "/n");
        taken(url, "PATCH", &past, json!({"n": 3, "b": 1}));
        let settle = |value| cluster.cli_through(url, &["conflicts", "settle", "items", "net", "--at", "/n", value]);
        assert!(settle("--value=-1").unwrap_err().contains("minimum"));
        settle("--value=4").unwrap();
        until_read(url, "items/net", &json!({"n": 4, "a": 1, "b": 1}));
    }
    assert_eq!(reconnect(&edge), [Value::Null; 0]);
}

#[test]
fn the_core_strands_what_an_edge_wrote_before_it_knew_the_schema() {
    let (cluster, core) = shop();
    put(&core, "items/hidden", &json!({"n": 1}));
    taken(&core, "POST", "visitors/door/operations", json!({"inc": 1}));
    let edge = offline_edge(&cluster, "till");
    ["items", "visitors"].iter().for_each(|name| set(&cluster, name));
    for (key, n) in [("new", -1), ("hidden", -1), ("good", 1), ("mended", -1), ("mended", 1)] {
        put(&edge.url(), &format!("items/{key}"), &json!({"n": n}));
    }
    taken(&edge.url(), "POST", "visitors/door/operations", json!({"inc": -2}));
    // This later write would hide the bad value in a conflict.
    put(&core, "items/hidden", &json!({"n": 2}));
    let mut stranded = reconnect(&edge);
    stranded.sort_by_key(|change| change["key"].to_string());
    assert_eq!(stranded.iter().map(|change| &change["key"]).collect::<Vec<_>>(), ["door", "hidden", "new"]);
    assert!(stranded.iter().all(|change| change.to_string().contains("rule minimum")));
    until_read(&core, "items/mended", &json!({"n": 1}));
    let retry = || send(&edge.url(), "POST", "stranded", &json!({"retry": stranded[2]["id"]}));
    assert_below_minimum(&retry().1, "/n");
    cluster.cli(&["schema", "remove", "items"]).unwrap();
    until("the retry", || (retry().0 == 200).then_some(()));
    until_read(&core, "items/new", &json!({"n": -1}));
}

#[test]
fn valid_writes_always_merge_and_the_result_stays_writable() {
    let (cluster, core) = shop();
    deploy(&cluster, STOCK.component, &[]).unwrap();
    create(&core, "stock", "plugin:shop");
    ["items", "visitors", "stock"].iter().for_each(|name| set(&cluster, name));
    put(&core, "items/rope", &json!({"n": 1}));
    put(&core, "stock/rope", &json!({"remaining": 5}));
    taken(&core, "POST", "visitors/door/operations", json!({"inc": 5}));
    let edges = ["a", "b"].map(|name| (name, offline_edge(&cluster, name)));
    for (name, edge) in &edges {
        taken(&edge.url(), "PATCH", "items/rope", json!({*name: 1}));
        taken(&edge.url(), "PATCH", "stock/rope", json!({"remaining": 3}));
        taken(&edge.url(), "POST", "visitors/door/operations", json!({"inc": -4}));
        assert_eq!(reconnect(edge), [Value::Null; 0]);
    }
    let (edge, url) = (&edges[1].1, edges[1].1.url());
    until_read(&url, "stock/rope", &json!({"remaining": 1}));
    until_read(&url, "visitors/door", &json!({"value": -3}));
    refused(&url, "PATCH", "stock/rope", json!({"remaining": 0}), "/remaining");
    refused(&url, "POST", "visitors/door/operations", json!({"inc": -1}), "/value");
    taken(&url, "PATCH", "items/rope", json!({"n": 2}));
    taken(&url, "PATCH", "stock/rope", json!({"n": 2}));
    taken(&url, "POST", "visitors/door/operations", json!({"inc": 1}));
    assert_eq!(reconnect(edge), [Value::Null; 0]);
    until_read(&core, "items/rope", &json!({"a": 1, "b": 1, "n": 2}));
    until_read(&core, "stock/rope", &json!({"remaining": 1, "n": 2}));
    until_read(&core, "visitors/door", &json!({"value": -2}));
}

#[test]
fn a_valid_write_to_an_ended_epoch_merges() {
    let (cluster, core) = shop();
    set(&cluster, "items");
    let past = format!("items/rope?base={}", taken(&core, "PUT", "items/rope", json!({"n": 1})));
    let (edge, first) = (offline_edge(&cluster, "till"), automerge_url(&core, "items/rope"));
    taken(&edge.url(), "PATCH", "items/rope", json!({"a": 1}));
    let mut noise = (0_u64..).map(|number| blake3::hash(&number.to_le_bytes()).to_string());
    until("a new epoch", || {
        taken(&core, "PATCH", "items/rope", json!({"filler": noise.by_ref().take(4_000).collect::<String>()}));
        taken(&core, "PUT", "items/rope", json!({"n": 1, "b": 1}));
        (automerge_url(&core, "items/rope") != first).then_some(())
    });
    assert_eq!(reconnect(&edge), [Value::Null; 0]);
    until_read(&core, "items/rope", &json!({"n": 1, "a": 1, "b": 1}));
    taken(&core, "PATCH", "items/rope", json!({"a": null}));
    refused(&core, "PATCH", &past, json!({"n": -1}), "/n");
    taken(&core, "PATCH", &past, json!({"a": 2}));
    until_read(&core, "items/rope", &json!({"n": 1, "a": 2, "b": 1}));
}

#[test]
fn linked_clusters_share_the_schema_and_refuse_no_document() {
    let (berlin, munich) = (city(BINARIES, "berlin", 1, 1), city(BINARIES, "munich", 1, 1));
    [&berlin, &munich].iter().for_each(|city| create(&city.url(0), "items", "lww"));
    put(&munich.url(0), "items/old", &json!({"n": -1}));
    set(&berlin, "items");
    munich.cli(&["schema", "set", "items", "{}"]).unwrap();
    assert!(munich.cli(&["replica", "link", &berlin.url(0)]).unwrap_err().contains("different schemas"));
    set(&munich, "items");
    link(&munich, &berlin.url(0));
    until_read(&berlin.url(0), "items/old", &json!({"n": -1}));
    create(&berlin.url(0), "later", "lww");
    set(&berlin, "later");
    until("the schema", || munich.cli(&["schema", "show", "later"]).ok());
    refused(&munich.url(0), "PUT", "later/new", json!({"n": -1}), "/n");
    assert!(munich.cli(&["schema", "remove", "later"]).unwrap_err().contains("berlin is the home"));
    berlin.cli(&["schema", "remove", "later"]).unwrap();
    until("no schema", || munich.cli(&["schema", "show", "later"]).err());
    put(&munich.url(0), "later/new", &json!({"n": -1}));
}

#[test]
fn a_dry_run_lists_the_invalid_documents_of_all_pages() {
    let (cluster, core) = shop();
    for half in [0..600, 600..1_200] {
        let writes: Vec<_> = half.map(|at| json!({"put": format!("{at:04}"), "value": {"n": at % 550 - 1}})).collect();
        assert_eq!(send(&core, "POST", "collections/accounts/documents", &json!({"write": writes})).0, 200);
    }
    let arguments = ["--url", &core, "schema", "set", "accounts", SCHEMA, "--dry-run"];
    let run = std::process::Command::new(BINARIES.skerry).args(arguments).output().unwrap();
    let [listed, said] = [run.stdout, run.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(listed.lines().map(|line| &line[..4]).collect::<Vec<_>>(), ["0000", "0550", "1100"]);
    assert!(!run.status.success() && said.contains("3 of 1200"), "{said}");
    assert!(cluster.cli(&["schema", "show", "accounts"]).unwrap_err().contains("no schema"));
    set(&cluster, "accounts");
    taken(&core, "PUT", "accounts/0000", json!({"n": -1, "note": "still writable"}));
    taken(&core, "DELETE", "accounts/0550", Value::Null);
    refused(&core, "PUT", "accounts/0550", json!({"n": -1}), "/n");
}

#[test]
fn a_deleted_collection_returns_with_its_schema_and_its_invalid_documents() {
    let (cluster, core) = shop();
    put(&core, "items/old", &json!({"n": -1}));
    set(&cluster, "items");
    archive(&cluster);
    cluster.cli(&["restore-point", "create", "before"]).unwrap();
    cluster.cli(&["collection", "delete", "items", "--yes"]).unwrap();
    cluster.cli(&["restore", "--collection", "items", "--at", "before"]).unwrap();
    until_read(&core, "items/old", &json!({"n": -1}));
    refused(&core, "PUT", "items/new", json!({"n": -1}), "/n");
}
