//! An erasure outlasts deleted collections and restores, and a restore deletes nothing.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, http, run, until};

use super::lifecycle::has_text;
use super::link_promises::mesh_with;
use super::requests::{BINARIES, create, read, write};
use super::restore::restored;

/// Has the customers `ann` and `bob`. Returns the SCN of that moment too.
fn shop() -> (Cluster, String, String) {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    create(&url, "customers", "lww");
    let put = |name: &str| json!({ "put": format!("customers/{name}"), "value": { "name": name } });
    let (_, answer) =
        http(&format!("{url}/v1/transactions"), "POST", Some(&json!({ "write": [put("ann"), put("bob")] }))).unwrap();
    (cluster, url, answer["scn"].as_str().unwrap().to_owned())
}

fn backups(cluster: &Cluster) -> String {
    format!("file://{}", cluster.folder().join("backups").display())
}

fn ann_as_of(url: &str, scn: &str) -> u16 {
    http(&format!("{url}/v1/collections/customers/documents/ann?as_of={scn}"), "GET", None).unwrap().0
}

#[track_caller]
fn check_only_bob(url: &str, collection: &str) {
    let scan = http(&format!("{url}/v1/collections/{collection}/documents"), "GET", None).unwrap().1;
    assert_eq!(Vec::from_iter(scan["documents"].as_array().unwrap().iter().map(|it| &it["key"])), ["bob"]);
}

#[test]
fn an_erasure_applies_before_and_after_the_deletion_of_its_collection() {
    let erase: &[&str] = &["erase", "customers", "ann", "--yes"];
    let delete: &[&str] = &["collection", "delete", "customers", "--yes"];
    for place_of_erasure in 0..3 {
        let (cluster, url, scn) = shop();
        let restore = ["restore", "--collection", "customers", "--at", &scn];
        let mut commands = vec![delete, &restore];
        commands.insert(place_of_erasure, erase);
        commands.iter().for_each(|command| drop(cluster.cli(command).unwrap()));
        check_only_bob(&url, "customers");
        assert_eq!(
            (ann_as_of(&url, &scn), write(&url, "PUT", "customers", "ann", &json!({}))),
            (404, 422),
            "{commands:?}"
        );
        cluster.cli(&["restore", "--collection", "customers", "--at", &scn, "--into", "old"]).unwrap();
        check_only_bob(&url, "old");
    }
}

#[test]
fn an_edge_erases_the_changes_that_the_deletion_of_their_collection_has_stranded() {
    let (cluster, _, scn) = shop();
    let mut edge = Edge::start(&cluster, "van");
    edge.synced();
    edge.restart_offline();
    for (key, phone) in [("ann", "555 0199"), ("bob", "555 0177")] {
        assert_eq!(write(&edge.url(), "PATCH", "customers", key, &json!({ "phone": phone })), 200);
    }
    cluster.cli(&["erase", "customers", "ann", "--yes"]).unwrap();
    cluster.cli(&["collection", "delete", "customers", "--yes"]).unwrap();
    cluster.cli(&["restore", "--collection", "customers", "--at", &scn]).unwrap();
    edge.restart();
    until("only the edit of bob to stay", || {
        drop(run(BINARIES.edge, &edge.url(), &["sync"]));
        let stranded = http(&format!("{}/v1/stranded", edge.url()), "GET", None).unwrap().1.to_string();
        (stranded.contains("555 0177") && !stranded.contains("555 0199")).then_some(())
    });
}

#[test]
fn an_edge_erases_its_acknowledged_changes_to_a_deleted_collection() {
    let (cluster, _, _) = shop();
    let edge = Edge::start(&cluster, "van");
    edge.synced();
    assert_eq!(write(&edge.url(), "PATCH", "customers", "ann", &json!({ "phone": "555 0199" })), 200);
    edge.synced();
    let has_phone = || has_text(edge.data(), "555 0199");
    assert!(has_phone());
    cluster.cli(&["collection", "delete", "customers", "--yes"]).unwrap();
    edge.synced();
    cluster.cli(&["erase", "customers", "ann", "--yes"]).unwrap();
    until("the edge to scrub its files", || {
        drop(run(BINARIES.edge, &edge.url(), &["sync"]));
        (!has_phone()).then_some(())
    });
}

#[test]
fn a_new_collection_takes_the_key_but_never_the_old_content() {
    let (cluster, url, _) = shop();
    cluster.cli(&["backup", "create", "--to", &backups(&cluster)]).unwrap();
    cluster.cli(&["erase", "customers", "ann", "--yes"]).unwrap();
    cluster.cli(&["collection", "delete", "customers", "--yes"]).unwrap();
    create(&url, "customers", "lww");
    let namesake = json!({ "name": "another Ann" });
    assert_eq!(write(&url, "PUT", "customers", "ann", &namesake), 201);
    cluster.cli(&["backup", "create", "--to", &backups(&cluster)]).unwrap();
    let (_node, copy) = restored(&cluster, &backups(&cluster), "end", &["--copy"]);
    assert_eq!(
        [read(&url, "customers", "ann"), read(&copy, "customers", "ann")],
        [Some(namesake.clone()), Some(namesake)]
    );
}

