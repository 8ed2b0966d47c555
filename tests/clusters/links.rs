//! Linked clusters: both directions, homes, plugins, held documents, restores, removals, bad input, and the list of replicas.

use std::time::Duration;

use serde_json::{Value, json};
use skerry_runtime::standard::{BOUNDED_COUNTER, MULTI_VALUE, STOCK};
use skerry_tests::cities::{Line, Mesh, city, replica, until_listed};
use skerry_tests::processes::{Cluster, Edge, free_port, http, metrics, until};

use super::lines::{large, proxy, short_bodies, slow};
use super::plugins::deploy;
use super::requests::{BINARIES, create, read, sync_status, write};
use super::restore::archive;

pub(super) fn link(from: &Cluster, url: &str) {
    from.cli(&["replica", "link", url]).unwrap();
}

fn document(url: &str, name: &str) -> String {
    let (collection, key) = name.split_once('/').unwrap();
    format!("{url}/v1/collections/{collection}/documents/{key}")
}

/// Waits until a document, such as `items/rope`, has this content. Null means that it does not exist.
#[track_caller]
pub(super) fn until_read(url: &str, name: &str, expected: &Value) {
    let get = || http(&document(url, name), "GET", None).ok();
    let what =
        std::fmt::from_fn(|f| write!(f, "{name} at {url} to be {expected:.200}, not {:.400}", format!("{:?}", get())));
    until(what, || {
        let (status, body) = get()?;
        (if expected.is_null() { status == 404 } else { body == *expected }).then_some(())
    });
}

#[track_caller]
pub(super) fn put(url: &str, name: &str, body: &Value) {
    let answer = http(&document(url, name), "PUT", Some(body)).unwrap();
    assert!(answer.0 < 300, "{name} at {url}: {answer:?}");
}

#[track_caller]
pub(super) fn increment(url: &str, by: i64) {
    let answer = http(&document(url, "visitors/door/operations"), "POST", Some(&json!({ "inc": by }))).unwrap();
    assert!(answer.0 < 300, "{url}: {answer:?}");
}

pub(super) fn until_count(url: &str, count: i64) {
    until_read(url, "visitors/door", &json!({ "value": count }));
}

pub(super) fn until_collection(cluster: &Cluster, name: &str) -> String {
    until(format!("the collection {name}"), || cluster.cli(&["collection", "show", name]).ok())
}

fn versions(url: &str, name: &str) -> usize {
    let (_, history) = http(&format!("{}/history", document(url, name)), "GET", None).unwrap();
    history["versions"].as_array().unwrap().len()
}

pub(super) fn automerge_url(url: &str, name: &str) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = skerry_tests::processes::http_client().build().unwrap();
    let answer = runtime.block_on(async { client.get(document(url, name)).send().await }).unwrap();
    answer.headers()["skerry-automerge-url"].to_str().unwrap().to_owned()
}

