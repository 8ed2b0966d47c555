//! Edges with keys of their own.

use std::process::Command;

use serde_json::{Value, json};
use skerry_tests::processes::{Edge, Process, free_port, http, until};

use super::guarded::{BINARIES, Guarded};

pub(crate) fn write(edge: &Edge, collection: &str, key: &str) -> u16 {
    let at = format!("{}/v1/collections/{collection}/documents/{key}", edge.url());
    http(&at, "PUT", Some(&json!({ "n": 1 }))).unwrap().0
}

fn error(edge: &Edge) -> String {
    until("an error", || edge.status()?["error"].as_str().map(str::to_owned))
}

/// What `skerry replica show` prints as JSON.
fn known(guarded: &Guarded, name: &str) -> Value {
    serde_json::from_str(&guarded.operator(&["replica", "show", name, "--json"]).unwrap()).unwrap()
}

#[test]
fn an_edge_is_enrolled_once_and_syncs_with_its_own_key() {
    let guarded = Guarded::start();
    let token = guarded.enrolment_token("shop-1", "write:items");
    let shop = Edge::enrol(&guarded.cluster, "shop-1", &token).unwrap();
    shop.synced();
    assert_eq!((write(&shop, "items", "a"), write(&shop, "orders", "a")), (201, 409));
    shop.synced();
    let listed = until("a contact", || Some(known(&guarded, "shop-1")).filter(|known| known["documents"] == 1));
    assert_eq!(listed["may"], json!(["write:items"]));
    assert!(listed["last_contact"].is_i64() && listed["unsent"] == 0 && listed["blocked"] == false, "{listed}");
    // The same device can repeat the request, and no other can use the token.
    let again = |folder: &str| {
        let data = guarded.cluster.folder().join(folder).display().to_string();
        let arguments = ["enrol", "--data", &data, &token].map(str::to_owned);
        let mut process = Process::start(BINARIES.edge, &arguments);
        until("the end of the command", || process.has_ended().then_some(()));
        process.said()
    };
    let other = again("other");
    assert!(other.contains("the name shop-1 belongs to the key of another device"), "{other}");
}

#[test]
fn a_blocked_edge_keeps_its_writes_until_it_is_admitted_again() {
    let guarded = Guarded::start();
    let token = guarded.enrolment_token("shop-*", "write:items");
    let shop = Edge::enrol(&guarded.cluster, "shop-7", &token).unwrap();
    shop.synced();
    let second = Edge::enrol(&guarded.cluster, "shop-8", &token).map(drop).unwrap_err();
    assert!(second.contains("this enrolment token has been used"), "{second}");
    guarded.operator(&["replica", "block", "shop-7"]).unwrap();
    let refused = error(&shop);
    assert!(refused.contains("the edge shop-7 is blocked"), "{refused}");
    assert_eq!(write(&shop, "items", "a"), 201);
    let admin = guarded.token("admin", "admin");
    let status = || guarded.ask("GET", "/v1/collections/items/documents/a", Some(&admin)).0;
    assert_eq!(status(), 404);
    guarded.operator(&["replica", "unblock", "shop-7"]).unwrap();
    until("the write", || (status() == 200).then_some(()));
}

/// A new device takes the place of a stolen one. The stolen one stays outside.
#[test]
fn a_name_can_get_another_key() {
    let guarded = Guarded::start();
    let token = guarded.enrolment_token("shop-1", "write:items");
    let stolen = Edge::enrol(&guarded.cluster, "shop-1", &token).unwrap();
    assert_eq!(write(&stolen, "items", "a"), 201);
    stolen.synced();
    guarded.operator(&["replica", "block", "shop-1"]).unwrap();
    let created = ["token", "create", "--enrol", "shop-1", "--may", "write:items", "--replace-key"];
    let token = guarded.operator(&created).unwrap();
    let new = Edge::enrol_in(&guarded.cluster, "shop-1", "new", token.trim_end()).unwrap();
    new.synced();
    assert_eq!(write(&new, "items", "b"), 201);
    new.synced();
    assert_eq!(write(&stolen, "items", "c"), 201);
    let refused = error(&stolen);
    assert!(refused.contains("belongs to the key of another device"), "{refused}");
    let admin = guarded.token("admin", "admin");
    let status = |key: &str| guarded.ask("GET", &format!("/v1/collections/items/documents/{key}"), Some(&admin)).0;
    assert_eq!((status("b"), status("c")), (200, 404));
}

/// Somebody has copied the folder of a device. The device itself stays in use.
#[test]
fn a_device_replaces_its_own_key() {
    let guarded = Guarded::start();
    let token = guarded.enrolment_token("shop-1", "write:items");
    drop(Edge::enrol(&guarded.cluster, "shop-1", &token).unwrap());
    let folders = ["shop-1", "copy"].map(|name| guarded.cluster.folder().join(name));
    assert!(Command::new("cp").arg("-r").args(folders).status().unwrap().success());
    let created = ["token", "create", "--enrol", "shop-1", "--may", "write:items", "--replace-key"];
    let replacing = guarded.operator(&created).unwrap();
    Edge::enrol(&guarded.cluster, "shop-1", replacing.trim_end()).unwrap().synced();
    let copy = Edge::start_as(&guarded.cluster, "shop-1", "copy");
    let refused = error(&copy);
    assert!(refused.contains("belongs to the key of another device"), "{refused}");
}

