//! Edges that hold documents by their content, and edges whose rights change.

use std::collections::BTreeMap;
use std::process::Command;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use skerry_channel::frame;
use skerry_channel::message::{Answer, Hello, Request};
use skerry_edge::{Address, Edge, Find, ProblemKind, Selection, Write, blocking};
use skerry_model::{Incarnation, Nonce};
use skerry_tests::processes::{self, until};

use super::edges::options;
use super::selectors::{MARKER, RIGHTS, put};
use super::{BINARIES, Guarded, contains, start};

pub(super) fn open(core: &Guarded, name: &str, token: &str) -> blocking::Edge {
    let edge = blocking::Edge::open(options(core, (name, name), token)).unwrap();
    sync(&edge);
    edge
}

pub(super) fn sync(edge: &blocking::Edge) {
    edge.inner().set_online(true);
    until("the sync", || edge.sync_now().ok().filter(|status| status.copied && status.unsent == 0));
}

pub(super) fn held(edge: &blocking::Edge) -> BTreeMap<String, Value> {
    let page = edge.find("orders".parse().unwrap(), Find::all().limit(1_000)).unwrap();
    page.documents.iter().map(|found| (found.key.to_string(), found.parse().unwrap())).collect()
}

pub(super) fn await_keys(edge: &blocking::Edge, keys: &[&str]) {
    until(format!("the documents {keys:?}"), || held(edge).keys().eq(keys).then_some(()));
}

pub(super) fn patch(edge: &blocking::Edge, key: &str, patch: Value) -> Result<(), ProblemKind> {
    edge.write(Address::new("orders", key).unwrap(), Write::Patch(patch)).map(drop).map_err(|problem| problem.kind)
}

pub(super) fn reassign(core: &Guarded, key: &str, to: &str) {
    let mut order: Value = core.operator(&["get", "orders", key]).unwrap().parse().unwrap();
    order["to"] = to.into();
    put(core, "orders", key, &order);
}

fn is_stored(core: &Guarded, edge: &str, text: &str) -> bool {
    Command::new("grep").args(["-rqa", text]).arg(core.cluster.folder().join(edge)).status().unwrap().success()
}

#[test]
fn a_reassigned_order_leaves_one_device_and_enters_the_other() {
    let (core, provider) = start(1, &RIGHTS);
    put(&core, "orders", MARKER, &json!({ "to": "cy", "note": MARKER }));
    ["1", "2"].into_iter().for_each(|key| drop(put(&core, "orders", key, &json!({ "to": "ann" }))));
    let [ann, bob] = ["ann", "bob"].map(|name| open(&core, name, &provider.token(json!({ "sub": name }))));
    await_keys(&ann, &["1", "2"]);
    let is_complete = |find| ann.find("orders".parse().unwrap(), find).unwrap().complete;
    assert!(is_complete(Find::matching(json!({ "to": "ann" }))) && !is_complete(Find::all()));
    assert_eq!(patch(&ann, "1", json!({ "to": "bob" })), Err(ProblemKind::NotAllowed));
    patch(&ann, "2", json!({ "to": "office" })).unwrap();
    await_keys(&ann, &["1"]);

    ann.inner().set_online(false);
    patch(&ann, "1", json!({ "late": true })).unwrap();
    reassign(&core, "1", "bob");
    await_keys(&bob, &["1"]);
    patch(&bob, "1", json!({ "done": true })).unwrap();
    sync(&bob);
    sync(&ann);
    await_keys(&ann, &[]);
    assert_eq!(ann.inner().status().stranded, 1);
    reassign(&core, "1", "ann");
    await_keys(&bob, &[]);
    await_keys(&ann, &["1"]);
    assert_eq!(held(&ann)["1"], json!({ "to": "ann", "done": true }));

    ann.close().unwrap();
    assert!(is_stored(&core, "ann", "office") && !is_stored(&core, "ann", MARKER));
}

