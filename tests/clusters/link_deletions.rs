//! A shared collection is deleted by a cluster that lacks news.

use serde_json::json;
use skerry_tests::cities::Mesh;
use skerry_tests::processes::until;

use super::link_claims::{revert, while_berlin_is_down};
use super::link_promises::{link_munich_again, mesh_with, until_stranded};
use super::links::{increment, until_count};
use super::recover::copy;

const DELETE: [&str; 4] = ["collection", "delete", "visitors", "--yes"];

fn delete_at_reverted_berlin(mesh: &mut Mesh) {
    mesh.cut_off(&[0]);
    while_berlin_is_down(mesh, revert);
    mesh.cities[0].cli(&DELETE).unwrap();
    mesh.heal();
}

#[test]
fn a_home_on_an_older_folder_does_not_delete_its_lost_writes_unseen() {
    let (mut mesh, urls) = mesh_with::<2>(&[("visitors", "counter")]);
    while_berlin_is_down(&mut mesh, copy);
    increment(&urls[0], 7);
    until_count(&urls[1], 7);
    delete_at_reverted_berlin(&mut mesh);
    assert_eq!(until_stranded(&mesh).1["value"], json!({ "value": 7 }));
}

#[test]
fn a_former_home_that_has_deleted_the_collection_is_not_linked_again() {
    let (mesh, urls) = mesh_with::<2>(&[("visitors", "counter")]);
    mesh.cut_off(&[0]);
    mesh.cities[1].cli(&["replica", "remove", "berlin", "--home", "munich"]).unwrap();
    mesh.cities[0].cli(&DELETE).unwrap();
    for (city, other) in mesh.cities.iter().zip(urls.iter().rev()) {
        let refusal = city.cli(&["replica", "link", other, "--again"]).unwrap_err();
        assert!(refusal.contains("would delete collection visitors"), "{refusal}");
    }
    mesh.cities[1].cli(&DELETE).unwrap();
    link_munich_again(&mesh);
}

#[test]
fn all_documents_are_listed_if_a_home_has_forgotten_its_hand_over() {
    let (mut mesh, urls) = mesh_with::<2>(&[("visitors", "counter")]);
    increment(&urls[1], 5);
    until_count(&urls[0], 5);
    mesh.until_current();
    while_berlin_is_down(&mut mesh, copy);
    until("the hand-over", || mesh.cities[0].cli(&["collection", "set-home", "visitors", "munich"]).ok());
    until("the new home", || mesh.cities[1].cli(&["collection", "list"]).ok().filter(|it| it.contains("munich")));
    delete_at_reverted_berlin(&mut mesh);
    assert_eq!(until_stranded(&mesh).1["value"], json!({ "value": 5 }));
}
