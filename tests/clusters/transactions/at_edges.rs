//! Transactions, idempotency keys and `wait=core` at edges.

use std::collections::BTreeSet;
use std::process::Command;

use skerry_tests::processes;
use skerry_tests::tills::{Till, sync_all};

use super::*;
use crate::recover::copy;

const ARTICLES: usize = 6;

fn shop() -> Cluster {
    let cluster = Cluster::start(BINARIES, 1, 4);
    cluster.cli(&["plugin", "deploy", "stock"]).unwrap();
    for (name, policy) in [("orders", "lww"), ("stock", "plugin:stock"), ("sold", "counter")] {
        create(&cluster.url(0), name, policy);
    }
    (0..ARTICLES).for_each(|article| Till::new(&cluster.url(0), "stock").stock_up(&article.to_string(), 100));
    cluster
}

/// An order that takes one piece of each article from the stock that the edge shows.
fn order(edge: &Edge, name: &str, articles: &[usize]) -> Value {
    let mut writes =
        vec![json!({ "put": format!("orders/{name}"), "value": { "of": articles }, "if_none_match": "*" })];
    for article in articles {
        let remaining = read(&edge.url(), "stock", &article.to_string()).unwrap()["remaining"].as_i64().unwrap() - 1;
        writes.push(json!({ "patch": format!("stock/{article}"), "value": { "remaining": remaining } }));
        writes.push(json!({ "operate": format!("sold/{article}"), "value": { "inc": 1 } }));
    }
    json!({ "write": writes })
}

fn send(edge: &Edge, query: &str, key: &str, order: &Value) -> Answer {
    ask("POST", &format!("{}/v1/transactions{query}", edge.url()), &[("idempotency-key", key)], order)
}

/// In each round all tills use one order number, which only the first one gets. One till is killed and repeats a request.
#[test]
fn the_stock_matches_the_accepted_orders_of_three_tills() {
    let cluster = shop();
    let mut edges = ["till-0", "till-1", "till-2"].map(|name| Edge::start(&cluster, name));
    let tills = |edges: &[Edge; 3]| edges.each_ref().map(|edge| Till::new(&edge.url(), "stock"));
    let mut ledger = [0; ARTICLES];
    sync_all(&tills(&edges));
    for round in 0..3 {
        tills(&edges).iter().for_each(|till| till.set_online(false));
        for (till, edge) in edges.iter_mut().enumerate() {
            for number in 0..3 {
                let name = if number == 1 { format!("shared-{round}") } else { format!("{till}-{round}-{number}") };
                let articles = [0, 1, 3].map(|offset| (till + round + number + offset) % ARTICLES);
                let order = order(edge, &name, &articles);
                let first = send(edge, "", &name, &order).ok();
                if (till, number) == (0, round) {
                    edge.process().kill();
                    edge.restart();
                    Till::new(&edge.url(), "stock").set_online(false);
                    assert_eq!(send(edge, "", &name, &order).ok(), first);
                }
                articles.into_iter().for_each(|article| ledger[article] += i64::from(number != 1 || till == 0));
            }
        }
        sync_all(&tills(&edges));
        for url in edges.iter().map(Edge::url).chain([cluster.url(0)]) {
            for (article, sold) in ledger.into_iter().enumerate() {
                let article = article.to_string();
                assert_eq!(read(&url, "stock", &article).unwrap()["remaining"], 100 - sold, "round {round}");
                assert_eq!(read(&url, "sold", &article).unwrap()["value"], sold, "round {round}");
            }
        }
        assert_eq!(edges.each_ref().map(|edge| edge.status().unwrap()["stranded"].clone()), [0, round + 1, round + 1]);
    }
}

#[test]
fn a_command_without_a_verdict_names_the_key_that_repeats_it() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "sold", "counter");
    let edge = Edge::start(&cluster, "till");
    let (url, file) = (edge.url(), cluster.folder().join("sale.json").display().to_string());
    let till = Till::new(&url, "sold");
    till.sync();
    till.set_online(false);
    std::fs::write(&file, r#"{"write": [{"operate": "sold/rope", "value": {"inc": 1}}]}"#).unwrap();
    for (sold, timeout, cause) in [(1, "3", "within 3 s"), (2, "60", "stored at this edge")] {
        let said =
            processes::run(BINARIES.edge, &url, &["txn", &file, "--wait", "core", "--timeout", timeout]).unwrap_err();
        assert!(said.contains(cause), "{said}");
        let (key, _) = said.split_once("with --key ").and_then(|(_, rest)| rest.split_once(',')).expect(&said);
        let again = Command::new(BINARIES.edge).args(["txn", &file, "--key", key, "--url", &url]).output().unwrap();
        let said = String::from_utf8(again.stderr).unwrap();
        assert!(said.contains("--wait core tells") && !said.contains("committed"), "{said}");
        assert_eq!(read(&url, "sold", "rope").unwrap()["value"], sold);
    }
}

