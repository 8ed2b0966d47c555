//! Refused work on its way from a device to the office.

use serde_json::{Value, json};
use skerry_edge::{Action, Address, Transaction, Write, blocking};
use skerry_tests::ASKING_RESOLVER;
use skerry_tests::processes::until;

use super::rules::{deploy, judging, stored};
use super::selected_edges::{await_keys, open, patch, reassign, sync};
use super::selectors::{MARKER, RIGHTS, put};
use super::{Guarded, contains, start, users};

const LIST: &str = "/v1/stranded-documents";

pub(super) fn list(core: &Guarded, token: &str) -> Vec<Value> {
    let page = core.send(core.request("GET", LIST, Some(token)));
    page["stranded"].as_array().unwrap_or_else(|| panic!("{page}")).clone()
}

/// The path of the only entry.
pub(super) fn await_entry(core: &Guarded, token: &str) -> String {
    let entries = until("the entry", || Some(list(core, token)).filter(|entries| !entries.is_empty()));
    assert_eq!(entries.len(), 1, "{entries:?}");
    format!("{LIST}/{}", entries[0]["id"].as_str().unwrap())
}

pub(super) fn await_no_stranded(edge: &blocking::Edge) {
    edge.inner().set_online(true);
    until("the device to drop its entry", || {
        edge.sync_now().ok().filter(|status| status.stranded + status.unsent == 0)
    });
}

#[test]
fn work_on_a_reassigned_order_reaches_those_who_may_write_it() {
    let (core, provider) = judging(3, &RIGHTS);
    let [ann, bob, cy] = ["ann", "bob", "cy"].map(|name| provider.token(json!({ "sub": name })));
    put(&core, "orders", "1", &json!({ "to": "ann", "price": 1 }));
    let edge = open(&core, "ann", &ann);
    edge.inner().set_online(false);
    patch(&edge, "1", json!({ "report": "<b>done</b>" })).unwrap();
    put(&core, "orders", "1", &json!({ "to": "bob", "price": 2, "note": MARKER }));
    sync(&edge);
    let entry = await_entry(&core, &bob);
    let claim = core.send(core.request("GET", &entry, Some(&bob)))["claim"].take();
    assert_eq!([&claim["writer"], &claim["refusal"]], ["app:ann", "not-allowed"]);
    assert_eq!(claim["writes"][0]["value"]["report"], "<b>done</b>");
    contains(core.operator(&["stranded", "list"]).unwrap(), "app:ann");
    let page = core.text("/console/page?page=waiting", &bob);
    assert!(page.contains("app:ann") && !page.contains("<b>done"), "{page}");
    for other in [&ann, &cy] {
        assert_eq!(list(&core, other), [""; 0]);
        let asked = [("GET", ""), ("POST", "/apply"), ("DELETE", "")];
        assert_eq!(asked.map(|(method, end)| core.ask(method, &format!("{entry}{end}"), Some(other)).0), [404; 3]);
    }
    assert_eq!(core.ask("GET", LIST, Some(&core.token("reader", "read"))).0, 403);

    let apply = |node: usize| core.ask("POST", &format!("{}{entry}/apply", core.cluster.url(node)), Some(&bob)).0;
    assert_eq!([apply(1), apply(2)], [204, 404]);
    assert_eq!(
        stored(&core, "orders", "1"),
        json!({ "to": "bob", "price": 2, "note": MARKER, "report": "<b>done</b>" })
    );
    assert_eq!(users(&core, "orders", "1"), json!([null, null, "app:bob"]));
    await_no_stranded(&edge);
    await_keys(&edge, &[]);
}

/// The resolver asks about a field that the refused sale does not have.
#[test]
fn applying_answers_the_resolver_with_the_refused_write() {
    let (core, provider) = start(1, &RIGHTS);
    deploy(&core, "sales", ASKING_RESOLVER, &[]).unwrap();
    core.operator(&["collection", "set-policy", "orders", "plugin:sales"]).unwrap();
    let [ann, bob] = ["ann", "bob"].map(|name| provider.token(json!({ "sub": name })));
    put(&core, "orders", "1", &json!({ "to": "ann", "remaining": 10 }));
    let edge = open(&core, "ann", &ann);
    edge.inner().set_online(false);
    patch(&edge, "1", json!({ "remaining": 7 })).unwrap();
    put(&core, "orders", "1", &json!({ "to": "bob", "remaining": 9 }));
    sync(&edge);
    assert_eq!(core.ask("POST", &format!("{}/apply", await_entry(&core, &bob)), Some(&bob)).0, 204);
    assert_eq!(stored(&core, "orders", "1"), json!({ "to": "bob", "remaining": 6 }));
}

