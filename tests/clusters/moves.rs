//! Edges that move between linked clusters, and edges of a cluster that is lost.

use serde_json::json;
use skerry_tests::cities::{Line, Mesh, city};
use skerry_tests::processes::{Edge, run, until};

use super::link_promises::{link_munich_again, mesh_with, stranded};
use super::links::{increment, link, lose_and_restore, put, until_collection, until_count, until_read};
use super::recover::copy;
use super::requests::{BINARIES, create, read, sync_status, write};

#[track_caller]
fn until_it_says(edge: &Edge, words: &str) {
    let what = std::fmt::from_fn(|f| write!(f, "the edge to say {words:?}: {:?}", edge.status()));
    until(what, || edge.status().filter(|status| status.to_string().contains(words)));
}

/// Counts visitors, and appends a line to a list. A line that is written twice is there twice.
fn work(edge: &Edge, visitors: i64, lines: &[&str]) {
    increment(&edge.url(), visitors);
    put(&edge.url(), "items/log", &json!({ "lines": lines }));
}

/// Gives the log a long history, so that it begins a new epoch. Leaves the note "b".
fn end_epoch(url: &str) {
    let noise = |seed: u8| (0..1_600).map(|at| blake3::hash(format!("{seed} {at}").as_bytes()).to_string()).collect();
    for note in (0..14).map(noise).chain(["a", "b"].map(String::from)) {
        assert_eq!(write(url, "PATCH", "items", "log", &json!({ "note": note })), 200);
    }
}

#[test]
fn an_edge_moves_to_a_cluster_with_other_ids_and_shards_and_back() {
    let (berlin, munich) = (city(BINARIES, "berlin", 1, 3), city(BINARIES, "munich", 1, 2));
    let urls = [berlin.url(0), munich.url(0)];
    berlin.cli(&["collection", "create", "drafts", "--policy", "lww", "--local"]).unwrap();
    create(&urls[0], "visitors", "counter");
    create(&urls[0], "items", "json");
    put(&urls[0], "drafts/plan", &json!({}));
    put(&urls[0], "items/log", &json!({ "lines": [] }));
    let line = Line::to(&urls[0]);
    link(&munich, &line.url());
    until_collection(&munich, "visitors");
    until_read(&urls[1], "items/log", &json!({ "lines": [] }));
    // Munich has another edge with the same name.
    let namesake = Edge::start(&munich, "shop-1");
    increment(&namesake.url(), 1_000);
    let mut shop = Edge::start(&berlin, "shop-1");
    until_count(&shop.url(), 1_000);
    shop.synced();

    line.cut();
    work(&shop, 1, &["at berlin"]);
    shop.synced();
    shop.restart_offline();
    work(&shop, 10, &["at berlin", "offline"]);
    (0..20).for_each(|number| put(&shop.url(), &format!("items/{number}"), &json!({})));
    shop.point_at(&munich);
    until_it_says(&shop, "latest writes from berlin");
    work(&shop, 100, &["at berlin", "offline", "waiting"]);
    line.heal();
    for url in [&urls[0], &urls[1], &shop.url()] {
        until_count(url, 1_111);
        until_read(url, "items/log", &json!({ "lines": ["at berlin", "offline", "waiting"] }));
        (0..20).for_each(|number| until_read(url, &format!("items/{number}"), &json!({})));
    }
    assert_eq!(read(&shop.url(), "drafts", "plan"), None);

    shop.point_at(&berlin);
    until_read(&shop.url(), "drafts/plan", &json!({}));
    increment(&shop.url(), 10_000);
    [&urls[0], &urls[1], &shop.url(), &namesake.url()].iter().for_each(|url| until_count(url, 11_111));
    assert_eq!(sync_status(&shop, "stranded"), 0);
}

/// The epochs end before the clusters are linked, so nothing records their changes. The shop does not hear of their end.
#[test]
fn an_edge_that_moves_after_an_epoch_repeats_no_acknowledged_change() {
    let (berlin, munich) = (city(BINARIES, "berlin", 1, 1), city(BINARIES, "munich", 1, 2));
    let (old, new) = (berlin.url(0), munich.url(0));
    create(&old, "items", "json");
    put(&old, "items/log", &json!({ "lines": [] }));
    let mut shop = Edge::start(&berlin, "shop-1");
    until_read(&shop.url(), "items/log", &json!({ "lines": [] }));
    put(&shop.url(), "items/log", &json!({ "lines": ["acknowledged"] }));
    shop.synced();
    shop.restart_offline();
    put(&shop.url(), "items/log", &json!({ "lines": ["acknowledged", "unsent"] }));
    end_epoch(&old);
    link(&munich, &old);
    until_collection(&munich, "items");
    until_read(&new, "items/log", &json!({ "lines": ["acknowledged"], "note": "b" }));
    shop.point_at(&munich);
    let has_arrived = |log: &serde_json::Value| log.to_string().contains("unsent");
    let log = until("the unsent line", || read(&new, "items", "log").filter(has_arrived));
    assert_eq!(log, json!({ "lines": ["acknowledged", "unsent"], "note": "b" }));
}