#[test]
fn an_edge_follows_the_assignments_of_a_recovered_core() {
    let (mut core, provider) = start(1, &RIGHTS);
    for (key, to) in [("kept", "ann"), ("returns", "ann"), ("leaves", "bob")] {
        put(&core, "orders", key, &json!({ "to": to }));
    }
    core.back_up();
    reassign(&core, "returns", "bob");
    reassign(&core, "leaves", "ann");
    let ann = open(&core, "ann", &provider.token(json!({})));
    await_keys(&ann, &["kept", "leaves"]);
    ann.inner().set_online(false);
    ["kept", "leaves"].into_iter().for_each(|key| patch(&ann, key, json!({ "done": true })).unwrap());
    core.restore();
    sync(&ann);
    await_keys(&ann, &["kept", "returns"]);
    let stored = |key| core.operator(&["get", "orders", key]).unwrap().parse::<Value>().unwrap();
    assert_eq!([stored("kept"), stored("leaves")], [json!({ "to": "ann", "done": true }), json!({ "to": "bob" })]);
    assert_eq!(ann.inner().status().stranded, 1);
}

/// Each edit has a field of its own, so the ledger knows where each one must be: in its order, or stranded.
#[test]
fn after_many_moves_each_edge_holds_exactly_its_orders() {
    const USERS: [&str; 3] = ["ann", "bob", "cy"];
    let (core, provider) = start(3, &RIGHTS);
    let (office, mut random) = (core.token("office", "write"), StdRng::seed_from_u64(1));
    let edges = USERS.map(|name| open(&core, name, &provider.token(json!({ "sub": name }))));
    let path = |key: &str| format!("/v1/collections/orders/documents/{key}");
    let (mut assignees, mut edits) = (BTreeMap::new(), [0_u64; 3]);
    for step in 0..400 {
        let (user, key) = (random.random_range(0..3), random.random_range(0..8).to_string());
        match random.random_range(0..10) {
            0..4 => {
                let moved =
                    core.send(core.request("PATCH", &path(&key), Some(&office)).json(&json!({ "to": USERS[user] })));
                assert!(moved["etag"].is_string(), "{moved}");
                assignees.insert(key, user);
            }
            4 => edges[user].inner().set_online(random.random_bool(0.7)),
            _ => edits[user] += u64::from(patch(&edges[user], &key, json!({ format!("{user}-{step}"): true })).is_ok()),
        }
    }
    edges.iter().chain(&edges).for_each(sync);
    let stored = |key: &String| core.send(core.request("GET", &path(key), Some(&office)));
    let fields: Vec<_> = assignees.keys().flat_map(|key| stored(key).as_object().unwrap().clone()).collect();
    for (user, edge) in edges.iter().enumerate() {
        let own = assignees.iter().filter(|(_, assignee)| **assignee == user);
        assert_eq!(held(edge), own.map(|(key, _)| (key.clone(), stored(key))).collect());
        let arrived = fields.iter().filter(|(field, _)| field.starts_with(&format!("{user}-"))).count() as u64;
        assert!(arrived > 0);
        assert_eq!(arrived + edge.inner().status().stranded, edits[user]);
    }
}

#[test]
fn a_long_copy_and_a_long_absence_end_with_the_selected_documents() {
    let (core, _provider) = start(1, &[]);
    let office = core.token("office", "write");
    let write = |keys: std::ops::Range<u32>, open_every: u32| {
        let status = |key: u32| if key.is_multiple_of(open_every) { "open" } else { "closed" };
        let writes: Vec<_> =
            keys.map(|key| json!({ "put": format!("{key:04}"), "value": { "status": status(key) } })).collect();
        for write in writes.chunks(500) {
            let request = core.request("POST", "/v1/collections/orders/documents", Some(&office));
            assert!(!core.send(request.json(&json!({ "write": write }))).to_string().contains("problem"));
        }
    };
    let expected = |end: u32, every: usize| Vec::from_iter((0..end).step_by(every).map(|key| format!("{key:04}")));
    write(0..1_200, 2);
    put(&core, "items", "rope", &json!({}));
    let builder = Edge::builder(options(&core, ("van", "van"), &office));
    let edge = builder.selection(Selection::parse(["items", "orders:status=open"]).unwrap()).open_blocking().unwrap();
    sync(&edge);
    assert_eq!((Vec::from_iter(held(&edge).into_keys()), edge.inner().status().documents), (expected(1_200, 2), 601));
    edge.inner().set_online(false);
    core.operator(&["index", "create", "orders", "by-status", "--fields", "status"]).unwrap();
    write(0..3_300, 100);
    write(0..1_200, 50);
    write(0..1_200, 100);
    sync(&edge);
    assert_eq!(Vec::from_iter(held(&edge).into_keys()), expected(3_300, 100));
}

