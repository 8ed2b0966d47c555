//! Accidents with machines, folders and devices in real use.

use std::io::Write as _;
use std::net::TcpStream;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, http, until};

use super::recover::{copy, recover, shown};
use super::requests::{BINARIES, create, read, sync_status, write};

fn put(url: &str, key: &str) {
    assert_eq!(write(url, "PUT", "items", key, &json!({ "key": key })), 201);
}

/// A virtual machine is reverted, so the node's folder is older than the writes that the node has acknowledged. The
/// node must catch up, and no acknowledged write may be lost, even if another node fails afterwards.
#[test]
fn a_node_on_an_older_copy_of_its_folder_loses_no_write() {
    let mut cluster = Cluster::start(BINARIES, 3, 1);
    create(&cluster.url(0), "items", "strict");
    put(&cluster.url(0), "first");
    assert!(cluster.node(2).stop());
    let copied = cluster.folder().join("copied");
    copy(&cluster.data(2), &copied);
    cluster.start_node(2);
    cluster.ready();
    // The two other nodes acknowledge these writes while node 2 is off.
    cluster.kill(1);
    (0..5).for_each(|number| put(&cluster.url(0), &format!("later-{number}")));
    assert!(cluster.node(2).stop());
    std::fs::remove_dir_all(cluster.data(2)).unwrap();
    copy(&copied, &cluster.data(2));
    cluster.start_node(2);
    cluster.start_node(1);
    cluster.ready();
    cluster.kill(0);
    for node in [1, 2] {
        until("every document", || {
            let found = (0..5).filter(|number| read(&cluster.url(node), "items", &format!("later-{number}")).is_some());
            (found.count() == 5).then_some(())
        });
    }
    put(&cluster.url(2), "last");
}

/// Two of three folders are replaced by older copies, and the cluster continues without the writes that only the third
/// node has. That node must stop before the others overwrite its data.
#[test]
fn a_node_stops_before_others_replace_what_it_has_applied() {
    let mut cluster = Cluster::start(BINARIES, 3, 1);
    create(&cluster.url(0), "items", "strict");
    put(&cluster.url(0), "first");
    (0..3).for_each(|node| assert!(cluster.node(node).stop()));
    let copies = [0, 1].map(|node| cluster.folder().join(format!("copied-{node}")));
    (0..2).for_each(|node| copy(&cluster.data(node), &copies[node]));
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.ready();
    (0..5).for_each(|number| put(&cluster.url(2), &format!("lost-{number}")));
    until("node 3 to have these documents", || {
        let at = format!("{}/v1/collections/items/documents/lost-4?consistency=local", cluster.url(2));
        http(&at, "GET", None).is_ok_and(|(status, _)| status == 200).then_some(())
    });
    (0..3).for_each(|node| assert!(cluster.node(node).stop()));
    for node in [0, 1] {
        std::fs::remove_dir_all(cluster.data(node)).unwrap();
        copy(&copies[node], &cluster.data(node));
        cluster.start_node(node);
    }
    until("two nodes to work", || (write(&cluster.url(0), "PUT", "items", "new", &json!({})) == 201).then_some(()));
    // The two nodes restart to reach a higher term than node 3 knows. Otherwise node 3 could become the leader.
    (0..2).for_each(|node| assert!(cluster.node(node).stop()));
    (0..2).for_each(|node| cluster.start_node(node));
    until("two nodes to work", || (write(&cluster.url(0), "PUT", "items", "next", &json!({})) == 201).then_some(()));
    (0..9).for_each(|number| put(&cluster.url(0), &format!("new-{number}")));
    cluster.start_node(2);
    assert!(!cluster.node(2).ended());
    // The data of node 3 can still be chosen instead.
    (0..2).for_each(|node| cluster.kill(node));
    let folder = cluster.data(2);
    let id = shown(&folder)["cluster"].as_str().unwrap().to_owned();
    recover(&folder, &["--make-sole-member", "--confirm", &id]).unwrap();
    cluster.start_node(2);
    cluster.ready();
    (0..5).for_each(|number| assert!(read(&cluster.url(2), "items", &format!("lost-{number}")).is_some()));
}

/// All nodes restart under other addresses, as containers do.
#[test]
fn nodes_that_all_move_find_each_other() {
    let mut cluster = Cluster::start(BINARIES, 3, 2);
    create(&cluster.url(0), "items", "strict");
    put(&cluster.url(0), "before");
    (0..3).for_each(|node| assert!(cluster.node(node).stop()));
    cluster.change_ports();
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.ready();
    for node in 0..3 {
        assert!(read(&cluster.url(node), "items", "before").is_some());
        put(&cluster.url(node), &format!("after-{node}"));
    }
}