#[test]
fn applying_is_judged_by_the_rule_and_discarding_reaches_the_device() {
    let (core, provider) = judging(1, &RIGHTS);
    let ann = provider.token(json!({}));
    put(&core, "orders", "1", &json!({ "to": "ann" }));
    let edge = open(&core, "ann", &ann);
    edge.inner().set_online(false);
    patch(&edge, "1", json!({ "late": true })).unwrap();
    put(&core, "orders", "1", &json!({ "to": "ann", "status": "closed" }));
    sync(&edge);
    let entry = await_entry(&core, &ann);
    contains(core.send(core.request("POST", &format!("{entry}/apply"), Some(&ann))), "The order is closed.");
    assert_eq!(await_entry(&core, &ann), entry);
    core.operator(&["stranded", "discard", entry.rsplit('/').next().unwrap()]).unwrap();
    await_no_stranded(&edge);
    assert_eq!(
        (list(&core, &ann).len(), stored(&core, "orders", "1")),
        (0, json!({ "to": "ann", "status": "closed" }))
    );
}

#[test]
fn the_office_sees_newer_values_and_a_deleted_order_returns_with_them() {
    let (core, provider) = start(1, &RIGHTS);
    let (office, edge) = (core.token("office", "write"), open(&core, "ann", &provider.token(json!({}))));
    let edited = json!({ "to": "ann", "hours": 2 });
    for (key, write) in
        [("patched", Write::Patch(json!({ "hours": 2 }))), ("put", Write::Put(edited.as_object().unwrap().clone()))]
    {
        put(&core, "orders", key, &json!({ "to": "ann", "hours": 1 }));
        sync(&edge);
        edge.inner().set_online(false);
        edge.write(Address::new("orders", key).unwrap(), write).unwrap();
        put(&core, "orders", key, &json!({ "to": "bob", "hours": 5, "note": "dog" }));
        sync(&edge);
        let entry = await_entry(&core, &office);
        let show = || core.operator(&["stranded", "show", entry.rsplit('/').next().unwrap()]).unwrap();
        contains(show(), "/hours: 5 -> 2");
        contains(
            core.text("/console/page?page=waiting", &office),
            "Applying it changes the present document like this",
        );
        core.operator(&["delete", "orders", key]).unwrap();
        contains(show(), "applying creates orders/");
        assert_eq!(core.ask("POST", &format!("{entry}/apply"), Some(&office)).0, 204);
        assert_eq!(stored(&core, "orders", key), json!({ "to": "bob", "hours": 2, "note": "dog" }));
    }
}

/// The counters are in both shards.
#[test]
fn a_transaction_stays_whole_and_counts_once() {
    let (core, provider) = start(1, &[&RIGHTS[..], &["--may", "write:hours/{sub}/"]].concat());
    core.operator(&["collection", "create", "hours", "--policy", "counter"]).unwrap();
    let (office, bob) = (core.token("office", "write"), provider.token(json!({ "sub": "bob" })));
    let edge = open(&core, "ann", &provider.token(json!({})));
    for (key, steps, expected) in [
        ("1", ["apply", "retry"], 1),
        ("2", ["retry", "apply"], 1),
        ("3", ["discard", "retry"], 0),
        ("4", ["discard at the device", "apply"], 0),
        ("5", ["apply", "discard at the device"], 1),
    ] {
        put(&core, "orders", key, &json!({ "to": "ann" }));
        sync(&edge);
        edge.inner().set_online(false);
        let (order, counter) = (Address::new("orders", key).unwrap(), format!("ann/{key}"));
        let hour = (Address::new("hours", &counter).unwrap(), Write::Operation(json!({ "inc": 1 })));
        let writes = [(order, Write::Patch(json!({ "done": 1 }))), hour].map(|(at, it)| (at, Action::Write(it.into())));
        edge.transact(Transaction::new(writes.into()).unwrap(), None).unwrap();
        reassign(&core, key, "bob");
        sync(&edge);
        let entry = await_entry(&core, &office);
        assert_eq!(list(&core, &bob), [""; 0], "bob may not write the hours of ann");
        reassign(&core, key, "ann");
        sync(&edge);
        let id = core.runtime.block_on(edge.inner().stranded(None, 1)).unwrap()[0].id;
        edge.inner().set_online(false);
        for step in steps {
            match step {
                "apply" => drop(core.ask("POST", &format!("{entry}/apply"), Some(&office))),
                "discard" => assert_eq!(core.ask("DELETE", &entry, Some(&office)).0, 204),
                "retry" => drop(core.runtime.block_on(edge.inner().retry_stranded(id)).unwrap()),
                _ => core.runtime.block_on(edge.inner().discard_stranded(id)).unwrap(),
            }
            if !["apply", "discard"].contains(&step) {
                await_no_stranded(&edge);
            }
        }
        let found =
            [&stored(&core, "hours", &counter)["value"], &stored(&core, "orders", key)["done"]].map(Value::as_u64);
        assert_eq!((found.map(Option::unwrap_or_default), list(&core, &office).len()), ([expected; 2], 0), "{steps:?}");
    }
}