#[test]
fn clusters_with_their_own_past_become_equal_while_nodes_die() {
    let (mut berlin, mut munich) = (city(BINARIES, "berlin", 3, 3), city(BINARIES, "munich", 3, 2));
    for (cluster, name, visitors) in [(&berlin, "berlin", 3), (&munich, "munich", 5)] {
        create(&cluster.url(0), "visitors", "counter");
        create(&cluster.url(0), "items", "lww");
        increment(&cluster.url(0), visitors);
        put(&cluster.url(0), &format!("items/{name}"), &json!({ "from": name }));
        put(&cluster.url(0), "items/both", &json!({ name: true }));
    }
    munich.cli(&["collection", "create", "notes", "--policy", "lww", "--local"]).unwrap();
    link(&munich, &berlin.url(0));
    for url in [berlin.url(1), munich.url(2)] {
        until_count(&url, 8);
        until_read(&url, "items/berlin", &json!({ "from": "berlin" }));
        until_read(&url, "items/munich", &json!({ "from": "munich" }));
        until_read(&url, "items/both", &json!({ "berlin": true, "munich": true }));
    }
    assert_eq!(automerge_url(&berlin.url(0), "items/munich"), automerge_url(&munich.url(0), "items/munich"));
    berlin.cli(&["collection", "show", "notes"]).unwrap_err();

    // Edges with the same name in both clusters are different writers.
    let shops = [Edge::start(&berlin, "shop-1"), Edge::start(&munich, "shop-1")];
    shops.iter().for_each(Edge::synced);
    increment(&shops[0].url(), 30);
    increment(&shops[1].url(), 50);
    shops.iter().for_each(|shop| until_count(&shop.url(), 88));

    berlin.kill(0);
    munich.kill(0);
    for (cluster, name) in [(&berlin, "berlin"), (&munich, "munich")] {
        for number in 0..20 {
            let key = format!("{name}-{number}");
            until("a write", || {
                (200..300).contains(&write(&cluster.url(1), "PUT", "items", &key, &json!({}))).then_some(())
            });
        }
    }
    for (url, name) in [(berlin.url(2), "munich"), (munich.url(2), "berlin")] {
        (0..20).for_each(|number| until_read(&url, &format!("items/{name}-{number}"), &json!({})));
    }
    until("a confirmed write", || munich.cli_at(1, &["put", "items", "safe", "{}", "--wait", "clusters"]).ok());
    assert_eq!(read(&berlin.url(1), "items", "safe"), Some(json!({})));
    let listed = berlin.cli_at(2, &["replica", "list"]).unwrap();
    let rows: Vec<_> =
        listed.lines().skip(1).map(|row| row.split_whitespace().take(2).collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(rows[..4], ["node-1 voter", "node-2 voter", "node-3 voter", "munich cluster"], "{listed}");
    assert_eq!(replica(&berlin.url(2), "node-1")["state"], "silent");
}

#[test]
fn only_the_home_decides_and_a_home_can_move() {
    let mesh = Mesh::start(BINARIES, 2, 2);
    let ([berlin, munich], [at_berlin, at_munich]) = ([&mesh.cities[0], &mesh.cities[1]], [mesh.url(0), mesh.url(1)]);
    create(&at_berlin, "accounts", "strict");
    put(&at_berlin, "accounts/ann", &json!({ "balance": 1 }));
    until_read(&at_munich, "accounts/ann", &json!({ "balance": 1 }));
    let (status, problem) = http(&document(&at_munich, "accounts/ann"), "PUT", Some(&json!({}))).unwrap();
    assert_eq!(status, 409, "{problem}");
    assert!(problem["detail"].as_str().unwrap().contains(&mesh.lines[&(0, 1)].url()), "{problem}");
    let refused = munich.cli(&["collection", "delete", "accounts", "--yes"]).unwrap_err();
    assert!(refused.contains("berlin is the home"), "{refused}");
    let listed = munich.cli(&["collection", "list"]).unwrap();
    assert!(listed.lines().any(|line| line.starts_with("accounts") && line.ends_with("berlin")), "{listed}");

    put(&at_berlin, "accounts/ann", &json!({ "balance": 2 }));
    berlin.cli(&["collection", "set-home", "accounts", "munich"]).unwrap();
    assert_eq!(write(&at_berlin, "PUT", "accounts", "ann", &json!({})), 409);
    until("the new home", || {
        (write(&at_munich, "PATCH", "accounts", "ann", &json!({ "moved": true })) == 200).then_some(())
    });
    until_read(&at_berlin, "accounts/ann", &json!({ "balance": 2, "moved": true }));

    mesh.cut_off(&[0]);
    munich.cli(&["collection", "delete", "accounts", "--yes"]).unwrap();
    create(&at_munich, "accounts", "lww");
    put(&at_munich, "accounts/bob", &json!({}));
    mesh.heal();
    until_read(&at_berlin, "accounts/bob", &json!({}));
    assert_eq!(read(&at_berlin, "accounts", "ann"), None);
}

#[test]
fn a_plugin_follows_its_collection_and_the_clusters_come_to_rest() {
    let mesh = Mesh::start(BINARIES, 3, 1);
    let urls = [0, 1, 2].map(|city| mesh.url(city));
    deploy(&mesh.cities[0], STOCK.component, &[]).unwrap();
    mesh.cities[0].cli(&["collection", "create", "items", "--policy", "plugin:shop"]).unwrap();
    mesh.cities[0].cli(&["collection", "create", "settled", "--policy", "plugin:shop", "--settle"]).unwrap();
    let names = ["items/rope", "settled/rope"];
    let until_all = |name, remaining: Value| {
        for url in &urls {
            let get = || http(&document(url, name), "GET", None).unwrap().1;
            let what = std::fmt::from_fn(|f| write!(f, "{remaining} of {name} at {url}: {}", get()));
            until(what, || (get()["remaining"] == remaining).then_some(()));
        }
    };
    names.iter().for_each(|name| put(&urls[0], name, &json!({ "remaining": 10 })));
    names.iter().for_each(|name| until_all(name, json!(10)));
    mesh.lines.values().for_each(Line::cut);
    for name in names {
        put(&urls[1], name, &json!({ "remaining": 9 }));
        put(&urls[2], name, &json!({ "remaining": 8 }));
    }
    // Berlin bridges the line between the other two.
    mesh.lines[&(0, 1)].heal();
    mesh.lines[&(0, 2)].heal();
    names.iter().for_each(|name| until_all(name, json!(7)));
    mesh.heal();
    mesh.until_current();
    let before = urls.each_ref().map(|url| versions(url, "settled/rope"));

    let refused = deploy(&mesh.cities[1], MULTI_VALUE.component, &[]).unwrap_err();
    assert!(refused.contains("berlin is the home"), "{refused}");
    deploy(&mesh.cities[0], MULTI_VALUE.component, &[]).unwrap();
    until_all("items/rope", json!([8, 9]));
    mesh.cities.iter().for_each(|city| drop(city.cli(&["replica", "recopy", "berlin"])));
    mesh.until_current();
    until_all("settled/rope", json!(7));
    assert_eq!(urls.each_ref().map(|url| versions(url, "settled/rope")), before);
    urls.iter().for_each(|url| assert!(metrics(url, "skerry_link_differing_views") < 1.0));
}

#[test]
fn a_document_that_would_be_too_long_is_held_and_nothing_else_waits() {
    let mesh = Mesh::start(BINARIES, 2, 1);
    let urls = [mesh.url(0), mesh.url(1)];
    create(&urls[0], "items", "lww");
    put(&urls[0], "items/long", &json!({}));
    until_read(&urls[1], "items/long", &json!({}));
    mesh.cut_off(&[0]);
    for (number, url) in urls.iter().enumerate() {
        let half = json!({ format!("half-{number}"): large(600_000, number as u64)["scan"] });
        assert_eq!(write(url, "PATCH", "items", "long", &half), 200);
        put(url, &format!("items/after-{number}"), &json!({}));
    }
    mesh.heal();
    until_read(&urls[0], "items/after-1", &json!({}));
    until_read(&urls[1], "items/after-0", &json!({}));
    until("the hold", || (replica(&urls[0], "munich")["link"]["held"] == 1).then_some(()));
    let shown = mesh.cities[0].cli(&["replica", "show", "munich"]).unwrap();
    assert!(shown.contains("holding") && shown.contains("held: items/long"), "{shown}");
    mesh.cities[0].cli(&["put", "items", "other", "{}", "--wait", "clusters"]).unwrap();
    // A cluster that holds a document back does not count among those that have the write.
    assert_eq!(write(&urls[0], "PATCH", "items", "long?wait=clusters", &json!({ "n": 1 })), 503);

    assert_eq!(write(&urls[0], "PATCH", "items", "long", &json!({ "half-0": null, "n": null })), 200);
    let rest = read(&urls[1], "items", "long").unwrap();
    until_read(&urls[0], "items/long", &rest);
    mesh.until_current();
}

#[test]
fn a_cluster_that_was_away_longer_than_the_feed_gets_deletes_and_writes() {
    let options = ["--history", "1", "--rejoin-window", "1"];
    let [berlin, munich] = [3, 2].map(|shards| Cluster::start_with(BINARIES, 1, shards, &options));
    let (line, urls) = (Line::to(&berlin.url(0)), [berlin.url(0), munich.url(0)]);
    create(&urls[0], "items", "lww");
    let names: Vec<_> = (0..40).map(|number| format!("items/{number}")).collect();
    names.iter().for_each(|name| put(&urls[0], name, &json!({ "n": 0 })));
    link(&munich, &line.url());
    names.iter().for_each(|name| until_read(&urls[1], name, &json!({ "n": 0 })));
    line.cut();
    names[..20].iter().for_each(|name| assert_eq!(http(&document(&urls[0], name), "DELETE", None).unwrap().0, 200));
    assert_eq!(write(&urls[0], "PATCH", "items", "39", &json!({ "berlin": 1 })), 200);
    assert_eq!(write(&urls[1], "PATCH", "items", "39", &json!({ "munich": 1 })), 200);
    let shards =
        || http(&format!("{}/v1/cluster", urls[0]), "GET", None).unwrap().1["shards"].as_array().unwrap().clone();
    let number = |value: &Value| value.to_string().trim_matches('"').parse::<u64>().unwrap();
    let written = shards().iter().map(|shard| number(&shard["scn"])).max().unwrap();
    until("the feed to end", || {
        (0..20).for_each(|number| put(&urls[0], &format!("items/tick-{number}"), &json!({ "at": free_port() })));
        shards().iter().all(|shard| number(&shard["feed_from"]) >= written).then_some(())
    });
    line.heal();
    for url in &urls {
        names[..20].iter().for_each(|name| until_read(url, name, &Value::Null));
        names[20..39].iter().for_each(|name| until_read(url, name, &json!({ "n": 0 })));
        until_read(url, "items/39", &json!({ "n": 0, "berlin": 1, "munich": 1 }));
    }
}

pub(super) fn lose_and_restore(cluster: &mut Cluster, backup: &str, options: &[&str]) {
    let (url, data, node) = (cluster.url(0), cluster.data(0), cluster.node_port(0).to_string());
    cluster.kill(0);
    std::fs::remove_dir_all(&data).unwrap();
    let places = ["--data", data.to_str().unwrap(), "--http", &url[7..], "--node-addr", &node];
    cluster.cli(&[&["restore", "--from", backup], options, &places].concat()).unwrap();
    cluster.start_node(0);
    cluster.ready();
}

#[test]
fn a_restored_cluster_gets_back_what_the_others_and_its_edges_have() {
    let mut mesh = Mesh::start(BINARIES, 2, 2);
    let (at_berlin, at_munich) = (mesh.url(0), mesh.url(1));
    for (name, policy) in [("visitors", "counter"), ("items", "json"), ("accounts", "strict")] {
        create(&at_berlin, name, policy);
    }
    deploy(&mesh.cities[0], BOUNDED_COUNTER.component, &[]).unwrap();
    create(&at_berlin, "seats", "plugin:shop");
    mesh.cities[0].cli(&["collection", "create", "desks", "--policy", "plugin:shop", "--local"]).unwrap();
    let seats = |operation| http(&document(&at_berlin, "seats/opera/operations"), "POST", Some(&operation)).unwrap().0;
    assert_eq!(seats(json!({ "add": 2 })), 201);
    put(&at_berlin, "items/log", &json!({ "lines": [] }));
    let backup = format!("file://{}", mesh.cities[0].folder().join("backup").display());
    let shop = Edge::start(&mesh.cities[0], "shop-1");
    shop.synced();
    let work = |by: i64, lines: Value| {
        increment(&shop.url(), by);
        put(&shop.url(), "items/log", &json!({ "lines": lines }));
    };
    work(1, json!(["saved"]));
    shop.synced();
    mesh.cities[0].cli(&["backup", "create", "--to", &backup]).unwrap();
    work(10, json!(["saved", "heard"]));
    assert_eq!(seats(json!({ "take": 2 })), 200);
    put(&at_berlin, "accounts/ann", &json!({ "balance": 1 }));
    shop.synced();
    mesh.until_current();
    mesh.cut_off(&[0]);
    work(100, json!(["saved", "heard", "lost"]));
    shop.synced();

    increment(&at_munich, 1_000);
    lose_and_restore(&mut mesh.cities[0], &backup, &["--at", "end"]);
    // Clients are served at once, but strict collections, rights and edges wait for Munich.
    assert_eq!(seats(json!({ "take": 2 })), 503);
    let local = http(&document(&at_berlin, "desks/hall/operations"), "POST", Some(&json!({ "add": 2 })));
    assert_eq!(local.unwrap().0, 201);
    increment(&at_berlin, 10_000);
    assert_eq!(write(&at_berlin, "PUT", "accounts", "ann", &json!({})), 503);
    let reading = json!({ "read": ["accounts/ann"] });
    assert_eq!(http(&format!("{at_berlin}/v1/transactions"), "POST", Some(&reading)).unwrap().0, 503);
    until("the edge to say why it waits", || {
        shop.status().filter(|status| status.to_string().contains("latest writes from munich"))
    });
    mesh.heal();
    for url in [&at_berlin, &at_munich, &shop.url()] {
        until_count(url, 11_111);
        until_read(url, "items/log", &json!({ "lines": ["saved", "heard", "lost"] }));
    }
    until_read(&at_berlin, "accounts/ann", &json!({ "balance": 1 }));
    assert_eq!(sync_status(&shop, "stranded"), 0);
    assert_eq!(seats(json!({ "take": 2 })), 422);
}

#[test]
fn a_copy_from_the_archive_is_not_linked() {
    let mesh = Mesh::start(BINARIES, 2, 1);
    create(&mesh.url(0), "accounts", "strict");
    put(&mesh.url(0), "accounts/ann", &json!({}));
    until_read(&mesh.url(1), "accounts/ann", &json!({}));
    let store = archive(&mesh.cities[1]);
    let (_node, copy) = super::restore::restored(&mesh.cities[1], &store, "end", &["--copy"]);
    assert_eq!(replica(&copy, "berlin")["status"], 404);
    put(&copy, "accounts/ann", &json!({ "is_copy": true }));
}

#[test]
fn both_sides_of_a_new_link_count_all_clusters_before_the_first_pull() {
    let mesh = Mesh::start(BINARIES, 2, 1);
    let [paris, lyon] = ["paris", "lyon"].map(|name| city(BINARIES, name, 1, 1));
    link(&lyon, &paris.url(0));
    let line = Line::delayed(&mesh.url(0), Duration::from_millis(500));
    link(&paris, &line.url());
    line.cut();
    assert_eq!(replica(&paris.url(0), "munich")["kind"], "cluster");
    assert_eq!(replica(&mesh.url(0), "lyon")["kind"], "cluster");
}

#[test]
fn two_clusters_with_one_name_are_called_after_their_ids() {
    let mesh = Mesh::start(BINARIES, 3, 1);
    let (berlin, id) = (&mesh.cities[0], replica(&mesh.url(0), "munich")["link"]["id"].clone());
    mesh.cut_off(&[1]);
    mesh.cities[1..].iter().for_each(|city| drop(city.cli(&["cluster", "name", "bonn"]).unwrap()));
    mesh.heal();
    let munich = format!("cluster-{:.8}", id.as_str().unwrap());
    let said = until("the name from the id", || berlin.cli(&["replica", "show", &munich]).ok());
    assert!(said.contains("two clusters are called bonn"), "{said}");
    berlin.cli(&["replica", "remove", "bonn"]).unwrap_err();
    berlin.cli(&["replica", "remove", &munich]).unwrap();
    assert_ne!(until_listed(&mesh.url(0), "bonn", "current")["link"]["id"], id);
}

#[test]
fn a_lost_cluster_is_removed_and_its_collections_get_a_new_home() {
    let mesh = Mesh::start(BINARIES, 3, 1);
    let [berlin, munich, hamburg] = [0, 1, 2].map(|city| &mesh.cities[city]);
    create(&mesh.url(1), "accounts", "strict");
    create(&mesh.url(0), "items", "lww");
    until_collection(munich, "items");
    until_collection(hamburg, "items");
    mesh.lines[&(0, 1)].cut();
    mesh.lines[&(0, 2)].cut();
    munich.cli(&["put", "accounts", "ann", r#"{"balance": 1}"#, "--wait", "clusters"]).unwrap();
    mesh.cut_off(&[1]);
    mesh.lines[&(0, 2)].heal();
    until_collection(berlin, "accounts");
    let refused = berlin.cli(&["replica", "remove", "munich"]).unwrap_err();
    assert!(refused.contains("--home"), "{refused}");
    berlin.cli(&["replica", "remove", "munich", "--home", "berlin"]).unwrap();
    until("the new home", || {
        (write(&mesh.url(0), "PATCH", "accounts", "ann", &json!({ "n": 2 })) == 200).then_some(())
    });
    until_read(&mesh.url(2), "accounts/ann", &json!({ "balance": 1, "n": 2 }));
    until("hamburg to hear of it", || (replica(&mesh.url(2), "munich")["status"] == 404).then_some(()));

    mesh.heal();
    put(&mesh.url(1), "items/late", &json!({}));
    until("munich to be refused", || {
        munich.cli(&["replica", "show", "berlin"]).ok().filter(|said| said.contains("was removed"))
    });
    assert_eq!(read(&mesh.url(0), "items", "late"), None);
    let url = mesh.lines[&(0, 1)].url();
    let refused = munich.cli(&["replica", "link", &url]).unwrap_err();
    assert!(refused.contains("--again"), "{refused}");
    munich.cli(&["replica", "link", &url, "--again"]).unwrap();
    until_read(&mesh.url(2), "items/late", &json!({}));
    until_read(&mesh.url(1), "accounts/ann", &json!({ "balance": 1, "n": 2 }));
}

#[test]
fn a_link_that_cannot_work_is_refused_and_changes_nothing() {
    let (berlin, munich) = (city(BINARIES, "berlin", 1, 1), city(BINARIES, "munich", 1, 1));
    let (at_berlin, at_munich) = (berlin.url(0), munich.url(0));
    let refused = |arguments: &[&str], expected: &str| {
        let said = munich.cli(arguments).unwrap_err();
        assert!(said.contains(expected), "{said}");
    };
    let edge = Edge::start(&berlin, "shop-1");
    refused(&["replica", "link", "berlin city"], "is not the URL of a node");
    refused(&["replica", "link", &at_munich], "is this cluster");
    refused(&["replica", "link", &edge.url()], "is an edge");
    let nobody = json!({ "urls": [format!("http://127.0.0.1:{}", free_port())] });
    assert_eq!(http(&format!("{at_munich}/v1/replicas"), "POST", Some(&nobody)).unwrap().0, 503);
    create(&at_berlin, "items", "strict");
    put(&at_berlin, "items/a", &json!({}));
    for (policy, expected) in [("counter", "store documents differently"), ("strict", "both clusters have written")] {
        create(&at_munich, "items", policy);
        write(&at_munich, "PUT", "items", "b", &json!({}));
        refused(&["replica", "link", &at_berlin], expected);
        refused(&["put", "items", "c", "{}", "--wait", "clusters"], "no cluster is linked");
        munich.cli(&["collection", "delete", "items", "--yes"]).unwrap();
    }
    for url in [&at_berlin, &at_munich] {
        create(url, "accounts", "strict");
    }
    put(&at_munich, "accounts/ann", &json!({}));
    refused(&["replica", "link", &at_berlin], "has documents only here");
    berlin.cli(&["collection", "delete", "accounts", "--yes"]).unwrap();
    assert_eq!(replica(&at_berlin, "munich")["status"], 404);
    assert!(!berlin.cli(&["collection", "show", "items"]).unwrap().contains("home"));
    assert_eq!(http(&format!("{at_berlin}/v1/link"), "POST", Some(&json!({ "not": "a frame" }))).unwrap().0, 400);
    link(&munich, &at_berlin);
    refused(&["replica", "link", &at_berlin], "linked already");
    refused(&["cluster", "name", "berlin"], "two clusters would be called berlin");
}

#[test]
fn edges_and_clusters_are_paused_compared_and_removed() {
    let mesh = Mesh::start(BINARIES, 2, 2);
    let (berlin, url) = (&mesh.cities[0], mesh.url(0));
    create(&url, "items", "lww");
    until_collection(&mesh.cities[1], "items");
    let shop = Edge::start(berlin, "shop-1");
    until_listed(&url, "shop-1", "current");
    for name in ["shop-1", "munich"] {
        berlin.cli(&["replica", "pause", name]).unwrap();
        assert_eq!(replica(&url, name)["state"], "paused");
    }
    put(&shop.url(), "items/shop", &json!({}));
    put(&mesh.url(1), "items/munich", &json!({}));
    until("the edge to be paused", || {
        shop.status().filter(|status| status.to_string().contains("replica resume shop-1"))
    });
    until("munich to be paused", || {
        Some(replica(&mesh.url(1), "berlin")).filter(|it| it.to_string().contains("has paused"))
    });
    let said = mesh.cities[1].cli(&["replica", "resume", "berlin"]).unwrap();
    assert!(said.contains("had not paused"), "{said}");
    let refused = berlin.cli(&["put", "items", "safe", "{}", "--wait", "clusters"]).unwrap_err();
    assert!(refused.contains("nothing was written"), "{refused}");
    ["shop", "munich", "safe"].iter().for_each(|key| assert_eq!(read(&url, "items", key), None));
    for name in ["shop-1", "munich"] {
        berlin.cli(&["replica", "resume", name]).unwrap();
    }
    until_read(&mesh.url(1), "items/shop", &json!({}));
    until_read(&shop.url(), "items/munich", &json!({}));

    mesh.until_current();
    let named = |url: &str| metrics(url, "skerry_link_documents_total{how=\"named\"}");
    let before = [named(&url), named(&mesh.url(1))];
    for name in ["shop-1", "munich"] {
        berlin.cli(&["replica", "recopy", name]).unwrap();
    }
    until("both to name both documents", || {
        (named(&url) >= before[0] + 2.0 && named(&mesh.url(1)) >= before[1] + 2.0).then_some(())
    });
    put(&url, "items/later", &json!({}));
    until_read(&shop.url(), "items/later", &json!({}));

    berlin.cli(&["replica", "remove", "shop-1"]).unwrap();
    until("the edge to be refused", || shop.status().filter(|status| status.to_string().contains("was removed")));
    assert_eq!(replica(&url, "shop-1")["status"], 404);
}

#[test]
fn a_node_copies_its_shards_anew_while_clients_write() {
    let mut cluster = Cluster::start(BINARIES, 3, 2);
    create(&cluster.url(0), "items", "lww");
    let mut written = 0;
    // The leader of shard 0, and then a follower.
    for (node, is_busy) in [(cluster.leader(), true), ((cluster.leader() + 1) % 3, false)] {
        let (url, other, name) = (cluster.url(node), cluster.url((node + 1) % 3), format!("node-{}", node + 1));
        let generations =
            || ["0", "1"].map(|shard| metrics(&url, &format!("skerry_state_generation{{shard=\"{shard}\"")));
        let before = generations();
        until("the command to be taken", || cluster.cli(&["replica", "recopy", &name]).ok());
        until("new copies of both shards", || {
            // The second node copies while the cluster is idle.
            written += u32::from(is_busy && write(&other, "PUT", "items", &written.to_string(), &json!({})) < 300);
            generations().iter().zip(before).all(|(now, before)| *now > before).then_some(())
        });
        until_listed(&other, &name, "current");
        (0..written).for_each(|number| until_read(&url, &format!("items/{number}"), &json!({})));
    }
    cluster.kill(2);
    let refused = cluster.cli(&["replica", "recopy", "node-2"]).unwrap_err();
    assert!(refused.contains("must form a quorum"), "{refused}");
}

#[test]
fn a_change_reaches_each_cluster_of_a_mesh_once() {
    const CHANGES: u64 = 50;
    const BYTES: u64 = 20_000;
    let mesh = Mesh::start(BINARIES, 5, 1);
    create(&mesh.url(0), "items", "lww");
    mesh.cities.iter().for_each(|city| drop(until_collection(city, "items")));
    let carried = || mesh.lines.values().map(Line::bytes).sum::<u64>();
    let before = carried();
    for number in 0..CHANGES {
        put(&mesh.url(0), &format!("items/{number}"), &large(usize::try_from(BYTES).unwrap(), number));
    }
    mesh.until_current();
    // With relays, each of the four others would get it four times.
    let bytes = carried() - before;
    assert!(bytes < 2 * 4 * CHANGES * BYTES, "{bytes} bytes");
}

#[test]
fn documents_cross_a_slow_line_that_breaks_off_and_a_proxy_that_takes_short_bodies() {
    for carry in [slow, short_bodies] {
        let clusters = ["berlin", "munich"].map(|name| city(BINARIES, name, 1, 1));
        for (side, cluster) in clusters.iter().enumerate() {
            create(&cluster.url(0), "items", "lww");
            (0..60).for_each(|number| put(&cluster.url(0), &format!("items/{side}-{number}"), &large(5_000, number)));
        }
        link(&clusters[1], &proxy(&clusters[0].url(0), carry));
        for (side, cluster) in clusters.iter().rev().enumerate() {
            (0..60).for_each(|number| {
                until_read(&cluster.url(0), &format!("items/{side}-{number}"), &large(5_000, number))
            });
        }
    }
}
