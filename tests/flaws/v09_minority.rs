//! V09: a minority reaches quorum. If a write is counted against the clusters that can be reached, both sides of a broken
//! network confirm writes, and losing the smaller side loses confirmed writes.
//!
//! Here the rule is checked against counting by hand. Then five linked clusters take writes while two are cut off from three.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::json;
use skerry_host::limits::LINKED_CLUSTERS_MAX;
use skerry_host::links::is_majority;
use skerry_model::ClusterId;
use skerry_tests::cities::{CITIES, Mesh};
use skerry_tests::processes::{http, until};

use super::v14_history_in_memory::BINARIES;

type Clusters = BTreeSet<ClusterId>;

/// Compares a rule with counting by hand, for every number of clusters and of those that have the write.
fn check_rule(rule: impl Fn(&Clusters, &Clusters) -> bool) -> Result<(), String> {
    let id = |number: usize| ClusterId::from_bytes([u8::try_from(number).unwrap(); 16]);
    for all in 1..=LINKED_CLUSTERS_MAX {
        for with in 0..=all {
            // A cluster that was removed has the write too, and must not count.
            let having = (0..with).chain([LINKED_CLUSTERS_MAX]).map(id).collect();
            if rule(&(0..all).map(id).collect(), &having) != (with > all - with) {
                return Err(format!("wrong for {with} of {all} clusters"));
            }
        }
    }
    Ok(())
}

#[test]
fn a_majority_is_more_than_half_of_the_configured_clusters() {
    check_rule(is_majority).unwrap();
    check_rule(|all, having| 2 * all.intersection(having).count() >= all.len()).unwrap_err();
    check_rule(|all, having| 2 * having.len() > all.len()).unwrap_err();
}

fn document(url: &str, key: &str) -> String {
    format!("{url}/v1/collections/ledger/documents/{key}")
}

fn has(url: &str, key: &str) -> bool {
    http(&document(url, key), "GET", None).is_ok_and(|(status, _)| status == 200)
}

/// Writes a document at a cluster, and returns whether a majority has confirmed it.
type Confirm = fn(&Mesh, usize, &str) -> bool;

fn by_skerry(mesh: &Mesh, city: usize, key: &str) -> bool {
    let at = format!("{}?wait=clusters", document(&mesh.url(city), key));
    http(&at, "PUT", Some(&json!({}))).is_ok_and(|(status, _)| status == 201)
}

/// The flaw, made on purpose: counts only the clusters that this one can reach.
fn by_the_reachable(mesh: &Mesh, city: usize, key: &str) -> bool {
    assert_eq!(http(&document(&mesh.url(city), key), "PUT", Some(&json!({}))).unwrap().0, 201);
    until("a majority of the reachable clusters", || {
        let reaches = |other: &usize| {
            let line = mesh.lines.get(&(city.min(*other), city.max(*other)));
            line.is_none_or(|line| http(&format!("{}/healthz", line.url()), "GET", None).is_ok())
        };
        let reachable: Vec<_> = (0..CITIES.len()).filter(reaches).collect();
        (2 * reachable.iter().filter(|other| has(&mesh.url(**other), key)).count() > reachable.len()).then_some(true)
    })
}

struct Attempt {
    city: usize,
    key: String,
    began: Instant,
    is_confirmed: bool,
}

/// Stops the writers, also when the test fails.
struct Writing<'a>(&'a AtomicBool);

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Cuts two clusters off while all five take writes. The line stays cut. Returns the confirmed keys.
fn split(mesh: &Mesh, confirm: Confirm, minority: &[usize], round: &str) -> Result<Vec<String>, String> {
    const CONFIRMED: usize = 5;
    let (attempts, is_writing) = (Mutex::new(Vec::new()), AtomicBool::new(true));
    let count = |city: usize, counts: &dyn Fn(&Attempt) -> bool| {
        attempts.lock().iter().filter(|attempt: &&Attempt| attempt.city == city && counts(attempt)).count()
    };
    let cut = std::thread::scope(|scope| {
        let _writing = Writing(&is_writing);
        for city in 0..CITIES.len() {
            let (attempts, is_writing) = (&attempts, &is_writing);
            scope.spawn(move || {
                for number in (0..).take_while(|_| is_writing.load(Ordering::Relaxed)) {
                    let (key, began) = (format!("{round}-{city}-{number}"), Instant::now());
                    let is_confirmed = confirm(mesh, city, &key);
                    attempts.lock().push(Attempt { city, key, began, is_confirmed });
                }
            });
        }
        let all = |is_done: &dyn Fn(usize) -> bool| (0..CITIES.len()).all(is_done).then_some(());
        until("confirmed writes everywhere", || all(&|city| count(city, &|it| it.is_confirmed) >= CONFIRMED));
        mesh.cut_off(minority);
        let cut = Instant::now();
        until("the side of three to continue, and the side of two to try", || {
            all(&|city| count(city, &|it| it.began > cut && (it.is_confirmed || minority.contains(&city))) >= CONFIRMED)
        });
        cut
    });
    let confirmed = attempts.into_inner().into_iter().filter(|attempt| attempt.is_confirmed);
    let check = |Attempt { city, key, began, .. }| match minority.contains(&city) && began > cut {
        true => Err(format!("{} confirmed {key} with one other cluster of five", CITIES[city])),
        false => Ok(key),
    };
    confirmed.map(check).collect()
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn two_of_five_clusters_confirm_nothing_and_any_two_can_be_lost() {
    let mut mesh = Mesh::start(BINARIES, CITIES.len(), 1);
    mesh.cities[0].cli(&["collection", "create", "ledger", "--policy", "lww"]).unwrap();
    for city in &mesh.cities {
        until("the collection", || city.cli(&["collection", "show", "ledger"]).ok());
    }
    let seed = rand::random();
    let (mut random, mut order) = (StdRng::seed_from_u64(seed), [0, 1, 2, 3, 4]);
    let flaw = split(&mesh, by_the_reachable, &order[..2], "flawed").unwrap_err();
    assert!(flaw.contains("with one other cluster of five"), "{flaw}");
    let mut confirmed = Vec::new();
    for round in ["first", "second"] {
        mesh.heal();
        order.shuffle(&mut random);
        confirmed.extend(split(&mesh, by_skerry, &order[..2], round).map_err(|error| (seed, error)).unwrap());
    }
    // Only the side of three has the latest writes, so losing two of these is the hardest case.
    order[3..].iter().for_each(|city| mesh.cities[*city].kill(0));
    mesh.heal();
    for (city, key) in order[..3].iter().flat_map(|city| confirmed.iter().map(move |key| (*city, key))) {
        until(format!("{key} at {}, seed {seed}", CITIES[city]), || has(&mesh.url(city), key).then_some(()));
    }
}
