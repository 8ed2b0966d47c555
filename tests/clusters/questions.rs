//! What people see of a resolver's questions, and of its decisions after a rollback or a restore.

use serde_json::{Value, json};
use skerry_runtime::standard::{CALENDAR_BOOKING, MULTI_VALUE, STOCK};
use skerry_tests::ASKING_RESOLVER;
use skerry_tests::processes::{Cluster, Edge, http, metrics, page, run, until};

use super::plugins::deploy;
use super::requests::{BINARIES, create, read, write};
use super::resolvers::{about, concurrently, start};
use super::transactions::ask;

fn left(remaining: i64) -> Value {
    json!({ "remaining": remaining })
}

fn keys(page: &Value) -> Vec<&str> {
    page["documents"].as_array().unwrap().iter().map(|document| document["key"].as_str().unwrap()).collect()
}

#[test]
fn only_documents_with_a_question_wait_until_it_is_answered() {
    let (cluster, url) = start(1, ASKING_RESOLVER);
    let edge = Edge::start(&cluster, "shop");
    concurrently(&url, &edge, "asked", &left(10), [left(9), left(7)]);
    concurrently(&url, &edge, "decided", &left(10), [json!({ "price": 1 }), json!({ "price": 2 })]);
    concurrently(&url, &edge, "deleted", &left(10), [Value::Null, left(8)]);
    assert_eq!(write(&edge.url(), "PATCH", "items", "asked", &left(5)), 200);
    edge.synced();

    let listed = |waiting: bool| http(&format!("{url}/v1/conflicts?waiting={waiting}"), "GET", None).unwrap().1;
    assert_eq!((keys(&listed(true)), keys(&listed(false))), (vec!["asked", "deleted"], vec!["decided"]));
    let counted = || metrics(&url, r#"skerry_documents_waiting{collection="items"}"#);
    until("the count", || (counted() == 2.0).then_some(()));
    for server in [&url, &edge.url()] {
        let query = json!({ "where": { "$waiting": true } });
        assert_eq!(
            keys(&http(&format!("{server}/v1/collections/items/query"), "POST", Some(&query)).unwrap().1),
            ["asked"]
        );
        assert_eq!(about(server, "deleted", "conflicts")["conflicts"][0]["question"], "It was deleted and sold.");
        let shown = run(BINARIES.skerry, server, &["conflicts", "show", "items", "asked"]).unwrap();
        assert!(shown.contains("/unsure\n  the plugin asks: Two tills have sold at once."), "{shown}");
    }
    let console = |link: &str| page(&format!("{url}/console/page?page={link}")).unwrap();
    assert!(console("waiting").contains("key=deleted") && !console("waiting").contains("key=decided"));
    assert!(console("document&collection=items&key=deleted").contains("It was deleted and sold."));

    let dry_run = run(BINARIES.skerry, &edge.url(), &["conflicts", "settle", "items", "asked", "--dry-run"]).unwrap();
    assert!(dry_run.starts_with("would settle ") && dry_run.contains("/unsure"), "{dry_run}");
    run(BINARIES.skerry, &edge.url(), &["conflicts", "settle", "items", "asked", "--at", "/unsure", "--remove"])
        .unwrap();
    let candidates = about(&url, "deleted", "conflicts")["conflicts"][0]["candidates"].take();
    let sold = candidates.as_array().unwrap().iter().position(|it| it["value"] == left(8)).unwrap().to_string();
    run(BINARIES.skerry, &edge.url(), &["conflicts", "settle", "items", "deleted", "--at", "", "--candidate", &sold])
        .unwrap();
    edge.synced();
    assert_eq!(["asked", "deleted"].map(|key| read(&url, "items", key)), [Some(left(5)), Some(left(8))]);
    assert_eq!(keys(&listed(true)), [""; 0]);
}

/// Two sales, of 3 and 5 out of 40.
fn sell_twice(url: &str, collection: &str, key: &str) {
    assert_eq!(write(url, "PUT", collection, key, &left(40)), 201);
    let document = format!("{url}/v1/collections/{collection}/documents/{key}");
    let base = http(&format!("{document}/conflicts"), "GET", None).unwrap().1["etag"].take();
    for remaining in [37, 35] {
        let sold = http(&format!("{document}?base={}", base.as_str().unwrap()), "PATCH", Some(&left(remaining)));
        assert_eq!(sold.unwrap().0, 200);
    }
}

#[test]
fn a_rollback_decides_settlements_again_and_lists_what_builds_on_them() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    for component in [STOCK.component, CALENDAR_BOOKING.component] {
        deploy(&cluster, component, &[]).unwrap();
    }
    cluster.cli(&["collection", "create", "items", "--policy", "plugin:shop", "--settle"]).unwrap();
    ["rope", "tent"].into_iter().for_each(|key| sell_twice(&url, "items", key));
    assert_eq!(write(&url, "PATCH", "items", "tent", &left(34)), 200);
    let said = cluster.cli(&["plugin", "rollback", "shop"]).unwrap();
    assert!(said.contains("items/tent") && !said.contains("items/rope"), "{said}");
    until("the repair", || read(&url, "items", "rope").filter(|rope| *rope == left(32)));
    let listed: Value = serde_json::from_str(&cluster.cli(&["plugin", "affected", "shop", "--json"]).unwrap()).unwrap();
    assert_eq!(listed, json!({ "collection": "items", "key": "tent", "certain": true, "deleted": false }));
}

