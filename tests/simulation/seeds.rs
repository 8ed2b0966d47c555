//! Runs many seeds. Each must pass all checks, and each must give the same trace twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::Write as _;
use std::panic::catch_unwind;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skerry_host::telemetry::logs;
use skerry_tests::checkers::excuse::{Basis, Excuse};
use skerry_tests::simulation::faults::Counts;
use skerry_tests::simulation::features::{Feature, Features, Meetings};
use skerry_tests::simulation::{Failure, Overrides, Report, Setup, run, run_seed};

/// The number of seeds in an ordinary test run, and its longest duration. The output says how many of them were run.
const SEEDS: u64 = 6;
const MINUTES: u64 = 2;
/// A run of so many seeds must have every kind of fault.
const SEEDS_WITH_ALL_FAULTS: u64 = 60;
/// A run of so many seeds names the pairs of features that have not met.
const SEEDS_WITH_MOST_MEETINGS: u64 = 20;
/// In a run of so many seeds, each pair of features must meet on a document.
const SEEDS_WITH_ALL_MEETINGS: u64 = 200;
/// After this number of seeds a long run prints how far it is.
const PROGRESS_EVERY: u64 = 100;

/// The sums over all seeds.
#[derive(Default)]
struct Total {
    held: u64,
    answered: usize,
    stored: usize,
    transactions: usize,
    orders: usize,
    elections: u64,
    snapshots: u64,
    sizes: BTreeSet<usize>,
    apart_ms: u64,
    faults: Counts,
    meetings: Meetings,
    /// For each excuse, how many writes or objects it has covered in each seed.
    excuses: BTreeMap<Excuse, BTreeMap<u64, usize>>,
    failures: Vec<String>,
}

impl Total {
    fn add(&mut self, seed: u64, report: Report) {
        self.held += 1;
        self.answered += report.answered;
        self.stored += report.stored;
        self.transactions += report.transactions;
        self.orders += report.orders;
        self.elections += report.elections;
        self.snapshots += report.snapshots;
        self.sizes.extend(report.sizes);
        self.apart_ms = self.apart_ms.max(report.apart_ms);
        self.faults.merge(&report.faults);
        self.meetings.merge(&report.meetings);
        for (excuse, count) in report.excuses {
            self.excuses.entry(excuse).or_default().insert(seed, count);
        }
    }

    fn summary(&self) -> String {
        let Self { answered, stored, transactions, orders, elections, snapshots, sizes, apart_ms, faults, .. } = self;
        let mut text = format!(
            "{answered} requests answered, {stored} writes to shared data, {transactions} transactions, {orders} orders at edges, \
             {elections} terms with a leader, {snapshots} snapshots installed, {sizes:?} voters, clocks {apart_ms} ms apart, \
             {} pairs of features that have not met; {faults}",
            self.meetings.missing().len()
        );
        if self.held >= SEEDS_WITH_MOST_MEETINGS {
            for [one, other] in self.meetings.missing() {
                write!(text, "\n{one:?} has not met {other:?}").unwrap();
            }
        }
        for (excuse, seeds) in &self.excuses {
            let kind = if matches!(excuse.basis(), Basis::Bug(_)) { "known bug" } else { "limit" };
            let uses: usize = seeds.values().sum();
            let first = Vec::from_iter(seeds.keys().take(3));
            write!(text, "\n{kind} {excuse:?}: {uses} uses in {} seeds, first in {first:?}", seeds.len()).unwrap();
        }
        text
    }

    /// A long run must have done everything that the simulation can do.
    fn check_coverage(&self, overrides: &Overrides) {
        let Self { held, answered, transactions, orders, snapshots, sizes, apart_ms, faults, meetings, .. } = self;
        assert!(*held > 0 && *answered > 0);
        if *held >= SEEDS_WITH_ALL_FAULTS {
            assert!(faults.missing().is_empty(), "these faults never happened: {:?}", faults.missing());
            assert!(*transactions > 0, "no transaction has committed");
            assert!(*orders > 0, "no edge has stored an order");
            assert!(*snapshots > 0, "no node installed a snapshot");
            // Linked clusters begin with at most three nodes.
            let most = if overrides.features.contains(&Feature::Links) { 3 } else { 7 };
            assert!(
                (1..=most).all(|size| sizes.contains(&size)),
                "clusters had {sizes:?} voters, not each from 1 to {most}"
            );
            assert_eq!(*apart_ms, 500, "the largest difference between two clocks, in ms");
        }
        if *held >= SEEDS_WITH_ALL_MEETINGS {
            assert!(meetings.missing().is_empty(), "these features never met on a document: {:?}", meetings.missing());
        }
    }
}