/// Of the ended epoch, Berlin knows only the shop's last change. The shop has reissued that one, but not the one before.
#[test]
fn a_restore_after_a_move_repeats_no_change_before_a_reissue() {
    let (mut mesh, [berlin, munich]) = mesh_with(&[("items", "json")]);
    put(&berlin, "items/log", &json!({ "lines": [] }));
    until_read(&munich, "items/log", &json!({ "lines": [] }));
    let mut shop = Edge::start(&mesh.cities[1], "shop-1");
    until_read(&shop.url(), "items/log", &json!({ "lines": [] }));
    put(&shop.url(), "items/log", &json!({ "lines": ["linked"] }));
    until_read(&berlin, "items/log", &json!({ "lines": ["linked"] }));
    let backup = format!("file://{}", mesh.cities[0].folder().join("backup").display());
    mesh.cut_off(&[1]);
    put(&shop.url(), "items/log", &json!({ "lines": ["linked", "reissued"] }));
    shop.synced();
    mesh.cities[0].cli(&["replica", "remove", "munich"]).unwrap();
    mesh.cities[0].cli(&["backup", "create", "--to", &backup]).unwrap();
    shop.point_at(&mesh.cities[0]);
    until_read(&berlin, "items/log", &json!({ "lines": ["linked", "reissued"] }));
    shop.restart_offline();

    lose_and_restore(&mut mesh.cities[0], &backup, &["--at", "end"]);
    link_munich_again(&mesh);
    until_read(&berlin, "items/log", &json!({ "lines": ["linked", "reissued"] }));
    put(&berlin, "items/log", &json!({ "lines": ["reissued"] }));
    end_epoch(&berlin);
    shop.point_at(&mesh.cities[0]);
    until("the shop to get the note", || read(&shop.url(), "items", "log").filter(|log| log["note"] == "b"));
    shop.synced();
    assert_eq!(read(&berlin, "items", "log"), Some(json!({ "lines": ["reissued"], "note": "b" })));
}

/// The removed cluster may still run, and its office may apply the work.
#[test]
fn work_that_a_removed_cluster_lists_is_retried_only_once_that_is_retired() {
    let (mesh, [berlin, munich]) = mesh_with(&[("items", "json")]);
    let half = "x".repeat(600_000);
    put(&berlin, "items/log", &json!({}));
    until_read(&munich, "items/log", &json!({}));
    let mut shop = Edge::start(&mesh.cities[1], "shop-1");
    until_read(&shop.url(), "items/log", &json!({}));
    shop.restart_offline();
    mesh.cut_off(&[1]);
    put(&shop.url(), "items/log", &json!({ "shop": half }));
    put(&munich, "items/log", &json!({ "munich": half }));
    shop.point_at(&mesh.cities[1]);
    until("munich to list the work", || stranded(&mesh.cities[1]).pop());
    mesh.cities[0].cli(&["replica", "remove", "munich"]).unwrap();
    shop.point_at(&mesh.cities[0]);
    until_read(&shop.url(), "items/log", &json!({}));

    let command = |arguments: &[&str]| run(BINARIES.edge, &shop.url(), arguments).unwrap();
    let retry = || {
        command(&["stranded", "retry", "--all"]);
        shop.synced();
        command(&["stranded", "list", "--json"])
    };
    assert!(retry().contains("skerry replica retire munich"));
    assert_eq!(read(&berlin, "items", "log"), Some(json!({})));
    mesh.cities[0].cli(&["replica", "retire", "munich"]).unwrap();
    assert_eq!(retry(), "");
    assert_eq!(read(&berlin, "items", "log"), Some(json!({ "shop": half })));
}