#[test]
fn a_restore_makes_no_field_of_a_note() {
    let (cluster, url) = start(1, MULTI_VALUE.component);
    sell_twice(&url, "items", "rope");
    assert!(read(&url, "items", "rope").unwrap().get("several").is_some());
    let moment = about(&url, "rope", "history")["versions"][0]["scn"].take();
    cluster.cli(&["delete", "items", "rope"]).unwrap();
    cluster.cli(&["restore", "--collection", "items", "--at", moment.as_str().unwrap()]).unwrap();
    assert_eq!(write(&url, "PATCH", "items", "rope", &left(9)), 200);
    assert_eq!(read(&url, "items", "rope"), Some(left(9)));
}

#[test]
fn a_question_delays_an_expiry_unless_that_is_told_otherwise() {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &["--history", "1"]);
    let url = cluster.url(0);
    deploy(&cluster, ASKING_RESOLVER, &[]).unwrap();
    cluster.cli(&["collection", "create", "items", "--policy", "plugin:shop"]).unwrap();
    let edge = Edge::start(&cluster, "shop");
    let filed = json!({ "remaining": 10, "filed": "2020-01-01T00:00:00Z" });
    concurrently(&url, &edge, "asked", &filed, [left(9), left(7)]);
    concurrently(&url, &edge, "decided", &filed, [json!({ "price": 1 }), json!({ "price": 2 })]);
    let set_expiry = ["collection", "set-expiry", "items", "--field", "filed", "--after", "1d"];
    cluster.cli(&set_expiry).unwrap();
    until("the expiry", || read(&url, "items", "decided").is_none().then_some(()));
    let shown = cluster.cli(&["collection", "show", "items"]).unwrap();
    assert!(shown.contains("1 overdue, waiting for a person") && read(&url, "items", "asked").is_some(), "{shown}");

    cluster.cli(&[&set_expiry[..], &["--even-with-questions"]].concat()).unwrap();
    until("the legal deadline", || read(&url, "items", "asked").is_none().then_some(()));
}

fn questions(url: &str, key: &str) -> Vec<Value> {
    let report = about(url, key, "conflicts");
    report["conflicts"].as_array().unwrap().iter().filter_map(|conflict| conflict.get("question").cloned()).collect()
}