/// More idle clients connect than a process may have open files.
#[test]
fn idle_connections_do_not_block_other_clients() {
    const FILES: &str = "--nofile=160";
    let cluster = Cluster::start(BINARIES, 1, 1);
    let process = cluster.process_id(0);
    let limited = std::process::Command::new("prlimit").args(["--pid", &process.to_string(), FILES]).status().unwrap();
    assert!(limited.success());
    create(&cluster.url(0), "items", "lww");
    let address = cluster.url(0).trim_start_matches("http://").to_owned();
    let held: Vec<_> = (0..400).map(|_| TcpStream::connect(&address).unwrap()).collect();
    for number in 0..20 {
        let key = format!("k{number}");
        until("a write to be answered", || {
            (write(&cluster.url(0), "PUT", "items", &key, &json!({})) < 300).then_some(())
        });
    }
    drop(held);
    assert_eq!(read(&cluster.url(0), "items", "k19"), Some(json!({})));
}

/// Two devices run on copies of one folder, for example because one was set up from the other's backup. Every increment
/// must count once.
#[test]
fn copies_of_a_device_count_everything_once() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let core = cluster.url(0);
    create(&core, "visitors", "counter");
    let count = |url: &str| {
        let at = format!("{url}/v1/collections/visitors/documents/gate/operations");
        let (status, said) = http(&at, "POST", Some(&json!({ "inc": 1 }))).unwrap();
        assert!(status < 300, "{said}");
    };
    let mut one = Edge::start(&cluster, "till");
    one.synced();
    count(&one.url());
    assert!(one.process().stop());
    copy(&cluster.folder().join("till"), &cluster.folder().join("copy"));
    one.restart();
    let other = Edge::start_as(&cluster, "till", "copy");
    // A device with an empty folder and the old name counts as one more device.
    let again = Edge::start_as(&cluster, "till", "empty");
    let edges = [&one, &other, &again];
    for edge in edges.iter().cycle().take(12) {
        count(&edge.url());
        edge.synced();
    }
    for url in [core, one.url(), other.url(), again.url()] {
        until("13 visitors", || (read(&url, "visitors", "gate")?["value"] == 13).then_some(()));
    }
    assert_eq!(edges.map(|edge| sync_status(edge, "stranded")), [0, 0, 0]);
}

/// Two offline devices change the same list. No line may be mixed from two, and none may be lost.
#[test]
fn lines_of_an_order_do_not_mix() {
    let mut cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "items", "lww");
    let (phone, laptop) = (Edge::start(&cluster, "phone"), Edge::start(&cluster, "laptop"));
    let cart = |sku: &str, quantity: u32| json!({ "lines": [{ "sku": sku, "qty": quantity }] });
    assert_eq!(write(&cluster.url(0), "PUT", "items", "ann", &cart("tea", 1)), 201);
    for edge in [&phone, &laptop] {
        until("the cart", || read(&edge.url(), "items", "ann"));
    }
    assert!(cluster.node(0).stop());
    assert_eq!(write(&phone.url(), "PUT", "items", "ann", &cart("coffee", 1)), 200);
    assert_eq!(write(&laptop.url(), "PUT", "items", "ann", &cart("tea", 5)), 200);
    cluster.start_node(0);
    cluster.ready();
    let expected = [json!({ "qty": 1, "sku": "coffee" }), json!({ "qty": 5, "sku": "tea" })];
    for url in [cluster.url(0), phone.url(), laptop.url()] {
        until("both lines", || {
            let cart = read(&url, "items", "ann")?;
            let mut lines: Vec<Value> = cart["lines"].as_array()?.clone();
            lines.sort_by_key(|line| line["sku"].to_string());
            (lines == expected).then_some(())
        });
    }
}

