//! Measures whether a replica gets slower or larger with more documents, more idle edges or more collections. Each figure is
//! also printed as a multiple of the one in the smallest case.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::json;
use skerry_channel::subscription::Subscription;
use skerry_tests::crowd::Crowd;
use skerry_tests::processes::{Cluster, Edge, Process, http, memory, until};

use super::clients::{Load, run};
use super::disk::{await_compactions, disk_bytes};
use super::documents::{DOCUMENT_BYTES, ask, filled};

/// The number of documents in the smallest case. A scan and a first copy read about as many in every case.
const DOCUMENTS: u32 = 100_000;
const TIME: Duration = Duration::from_secs(5);

/// The figures of one case, each with its name.
type Figures = Vec<(&'static str, f64)>;

/// The prefix of the keys of about [`DOCUMENTS`] documents. A digit more leaves a tenth of them.
fn prefix(documents: u32) -> String {
    format!("of-{documents}-{}", "1".repeat((documents / DOCUMENTS).ilog10() as usize))
}

/// A core node or an edge.
trait Replica {
    fn url(&self) -> String;
    fn folder(&self) -> PathBuf;
    fn process(&mut self) -> &mut Process;
    /// Starts the process again after it has ended.
    fn start(&mut self);
}

struct CoreNode<'a>(&'a mut Cluster, usize);

impl Replica for CoreNode<'_> {
    fn url(&self) -> String {
        self.0.url(self.1)
    }

    fn folder(&self) -> PathBuf {
        self.0.data(self.1)
    }

    fn process(&mut self) -> &mut Process {
        self.0.node(self.1)
    }

    fn start(&mut self) {
        self.0.start_node(self.1);
    }
}

impl Replica for Edge {
    fn url(&self) -> String {
        self.url()
    }

    fn folder(&self) -> PathBuf {
        self.data().to_owned()
    }

    fn process(&mut self) -> &mut Process {
        self.process()
    }

    fn start(&mut self) {
        self.restart();
    }
}

/// Starts an edge. Also returns the microseconds that its first copy takes for each document.
fn first_copy(cluster: &Cluster, documents: u32) -> (Edge, (&'static str, f64)) {
    let began = Instant::now();
    let edge = Edge::start_with(cluster, "copy", &["--subscribe", &format!("load/{}", prefix(documents))]);
    let status = until("the first copy", || edge.status().filter(|status| status["copied"] == true));
    (edge, ("first copy, µs per document", began.elapsed().as_secs_f64() * 1e6 / status["documents"].as_f64().unwrap()))
}

/// The microseconds that a scan takes for each document.
fn scan(url: &str, documents: u32) -> f64 {
    let first = format!("{url}/v1/collections/load/documents?limit=1000&prefix={}", prefix(documents));
    let (began, mut next, mut found) = (Instant::now(), Some(first.clone()), 0);
    while let Some(page) = next.map(|url| ask(&url, "GET", None)) {
        found += page["documents"].as_array().unwrap().len();
        next = page["cursor"].as_str().map(|cursor| format!("{first}&cursor={cursor}"));
    }
    began.elapsed().as_secs_f64() * 1e6 / found as f64
}

/// Starts a replica that has ended. Returns the seconds until it answers a read.
fn first_answer(replica: &mut impl Replica, documents: u32) -> f64 {
    let (began, url) = (Instant::now(), format!("{}/v1/collections/load/documents/of-{documents}-1", replica.url()));
    replica.start();
    until("the first answer", || http(&url, "GET", None).ok().filter(|(status, _)| *status == 200));
    began.elapsed().as_secs_f64()
}

fn measure(replica: &mut impl Replica, documents: u32) -> Figures {
    await_compactions(&replica.folder());
    let url = replica.url();
    let rate = |operation| {
        run(Load { system: "skerry", url: &url, operation, keys: documents, connections: 64, time: TIME }).per_second()
    };
    let content = f64::from(documents) * DOCUMENT_BYTES as f64;
    let mut figures = vec![
        ("bytes on disk per byte of document", disk_bytes(&replica.folder()) as f64 / content),
        ("scan, µs per document", scan(&url, documents)),
        ("gets per second", rate("get")),
        ("puts per second", rate("put")),
        ("memory, MiB", (memory(replica.process().id(), "VmRSS") >> 20) as f64),
    ];
    replica.process().kill();
    figures.push(("first answer after a kill, s", first_answer(replica, documents)));
    assert!(replica.process().stop(), "{}", replica.process().said());
    figures.push(("first answer after a stop, s", first_answer(replica, documents)));
    figures
}

fn measure_leader(cluster: &mut Cluster, documents: u32) -> Figures {
    let (_, copy) = first_copy(cluster, documents);
    let leader = cluster.leader();
    [measure(&mut CoreNode(cluster, leader), documents), vec![copy]].concat()
}

fn print(grows: &str, cases: &[u32], measure: impl Fn(u32) -> Figures) {
    let cases_begun = cases.iter().inspect(|case| println!("measuring {grows}: {case}"));
    let figures: Vec<_> = cases_begun.map(|case| measure(*case)).collect();
    println!("\n{grows:<36}{}", cases.iter().map(|case| format!("{case:>20}")).collect::<String>());
    for (at, (name, smallest)) in figures[0].iter().enumerate() {
        let cell = |case: &Figures| format!("{:>12.1} ({:>5.2})", case[at].1, case[at].1 / smallest);
        println!("{name:<36}{}", figures.iter().map(cell).collect::<String>());
    }
}

#[test]
#[ignore = "needs wrk, 10 GB of disk and an idle machine: cargo xtask load growth"]
fn measure_growth_with_documents() {
    print("documents, one node", &[DOCUMENTS, 10 * DOCUMENTS, 100 * DOCUMENTS], |documents| {
        measure_leader(&mut filled(1, "strict", documents), documents)
    });
}

#[test]
#[ignore = "needs wrk and an idle machine: cargo xtask load growth"]
fn measure_growth_at_an_edge() {
    print("documents, an edge", &[DOCUMENTS], |documents| {
        let cluster = filled(1, "lww", documents);
        let (mut edge, copy) = first_copy(&cluster, documents);
        [measure(&mut edge, documents), vec![copy]].concat()
    });
}

/// Three nodes, because one takes at most 4,096 connections. Each edge holds documents that nobody writes.
#[test]
#[ignore = "needs wrk, 11,000 open files and an idle machine: cargo xtask load growth"]
fn measure_growth_with_edges() {
    print("idle edges, three nodes", &[1, 100, 10_000], |edges| {
        let mut cluster = filled(3, "strict", DOCUMENTS);
        let own = |number| Subscription::only(vec![format!("load/shop-{number}/").parse().unwrap()]).unwrap();
        let _crowd = Crowd::start(&cluster.urls(), edges as usize, own);
        measure_leader(&mut cluster, DOCUMENTS)
    });
}

#[test]
#[ignore = "needs wrk and an idle machine: cargo xtask load growth"]
fn measure_growth_with_collections() {
    print("collections, one node", &[1, 10_000], |collections| {
        let mut cluster = filled(1, "strict", DOCUMENTS);
        for number in 1..collections {
            ask(&format!("{}/v1/collections/c{number}", cluster.url(0)), "PUT", Some(&json!({ "policy": "lww" })));
        }
        measure_leader(&mut cluster, DOCUMENTS)
    });
}