/// Berlin and Munich, and two stopped edges of Berlin on copies of one folder, with an unsent sale of 10.
fn copied_shops() -> (Mesh, [Edge; 2]) {
    let (mesh, [berlin, _]) = mesh_with(&[("visitors", "counter")]);
    increment(&berlin, 1);
    let mut shops = ["one", "other"].map(|folder| Edge::start_as(&mesh.cities[0], "shop-1", folder));
    until_count(&shops[0].url(), 1);
    shops[0].restart_offline();
    increment(&shops[0].url(), 10);
    shops.iter_mut().for_each(|shop| assert!(shop.process().stop()));
    std::fs::remove_dir_all(shops[1].data()).unwrap();
    copy(shops[0].data(), shops[1].data());
    (mesh, shops)
}

#[test]
fn the_copy_of_a_moved_edge_strands_their_common_changes() {
    let (mesh, [mut moving, mut staying]) = copied_shops();
    moving.point_at(&mesh.cities[1]);
    until_count(&mesh.url(0), 11);
    staying.restart();
    until("the stranded sale", || (sync_status(&staying, "stranded") == 1).then_some(()));
    increment(&staying.url(), 100);
    staying.synced();
    [mesh.url(0), mesh.url(1), staying.url(), moving.url()].iter().for_each(|url| until_count(url, 111));
}

/// The copy that stays delivers the line under another name, because it reapplies its change to the new epoch.
#[test]
fn a_copy_that_moves_repeats_no_change_that_the_other_has_reapplied() {
    let (mesh, [berlin, munich]) = mesh_with(&[("items", "json")]);
    put(&berlin, "items/log", &json!({ "lines": [] }));
    let [mut moving, mut staying] = ["one", "other"].map(|folder| Edge::start_as(&mesh.cities[0], "shop-1", folder));
    until_read(&moving.url(), "items/log", &json!({ "lines": [] }));
    moving.restart_offline();
    put(&moving.url(), "items/log", &json!({ "lines": ["common"] }));
    assert!(moving.process().stop() && staying.process().stop());
    std::fs::remove_dir_all(staying.data()).unwrap();
    copy(moving.data(), staying.data());
    mesh.cities[0].cli(&["erase", "items", "log", "--history", "--yes"]).unwrap();
    staying.restart();
    until_read(&munich, "items/log", &json!({ "lines": ["common"] }));
    moving.point_at(&mesh.cities[1]);
    moving.synced();
    mesh.until_current();
    assert_eq!(sync_status(&moving, "stranded"), 1);
    assert_eq!(read(&munich, "items", "log"), Some(json!({ "lines": ["common"] })));
}

/// Both copies have a sale with the same number, and a counter knows changes only by their numbers.
#[test]
fn a_copy_that_moves_second_loses_no_sale() {
    let (mesh, [mut moving, mut staying]) = copied_shops();
    moving.restart_offline();
    increment(&moving.url(), 1_000);
    staying.restart();
    increment(&staying.url(), 100);
    until_count(&mesh.url(1), 111);
    moving.point_at(&mesh.cities[1]);
    until_count(&moving.url(), 111);
    assert_eq!(sync_status(&moving, "stranded"), 2);
}

#[test]
fn an_edge_that_gives_up_its_move_sends_its_changes_to_the_old_cluster() {
    let (mesh, [mut shop, _]) = copied_shops();
    mesh.cut_off(&[1]);
    shop.point_at(&mesh.cities[1]);
    until_it_says(&shop, "latest writes from berlin");
    assert!(shop.process().stop());
    mesh.heal();
    // Munich's next pull closes the chains of the edge.
    increment(&mesh.url(1), 100);
    until_count(&mesh.url(0), 101);
    mesh.until_current();
    shop.point_at(&mesh.cities[0]);
    until_count(&mesh.url(1), 111);
    assert_eq!(sync_status(&shop, "stranded"), 0);
}

#[test]
fn the_edges_of_a_lost_cluster_bring_what_nobody_else_had() {
    let mut mesh = Mesh::start(BINARIES, 3, 2);
    create(&mesh.url(0), "visitors", "counter");
    create(&mesh.url(0), "items", "json");
    put(&mesh.url(0), "items/log", &json!({ "lines": [] }));
    mesh.until_current();
    let mut shop = Edge::start(&mesh.cities[1], "shop-1");
    shop.synced();
    mesh.cut_off(&[0]);
    work(&shop, 1, &["at hamburg"]);
    until_count(&mesh.url(2), 1);
    until_read(&mesh.url(2), "items/log", &json!({ "lines": ["at hamburg"] }));
    mesh.cut_off(&[1]);
    work(&shop, 10, &["at hamburg", "lost"]);
    shop.synced();
    mesh.cities[1].kill(0);
    work(&shop, 100, &["at hamburg", "lost", "unsent"]);

    mesh.cities[0].cli(&["replica", "remove", "munich"]).unwrap();
    mesh.cities[0].cli(&["replica", "pause", "hamburg"]).unwrap();
    shop.point_at(&mesh.cities[0]);
    until_it_says(&shop, "latest writes from hamburg");
    mesh.heal();
    mesh.cities[0].cli(&["replica", "resume", "hamburg"]).unwrap();
    for url in [mesh.url(0), mesh.url(2), shop.url()] {
        until_count(&url, 111);
        until_read(&url, "items/log", &json!({ "lines": ["at hamburg", "lost", "unsent"] }));
    }
    assert_eq!(sync_status(&shop, "stranded"), 0);
}

