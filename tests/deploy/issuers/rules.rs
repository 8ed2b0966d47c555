//! The rule of `tests/rule` on each write path.

use automerge::sync::SyncDoc as _;
use automerge::transaction::Transactable as _;
use automerge::{AutoCommit, ROOT, sync};
use serde_json::{Value, json};
use skerry_edge::{Address, ProblemKind, Write};
use skerry_tests::RULE;
use skerry_tests::processes::{Edge, until};

use super::provider::Provider;
use super::selected_edges::{held, open, patch, sync as sync_edge};
use super::selectors::put;
use super::{Guarded, contains, start};
use crate::guarded::RawRequest;

const ORDERS: &str = "/v1/collections/orders/documents";

pub(crate) fn deploy(core: &Guarded, name: &str, component: &[u8], options: &[&str]) -> Result<String, String> {
    let file = core.cluster.folder().join("component.wasm");
    std::fs::write(&file, component).unwrap();
    core.operator(&[&["plugin", "deploy", name, file.to_str().unwrap()], options].concat())
}

/// A core whose orders have the rule.
pub(super) fn judging(nodes: usize, rights: &[&str]) -> (Guarded, Provider) {
    let (core, provider) = start(nodes, rights);
    deploy(&core, "rule", RULE, &[]).unwrap();
    core.operator(&["collection", "set-rule", "orders", "rule"]).unwrap();
    (core, provider)
}

pub(super) fn stored(core: &Guarded, collection: &str, key: &str) -> Value {
    core.operator(&["get", collection, key]).map_or(Value::Null, |text| text.parse().unwrap())
}