/// A document is deleted and created again in the core, while an offline device changes the old one.
#[test]
fn a_late_change_is_a_conflict_and_not_mixed_into_a_new_document() {
    let mut cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "items", "lww");
    let mut edge = Edge::start(&cluster, "van");
    assert_eq!(write(&cluster.url(0), "PUT", "items", "lamp", &json!({ "name": "lamp", "stock": 3 })), 201);
    until("the lamp", || read(&edge.url(), "items", "lamp"));
    assert!(edge.process().stop());
    assert_eq!(write(&cluster.url(0), "DELETE", "items", "lamp", &json!(null)), 200);
    assert_eq!(write(&cluster.url(0), "PUT", "items", "lamp", &json!({ "name": "another lamp" })), 201);
    assert!(cluster.node(0).stop());
    edge.restart();
    assert_eq!(write(&edge.url(), "PATCH", "items", "lamp", &json!({ "stock": 2 })), 200);
    cluster.start_node(0);
    cluster.ready();
    for url in [cluster.url(0), edge.url()] {
        let former = until("the conflict", || {
            read(&url, "items", "lamp/conflicts")?.pointer("/conflicts/0/candidates/1/value").cloned()
        });
        assert_eq!(former, json!({ "name": "lamp", "stock": 2 }));
        until("the new lamp", || (read(&url, "items", "lamp")? == json!({ "name": "another lamp" })).then_some(()));
    }
}

/// A connected edge must accept writes to a new collection at once.
#[test]
fn a_new_collection_is_known_at_once() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    for number in 0..20 {
        let collection = format!("new-{number}");
        create(&cluster.url(0), &collection, "lww");
        assert_eq!(write(&edge.url(), "PUT", &collection, "first", &json!({})), 201);
    }
}

/// Many clients request all documents and do not read the answers. The answers must not fill the memory, and writes
/// must go on.
#[test]
fn slow_readers_take_little_memory_and_hold_up_no_write() {
    const READERS: usize = 300;
    const DOCUMENTS: usize = 100;
    const RESIDENT_KB_MAX: u64 = 1_000_000;
    let cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "items", "lww");
    let body = json!({ "text": "x".repeat(100_000) });
    (0..DOCUMENTS).for_each(|at| assert_eq!(write(&cluster.url(0), "PUT", "items", &format!("k{at}"), &body), 201));
    let address = cluster.url(0).trim_start_matches("http://").to_owned();
    let ask = "GET /v1/collections/items/documents HTTP/1.1\r\nHost: 127.0.0.1\r\nAccept: application/x-ndjson\r\n\r\n";
    let readers: Vec<_> = (0..READERS)
        .map(|_| {
            let mut reader = TcpStream::connect(&address).unwrap();
            reader.write_all(ask.as_bytes()).unwrap();
            reader
        })
        .collect();
    (0..20).for_each(|at| assert_eq!(write(&cluster.url(0), "PUT", "items", &format!("late-{at}"), &json!({})), 201));
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.process_id(0))).unwrap();
    let peak =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    assert!(peak.unwrap() < RESIDENT_KB_MAX, "{status}");
    drop(readers);
}

/// Two devices are created from one image, and both count visitors before they reach the core.
#[test]
fn devices_of_one_image_lose_no_count_and_no_text() {
    let mut cluster = Cluster::start(BINARIES, 1, 1);
    let core = cluster.url(0);
    create(&core, "visitors", "counter");
    let notes = json!({ "policy": "json", "text": ["/body"] });
    assert!(http(&format!("{core}/v1/collections/notes"), "PUT", Some(&notes)).unwrap().0 < 300);
    let mut one = Edge::start(&cluster, "till");
    assert_eq!(write(&one.url(), "PUT", "notes", "n", &json!({ "body": "one" })), 201);
    one.synced();
    assert!(one.process().stop());
    copy(&cluster.folder().join("till"), &cluster.folder().join("copy"));
    one.restart();
    one.synced();
    assert_eq!(write(&core, "PUT", "notes", "n", &json!({ "body": "one two" })), 200);
    assert!(cluster.node(0).stop());
    let other = Edge::start_as(&cluster, "till", "copy");
    assert_eq!(write(&other.url(), "PUT", "notes", "n", &json!({ "body": "zero one" })), 200);
    for edge in [&one, &other].into_iter().cycle().take(6) {
        let at = format!("{}/v1/collections/visitors/documents/gate/operations", edge.url());
        assert!(http(&at, "POST", Some(&json!({ "inc": 1 }))).unwrap().0 < 300);
    }
    cluster.start_node(0);
    cluster.ready();
    for url in [core, one.url(), other.url()] {
        until("6 visitors", || (read(&url, "visitors", "gate")?["value"] == 6).then_some(()));
        until("both texts", || (read(&url, "notes", "n")? == json!({ "body": "zero one two" })).then_some(()));
    }
}
