//! The rights of a bounded counter are neither lost nor used twice when tills are misspelled, reinstalled or removed.

use serde_json::{Value, json};
use skerry_tests::cities::Mesh;
use skerry_tests::processes::{Cluster, Edge, http, until};

use super::links::{lose_and_restore, until_collection};
use super::requests::BINARIES;

const SEATS: &str = "/v1/collections/seats/documents/monday";

fn give(to: &str, n: u64) -> Value {
    json!({ "give": { "to": to, "n": n } })
}

#[track_caller]
fn call(url: &str, method: &str, route: &str, body: Option<&Value>) -> Value {
    let (status, answer) = http(&format!("{url}{route}"), method, body).unwrap();
    assert!(status < 300, "{status} {answer}");
    answer
}

#[track_caller]
fn accept(url: &str, operation: &Value) {
    call(url, "POST", &format!("{SEATS}/operations"), Some(operation));
}

#[track_caller]
fn refuse(url: &str, operation: &Value, reason: &str) {
    let (status, answer) = http(&format!("{url}{SEATS}/operations"), "POST", Some(operation)).unwrap();
    assert!(status == 422 && answer.to_string().contains(reason), "{status} {answer}");
}

/// The till is offline afterwards.
fn sync(till: &Edge) {
    for route in ["/v1/sync/online", "/v1/sync", "/v1/sync/offline"] {
        call(&till.url(), "POST", route, None);
    }
}

/// The core holds two seats, and a till that has never pushed holds ten.
fn theatre(nodes: usize) -> (Cluster, Edge) {
    let cluster = Cluster::start(BINARIES, nodes, 2);
    cluster.cli(&["plugin", "deploy", "bounded-counter"]).unwrap();
    cluster.cli(&["collection", "create", "seats", "--policy", "plugin:bounded-counter"]).unwrap();
    let till = Edge::start(&cluster, "till");
    sync(&till);
    accept(&cluster.url(0), &json!({ "add": 12 }));
    accept(&cluster.url(0), &give("till", 10));
    sync(&till);
    (cluster, till)
}

#[test]
fn a_gift_to_nobody_is_refused() {
    let (cluster, till) = theatre(3);
    let core = cluster.url(0);
    refuse(&core, &give("til", 1), "no node has heard of an edge til");
    refuse(&core, &give("core@0badc0de", 1), "belongs to no linked cluster");
    accept(&till.url(), &give("core", 1));
    accept(&till.url(), &give("cor", 1));
    sync(&till);
    assert_eq!(till.status().unwrap()["stranded"], 1);
    // Only one node has heard of each of these edges, and two of the nodes do not lead.
    for (node, name) in ["a", "b", "c"].into_iter().enumerate() {
        sync(&Edge::start_to(&cluster, name, &cluster.url(node)));
        accept(&core, &give(name, 1));
    }
    assert_eq!(call(&core, "GET", SEATS, None)["rights"], json!({ "a": 1, "b": 1, "c": 1, "till": 9 }));
}

#[test]
fn the_seats_of_a_reinstalled_till_are_sold_once() {
    let (cluster, old) = theatre(1);
    let core = cluster.url(0);
    accept(&old.url(), &json!({ "take": 2 }));
    sync(&old);
    accept(&old.url(), &json!({ "take": 3 }));
    let new = Edge::start_as(&cluster, "till", "reinstalled");
    sync(&new);
    refuse(&core, &give("till", 1), "was set up again as till.");
    refuse(&core, &json!({ "take": 3 }), "too few");
    cluster.cli(&["replica", "remove", "till"]).unwrap();
    refuse(&core, &give("till", 1), "was removed");
    accept(&core, &give(new.status().unwrap()["replica"].as_str().unwrap(), 10));
    sync(&new);
    accept(&new.url(), &json!({ "take": 10 }));
    sync(&new);
    // The old folder returns with its unsent sale.
    call(&old.url(), "POST", "/v1/sync/online", None);
    let (_, answer) = http(&format!("{}/v1/sync", old.url()), "POST", None).unwrap();
    assert!(answer.to_string().contains("was removed"), "{answer}");
    assert_eq!(old.status().unwrap()["unsent"], 1);
    assert_eq!(call(&core, "GET", SEATS, None), json!({ "value": 0, "rights": {} }));
}

