//! A shop has moved from Munich to Berlin, has reissued its writes there, and is switched off. Then Berlin fails too, and Munich
//! returns with the originals.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use skerry_tests::cities::Mesh;
use skerry_tests::processes::{Cluster, Edge, until};

use super::link_promises::{link_munich_again, mesh_with, stranded};
use super::links::{increment, lose_and_restore, put, until_count, until_read};
use super::recover::copy;
use super::requests::read;

const BERLIN: usize = 0;
const MUNICH: usize = 1;
const HAMBURG: usize = 2;

fn three_cities() -> (Mesh, [String; 3]) {
    let (mesh, urls) = mesh_with(&[("visitors", "counter"), ("orders", "json")]);
    increment(&urls[BERLIN], 1);
    put(&urls[BERLIN], "orders/17", &json!({ "lines": [] }));
    until_count(&urls[MUNICH], 1);
    until_read(&urls[MUNICH], "orders/17", &json!({ "lines": [] }));
    (mesh, urls)
}

fn order() -> Value {
    json!({ "lines": ["rope"] })
}

/// Munich is removed with the shop's writes, and Hamburg gets their reissues through Berlin.
fn move_shop(mesh: &Mesh) {
    let mut shop = Edge::start(&mesh.cities[MUNICH], "shop-1");
    until_count(&shop.url(), 1);
    until_read(&shop.url(), "orders/17", &json!({ "lines": [] }));
    mesh.cut_off(&[MUNICH]);
    increment(&shop.url(), 10);
    put(&shop.url(), "orders/17", &order());
    shop.synced();
    increment(&mesh.url(MUNICH), 100);
    mesh.cities[BERLIN].cli(&["replica", "remove", "munich"]).unwrap();
    shop.point_at(&mesh.cities[BERLIN]);
    until_count(&mesh.url(HAMBURG), 11);
    until_read(&mesh.url(HAMBURG), "orders/17", &order());
}

fn link_without_berlin(mesh: &Mesh, count: i64) {
    let line = &mesh.lines[&(MUNICH, HAMBURG)];
    line.heal();
    mesh.cities[HAMBURG].cli(&["replica", "link", &line.url(), "--again"]).unwrap();
    until_count(&mesh.url(HAMBURG), count);
}

fn remove_berlin(mesh: &Mesh) {
    mesh.cities[HAMBURG].cli(&["replica", "remove", "berlin", "--home", "hamburg"]).unwrap();
}

/// `act` gets Berlin's folder, and the place for a copy of it.
pub(super) fn while_berlin_is_down(mesh: &mut Mesh, act: fn(&Path, &Path)) {
    let berlin = &mut mesh.cities[BERLIN];
    berlin.kill(0);
    act(&berlin.data(0), &berlin.folder().join("older"));
    berlin.start_node(0);
    berlin.ready();
}

pub(super) fn revert(data: &Path, older: &Path) {
    fs::remove_dir_all(data).unwrap();
    fs::rename(older, data).unwrap();
}

/// Shops that have each sold 10 in the removed Munich. Berlin counts 2, and takes them without asking Hamburg.
fn shops_about_to_move<const SHOPS: usize>(mesh: &Mesh) -> [Edge; SHOPS] {
    let start = |number| Edge::start(&mesh.cities[MUNICH], &format!("shop-{number}"));
    let (shops, mut idle) = (std::array::from_fn(start), start(SHOPS));
    shops.iter().chain([&idle]).for_each(|shop| until_count(&shop.url(), 1));
    mesh.cut_off(&[MUNICH]);
    for shop in &shops {
        increment(&shop.url(), 10);
        shop.synced();
    }
    mesh.cities[BERLIN].cli(&["replica", "remove", "munich"]).unwrap();
    increment(&mesh.url(BERLIN), 1);
    idle.point_at(&mesh.cities[BERLIN]);
    until_count(&idle.url(), 2);
    shops
}

#[track_caller]
fn check_count_is_listed(city: &Cluster, count: u64) {
    let entry = until("an entry", || stranded(city).pop());
    assert_eq!((&entry["kind"], &entry["value"]), (&json!("repeated"), &json!({ "value": count })));
}

#[track_caller]
fn check_both_are_listed(city: &Cluster) {
    let listed = until("two entries", || Some(stranded(city)).filter(|all| all.len() == 2));
    assert!(listed.iter().all(|entry| entry["kind"] == "repeated"), "{listed:?}");
    let values: BTreeMap<_, _> = listed.iter().map(|it| (it["key"].as_str().unwrap(), &it["value"])).collect();
    assert_eq!(json!(values), json!({ "17": order(), "door": { "value": 11 } }));
}

/// Waits until Berlin has the reissues back, and links Munich again.
fn check_forgotten_duplicates_are_listed(mesh: &Mesh, berlin: &str) {
    until_count(berlin, 11);
    until_read(berlin, "orders/17", &order());
    link_munich_again(mesh);
    check_both_are_listed(&mesh.cities[BERLIN]);
    check_both_are_listed(&mesh.cities[HAMBURG]);
}