#[test]
fn a_collection_returns_from_a_backup_that_the_erasure_could_not_reach() {
    let (cluster, url, _) = shop();
    let away = cluster.folder().join("away");
    cluster.cli(&["backup", "create", "--to", &backups(&cluster)]).unwrap();
    std::fs::rename(cluster.folder().join("backups"), &away).unwrap();
    cluster.cli(&["erase", "customers", "ann", "--yes"]).unwrap();
    cluster.cli(&["delete", "customers", "bob"]).unwrap();
    let restore =
        ["restore", "--collection", "customers", "--from", &format!("file://{}", away.display()), "--at", "end"];
    for (options, collection) in [(&["--into", "old"][..], "old"), (&[], "customers")] {
        assert!(cluster.cli(&[&restore, options, &["--preview"]].concat()).unwrap().contains("stay erased: 1 (ann)"));
        cluster.cli(&[&restore, options].concat()).unwrap();
        check_only_bob(&url, collection);
    }
    assert_eq!(http(&format!("{url}/v1/restores"), "GET", None).unwrap().1["restores"], json!([]));
}

fn objects_in(folder: &Path) -> Vec<PathBuf> {
    match folder.read_dir() {
        Ok(all) => all.flatten().flat_map(|entry| objects_in(&entry.path())).collect(),
        Err(_) => vec![folder.to_owned()],
    }
}

#[test]
fn a_restore_stops_at_lost_markers_until_they_are_stored_again() {
    let (cluster, _, _) = shop();
    let archive = backups(&cluster);
    cluster.cli(&["backup", "archive", &archive]).unwrap();
    cluster.cli(&["restore-point", "create", "early"]).unwrap();
    cluster.cli(&["erase", "customers", "ann", "--yes"]).unwrap();
    let mut markers = objects_in(&cluster.folder().join("backups"));
    markers.retain(|path| path.display().to_string().contains("/erased"));
    markers.iter().for_each(|marker| std::fs::write(marker, "[").unwrap());
    let data = cluster.folder().join("copy").display().to_string();
    let restore = ["restore", "--from", &archive, "--at", "early", "--copy", "--data", &data];
    assert!(cluster.cli(&restore).unwrap_err().contains("--accept-incomplete-erasures"));
    assert!(!Path::new(&data).exists());
    cluster.cli(&[&restore[..], &["--accept-incomplete-erasures"]].concat()).unwrap();

    cluster.cli(&["backup", "archive", &archive]).unwrap();
    let (_node, copy) = restored(&cluster, &archive, "early", &["--copy"]);
    check_only_bob(&copy, "customers");
}

fn expiry(url: &str, collection: &str) -> Value {
    http(&format!("{url}/v1/collections/{collection}/expiry"), "GET", None).unwrap().1
}

fn set_expiry(cluster: &Cluster, collection: &str) {
    cluster.cli(&["collection", "set-expiry", collection, "--field", "left", "--after", "30d"]).unwrap();
}

#[test]
fn a_restore_pauses_the_expiry_of_an_existing_collection() {
    let (cluster, url, scn) = shop();
    create(&url, "old", "lww");
    for (collection, options) in [("customers", &[][..]), ("old", &["--into", "old"])] {
        set_expiry(&cluster, collection);
        assert_eq!(expiry(&url, collection)["paused"], Value::Null);
        cluster.cli(&[&["restore", "--collection", "customers", "--at", &scn], options].concat()).unwrap();
        assert_eq!(expiry(&url, collection)["paused"], "the collection was restored: set it again");
    }
}

#[test]
fn the_expiry_waits_visibly_at_a_new_home() {
    let (mesh, [berlin, munich]) = mesh_with(&[("visits", "lww")]);
    set_expiry(&mesh.cities[0], "visits");
    until("the expiry to arrive", || (expiry(&munich, "visits")["expiry"]["field"] == "left").then_some(()));
    assert_eq!(expiry(&munich, "visits")["paused"], Value::Null);
    mesh.cities[0].cli(&["collection", "set-home", "visits", "munich"]).unwrap();
    until("the pause", || expiry(&munich, "visits")["paused"].as_str().filter(|it| it.contains("new home")).map(drop));
    set_expiry(&mesh.cities[1], "visits");
    until("the old home to learn of it", || expiry(&berlin, "visits")["paused"].is_null().then_some(()));
}

#[test]
fn an_erasure_holds_if_the_home_restores_the_collection_before_it_arrives() {
    let (mesh, [berlin, munich]) = mesh_with(&[("customers", "lww")]);
    let put = |name: &str| json!({ "put": format!("customers/{name}"), "value": { "name": name } });
    let both = json!({ "write": [put("ann"), put("bob")] });
    let (_, answer) = http(&format!("{berlin}/v1/transactions"), "POST", Some(&both)).unwrap();
    mesh.until_current();
    mesh.cut_off(&[0]);
    mesh.cities[1].cli(&["erase", "customers", "ann", "--yes"]).unwrap();
    mesh.cities[0].cli(&["collection", "delete", "customers", "--yes"]).unwrap();
    mesh.cities[0].cli(&["restore", "--collection", "customers", "--at", answer["scn"].as_str().unwrap()]).unwrap();
    assert_eq!(write(&berlin, "PUT", "customers", "bob", &json!({ "restored": true })), 200);
    mesh.heal();
    for url in [&berlin, &munich] {
        let get = |key: &str| http(&format!("{url}/v1/collections/customers/documents/{key}"), "GET", None).unwrap();
        until("the restored collection", || (get("bob").1["restored"] == true).then_some(()));
        until("the erasure", || (get("ann").0 == 404).then_some(()));
        check_only_bob(url, "customers");
    }
}