/// At each node, so that some writes are forwarded to their leader.
#[test]
fn no_route_avoids_the_rule() {
    let (core, provider) = judging(3, &["--may", "write", "--may", "role:{roles}"]);
    core.operator(&["collection", "create", "accounts", "--policy", "strict"]).unwrap();
    core.operator(&["collection", "set-rule", "accounts", "rule"]).unwrap();
    let cases = [
        ("ann", json!({ "price": 1, "done": true }), None),
        ("ann", json!({ "price": 2 }), Some("Only the office sets prices.")),
        ("ann", Value::Null, Some("Only the office deletes.")),
        ("ann", json!({ "price": 1, "echo": 1 }), Some(r#"by app:ann as [\"technician\"]"#)),
        ("office", json!({ "trap": 1 }), Some("the write rule has failed: it panicked at")),
        ("office", json!({ "price": 2 }), None),
    ];
    for (number, way) in ["plain", "base", "bulk", "transaction", "open"].into_iter().cycle().take(10).enumerate() {
        let collection = ["orders", "accounts"][number / 5];
        for (case, (user, value, refusal)) in
            cases.iter().enumerate().filter(|_| (way, collection) != ("base", "accounts"))
        {
            let token =
                provider.token(json!({ "sub": user, "roles": [if *user == "ann" { "technician" } else { "office" }] }));
            let request =
                |method: &str, path: &str| core.request(method, &(core.cluster.url(number % 3) + path), Some(&token));
            let (all, key) = (format!("/v1/collections/{collection}/documents"), format!("{number}-{case}"));
            let base = put(&core, collection, &key, &json!({ "price": 1 }))["etag"].take();
            let text = |request| String::from_utf8(core.bytes(request)).unwrap();
            let one = |query: &str| match value {
                Value::Null => request("DELETE", &format!("{all}/{key}{query}")),
                value => request("PUT", &format!("{all}/{key}{query}")).json(value),
            };
            let writes = |name: &str| match value {
                Value::Null => json!({ "write": [{ "delete": name }] }),
                value => json!({ "write": [{ "put": name, "value": value }] }),
            };
            let answer = match way {
                "plain" => text(one("")),
                "base" => text(one(&format!("?base={}", base.as_str().unwrap()))),
                "bulk" => text(request("POST", &all).json(&writes(&key))),
                "transaction" => {
                    text(request("POST", "/v1/transactions").json(&writes(&format!("{collection}/{key}"))))
                }
                _ => {
                    let begun = core.send(request("POST", "/v1/transactions/begin"));
                    let id = begun["transaction"].as_str().unwrap();
                    text(one(&format!("?transaction={id}")))
                        + &text(request("POST", &format!("/v1/transactions/{id}/commit")))
                }
            };
            contains(format!("{way} {key}: {answer}"), refusal.unwrap_or_default());
            let expected = if refusal.is_none() { value } else { &json!({ "price": 1 }) };
            assert_eq!(stored(&core, collection, &key), *expected, "{way} {key}: {answer}");
        }
    }
}

#[test]
fn a_write_to_a_past_version_and_a_settlement_are_judged_by_their_results() {
    let (core, provider) = judging(1, &["--may", "write"]);
    let ann = provider.token(json!({}));
    let base = put(&core, "orders", "1", &json!({ "status": "open" }))["etag"].take();
    put(&core, "orders", "1", &json!({ "status": "closed" }));
    let late = core.request("PUT", &format!("{ORDERS}/1?base={}", base.as_str().unwrap()), Some(&ann));
    contains(core.send(late.json(&json!({ "status": "open", "late": true }))), "The order was closed meanwhile.");

    core.operator(&["collection", "create", "quotes", "--policy", "json"]).unwrap();
    core.operator(&["collection", "set-rule", "quotes", "rule"]).unwrap();
    let (office, path) = (core.token("office", "write role:office"), "/v1/collections/quotes/documents/1");
    let base = put(&core, "quotes", "1", &json!({ "price": 1 }))["etag"].take();
    put(&core, "quotes", "1", &json!({ "price": 2 }));
    core.send(
        core.request("PUT", &format!("{path}?base={}", base.as_str().unwrap()), Some(&office))
            .json(&json!({ "price": 3 })),
    );
    let shown = stored(&core, "quotes", "1")["price"].as_u64().unwrap();
    let settle = |token: &str| {
        let choice = json!({ "settle": { "/price": { "value": 5 - shown } } });
        core.send(core.request("POST", &format!("{path}/conflicts"), Some(token)).json(&choice))
    };
    contains(settle(&ann), "Only the office sets prices.");
    let settled = settle(&office);
    assert_eq!(stored(&core, "quotes", "1"), json!({ "price": 5 - shown }), "{settled}");
}

#[test]
fn an_automerge_client_cannot_change_a_price() {
    let (core, provider) = judging(1, &["--may", "write"]);
    let written = put(&core, "orders", "1", &json!({ "price": 1 }));
    let id = written["automerge_url"].as_str().unwrap().trim_start_matches("automerge:");
    let mut socket = RawRequest::automerge(&core.cluster.url(0), &provider.token(json!({})));
    let (mut document, mut state) = (AutoCommit::new(), sync::State::new());
    // Returns the core's error, or nothing once both sides have the same changes.
    let mut exchange = |document: &mut AutoCommit| loop {
        if let Some(message) = document.sync().generate_sync_message(&mut state) {
            socket.send_automerge(
                &json!({ "type": "sync", "senderId": "a", "targetId": "b", "documentId": id }),
                message.encode(),
            );
        }
        let heads = document.get_heads();
        if !heads.is_empty() && state.their_heads.as_ref() == Some(&heads) {
            return String::new();
        }
        let answer = socket.next_automerge();
        let field =
            |name: &str| answer.as_map().unwrap().iter().find(|(key, _)| key.as_text() == Some(name)).map(|(_, it)| it);
        let Some(data) = field("data") else { return format!("{answer:?}") };
        let message = sync::Message::decode(data.as_bytes().unwrap()).unwrap();
        document.sync().receive_sync_message(&mut state, message).unwrap();
    };
    assert_eq!(exchange(&mut document), "");
    document.put(ROOT, "done", true).unwrap();
    assert_eq!(exchange(&mut document), "");
    document.put(ROOT, "price", 0).unwrap();
    contains(exchange(&mut document), "Only the office sets prices.");
    assert_eq!(stored(&core, "orders", "1"), json!({ "price": 1, "done": true }));
}

#[test]
fn an_edge_hears_the_sentence_at_once_and_the_core_decides() {
    let (core, provider) = judging(1, &["--may", "write", "--may", "role:{roles}"]);
    ["1", "2"].into_iter().for_each(|key| drop(put(&core, "orders", key, &json!({ "price": 1 }))));
    let ann = open(&core, "ann", &provider.token(json!({ "roles": "office" })));
    ann.inner().set_online(false);
    let write = |patch| ann.write(Address::new("orders", "1").unwrap(), Write::Patch(patch));
    contains(write(json!({ "echo": 1 })).unwrap_err().detail, r#"1 by app:ann as ["office"]"#);
    write(json!({ "price": 2 })).unwrap();
    write(json!({ "note": "after the price" })).unwrap();
    patch(&ann, "2", json!({ "done": true })).unwrap();
    put(&core, "orders", "2", &json!({ "price": 1, "status": "closed" }));
    ann.set_token(&provider.token(json!({}))).unwrap();
    sync_edge(&ann);
    let expected = [json!({ "price": 1 }), json!({ "price": 1, "status": "closed" })];
    assert_eq!(["1", "2"].map(|key| stored(&core, "orders", key)), expected);
    until("the core's orders", || held(&ann).values().eq(&expected).then_some(()));
    let stranded = core.runtime.block_on(ann.inner().stranded(None, 10)).unwrap();
    assert_eq!(stranded.len(), 3);
    for (reason, refusal) in [
        ("Only the office sets prices.", Some(ProblemKind::Refused)),
        ("The order was closed meanwhile.", Some(ProblemKind::Refused)),
        ("it follows an edit", None),
    ] {
        let entry = stranded.iter().find(|entry| entry.refusal.detail.starts_with(reason)).expect(reason);
        assert_eq!(core.runtime.block_on(ann.inner().retry_stranded(entry.id)).err().map(|it| it.kind), refusal);
    }
    sync_edge(&ann);
    assert_eq!(stored(&core, "orders", "1"), json!({ "price": 1, "note": "after the price" }));
    core.operator(&["collection", "remove-rule", "orders"]).unwrap();
    until("the end of the rule", || write(json!({ "price": 3 })).ok());
}

#[test]
fn a_forbidden_price_is_refused_although_it_would_lose_in_a_new_epoch() {
    let (core, provider) = judging(1, &["--may", "write", "--may", "role:{roles}"]);
    ["1", "2"].into_iter().for_each(|key| drop(put(&core, "orders", key, &json!({ "price": 1, "note": "" }))));
    let ann = open(&core, "ann", &provider.token(json!({ "roles": "office" })));
    ann.inner().set_online(false);
    patch(&ann, "1", json!({ "price": 2, "done": true })).unwrap();
    patch(&ann, "2", json!({ "note": "early", "done": true })).unwrap();
    let later = json!({ "price": 3, "note": "late" });
    for key in ["1", "2"] {
        put(&core, "orders", key, &later);
        core.operator(&["erase", "orders", key, "--history", "--yes"]).unwrap();
    }
    ann.set_token(&provider.token(json!({}))).unwrap();
    sync_edge(&ann);
    assert_eq!(stored(&core, "orders", "1"), later);
    assert_eq!(stored(&core, "orders", "2"), json!({ "price": 3, "note": "late", "done": true }));
    let stranded = core.runtime.block_on(ann.inner().stranded(None, 10)).unwrap();
    assert_eq!(stranded.len(), 1);
    contains(&stranded[0].refusal.detail, "Only the office sets prices.");
}

#[test]
fn a_dry_run_names_the_writes_that_a_rule_would_have_refused() {
    let (core, provider) = start(1, &["--may", "write", "--may", "role:{roles}"]);
    for (user, key, price) in [("office", "1", 1), ("ann", "1", 2), ("office", "2", 3)] {
        let token = provider.token(json!({ "sub": user, "roles": user }));
        core.send(core.request("PUT", &format!("{ORDERS}/{key}"), Some(&token)).json(&json!({ "price": price })));
    }
    deploy(&core, "rule", RULE, &[]).unwrap();
    let request = core.request("POST", "/v1/collections/orders/rule/dry-run", Some(&core.token("admin", "admin")));
    let trial = core.send(request.json(&json!({ "plugin": "rule" })));
    assert_eq!([&trial["checked"], &trial["refused"]], [3, 1]);
    assert_eq!(
        [&trial["examples"][0]["writer"], &trial["examples"][0]["reason"]],
        ["app:ann", "Only the office sets prices."]
    );
    contains(core.operator(&["collection", "set-rule", "orders", "rule", "--dry-run"]).unwrap_err(), "1 of 3 writes");
    assert!(!core.operator(&["collection", "show", "orders"]).unwrap().contains("write rule"));
    core.operator(&["collection", "set-rule", "orders", "rule"]).unwrap();
    contains(core.operator(&["collection", "show", "orders"]).unwrap(), "write rule");

    let stock = skerry_runtime::standard::STOCK.component;
    contains(deploy(&core, "rule", stock, &[]).unwrap_err(), "rule");
    deploy(&core, "stock", stock, &[]).unwrap();
    contains(core.operator(&["collection", "set-rule", "items", "stock"]).unwrap_err(), "no write rule");
    contains(
        core.operator(&["collection", "create", "wrong", "--policy", "plugin:rule"]).unwrap_err(),
        "only a write rule",
    );
    core.operator(&["collection", "create", "visits", "--policy", "counter"]).unwrap();
    contains(core.operator(&["collection", "set-rule", "visits", "rule"]).unwrap_err(), "do not apply to counters");
}

#[test]
fn a_rule_holds_in_a_linked_cluster_and_after_a_restore() {
    let (mut berlin, _provider) = judging(1, &[]);
    put(&berlin, "orders", "1", &json!({ "price": 1 }));
    let refuses = |city: &Guarded, name: &str| {
        let request = city.request("PATCH", &format!("{ORDERS}/1"), Some(&city.token(name, "write")));
        contains(city.send(request.json(&json!({ "price": 0 }))), "Only the office sets prices.");
    };
    berlin.back_up();
    berlin.restore();
    refuses(&berlin, "restored");
    let (munich, _provider) = start(1, &[]);
    let file = munich.cluster.folder().join("token");
    std::fs::write(&file, berlin.token("munich", "peer")).unwrap();
    munich
        .operator(&["replica", "link", &berlin.cluster.url(0), "--peer-token", &format!("@{}", file.display())])
        .unwrap();
    until("the order", || munich.operator(&["get", "orders", "1"]).ok());
    refuses(&munich, "linked");
    let edge = Edge::start_guarded(&munich.cluster, "van", &["orders"], Some(&munich.token("van", "write")));
    edge.synced();
    let (status, problem) =
        skerry_tests::processes::http(&format!("{}{ORDERS}/1", edge.url()), "DELETE", None).unwrap();
    assert_eq!((status, &problem["detail"]), (422, &json!("Only the office deletes.")));
}