#[test]
fn seats_are_reclaimed_from_a_till_that_no_node_remembers() {
    let (mut cluster, _offline) = theatre(1);
    cluster.kill(0);
    cluster.start_node(0);
    cluster.ready();
    let core = cluster.url(0);
    call(&core, "DELETE", "/v1/replicas/till?unlisted=true", None);
    accept(&core, &json!({ "take": 11 }));
    refuse(&core, &json!({ "take": 2 }), "too few");
}

#[test]
fn only_the_home_takes_over_the_seats_of_a_retired_cluster() {
    let mesh = Mesh::start(BINARIES, 3, 2);
    let ([berlin, munich, hamburg], cities) = ([0, 1, 2].map(|city| mesh.url(city)), &mesh.cities);
    cities[0].cli(&["plugin", "deploy", "bounded-counter"]).unwrap();
    cities[0].cli(&["collection", "create", "seats", "--policy", "plugin:bounded-counter"]).unwrap();
    cities.iter().for_each(|city| drop(until_collection(city, "seats")));
    accept(&munich, &json!({ "add": 10 }));
    accept(&munich, &json!({ "take": 3 }));
    let until_value = |url: &str, value: u64| {
        until("the seats", || http(&format!("{url}{SEATS}"), "GET", None).ok().filter(|(_, it)| it["value"] == value));
    };
    [&berlin, &hamburg].into_iter().for_each(|url| until_value(url, 7));
    assert!(cities[0].cli(&["replica", "retire", "munich"]).unwrap_err().contains("no removed cluster"));
    cities[0].cli(&["replica", "remove", "munich"]).unwrap();
    refuse(&berlin, &json!({ "take": 1 }), "too few");
    cities[0].cli(&["replica", "retire", "munich"]).unwrap();
    let again = |city: usize| cities[city].cli(&["replica", "link", &munich, "--again"]).unwrap_err();
    assert!(again(0).contains("retired"));
    let take = || http(&format!("{berlin}{SEATS}/operations"), "POST", Some(&json!({ "take": 5 }))).unwrap().0;
    until("the takeover", || (take() < 300).then_some(()));
    until_value(&hamburg, 2);
    assert!(again(2).contains("retired"));
    refuse(&hamburg, &json!({ "take": 1 }), "too few");
    refuse(&berlin, &json!({ "take": 3 }), "too few");
    accept(&berlin, &json!({ "take": 2 }));

    let relay = Cluster::start(BINARIES, 1, 1);
    relay.cli(&["replica", "link", &munich]).unwrap();
    for refused in [relay.cli(&["replica", "link", &berlin]), cities[0].cli(&["replica", "link", &relay.url(0)])] {
        assert!(refused.unwrap_err().contains("writes of the retired cluster munich"));
    }
}

#[test]
fn a_restored_core_sells_no_seat_twice_while_its_link_is_paused() {
    let mut mesh = Mesh::start(BINARIES, 2, 1);
    let urls = [mesh.url(0), mesh.url(1)];
    mesh.cities[0].cli(&["plugin", "deploy", "bounded-counter"]).unwrap();
    mesh.cities[0].cli(&["collection", "create", "seats", "--policy", "plugin:bounded-counter"]).unwrap();
    until_collection(&mesh.cities[1], "seats");
    let until_seats = |url: &str, seats: u8| {
        until("the seats", || http(&format!("{url}{SEATS}"), "GET", None).ok().filter(|(_, it)| it["value"] == seats));
    };
    accept(&urls[0], &json!({ "add": 2 }));
    let backup = format!("file://{}", mesh.cities[0].folder().join("backup").display());
    mesh.cities[0].cli(&["backup", "create", "--to", &backup]).unwrap();
    accept(&urls[0], &json!({ "take": 1 }));
    until_seats(&urls[1], 1);
    mesh.cut_off(&[0]);
    lose_and_restore(&mut mesh.cities[0], &backup, &["--at", "end", "--edges", "strand"]);
    mesh.cities[0].cli(&["replica", "pause", "munich"]).unwrap();
    let take = |n: u8| http(&format!("{}{SEATS}/operations", urls[0]), "POST", Some(&json!({ "take": n }))).unwrap();
    let (status, answer) = take(2);
    assert!(status == 503 && answer.to_string().contains("waits for its linked clusters"), "{status} {answer}");

    mesh.heal();
    mesh.cities[0].cli(&["replica", "resume", "munich"]).unwrap();
    until("the end of the wait", || (take(2).0 == 422).then_some(()));
    assert_eq!(take(1).0, 200);
    until_seats(&urls[1], 0);
}