#[test]
fn a_retry_that_comes_too_late_strands_no_later_write() {
    let (core, provider) = start(1, &[&RIGHTS[..], &["--may", "write:hours/{sub}/"]].concat());
    core.operator(&["collection", "create", "hours", "--policy", "counter"]).unwrap();
    let office = core.token("office", "write");
    let edge = open(&core, "ann", &provider.token(json!({})));
    for (key, decision, order, hours) in [
        ("1", ("POST", "/apply"), json!({ "to": "ann", "first": 1, "second": 1 }), 2),
        ("2", ("DELETE", ""), json!({ "to": "ann", "second": 1 }), 1),
    ] {
        let counter = format!("ann/{key}");
        let work = |field: &str| {
            let order = (Address::new("orders", key).unwrap(), Write::Patch(json!({ field: 1 })));
            let hour = (Address::new("hours", &counter).unwrap(), Write::Operation(json!({ "inc": 1 })));
            let writes = [order, hour].map(|(at, write)| (at, Action::Write(write.into())));
            edge.transact(Transaction::new(writes.into()).unwrap(), None).unwrap();
        };
        put(&core, "orders", key, &json!({ "to": "ann" }));
        sync(&edge);
        edge.inner().set_online(false);
        work("first");
        reassign(&core, key, "bob");
        sync(&edge);
        let entry = await_entry(&core, &office);
        reassign(&core, key, "ann");
        sync(&edge);
        edge.inner().set_online(false);
        let id = core.runtime.block_on(edge.inner().stranded(None, 1)).unwrap()[0].id;
        core.runtime.block_on(edge.inner().retry_stranded(id)).unwrap();
        work("second");
        assert_eq!(core.ask(decision.0, &format!("{entry}{}", decision.1), Some(&office)).0, 204);
        await_no_stranded(&edge);
        assert_eq!(stored(&core, "orders", key), order);
        assert_eq!(stored(&core, "hours", &counter), json!({ "value": hours }));
    }
}

#[test]
fn the_list_of_a_writer_is_bounded() {
    const LISTED_MAX: usize = 1_000;
    let core = Guarded::start();
    let office = core.token("office", "write");
    let edge = open(&core, "van", &core.token("van", "write:orders"));
    edge.inner().set_online(false);
    (0..LISTED_MAX + 5).for_each(|key| patch(&edge, &key.to_string(), json!({})).unwrap());
    let schema = core.request("PUT", "/v1/collections/orders/schema", Some(&core.token("admin", "admin")));
    core.bytes(schema.json(&json!({ "required": ["to"] })));
    sync(&edge);
    let count = || core.operator(&["stranded", "list", "--json"]).unwrap().lines().count();
    until("the full list", || (count() == LISTED_MAX).then_some(()));
    sync(&edge);
    assert_eq!((count(), edge.inner().status().stranded), (LISTED_MAX, LISTED_MAX as u64 + 5));
    assert_eq!(list(&core, &office)[0]["claim"]["writer"], "token van");
}