/// A number from an environment variable.
pub(crate) fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is no number")))
}

/// The names in an environment variable, separated by commas.
fn names<T: FromStr<Err = String> + Ord>(variable: &str) -> BTreeSet<T> {
    let text = std::env::var(variable).unwrap_or_default();
    text.split_terminator(',').map(|name| name.parse().unwrap_or_else(|wrong| panic!("{variable}: {wrong}"))).collect()
}

/// SKERRY_FEATURES names the features that each world has, and SKERRY_WITHOUT the excuses that are withdrawn.
fn overrides() -> Overrides {
    Overrides { features: names("SKERRY_FEATURES"), withdrawn: names("SKERRY_WITHOUT") }
}

fn live(seed: u64) -> Result<Report, Box<Failure>> {
    run_seed(seed, &overrides())
}

/// Unnamed files are kept for only seconds here.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn files_outlast_revivals_and_then_leave_the_store() {
    for seed in 1..=number("SKERRY_SEEDS").unwrap_or(4) {
        let mut setup = Setup { edges: 0, restored: None, archived: None, transactions: false, ..Setup::of(seed) };
        setup.retention.history = Duration::from_secs(1);
        setup.retention.read = Duration::from_secs(1);
        setup.retention.rejoin_window = Duration::from_secs(8);
        let features = Features([Feature::Files, Feature::Undo, Feature::Erasure].into());
        run(&setup.with_company(features)).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what));
    }
}

/// The seed decides everything: two runs must deliver the same bytes at the same times.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn one_seed_gives_one_trace() {
    let mut stored = 0;
    for seed in 1..=8 {
        let traces = [(); 2].map(|()| live(seed).unwrap_or_else(|failure| panic!("{failure}")));
        let pairs = traces[0].deliveries.iter().zip(&traces[1].deliveries).enumerate();
        let differs = pairs.into_iter().find(|(_, (one, other))| one != other);
        assert!(differs.is_none(), "seed {seed}: the first frame that differs is {differs:?}");
        assert_eq!(traces[0].trace, traces[1].trace, "seed {seed}");
        assert!(traces[0].answered > 0);
        stored += traces[0].stored;
    }
    assert!(stored > 0, "no edge took part");
}

/// Runs SKERRY_SEEDS seeds from SKERRY_FROM on, or as many as fit in SKERRY_MINUTES. It stops at the first failure, unless
/// SKERRY_KEEP_GOING is set. SKERRY_SEED runs a single seed, with logs.
#[test]
fn every_seed_holds() {
    if let Some(seed) = number("SKERRY_SEED") {
        logs::begin("info", false);
        let report = live(seed).unwrap_or_else(|failure| panic!("{failure}"));
        println!("seed {seed} passed: trace {}, {:?}, excuses {:?}", report.trace, report.faults, report.excuses);
        return;
    }
    let from = number("SKERRY_FROM").unwrap_or(1_000);
    let seeds = number("SKERRY_SEEDS").unwrap_or(SEEDS);
    let deadline = Instant::now() + Duration::from_secs(60 * number("SKERRY_MINUTES").unwrap_or(MINUTES));
    let keeps_going = std::env::var_os("SKERRY_KEEP_GOING").is_some();
    let next = AtomicU64::new(from);
    let total = Mutex::new(Total::default());
    let work = || {
        while (keeps_going || total.lock().failures.is_empty()) && Instant::now() < deadline {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= from + seeds {
                return;
            }
            let lived = catch_unwind(|| live(seed).map_err(|failure| failure.to_string()));
            let mut total = total.lock();
            match lived.unwrap_or_else(|_| Err(format!("seed {seed} has panicked: cargo xtask sim --seed {seed}"))) {
                Ok(report) => total.add(seed, report),
                Err(failure) => {
                    say(&failure);
                    total.failures.push(failure);
                }
            }
            let done = total.held + total.failures.len() as u64;
            if done.is_multiple_of(PROGRESS_EVERY) && done < seeds {
                say(&format!("{done} of {seeds} seeds have run"));
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let total = total.into_inner();
    say(&format!("{} of {seeds} seeds from {from} passed: {}", total.held, total.summary()));
    assert!(total.failures.is_empty(), "{} seeds have failed, the first:\n{}", total.failures.len(), total.failures[0]);
    total.check_coverage(&overrides());
}

/// The test runner hides the output of tests that pass, except for what they write directly to standard error.
fn say(text: &str) {
    writeln!(std::io::stderr(), "{text}").expect("standard error is open");
}