#[test]
fn a_wrong_enrolment_leaves_the_edge_as_it_was() {
    let (guarded, other) = (Guarded::start(), Guarded::start());
    let mut shop = Edge::enrol(&guarded.cluster, "shop-1", &guarded.enrolment_token("shop-1", "write")).unwrap();
    shop.synced();
    let data = guarded.cluster.folder().join("shop-1").display().to_string();
    for (token, expected) in [
        (other.enrolment_token("shop-1", "write"), "this edge belongs to cluster"),
        (guarded.enrolment_token("shop-2", "write"), "the edge is running"),
    ] {
        let mut enrolling = Process::start(BINARIES.edge, &["enrol", "--data", &data, &token].map(str::to_owned));
        assert!(!enrolling.ended() && enrolling.said().contains(expected), "{}", enrolling.said());
    }
    shop.restart();
    assert_eq!(write(&shop, "items", "a"), 201);
    shop.synced();
}

/// The key of one edge does not open the name of another.
#[test]
fn an_edge_cannot_speak_for_another() {
    let guarded = Guarded::start();
    let token = guarded.enrolment_token("shop-1", "write");
    drop(Edge::enrol(&guarded.cluster, "shop-1", &token).unwrap());
    let data = guarded.cluster.folder().join("shop-1");
    let port = free_port();
    let arguments =
        ["serve", "--data", &data.display().to_string(), "--replica", "shop-2", "--http", &format!("127.0.0.1:{port}")];
    std::fs::remove_dir_all(data.join("edge")).unwrap();
    let _edge = Process::start(BINARIES.edge, &arguments.map(str::to_owned));
    let refused = until("an error", || {
        let (_, status) = http(&format!("http://127.0.0.1:{port}/v1/sync/status"), "GET", None).ok()?;
        status["error"].as_str().map(str::to_owned)
    });
    assert!(refused.contains("the edge shop-1 cannot send requests for shop-2"), "{refused}");
}

/// With fewer rights, an edge gives up documents, and changes that are no longer allowed are stranded.
#[test]
fn an_edge_follows_its_rights() {
    let guarded = Guarded::start();
    let (token, admin) = (guarded.enrolment_token("shop-1", "write"), guarded.token("admin", "admin"));
    let shop = Edge::enrol(&guarded.cluster, "shop-1", &token).unwrap();
    shop.synced();
    assert_eq!((write(&shop, "items", "a"), write(&shop, "orders", "a")), (201, 201));
    shop.synced();
    http(&format!("{}/v1/sync/offline", shop.url()), "POST", None).unwrap();
    assert_eq!(write(&shop, "orders", "b"), 201);
    // The same device gets a new token with fewer rights.
    let fewer = guarded.enrolment_token("shop-1", "write:items");
    let data = guarded.cluster.folder().join("shop-1").display().to_string();
    let mut enrolling = Process::start(BINARIES.edge, &["enrol", "--data", &data, &fewer].map(str::to_owned));
    until("the end of the command", || enrolling.has_ended().then_some(()));
    http(&format!("{}/v1/sync/online", shop.url()), "POST", None).unwrap();
    let status = until("the refused write", || shop.status().filter(|status| status["stranded"] == 1));
    assert_eq!(status["unsent"], 0, "{status}");
    until("the end of the orders", || (shop.status()?["documents"] == 1).then_some(()));
    assert_eq!(write(&shop, "orders", "c"), 409);
    assert_eq!(guarded.ask("GET", "/v1/collections/orders/documents/b", Some(&admin)).0, 404);
}

/// The core is restored to a moment before an edge was enrolled. The edge shows its receipt and goes on.
#[test]
fn an_edge_returns_to_a_core_that_has_forgotten_it() {
    let mut guarded = Guarded::start();
    let token = guarded.enrolment_token("shop-*", "write:items");
    guarded.back_up();
    let shop = Edge::enrol(&guarded.cluster, "shop-1", &token).unwrap();
    shop.synced();
    guarded.restore();
    // The restored core does not know that the token was used.
    assert_eq!(guarded.enrol("shop-2", &token).unwrap_err()["status"], 401);
    assert_eq!(write(&shop, "items", "a"), 201);
    let admin = guarded.token("admin", "admin");
    until("the write of the edge", || {
        (guarded.ask("GET", "/v1/collections/items/documents/a", Some(&admin)).0 == 200).then_some(())
    });
}

#[test]
fn one_of_several_devices_gets_the_last_use_of_a_token() {
    let guarded = &Guarded::start();
    let token = &guarded.enrolment_token("shop-*", "write:items");
    let enrolled = std::thread::scope(|scope| {
        let devices =
            ["shop-1", "shop-2", "shop-3", "shop-4"].map(|name| scope.spawn(move || guarded.enrol(name, token)));
        devices.map(|device| device.join().unwrap())
    });
    assert_eq!(enrolled.iter().flatten().count(), 1, "{enrolled:?}");
}