#[test]
fn an_edge_follows_the_claims_of_its_user() {
    let (core, provider) = start(1, &[]);
    let rights = ["--may", "write:orders:team={editor}", "--may", "read:orders:team={viewer}"];
    core.operator(
        &[&["issuer", "add", "app", "--issuer", &provider.url, "--audience", "skerry"][..], &rights].concat(),
    )
    .unwrap();
    ["red", "blue"].into_iter().for_each(|team| drop(put(&core, "orders", team, &json!({ "team": team }))));
    let edge = open(&core, "phone", &provider.token(json!({ "editor": ["red"] })));
    edge.inner().set_online(false);
    patch(&edge, "red", json!({ "done": true })).unwrap();
    edge.set_token(&provider.token(json!({ "viewer": ["red", "blue"] }))).unwrap();
    sync(&edge);
    await_keys(&edge, &["blue", "red"]);
    assert_eq!((&held(&edge)["red"], edge.inner().status().stranded), (&json!({ "team": "red" }), 1));
    edge.set_token(&provider.token(json!({}))).unwrap();
    await_keys(&edge, &[]);
    edge.set_token(&provider.token(json!({ "viewer": "blue" }))).unwrap();
    await_keys(&edge, &["blue"]);
}

#[test]
fn a_running_edge_takes_new_claims_from_its_token_file() {
    let (core, provider) = start(1, &["--may", "read:orders:team={team}"]);
    ["red", "blue"].into_iter().for_each(|team| drop(put(&core, "orders", team, &json!({ "team": team }))));
    let file = core.cluster.folder().join("token");
    let join = |team: &str| std::fs::write(&file, provider.token(json!({ "team": team }))).unwrap();
    join("red");
    let edge = processes::Edge::start_with(&core.cluster, "van", &["--token", &format!("@{}", file.display())]);
    for (team, other) in [("red", "blue"), ("blue", "red")] {
        join(team);
        let ask = |arguments: &[&str]| processes::run(BINARIES.edge, &edge.url(), arguments).is_ok();
        assert_eq!(
            [ask(&["sync"]), ask(&["get", "orders", team]), ask(&["get", "orders", other])],
            [true, true, false]
        );
    }
}

/// An older edge would take a welcome without rights for one with all rights.
#[test]
fn an_older_edge_gets_only_rights_without_selectors() {
    let (core, _provider) = start(1, &[]);
    let welcome = |name: &str, rights: &str| {
        let (replica, incarnation) =
            (name.parse().unwrap(), Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) });
        let hello =
            Request::Hello(Hello { protocol: 2, replica, incarnation, timeline: None, secret: None, cluster: None });
        let request =
            core.request("POST", "/v1/sync", Some(&core.token(name, rights))).header("content-type", frame::MEDIA_TYPE);
        match frame::decode(&core.bytes(request.body(frame::encode(&hello).unwrap()))).unwrap() {
            Answer::Welcome(welcome) => welcome.may.to_string(),
            refused => format!("{refused:?}"),
        }
    };
    assert_eq!(welcome("both", "read:items write:orders:to=ann"), "read:items");
    contains(welcome("selected", "write:orders:to=ann"), "upgrade it");
}

#[test]
#[ignore = "needs release 0.3.0 as SKERRY_RELEASE_0_3"]
fn under_mixed_releases_an_edge_gets_no_foreign_document() {
    let mut core = Guarded::start();
    let older = processes::Binaries::named_by("SKERRY_RELEASE_0_3");
    core.cluster.set_binaries(processes::Binaries { edge: older.edge, ..BINARIES });
    let foreign = json!({ "to": "cy", "note": MARKER });
    put(&core, "orders", "copied", &foreign);
    let start =
        |name, rights| processes::Edge::start_guarded(&core.cluster, name, &[], Some(&core.token(name, rights)));
    let [mut both, mut selected] =
        [start("both", "read:items write:orders:to=ann"), start("selected", "write:orders:to=ann")];
    both.synced();
    put(&core, "orders", "later", &foreign);
    put(&core, "items", "rope", &json!({}));
    until("the item", || processes::run(older.edge, &both.url(), &["get", "items", "rope"]).ok());
    until("the refusal", || selected.status().filter(|status| status["error"].to_string().contains("upgrade it")));
    assert_eq!([&both, &selected].map(|edge| edge.status().unwrap()["documents"].take()), [1, 0]);
    assert!(both.process().stop() && selected.process().stop());
    assert!(
        is_stored(&core, "both", "rope") && !is_stored(&core, "both", MARKER) && !is_stored(&core, "selected", MARKER)
    );
}
