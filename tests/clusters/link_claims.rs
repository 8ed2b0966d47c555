//! A shop has moved from Munich to Berlin, has reissued its writes there, and is switched off. Then Berlin fails too, and Munich
//! returns with the originals.

use std::collections::BTreeMap;
use std::fs;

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

fn link_without_berlin(mesh: &Mesh) {
    let line = &mesh.lines[&(MUNICH, HAMBURG)];
    line.heal();
    mesh.cities[HAMBURG].cli(&["replica", "link", &line.url(), "--again"]).unwrap();
    until_count(&mesh.url(HAMBURG), 121);
}

fn remove_berlin(mesh: &Mesh) {
    mesh.cities[HAMBURG].cli(&["replica", "remove", "berlin", "--home", "hamburg"]).unwrap();
}

#[track_caller]
fn check_both_are_listed(city: &Cluster) {
    let listed = until("two entries", || Some(stranded(city)).filter(|all| all.len() == 2));
    assert!(listed.iter().all(|entry| entry["kind"] == "repeated"), "{listed:?}");
    let values: BTreeMap<_, _> = listed.iter().map(|it| (it["key"].as_str().unwrap(), &it["value"])).collect();
    assert_eq!(json!(values), json!({ "17": order(), "door": { "value": 11 } }));
}

#[test]
fn duplicates_are_listed_once_when_the_city_that_should_cancel_them_is_removed() {
    let (mut mesh, urls) = three_cities();
    move_shop(&mesh);
    mesh.cities[BERLIN].kill(0);
    link_without_berlin(&mesh);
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
}

#[test]
fn a_city_that_was_only_away_cancels_the_duplicates() {
    let (mesh, urls) = three_cities();
    move_shop(&mesh);
    mesh.cut_off(&[BERLIN]);
    link_without_berlin(&mesh);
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
    until_count(&urls[BERLIN], 11);
    until_read(&urls[BERLIN], "orders/17", &order());
    link_munich_again(&mesh);
    check_both_are_listed(&mesh.cities[BERLIN]);
}

#[test]
fn a_city_on_an_older_folder_lists_them_too() {
    let (mut mesh, urls) = three_cities();
    let (data, older) = (mesh.cities[BERLIN].data(0), mesh.cities[BERLIN].folder().join("older"));
    mesh.cities[BERLIN].kill(0);
    copy(&data, &older);
    mesh.cities[BERLIN].start_node(0);
    mesh.cities[BERLIN].ready();
    move_shop(&mesh);
    mesh.cities[BERLIN].kill(0);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    mesh.cities[BERLIN].start_node(0);
    mesh.cities[BERLIN].ready();
    until_count(&urls[BERLIN], 11);
    until_read(&urls[BERLIN], "orders/17", &order());
    link_munich_again(&mesh);
    check_both_are_listed(&mesh.cities[BERLIN]);
}
