//! What the person sees who decides about refused work, and what is recorded of the decision.

use serde_json::{Value, json};
use skerry_edge::{Address, Write, blocking};
use skerry_tests::processes::until;

use super::refused::{await_entry, await_no_stranded, list};
use super::rules::stored;
use super::selected_edges::{open, patch, reassign, sync};
use super::selectors::{MARKER, RIGHTS, put};
use super::{Guarded, contains, start};

fn decided(core: &Guarded) -> Vec<Value> {
    let lines = core.operator(&["stranded", "list", "--decided", "--json"]).unwrap();
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

/// Ann's edge is offline and holds the order, which the core has given to Bob.
fn reassign_behind(core: &Guarded, edge: &blocking::Edge, (collection, key): (&str, &str), order: &Value) {
    put(core, collection, key, order);
    sync(edge);
    edge.inner().set_online(false);
    core.operator(&["put", collection, key, r#"{"to": "bob"}"#, "--patch"]).unwrap();
}

#[test]
fn only_reviewers_discard_and_each_decision_is_recorded() {
    let (core, provider) = start(3, &[&RIGHTS[..], &["--may", "role:{roles}"]].concat());
    core.operator(&["collection", "set-reviewers", "orders", "office"]).unwrap();
    contains(core.operator(&["collection", "show", "orders"]).unwrap(), "office");
    let bob = provider.token(json!({ "sub": "bob" }));
    let reviewer = provider.token(json!({ "sub": "bob", "roles": ["office"] }));
    let edge = open(&core, "ann", &provider.token(json!({})));
    for (key, outcome) in [("1", "discarded"), ("2", "applied")] {
        reassign_behind(&core, &edge, ("orders", key), &json!({ "to": "ann" }));
        patch(&edge, key, json!({ "paid": MARKER })).unwrap();
        sync(&edge);
        let entry = await_entry(&core, &bob);
        assert_eq!(core.ask("DELETE", &entry, Some(&bob)), (403, "not-allowed".to_owned()));
        let answer = match outcome {
            "discarded" => core.ask("DELETE", &entry, Some(&reviewer)),
            _ => core.ask("POST", &format!("{entry}/apply"), Some(&bob)),
        };
        assert_eq!(answer.0, 204);
        await_no_stranded(&edge);
        let record = decided(&core).into_iter().find(|record| record["outcome"] == outcome).unwrap();
        assert_eq!([&record["by"], &record["writer"]], ["app:bob", "app:ann"]);
        assert_eq!(record["documents"], json!([format!("orders/{key}")]));
        assert_eq!(record.to_string().contains(MARKER), outcome == "discarded", "{record}");
    }
    assert_eq!(core.ask("GET", "/v1/decided-work", Some(&reviewer)).0, 403);
    core.operator(&["erase", "orders", "1", "--yes"]).unwrap();
    until("the erasure", || decided(&core).iter().all(|record| !record.to_string().contains(MARKER)).then_some(()));
}

#[test]
fn an_erasure_by_filter_reaches_work_whose_document_does_not_match() {
    let (core, provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    let edge = open(&core, "ann", &provider.token(json!({})));
    for is_discarded in [true, false] {
        let key = is_discarded.to_string();
        reassign_behind(&core, &edge, ("orders", &key), &json!({ "to": "ann" }));
        patch(&edge, &key, json!({ "customer": MARKER })).unwrap();
        sync(&edge);
        let entry = await_entry(&core, &office);
        if is_discarded {
            assert_eq!(core.ask("DELETE", &entry, Some(&office)).0, 204);
        }
    }
    core.operator(&["erase", "orders", "--where", &json!({ "customer": MARKER }).to_string(), "--yes"]).unwrap();
    let records = decided(&core);
    assert!(records.len() == 2 && !json!(records).to_string().contains(MARKER), "{records:?}");
}

#[test]
fn a_run_of_keystrokes_is_one_entry() {
    let (core, provider) = start(1, &["--may", "write:reports:to={sub}"]);
    core.operator(&["collection", "create", "reports", "--policy", "lww", "--text", "/body"]).unwrap();
    let bob = provider.token(json!({ "sub": "bob" }));
    let edge = open(&core, "ann", &provider.token(json!({})));
    reassign_behind(&core, &edge, ("reports", "1"), &json!({ "to": "ann", "body": "" }));
    let report = || Address::new("reports", "1").unwrap();
    for (at, letter) in "pump fixed".chars().enumerate() {
        edge.write(report(), Write::Operation(json!({ "splice": [{ "path": "/body", "at": at, "insert": letter }] })))
            .unwrap();
    }
    sync(&edge);
    assert_eq!(edge.inner().status().stranded, 1);
    let entry = await_entry(&core, &bob);
    let preview = core.send(core.request("GET", &format!("{entry}/preview"), Some(&bob)));
    let typed = json!({ "to": "bob", "body": "pump fixed" });
    assert_eq!(preview["writes"][0]["effect"], json!({ "kind": "written", "value": typed }));
    assert_eq!(core.ask("POST", &format!("{entry}/apply"), Some(&bob)).0, 204);
    assert_eq!(stored(&core, "reports", "1"), typed);
}

#[test]
fn work_beyond_the_quota_arrives_once_there_is_room() {
    const QUOTA: usize = 1_000;
    let (core, provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    put(&core, "orders", "1", &json!({ "to": "ann" }));
    let edge = open(&core, "ann", &provider.token(json!({})));
    edge.inner().set_online(false);
    (0..=QUOTA).for_each(|count| patch(&edge, "1", json!({ "count": count })).unwrap());
    reassign(&core, "1", "bob");
    sync(&edge);
    let listed = || core.operator(&["stranded", "list", "--json"]).unwrap();
    let last = format!(r#""count":{QUOTA}"#);
    until("the full list", || (listed().lines().count() == QUOTA).then_some(()));
    assert!(!listed().contains(&last));
    core.operator(&["stranded", "discard", list(&core, &office)[0]["id"].as_str().unwrap()]).unwrap();
    until("the last change", || edge.sync_now().ok().filter(|_| listed().contains(&last)));
}

#[test]
fn a_save_that_would_create_its_document_waits_for_the_earlier_entries() {
    let (core, provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    let edge = open(&core, "ann", &provider.token(json!({})));
    sync(&edge);
    edge.inner().set_online(false);
    let form = |lines: Value| json!({ "to": "ann", "lines": lines });
    for saved in [form(json!(["valve"])), form(json!(["valve", "pipe"]))] {
        edge.write(Address::new("orders", "1").unwrap(), Write::Put(saved.as_object().unwrap().clone())).unwrap();
    }
    let schema = core.request("PUT", "/v1/collections/orders/schema", Some(&core.token("admin", "admin")));
    core.bytes(schema.json(&json!({ "required": ["customer"] })));
    sync(&edge);
    let ids = until("both entries", || Some(list(&core, &office)).filter(|entries| entries.len() == 2));
    let apply = |at: usize| core.operator(&["stranded", "apply", ids[at]["id"].as_str().unwrap()]);
    core.operator(&["schema", "remove", "orders"]).unwrap();
    contains(apply(1).unwrap_err(), "first apply or discard");
    apply(0).unwrap();
    apply(1).unwrap();
    assert_eq!(stored(&core, "orders", "1"), form(json!(["valve", "pipe"])));
}