#[test]
fn a_repeated_key_follows_its_transaction_to_the_core() {
    let cluster = shop();
    let (edge, core) = (Edge::start(&cluster, "till"), cluster.url(0));
    let (till, command) =
        (Till::new(&edge.url(), "stock"), |words: &[&str]| processes::run(BINARIES.edge, &edge.url(), words));
    till.sync();
    till.set_online(false);
    let order = order(&edge, "17", &[0, 1, 2]);
    let pending = send(&edge, "?wait=core", "17", &order);
    pending.is(503, "unavailable", "stored at this edge");
    assert_eq!(pending.body["outcome"], "here");
    cluster.cli(&["put", "orders", "17", "{}", "--wait", "core"]).unwrap();
    till.set_online(true);
    send(&edge, "?wait=core", "17", &order).is(409, "stranded", "If-None-Match");
    let listed: Value = command(&["stranded", "list", "--json"]).unwrap().parse().unwrap();
    assert_eq!((&listed["key"], listed["transaction"].as_array().unwrap().len()), (&json!("17"), 7));
    assert_eq!(read(&core, "sold", "0"), None);

    cluster.cli(&["delete", "orders", "17"]).unwrap();
    till.sync();
    command(&["stranded", "retry", "--all"]).unwrap();
    let file = cluster.folder().join("order.json");
    std::fs::write(&file, order.to_string()).unwrap();
    let printed = command(&["txn", file.to_str().unwrap(), "--key", "17", "--wait", "core"]).unwrap();
    assert!(printed.contains("accepted by the core"), "{printed}");
    let scn = |name: &String| {
        let url = format!("{core}/v1/collections/{}", name.replace('/', "/documents/"));
        ask("GET", &url, &[], &Value::Null).scn.unwrap()
    };
    let written = send(&edge, "", "17", &order).ok();
    assert_eq!(written["documents"].as_object().unwrap().keys().map(scn).collect::<BTreeSet<_>>().len(), 1);

    let (sold, add) = (format!("{}/v1/collections/sold/documents", edge.url()), json!({ "inc": 1 }));
    for (headers, expected) in [(&[("idempotency-key", "a")][..], 2), (&[("idempotency-key", "a")], 2), (&[], 3)] {
        ask("POST", &format!("{sold}/0/operations?wait=core"), headers, &add).ok();
        assert_eq!(read(&core, "sold", "0").unwrap()["value"], expected);
    }
    send(&edge, "", "a", &order).is(422, "key-reused", "new key");
    ask("POST", &format!("{sold}?wait=core"), &[], &json!({ "write": [{ "operate": "0", "value": add }] })).ok();
    assert_eq!(read(&core, "sold", "0").unwrap()["value"], 4);
}

/// Six unsent orders are in a backup. The core refuses two, and the till goes on. Then the backup is restored.
fn check_refusals_reach_a_backup(shards: u16, articles: &[&str]) {
    let cluster = Cluster::start(BINARIES, 1, shards);
    let (core, refused) = (cluster.url(0), [1, 3]);
    create(&core, "orders", "lww");
    create(&core, "sold", "counter");
    let sell = |edge: &Edge, query: &str, number: usize| {
        let mut writes = vec![json!({ "put": format!("orders/{number}"), "value": { "number": number } })];
        writes.extend(articles.iter().map(|key| json!({ "operate": format!("sold/{key}"), "value": { "inc": 1 } })));
        send(edge, query, &number.to_string(), &json!({ "write": writes }))
    };
    let mut edge = Edge::start(&cluster, "till");
    let till = Till::new(&edge.url(), "sold");
    till.sync();
    till.set_online(false);
    (0..6).for_each(|number| drop(sell(&edge, "", number).ok()));
    edge.process().signal("STOP");
    copy(&cluster.folder().join("till"), &cluster.folder().join("backup"));
    edge.process().signal("CONT");
    let schema = format!("{core}/v1/collections/orders/schema");
    ask("PUT", &schema, &[], &json!({ "properties": { "number": { "not": { "enum": refused } } } })).ok();
    till.set_online(true);
    till.sync();
    sell(&edge, "?wait=core", 6).ok();
    edge.process().kill();

    let edge = Edge::start_as(&cluster, "till", "backup");
    let till = Till::new(&edge.url(), "sold");
    till.set_online(true);
    till.sync();
    for number in 0..6 {
        let answer = sell(&edge, "?wait=core", number);
        assert_eq!(answer.status, if refused.contains(&number) { 409 } else { 200 }, "{number}: {answer:?}");
        assert_eq!(read(&core, "orders", &number.to_string()).is_some(), answer.status == 200);
    }
    ask("DELETE", &schema, &[], &Value::Null).ok();
    till.sync();
    processes::run(BINARIES.edge, &edge.url(), &["stranded", "retry", "--all"]).unwrap();
    till.sync();
    (0..7).for_each(|number| assert_eq!(read(&core, "orders", &number.to_string()).unwrap()["number"], number));
    articles.iter().for_each(|key| assert_eq!(read(&core, "sold", key).unwrap()["value"], 7));
}

#[test]
fn a_restored_folder_strands_the_transactions_that_were_refused_since_its_backup() {
    check_refusals_reach_a_backup(2, &["x", "y"]);
}

#[test]
fn a_restored_folder_strands_the_single_writes_that_were_refused_since_its_backup() {
    check_refusals_reach_a_backup(1, &[]);
}
