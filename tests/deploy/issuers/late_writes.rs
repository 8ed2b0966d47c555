//! Forms whose documents have left an edge's selector, and forms that repeat values which a write rule protects.

use serde_json::{Value, json};
use skerry_edge::{Action, Address, Edge, ProblemKind, Selection, Transaction, Write, WriteRequest};
use skerry_tests::processes::until;

use super::edges::options;
use super::refused::{await_entry, await_no_stranded, list};
use super::rules::{judging, stored};
use super::selected_edges::{await_keys, open, patch, reassign, sync};
use super::selectors::{RIGHTS, put};
use super::{contains, start};

fn order(key: &str) -> Address {
    Address::new("orders", key).unwrap()
}

fn whole(value: &Value) -> Write {
    Write::Put(value.as_object().unwrap().clone())
}

#[test]
fn a_stale_form_doubles_nothing_and_its_fields_can_be_chosen() {
    let (core, provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    let form = json!({ "to": "ann", "lines": ["valve", "pipe"], "hours": 2 });
    put(&core, "orders", "1", &json!({ "to": "ann", "lines": ["valve"], "hours": 1 }));
    let edge = open(&core, "ann", &provider.token(json!({})));
    let base = edge.get(order("1")).unwrap().stamp.etag;
    patch(&edge, "1", json!({ "to": "office" })).unwrap();
    await_keys(&edge, &[]);
    sync(&edge);

    let based = WriteRequest { base: Some(base), ..WriteRequest::new(whole(&form)) };
    contains(edge.write(order("1"), based).unwrap_err().detail, "has left the selectors");
    edge.write(order("1"), whole(&form)).unwrap();
    sync(&edge);
    let handed_in = json!({ "to": "office", "lines": ["valve"], "hours": 1 });
    assert_eq!(stored(&core, "orders", "1"), handed_in);
    let entry = await_entry(&core, &office);
    assert_eq!(core.send(core.request("GET", &entry, Some(&office)))["claim"]["writes"][0]["value"], form);

    let id = entry.rsplit('/').next().unwrap();
    contains(core.operator(&["stranded", "apply", id]).unwrap_err(), "choose its fields");
    contains(core.operator(&["stranded", "apply", id, "--field", "/line"]).unwrap_err(), "names no field");
    contains(core.operator(&["stranded", "show", id]).unwrap(), "/hours: 1 -> 2");
    contains(core.text("/console/page?page=waiting", &office), "Choose fields");
    assert_eq!(stored(&core, "orders", "1"), handed_in);
    core.operator(&["stranded", "apply", id, "--field", "/lines"]).unwrap();
    assert_eq!(stored(&core, "orders", "1"), json!({ "to": "office", "lines": ["valve", "pipe"], "hours": 1 }));
    await_no_stranded(&edge);
}

#[test]
fn a_stale_form_doubles_nothing_in_a_document_that_was_deleted_and_is_back() {
    let (core, provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    put(&core, "orders", "1", &json!({ "to": "ann", "lines": ["valve"] }));
    let edge = open(&core, "ann", &provider.token(json!({})));
    core.operator(&["delete", "orders", "1"]).unwrap();
    await_keys(&edge, &[]);
    edge.inner().set_online(false);
    let back = json!({ "to": "office", "lines": ["valve"] });
    put(&core, "orders", "1", &back);

    edge.write(order("1"), whole(&json!({ "to": "ann", "lines": ["valve", "pipe"] }))).unwrap();
    edge.inner().set_online(true);
    let entry = await_entry(&core, &office);
    let id = entry.rsplit('/').next().unwrap();
    contains(core.operator(&["stranded", "apply", id]).unwrap_err(), "choose its fields");
    assert_eq!(stored(&core, "orders", "1"), back);
}

#[test]
fn a_save_after_refused_work_is_no_concurrent_creation() {
    let (core, provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    let edge = open(&core, "ann", &provider.token(json!({})));
    sync(&edge);
    edge.inner().set_online(false);
    let first = json!({ "to": "ann", "lines": ["valve"] });
    edge.write(order("1"), whole(&json!({ "to": "ann", "lines": [] }))).unwrap();
    edge.write(order("1"), whole(&first)).unwrap();
    core.operator(&["schema", "set", "orders", r#"{"required": ["price"]}"#]).unwrap();
    sync(&edge);
    let entries = until("both entries", || Some(list(&core, &office)).filter(|entries| entries.len() == 2));
    core.operator(&["schema", "remove", "orders"]).unwrap();
    sync(&edge);
    edge.inner().set_online(false);
    for entry in entries {
        core.operator(&["stranded", "apply", entry["id"].as_str().unwrap()]).unwrap();
    }

    edge.write(order("1"), whole(&json!({ "to": "ann", "lines": ["valve", "pipe"] }))).unwrap();
    sync(&edge);
    assert_eq!(stored(&core, "orders", "1"), first);
    contains(core.text(&await_entry(&core, &office), &office), "pipe");
}

#[test]
fn concurrent_creations_under_a_selector_merge() {
    let (core, provider) = start(1, &RIGHTS);
    let edge = open(&core, "ann", &provider.token(json!({})));
    edge.inner().set_online(false);
    edge.write(order("1"), whole(&json!({ "to": "ann", "hours": 2 }))).unwrap();
    put(&core, "orders", "1", &json!({ "to": "ann", "price": 9 }));
    await_no_stranded(&edge);
    assert_eq!(stored(&core, "orders", "1"), json!({ "to": "ann", "hours": 2, "price": 9 }));
}

#[test]
fn a_refused_transaction_strands_no_change_of_an_order_that_is_handed_in() {
    let (core, provider) = start(1, &RIGHTS);
    for key in ["lost", "other", "kept"] {
        put(&core, "orders", key, &json!({ "to": "ann" }));
    }
    let edge = open(&core, "ann", &provider.token(json!({})));
    edge.inner().set_online(false);
    let pay = |key| (order(key), Action::Write(Write::Patch(json!({ "paid": true })).into()));
    edge.transact(Transaction::new(vec![pay("lost"), pay("other")]).unwrap(), None).unwrap();
    patch(&edge, "kept", json!({ "hours": 2 })).unwrap();
    patch(&edge, "kept", json!({ "to": "office" })).unwrap();
    reassign(&core, "lost", "bob");
    sync(&edge);
    assert_eq!(stored(&core, "orders", "kept"), json!({ "to": "office", "hours": 2 }));
    assert_eq!(stored(&core, "orders", "other"), json!({ "to": "ann" }));
}

#[test]
fn a_patch_that_repeats_a_protected_value_counts_without_it() {
    let (core, provider) = judging(1, &RIGHTS);
    put(&core, "orders", "1", &json!({ "to": "ann", "price": 100 }));
    let edge = open(&core, "ann", &provider.token(json!({})));
    edge.inner().set_online(false);
    core.operator(&["put", "orders", "1", r#"{"price": 120}"#, "--patch"]).unwrap();
    patch(&edge, "1", json!({ "price": 100, "hours": 2 })).unwrap();
    await_no_stranded(&edge);
    let merged = json!({ "to": "ann", "price": 120, "hours": 2 });
    assert_eq!(stored(&core, "orders", "1"), merged);
    assert_eq!(Value::from(edge.get(order("1")).unwrap().view.object().unwrap()), merged);
}

#[test]
fn a_rule_does_not_blame_a_writer_for_the_template() {
    let (core, provider) = judging(1, &["--may", "write:offers"]);
    core.operator(&["collection", "create", "offers", "--policy", "lww", "--template", r#"{"price": 0}"#]).unwrap();
    core.operator(&["collection", "set-rule", "offers", "rule"]).unwrap();
    let edge = open(&core, "ann", &provider.token(json!({})));
    let create = |key, value| edge.write(Address::new("offers", key).unwrap(), Write::Patch(value));
    create("1", json!({ "hours": 2 })).unwrap();
    assert_eq!(create("2", json!({ "price": 5 })).unwrap_err().kind, ProblemKind::Refused);
    await_no_stranded(&edge);
    assert_eq!(stored(&core, "offers", "1"), json!({ "hours": 2, "price": 0 }));
}

#[test]
fn a_further_save_of_a_stale_form_doubles_nothing() {
    let (core, _provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    core.operator(&["collection", "create", "logs", "--policy", "lww", "--template", r#"{"lines": []}"#]).unwrap();
    put(&core, "logs", "1", &json!({ "status": "done", "lines": ["valve"] }));
    let builder = Edge::builder(options(&core, ("van", "van"), &office));
    let edge = builder.selection(Selection::parse(["logs:status=open"]).unwrap()).open_blocking().unwrap();
    sync(&edge);
    edge.inner().set_online(false);
    for patch in [json!({ "note": "late" }), json!({ "lines": ["valve", "pipe"] })] {
        edge.write(Address::new("logs", "1").unwrap(), Write::Patch(patch)).unwrap();
    }
    sync(&edge);
    assert_eq!(stored(&core, "logs", "1"), json!({ "status": "done", "note": "late", "lines": ["valve"] }));
    let entry = await_entry(&core, &office);
    let id = entry.rsplit('/').next().unwrap();
    contains(core.operator(&["stranded", "apply", id]).unwrap_err(), "choose its fields");
    core.operator(&["stranded", "apply", id, "--field", "/lines"]).unwrap();
    assert_eq!(stored(&core, "logs", "1")["lines"], json!(["valve", "pipe"]));
}

#[test]
fn an_edit_of_an_item_that_a_refused_transaction_has_added_waits_with_it() {
    let (core, provider) = start(1, &RIGHTS);
    let office = core.token("office", "write");
    ["lost", "kept"].iter().for_each(|key| drop(put(&core, "orders", key, &json!({ "to": "ann", "lines": [] }))));
    let edge = open(&core, "ann", &provider.token(json!({})));
    edge.inner().set_online(false);
    let add = |key| (order(key), Action::Write(Write::Patch(json!({ "lines": [{ "id": "b" }] })).into()));
    edge.transact(Transaction::new(vec![add("lost"), add("kept")]).unwrap(), None).unwrap();
    let checked = json!([{ "id": "b", "ok": true }]);
    patch(&edge, "kept", json!({ "lines": checked })).unwrap();
    reassign(&core, "lost", "bob");
    sync(&edge);
    assert_eq!(stored(&core, "orders", "kept")["lines"], json!([]));
    for entry in until("both entries", || Some(list(&core, &office)).filter(|entries| entries.len() == 2)) {
        core.operator(&["stranded", "apply", entry["id"].as_str().unwrap()]).unwrap();
    }
    assert_eq!(stored(&core, "orders", "kept")["lines"], checked);
}