#[test]
fn a_moving_edge_takes_over_neither_a_removed_name_nor_a_collection_with_the_name_of_a_local_one() {
    let (berlin, munich) = (city(BINARIES, "berlin", 1, 1), city(BINARIES, "munich", 1, 1));
    let urls = [berlin.url(0), munich.url(0)];
    berlin.cli(&["collection", "create", "drafts", "--policy", "lww", "--local"]).unwrap();
    create(&urls[0], "visitors", "counter");
    link(&munich, &urls[0]);
    until_collection(&munich, "visitors");
    create(&urls[1], "drafts", "lww");
    put(&urls[1], "drafts/public", &json!({}));
    let namesake = Edge::start(&munich, "shop-1");
    increment(&namesake.url(), 10);
    until_count(&urls[1], 10);
    drop(namesake);
    munich.cli(&["replica", "remove", "shop-1"]).unwrap();

    let mut shop = Edge::start(&berlin, "shop-1");
    until_count(&shop.url(), 10);
    shop.synced();
    shop.restart_offline();
    increment(&shop.url(), 1);
    put(&shop.url(), "drafts/private", &json!({}));
    shop.point_at(&munich);
    urls.iter().for_each(|url| until_count(url, 11));
    until_read(&shop.url(), "drafts/public", &json!({}));
    shop.synced();
    assert_eq!(read(&urls[1], "drafts", "private"), None);
    assert_eq!(sync_status(&shop, "stranded"), 1);
}

/// The tablet has the URL of its own box first, and that of the linked cloud as a spare.
#[test]
fn an_edge_moves_to_a_spare_url_only_once_its_cluster_is_removed() {
    let mut on_site = city(BINARIES, "box", 1, 1);
    let cloud = city(BINARIES, "cloud", 1, 1);
    create(&cloud.url(0), "visitors", "counter");
    link(&on_site, &cloud.url(0));
    until_collection(&on_site, "visitors");
    let mut tablet = Edge::start_through(&on_site, "tablet", &on_site.url(0), &["--core", &cloud.url(0)]);
    tablet.synced();
    on_site.kill(0);
    increment(&tablet.url(), 1);
    until_it_says(&tablet, "stays with box");
    tablet.restart();
    until_it_says(&tablet, "stays with box");
    on_site.start_node(0);
    until_count(&cloud.url(0), 1);
    assert_eq!(sync_status(&tablet, "core"), on_site.url(0));
    assert!(!tablet.process().said().contains("moves to a linked cluster"));

    on_site.kill(0);
    increment(&tablet.url(), 10);
    cloud.cli(&["replica", "remove", "box"]).unwrap();
    until_count(&cloud.url(0), 11);
}

/// An edge with a plugin takes each step of its move twice, first as a dry run.
#[test]
fn an_edge_with_a_plugin_remembers_that_the_url_of_its_old_cluster_is_no_longer_its_home() {
    let berlin = city(BINARIES, "berlin", 1, 1);
    let munich = city(BINARIES, "munich", 1, 1);
    berlin.cli(&["plugin", "deploy", "bounded-counter"]).unwrap();
    create(&berlin.url(0), "seats", "plugin:bounded-counter");
    create(&berlin.url(0), "items", "lww");
    link(&munich, &berlin.url(0));
    until_collection(&munich, "items");
    let mut shop = Edge::start_through(&berlin, "shop", &berlin.url(0), &["--core", &berlin.url(0)]);
    shop.synced();
    shop.point_at(&munich);
    put(&shop.url(), "items/rope", &json!({}));
    until_read(&munich.url(0), "items/rope", &json!({}));

    // The first URL is dead, and none leads to Munich. So that of Berlin is no spare.
    shop.restart_offline();
    put(&shop.url(), "items/net", &json!({}));
    until_read(&berlin.url(0), "items/net", &json!({}));
}
