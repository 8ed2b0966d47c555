//! Measures transactions beside etcd and PostgreSQL, one system after the other. `transactions.lua` has the requests.

use std::io::Write as _;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use skerry_model::ids::shard_of;
use skerry_tests::processes::{Binaries, Cluster, http};

use super::clients::{Report, wrk};
use super::etcd::Etcd;
use super::postgres::Postgres;

const TIME: Duration = Duration::from_secs(5);
const CLIENTS: u32 = 64;
const ACCOUNTS: usize = 1_000;
const FEW_ACCOUNTS: usize = 10;
const PAIRS: usize = 5_000;

/// The keys of the accounts. Each load has its own, because wrk leaves its last transactions open, with their locks.
fn keys(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{name}-{count}-{number:04}")).collect()
}

/// Runs a kind of transaction on random pairs of keys. The lower key comes first.
fn run(url: &str, kind: &str, keys: &[String], clients: u32, fits: impl Fn(&str, &str) -> bool) -> Report {
    let (mut random, mut file) = (StdRng::seed_from_u64(1), tempfile::NamedTempFile::new().unwrap());
    let drawn = std::iter::repeat_with(|| [(); 2].map(|()| random.random_range(0..keys.len())));
    for [one, other] in drawn.filter(|[one, other]| one < other && fits(&keys[*one], &keys[*other])).take(PAIRS) {
        writeln!(file, "{} {}", keys[one], keys[other]).unwrap();
    }
    let threads = format!("-t{}", if kind.ends_with("puts") { 1 } else { clients });
    wrk("transactions.lua", url, (clients, TIME), &[&threads], &[kind, file.path().to_str().unwrap()])
}

/// Prints a line, with the rate also as a multiple of those of other loads.
fn print(name: &str, report: &Report, beside: &[(&str, f64)]) {
    let (rate, [p50, p99]) =
        (report.per_second(), [report.p50_micros, report.p99_micros].map(|time| time as f64 / 1e3));
    let ratios: Vec<_> = beside.iter().map(|(other, theirs)| format!("{:.2} times {other}", rate / theirs)).collect();
    println!("{name:<60}{rate:>7.0}/s  p50 {p50:>6.2} ms  p99 {p99:>7.2} ms  {}", ratios.join(", "));
}

/// The rates of the peers.
struct Peers {
    /// With one connection, and with many.
    etcd_puts: [f64; 2],
    /// Over many accounts, and over few.
    etcd_transfers: [f64; 2],
    postgres_transfers: [f64; 2],
}

fn peers() -> Peers {
    let etcd = Etcd::start();
    let url = etcd.leader();
    let encoded = |count| keys("etcd", count).iter().map(|key| BASE64_STANDARD.encode(key)).collect::<Vec<_>>();
    let measure = |name: String, kind, accounts, clients| {
        let report = run(&url, kind, &encoded(accounts), clients, |_, _| true);
        print(&name, &report, &[]);
        report.per_second()
    };
    for key in [encoded(ACCOUNTS), encoded(FEW_ACCOUNTS)].concat() {
        assert_eq!(
            http(&format!("{url}/v3/kv/put"), "POST", Some(&json!({ "key": key, "value": key }))).unwrap().0,
            200
        );
    }
    let etcd_transfers = [ACCOUNTS, FEW_ACCOUNTS]
        .map(|accounts| measure(format!("etcd: transfers, {accounts} accounts"), "etcd_conditions", accounts, CLIENTS));
    let etcd_puts = [1, CLIENTS]
        .map(|clients| measure(format!("etcd: two puts, {clients} connections"), "etcd_puts", ACCOUNTS, clients));
    drop(etcd);
    let postgres = Postgres::start();
    let postgres_transfers = [ACCOUNTS, FEW_ACCOUNTS].map(|accounts| {
        let rate = postgres.transfers(accounts, CLIENTS, TIME);
        println!("{:<60}{rate:>7.0}/s", format!("PostgreSQL, one node: transfers, {accounts} accounts"));
        rate
    });
    Peers { etcd_puts, etcd_transfers, postgres_transfers }
}

fn skerry(shards: u16, peers: &Peers) {
    let cluster = Cluster::start(Binaries::release(), 3, shards);
    let url = cluster.url(cluster.leader());
    assert!(http(&format!("{url}/v1/collections/load"), "PUT", Some(&json!({ "policy": "strict" }))).unwrap().0 < 300);
    let accounts = |name: &str, count| {
        let keys = keys(name, count);
        let puts =
            keys.iter().enumerate().map(|(at, key)| json!({ "put": format!("load/{key}"), "value": { "v": at } }));
        let filled = http(&format!("{url}/v1/transactions"), "POST", Some(&json!({ "write": Vec::from_iter(puts) })));
        assert_eq!(filled.unwrap().0, 200);
        keys
    };
    let shard = |key: &str| shard_of(&"load".parse().unwrap(), &key.parse().unwrap(), shards);
    let keys = accounts("puts", ACCOUNTS);
    for (clients, etcd) in [1, CLIENTS].into_iter().zip(peers.etcd_puts) {
        let one = run(&url, "skerry_puts", &keys, clients, |one, other| shard(one) == shard(other));
        print(&format!("{shards} shards: two puts in one shard, {clients} connections"), &one, &[("etcd", etcd)]);
        if shards > 1 {
            let two = run(&url, "skerry_puts", &keys, clients, |one, other| shard(one) != shard(other));
            let name = format!("{shards} shards: two puts in two shards, {clients} connections");
            print(&name, &two, &[("etcd", etcd), ("one shard", one.per_second())]);
        }
    }
    for way in ["conditions", "locks"] {
        let mut many = None;
        for (at, count) in [ACCOUNTS, FEW_ACCOUNTS].into_iter().enumerate() {
            let report = run(&url, &format!("skerry_{way}"), &accounts(way, count), CLIENTS, |_, _| true);
            let mut beside = vec![("etcd", peers.etcd_transfers[at]), ("PostgreSQL", peers.postgres_transfers[at])];
            beside.extend(many.replace(report.per_second()).map(|rate| ("many accounts", rate)));
            print(&format!("{shards} shards: transfers with {way}, {count} accounts"), &report, &beside);
        }
    }
}

#[test]
#[ignore = "needs etcd, PostgreSQL, wrk and an idle machine: cargo xtask load transactions"]
fn measure_transactions() {
    let peers = peers();
    [1, 4].into_iter().for_each(|shards| skerry(shards, &peers));
}