#[test]
fn duplicates_are_listed_when_their_claimant_is_removed_and_when_it_returns() {
    let (mut mesh, urls) = three_cities();
    move_shop(&mesh);
    mesh.cities[BERLIN].kill(0);
    link_without_berlin(&mesh, 121);
    let hamburg = &mesh.cities[HAMBURG];
    assert_eq!(json!(stranded(hamburg)), json!([]), "berlin may still cancel them");
    remove_berlin(&mesh);
    check_both_are_listed(hamburg);

    for entry in stranded(hamburg) {
        hamburg.cli(&["stranded", "discard", entry["id"].as_str().unwrap()]).unwrap();
    }
    increment(&urls[MUNICH], -10);
    until_count(&urls[HAMBURG], 111);
    assert_eq!(json!(stranded(hamburg)), json!([]));

    // Berlin does not know of the correction.
    mesh.cities[BERLIN].start_node(0);
    mesh.cities[BERLIN].ready();
    let hamburg = &mesh.cities[HAMBURG];
    hamburg.cli(&["replica", "link", &urls[BERLIN], "--again"]).unwrap();
    let entry = until("a further entry", || stranded(hamburg).into_iter().find(|entry| entry["key"] == "door"));
    assert_eq!(entry["value"], json!({ "value": 111 }));
    assert!(entry["detail"].as_str().unwrap().contains("undo"), "{entry}");
}

#[test]
fn a_city_that_was_only_away_cancels_the_duplicates() {
    let (mesh, urls) = three_cities();
    move_shop(&mesh);
    mesh.cut_off(&[BERLIN]);
    link_without_berlin(&mesh, 121);
    mesh.heal();
    increment(&urls[BERLIN], 1_000);
    urls.iter().for_each(|url| until_count(url, 1_111));
    mesh.until_current();
    for (city, url) in mesh.cities.iter().zip(&urls) {
        assert_eq!((read(url, "orders", "17"), stranded(city)), (Some(order()), Vec::new()));
    }
}

#[test]
fn a_restored_city_lists_the_duplicates_that_it_has_forgotten() {
    let (mut mesh, urls) = three_cities();
    let backup = format!("file://{}", mesh.cities[BERLIN].folder().join("backup").display());
    mesh.cities[BERLIN].cli(&["backup", "create", "--to", &backup]).unwrap();
    move_shop(&mesh);
    lose_and_restore(&mut mesh.cities[BERLIN], &backup, &["--at", "end"]);
    check_forgotten_duplicates_are_listed(&mesh, &urls[BERLIN]);
}

#[test]
fn a_city_on_an_older_folder_lists_them_too() {
    let (mut mesh, urls) = three_cities();
    while_berlin_is_down(&mut mesh, copy);
    move_shop(&mesh);
    while_berlin_is_down(&mut mesh, revert);
    check_forgotten_duplicates_are_listed(&mesh, &urls[BERLIN]);
}

#[test]
fn a_claim_after_a_revert_does_not_replace_the_lost_one() {
    let (mut mesh, urls) = three_cities();
    let [mut early, mut late] = shops_about_to_move(&mesh);
    while_berlin_is_down(&mut mesh, copy);
    early.point_at(&mesh.cities[BERLIN]);
    until_count(&urls[HAMBURG], 12);
    drop(early);
    mesh.cut_off(&[BERLIN]);
    while_berlin_is_down(&mut mesh, revert);
    late.point_at(&mesh.cities[BERLIN]);
    until_count(&urls[BERLIN], 12);
    mesh.lines[&(BERLIN, HAMBURG)].heal();
    until_count(&urls[BERLIN], 22);
    link_munich_again(&mesh);
    check_count_is_listed(&mesh.cities[BERLIN], 22);
}

#[test]
fn a_second_reissue_also_claims_the_first_original() {
    let (mut mesh, urls) = three_cities();
    let [mut shop] = shops_about_to_move(&mesh);
    let backup = format!("file://{}", mesh.cities[BERLIN].folder().join("backup").display());
    mesh.cities[BERLIN].cli(&["backup", "create", "--to", &backup]).unwrap();
    mesh.cut_off(&[BERLIN]);
    shop.point_at(&mesh.cities[BERLIN]);
    until_count(&urls[BERLIN], 12);
    shop.synced();
    lose_and_restore(&mut mesh.cities[BERLIN], &backup, &["--at", "end"]);
    mesh.lines[&(BERLIN, HAMBURG)].heal();
    until_count(&urls[HAMBURG], 12);
    mesh.cities[BERLIN].kill(0);
    link_without_berlin(&mesh, 22);
    remove_berlin(&mesh);
    check_count_is_listed(&mesh.cities[HAMBURG], 12);
}

#[test]
fn a_sale_counts_once_if_its_shop_has_moved_on() {
    let (mesh, urls) = three_cities();
    let [mut shop] = shops_about_to_move(&mesh);
    shop.point_at(&mesh.cities[BERLIN]);
    until_count(&urls[HAMBURG], 12);
    shop.point_at(&mesh.cities[HAMBURG]);
    increment(&shop.url(), 100);
    until_count(&urls[HAMBURG], 112);
    increment(&urls[MUNICH], 1_000);
    link_munich_again(&mesh);
    urls.iter().for_each(|url| until_count(url, 1_112));
    assert_eq!(json!(Vec::from_iter(mesh.cities.iter().flat_map(stranded))), json!([]));
}
