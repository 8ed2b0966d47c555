//! Details that the table of goals lacks: latencies and processor time beside etcd's JSON gateway, and the bytes of a sync
//! beside PouchDB.

use std::io::Write as _;
use std::time::Instant;

use skerry_tests::processes::Binaries;

use super::clients::Report;
use super::pouchdb;
use super::sync::{self, Step};
use super::writes::{self, Figures};

const DOCUMENTS: usize = 100_000;

/// The build that SKERRY_BEFORE names, if any, and this build.
fn builds() -> impl Iterator<Item = (&'static str, Binaries)> {
    let before = std::env::var("SKERRY_BEFORE").ok().map(|skerry| ("before", Binaries::beside(&skerry)));
    before.into_iter().chain([("Skerry", Binaries::release())])
}

fn print_writes(system: &str, figures: &Figures) {
    let Figures { puts, cpu_per_put, syncs_per_put, gets, single_puts, single_gets, unique, slowest } = figures;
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
}

fn print_steps(system: &str, steps: &[Step]) {
    for step in steps {
        println!("{system:<8}{:<24}{:>10.1} ms {:>10} bytes", step.step, step.seconds * 1e3, step.bytes());
    }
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
    print_writes("etcd", &writes::etcd());
    builds().for_each(|(system, binaries)| print_writes(system, &writes::skerry(binaries)));
    let (versions, pouchdb) = pouchdb::measure(DOCUMENTS);
    println!("{DOCUMENTS} documents; {versions}");
    print_steps("PouchDB", &pouchdb);
    for (system, binaries) in builds() {
        let (steps, idle) = sync::measure(binaries, DOCUMENTS);
        println!("{system:<8}a restarted edge with these documents has {} MiB", idle >> 20);
        print_steps(system, &steps);
    }
}
