//! Measures reads under grants (`--reads=grants`) beside reads that ask a quorum, and beside etcd.

use std::time::Duration;

use skerry_tests::processes::{Binaries, Cluster};

use super::clients::{Load, run};
use super::etcd::Etcd;

const KEYS: u32 = 1_000;
const CONNECTIONS: u32 = 64;
const TIME: Duration = Duration::from_secs(8);
/// How often each load runs. The systems take turns, and the median counts.
const ROUNDS: usize = 3;

/// A cluster of three nodes under load.
struct Subject {
    name: &'static str,
    system: &'static str,
    leader: String,
    followers: [String; 2],
}

impl Subject {
    fn load<'a>(&'a self, url: &'a str, operation: &'a str, keys: u32, connections: u32) -> Load<'a> {
        Load { system: self.system, url, operation, keys, connections, time: TIME }
    }
}

fn skerry(name: &'static str, reads: &str) -> (Cluster, Subject) {
    let cluster = Cluster::start_with(Binaries::release(), 3, 1, &[reads]);
    cluster.cli(&["collection", "create", "load", "--policy", "strict"]).unwrap();
    let leader = cluster.leader();
    let followers = [1, 2].map(|next| cluster.url((leader + next) % 3));
    let subject = Subject { name, system: "skerry", leader: cluster.url(leader), followers };
    (cluster, subject)
}

/// Runs `measure` for each subject in turn, prints the medians, and their ratios to the last subject.
fn compare(what: &str, subjects: &[&Subject], measure: impl Fn(&Subject) -> f64) {
    let mut results = vec![Vec::new(); subjects.len()];
    for _ in 0..ROUNDS {
        for (subject, results) in subjects.iter().zip(&mut results) {
            results.push(measure(subject));
        }
    }
    let medians: Vec<f64> = results
        .into_iter()
        .map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[ROUNDS / 2]
        })
        .collect();
    let last = medians[medians.len() - 1];
    let cells = subjects
        .iter()
        .zip(&medians)
        .map(|(subject, rate)| format!("{} {rate:.0}/s ({:.2})", subject.name, rate / last));
    println!("{what:<52}{}", cells.collect::<Vec<_>>().join("  "));
}

/// Runs loads at the same time. Returns the requests per second of each.
fn together<const LOADS: usize>(loads: [Load; LOADS]) -> [f64; LOADS] {
    std::thread::scope(|scope| {
        let running = loads.map(|load| scope.spawn(move || run(load).per_second()));
        running.map(|load| load.join().unwrap())
    })
}

#[test]
#[ignore = "needs etcd, wrk, a release build and an idle machine: cargo xtask load fusion"]
fn measure_fusion() {
    let ((_first, grants), (_second, quorum)) =
        (skerry("grants", "--reads=grants"), skerry("quorum", "--reads=quorum"));
    let peer = Etcd::start();
    let leader = peer.leader();
    let followers: Vec<_> = peer.urls().into_iter().filter(|url| *url != leader).collect();
    let etcd = Subject { name: "etcd", system: "etcd", leader, followers: followers.try_into().unwrap() };
    for subject in [&grants, &quorum, &etcd] {
        run(subject.load(&subject.leader, "put", KEYS, CONNECTIONS));
    }
    let three = [&grants, &quorum, &etcd];
    let on_follower = |operation: &'static str, connections| {
        move |subject: &Subject| run(subject.load(&subject.followers[0], operation, KEYS, connections)).per_second()
    };
    compare("gets on a follower, 64 connections", &three, on_follower("get", CONNECTIONS));
    compare("gets on a follower, 1 connection", &three, on_follower("get", 1));
    let two = [&grants, &quorum];
    for (what, operation) in [
        ("1 % puts, uniform keys", "get+1"),
        ("10 % puts, uniform keys", "get+10"),
        ("1 % puts, Zipf keys", "get+1~"),
        ("10 % puts, Zipf keys", "get+10~"),
    ] {
        compare(&format!("requests on a follower, {what}"), &two, on_follower(operation, CONNECTIONS));
    }
    // The readers take processor time from the writers, so they send few requests: what counts is that writes close
    // documents.
    let puts = |subject: &Subject| {
        let puts = subject.load(&subject.leader, "put", KEYS, CONNECTIONS);
        let [one, other] = &subject.followers;
        together([puts, subject.load(one, "get", KEYS, 1), subject.load(other, "get", KEYS, 1)])[0]
    };
    compare("puts while both followers read the same keys", &two, puts);
    let alone = |subject: &Subject| run(subject.load(&subject.leader, "put", KEYS, CONNECTIONS)).per_second();
    compare("puts without readers", &two, alone);
    // So that no read comes before the first write.
    for subject in two {
        run(subject.load(&subject.leader, "put", 1, 1));
    }
    let hot = |subject: &Subject| {
        let puts = subject.load(&subject.leader, "put", 1, CONNECTIONS);
        together([puts, subject.load(&subject.followers[0], "get", 1, CONNECTIONS)]).into_iter().sum()
    };
    compare("one document, 64 writers and 64 readers", &two, hot);
}