/// An undo keeps an open question, and the sale of a till that has never heard of the delete.
pub(super) fn check_undo_continues_documents(cluster: &Cluster, url: &str) {
    let edge = Edge::start(cluster, "shop");
    concurrently(url, &edge, "asked", &left(10), [left(9), left(7)]);
    assert_eq!(write(url, "PUT", "items", "sold", &left(10)), 201);
    let tell = |commands: [&str; 2]| commands.map(|command| run(BINARIES.edge, &edge.url(), &[command]).unwrap());
    tell(["sync", "offline"]);
    assert_eq!(write(&edge.url(), "PATCH", "items", "sold", &left(6)), 200);
    let asked = read(url, "items", "asked");
    let emptied = run(BINARIES.skerry, url, &["bulk", "delete", "items", "{}", "--json"]).unwrap();
    let undo = emptied.parse::<Value>().unwrap()["undo"].as_str().unwrap().to_owned();
    assert_eq!(read(url, "items", "asked"), None);
    run(BINARIES.skerry, url, &Vec::from_iter(undo.split(' ').skip(1))).unwrap();
    tell(["online", "sync"]);
    for server in [url, &edge.url()] {
        assert_eq!(["asked", "sold"].map(|key| read(server, "items", key)), [asked.clone(), Some(left(6))]);
        assert_eq!(questions(server, "asked"), ["Two tills have sold at once."]);
        assert_eq!(about(server, "sold", "conflicts")["conflicts"], json!([]));
    }
    assert_eq!(write(&edge.url(), "PATCH", "items", "sold", &left(5)), 200);
    until("the next sale", || read(url, "items", "sold").filter(|sold| *sold == left(5)));
}

#[test]
fn an_undo_continues_the_deleted_documents() {
    let (cluster, url) = start(3, ASKING_RESOLVER);
    check_undo_continues_documents(&cluster, &url);
}

#[test]
fn an_undelete_fails_after_a_later_write_and_can_be_repeated() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let url = cluster.url(0);
    for policy in ["strict", "lww"] {
        create(&url, policy, policy);
        let document = format!("{url}/v1/collections/{policy}/documents/1");
        let [older, last] = [1, 2].map(|remaining| ask("PUT", &document, &[], &left(remaining)).etag.unwrap());
        let undelete = |etag: &str, dry_run: bool| {
            ask(
                "POST",
                &format!("{document}/undelete"),
                &[],
                &json!({ "etag": etag.trim_matches('"'), "dry_run": dry_run }),
            )
        };
        assert_eq!(undelete(&last, false).status, 412);
        ask("DELETE", &document, &[], &Value::Null).ok();
        assert_eq!(undelete(&older, false).status, 412);
        assert_eq!(undelete(&last, true).ok()["change"], "created");
        assert_eq!(read(&url, policy, "1"), None);
        assert_eq!([(); 2].map(|()| undelete(&last, false).ok()["change"].take()), ["created", "unchanged"]);
        assert_eq!(read(&url, policy, "1"), Some(left(2)));
        assert_eq!(write(&url, "PUT", policy, "1", &left(3)), 200);
        assert_eq!(undelete(&last, false).status, 412);
    }
}

/// A person at the core and one at an edge answer one question in opposite ways.
pub(super) fn answer_twice(cluster: &Cluster, url: &str) -> Edge {
    let edge = Edge::start(cluster, "van");
    concurrently(url, &edge, "twice", &left(10), [left(9), left(7)]);
    run(BINARIES.edge, &edge.url(), &["offline"]).unwrap();
    for (server, value) in [(url, r#""yes""#), (&edge.url(), r#""no""#)] {
        run(BINARIES.skerry, server, &["conflicts", "settle", "items", "twice", "--at", "/unsure", "--value", value])
            .unwrap();
    }
    for command in ["online", "sync"] {
        run(BINARIES.edge, &edge.url(), &[command]).unwrap();
    }
    assert_eq!(read(&edge.url(), "items", "twice"), read(url, "items", "twice"));
    assert_eq!(read(url, "items", "twice").unwrap()["remaining"], 6);
    edge
}

#[test]
fn opposite_answers_wait_for_a_person_again() {
    let (cluster, url) = start(1, ASKING_RESOLVER);
    let edge = answer_twice(&cluster, &url);
    for server in [&url, &edge.url()] {
        assert_eq!(questions(server, "twice"), ["People have answered this question in different ways."]);
    }
}
