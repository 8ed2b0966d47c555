//! The table of speed: Skerry beside etcd and PouchDB, one system after the other. See docs/reference/performance.md.

use std::io::Write as _;
use std::time::Instant;

use skerry_tests::processes::Binaries;

use super::clients::Report;
use super::pouchdb;
use super::sync::{self, Step};
use super::writes::{self, Figures};

const DOCUMENTS: usize = 100_000;

/// A row of the table, without the figures of this run.
struct Row<T> {
    what: &'static str,
    /// The figure of one system, which is divided by that of the peer.
    figure: fn(&T) -> f64,
    /// The ratio that release 0.2.0 had.
    released: &'static str,
    goal: &'static str,
}

const BESIDE_ETCD: [Row<Figures>; 5] = [
    Row {
        what: "puts per second, 64 connections",
        figure: |it| it.puts.per_second(),
        released: "1.9 to 2.1",
        goal: "3",
    },
    Row { what: "the same, unique keys", figure: |it| it.unique.per_second(), released: "2.1 to 2.3", goal: "3" },
    Row {
        what: "p99 of the puts",
        figure: |it| it.puts.p99_micros as f64,
        released: "0.8 to 0.9",
        goal: "at most 0.5",
    },
    Row {
        what: "puts per second, one connection",
        figure: |it| it.single_puts.per_second(),
        released: "1.3",
        goal: "2",
    },
    Row {
        what: "processor time per put",
        figure: |it| it.cpu_per_put.as_secs_f64(),
        released: "0.45",
        goal: "at most 0.3",
    },
];

const BESIDE_POUCHDB: [Row<Vec<Step>>; 3] = [
    Row { what: "an edge sends new documents", figure: |it| speed(it, "push"), released: "1.3 to 1.8", goal: "8" },
    Row { what: "first copy", figure: |it| speed(it, "first-copy"), released: "8 to 9", goal: "15" },
    Row { what: "already in sync", figure: |it| speed(it, "already-in-sync"), released: "12", goal: "30" },
];

fn speed(steps: &[Step], name: &str) -> f64 {
    1.0 / steps.iter().find(|step| step.step == name).unwrap().seconds
}

/// The figures of the peer, of the build that SKERRY_BEFORE names, and of this build.
struct Systems<T> {
    peer: T,
    before: Option<T>,
    now: T,
}

impl<T> Systems<T> {
    fn measure(peer: T, measure: impl Fn(&str, Binaries) -> T) -> Self {
        let before = std::env::var("SKERRY_BEFORE").ok().map(|skerry| measure("before", Binaries::beside(&skerry)));
        Self { peer, before, now: measure("Skerry", Binaries::release()) }
    }

    fn print(&self, peer: &str, rows: &[Row<T>]) {
        for Row { what, figure, released, goal } in rows {
            let ratio = |system| format!("{:.2}", figure(system) / figure(&self.peer));
            print_row([
                what,
                peer,
                released,
                &self.before.as_ref().map(ratio).unwrap_or_default(),
                &ratio(&self.now),
                goal,
            ]);
        }
    }
}

fn print_row([what, peer, released, before, now, goal]: [&str; 6]) {
    println!("{what:<34}{peer:<9}{released:<12}{before:<8}{now:<8}{goal}");
}

fn print_writes(system: &str, figures: Figures) -> Figures {
    let Figures { puts, cpu_per_put, syncs_per_put, gets, single_puts, single_gets, unique, slowest } = &figures;
    let print = |what: &str, report: &Report| {
        let [p50, p99] = [report.p50_micros, report.p99_micros].map(|time| time as f64 / 1e3);
        println!("{system:<8}{what:<24}{:>7.0}/s  p50 {p50:>6.2} ms  p99 {p99:>7.2} ms", report.per_second());
    };
    print("puts", puts);
    print("puts of unique keys", unique);
    print("puts, one connection", single_puts);
    print("gets", gets);
    print("gets, one connection", single_gets);
    let syncs = syncs_per_put.map(|syncs| format!(" and {syncs:.3} fsyncs")).unwrap_or_default();
    println!("{system:<8}{cpu_per_put:.0?} of processor time{syncs} per put, on all nodes together");
    println!("{system:<8}the slowest second with unique keys has {slowest:.2} of the mean");
    figures
}

fn print_steps(system: &str, steps: Vec<Step>) -> Vec<Step> {
    for step in &steps {
        println!("{system:<8}{:<24}{:>10.1} ms {:>10} bytes", step.step, step.seconds * 1e3, step.bytes());
    }
    steps
}

/// Prints the median time to append a short record to a file and sync it.
fn print_fsync() {
    let mut file = tempfile::tempfile().unwrap();
    let append = |_| {
        let began = Instant::now();
        file.write_all(&[0; 512]).and_then(|()| file.sync_data()).unwrap();
        began.elapsed()
    };
    let mut times: Vec<_> = (0..1_000).map(append).collect();
    times.sort_unstable();
    println!("a bare fsync takes {:.0?}", times[times.len() / 2]);
}

#[test]
#[ignore = "needs etcd, wrk, npm and an idle machine: cargo xtask load speed"]
fn measure_speed() {
    print_fsync();
    let etcd = print_writes("etcd", writes::etcd());
    let writes = Systems::measure(etcd, |system, binaries| print_writes(system, writes::skerry(binaries)));
    let (versions, pouchdb) = pouchdb::measure(DOCUMENTS);
    println!("{DOCUMENTS} documents; {versions}");
    let syncs = Systems::measure(print_steps("PouchDB", pouchdb), |system, binaries| {
        let (steps, idle) = sync::measure(binaries, DOCUMENTS);
        println!("{system:<8}an idle edge with these documents has {} MiB", idle >> 20);
        print_steps(system, steps)
    });
    println!();
    print_row(["as a multiple of the peer's", "peer", "0.2.0", "before", "now", "goal"]);
    writes.print("etcd", &BESIDE_ETCD);
    syncs.print("PouchDB", &BESIDE_POUCHDB);
}
