//! Three linked clusters after an edge has moved: Munich was cut off with a sale, and the edge has reissued it in Berlin. Berlin has
//! a note of the original, and Hamburg has Berlin's claim to cancel it.

use std::fs;

use serde_json::{Value, json};
use skerry_tests::cities::Mesh;
use skerry_tests::processes::{Binaries, Cluster, Edge, http, until};

use super::shops::send;
use super::{document, open, pack, unpacked};

/// The first format that has claims.
const FORMAT_MIN: u16 = 15;
const CITIES: [&str; 3] = ["berlin", "munich", "hamburg"];

fn add(place: &str, amount: i64) {
    send("POST", &(document(place, "takings", "today") + "/operations"), &json!({ "inc": amount }));
}

fn until_sum(place: &str, sum: i64) {
    let read = || http(&document(place, "takings", "today"), "GET", None).unwrap().1;
    let what = std::fmt::from_fn(|f| write!(f, "{sum} at {place}, and not {}", read()));
    until(what, || (read() == json!({ "value": sum })).then_some(()));
}

fn stranded(city: &Cluster) -> Vec<Value> {
    city.cli(&["stranded", "list", "--json"]).unwrap().lines().map(|line| line.parse().unwrap()).collect()
}

/// Starts only `city` and Munich from each file, and links them again.
fn with_munich_back(city: &str, check: impl Fn(&Cluster, &Cluster)) {
    for stored in unpacked(&["claims-"]) {
        let [city, munich] = [city, "munich"].map(|name| {
            let folder = tempfile::tempdir().unwrap();
            fs::rename(stored.path().join(name), folder.path().join("core-1")).unwrap();
            open(folder)
        });
        until_sum(&city.url(0), 1 + 10);
        until_sum(&munich.url(0), 1 + 10 + 100);
        city.cli(&["replica", "link", &munich.url(0), "--again"]).unwrap();
        check(&city, &munich);
    }
}

#[test]
fn the_claimant_cancels_the_original_after_an_upgrade() {
    with_munich_back("berlin", |berlin, munich| {
        add(&berlin.url(0), 1_000);
        [berlin, munich].iter().for_each(|city| until_sum(&city.url(0), 1_111));
    });
}

#[test]
fn a_stored_claim_lists_the_duplicate_when_its_claimant_is_lost() {
    with_munich_back("hamburg", |hamburg, _| {
        until_sum(&hamburg.url(0), 121);
        assert_eq!(json!(stranded(hamburg)), json!([]));
        hamburg.cli(&["replica", "remove", "berlin", "--home", "hamburg"]).unwrap();
        let entry = until("an entry", || stranded(hamburg).pop());
        assert_eq!((&entry["kind"], &entry["value"]), (&json!("repeated"), &json!({ "value": 11 })));
    });
}

pub(super) fn make(binaries: Binaries, format: &str) {
    if format.parse::<u16>().unwrap() < FORMAT_MIN {
        return;
    }
    let mut mesh = Mesh::start(binaries, CITIES.len(), 2);
    let [berlin, munich, hamburg] = [0, 1, 2].map(|city| mesh.url(city));
    mesh.cities[0].cli(&["collection", "create", "takings", "--policy", "counter"]).unwrap();
    add(&berlin, 1);
    until_sum(&munich, 1);
    let mut shop = Edge::start(&mesh.cities[1], "shop");
    until_sum(&shop.url(), 1);
    mesh.cut_off(&[1]);
    add(&shop.url(), 10);
    shop.synced();
    add(&munich, 100);
    mesh.cities[0].cli(&["replica", "remove", "munich"]).unwrap();
    shop.point_at(&mesh.cities[0]);
    until_sum(&hamburg, 11);
    drop(shop);

    let folder = tempfile::tempdir().unwrap();
    for (name, city) in CITIES.iter().zip(&mut mesh.cities) {
        assert!(city.node(0).stop());
        fs::rename(city.data(0), folder.path().join(name)).unwrap();
    }
    pack(folder.path(), &format!("claims-{format}"));
}
