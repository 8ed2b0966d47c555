//! Runs many seeds. Each must pass all checks, and each must give the same trace twice.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skerry_host::telemetry::logs;
use skerry_tests::simulation::faults::Counts;
use skerry_tests::simulation::{Company, Failure, Report, Setup, cities, run};

/// The number of seeds in an ordinary test run, and its longest duration. The output says how many of them were run.
const SEEDS: u64 = 6;
const MINUTES: u64 = 2;
/// A run of so many seeds must have every kind of fault.
const SEEDS_WITH_ALL_FAULTS: u64 = 60;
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
}

/// A number from an environment variable.
pub(crate) fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is no number")))
}

/// Runs the world of a seed. One in three has linked clusters, or all with SKERRY_LINKED. With SKERRY_ARCHIVED each has one
/// cluster with an archive. One in five has technicians, or all with SKERRY_CREWS. One in four has questions, or
/// all with SKERRY_QUESTIONS. Three in seven have erasures and an expiry, or all with SKERRY_REMOVALS. Four in eleven have
/// attachments, or all with SKERRY_FILES.
fn live(seed: u64) -> Result<Report, Box<Failure>> {
    let is_set = |variable| std::env::var_os(variable).is_some();
    let company = (is_set("SKERRY_CREWS") || seed.is_multiple_of(5)).then(Company::default);
    let has_questions = is_set("SKERRY_QUESTIONS") || seed % 4 == 3;
    let has_removals = is_set("SKERRY_REMOVALS") || seed % 7 < 3;
    let has_files = is_set("SKERRY_FILES") || seed % 11 < 4;
    let add = |setup| Setup { company: company.clone(), has_questions, has_removals, has_files, ..setup };
    if is_set("SKERRY_ARCHIVED") {
        run(&add(Setup::archived(seed)))
    } else if is_set("SKERRY_LINKED") || seed % 3 == 1 {
        cities::run_with(seed, &add)
    } else {
        run(&add(Setup::of(seed)))
    }
}

/// Unnamed files are kept for only seconds here. Edges would need a longer rejoin window.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn files_outlast_revivals_and_then_leave_the_store() {
    for seed in 1..=number("SKERRY_SEEDS").unwrap_or(4) {
        let mut setup =
            Setup { has_files: true, edges: 0, restored: None, archived: None, transactions: false, ..Setup::of(seed) };
        (setup.retention.history, setup.retention.read, setup.retention.rejoin_window) =
            [1, 1, 8].map(Duration::from_secs).into();
        run(&setup).unwrap_or_else(|failure| panic!("{failure}"));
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

/// Runs SKERRY_SEEDS seeds from SKERRY_FROM on, or as many as fit in SKERRY_MINUTES. SKERRY_SEED runs a single one,
/// with logs. In longer runs every kind of fault must happen.
#[test]
fn every_seed_holds() {
    if let Some(seed) = number("SKERRY_SEED") {
        logs::begin("info", false);
        let report = live(seed).unwrap_or_else(|failure| panic!("{failure}"));
        println!("seed {seed} passed: trace {}, {:?}", report.trace, report.faults);
        return;
    }
    let (from, seeds) = (number("SKERRY_FROM").unwrap_or(1_000), number("SKERRY_SEEDS").unwrap_or(SEEDS));
    let deadline = Instant::now() + Duration::from_secs(60 * number("SKERRY_MINUTES").unwrap_or(MINUTES));
    let next = AtomicU64::new(0);
    let failed = AtomicBool::new(false);
    let total = Mutex::new(Total::default());
    let work = || {
        while !failed.load(Ordering::Relaxed) && Instant::now() < deadline {
            let seed = from + next.fetch_add(1, Ordering::Relaxed);
            if seed >= from + seeds {
                return;
            }
            let report = live(seed).unwrap_or_else(|failure| {
                failed.store(true, Ordering::Relaxed);
                panic!("{failure}")
            });
            let mut total = total.lock();
            total.held += 1;
            total.answered += report.answered;
            total.stored += report.stored;
            total.transactions += report.transactions;
            total.orders += report.orders;
            total.elections += report.elections;
            total.snapshots += report.snapshots;
            total.sizes.extend(report.sizes);
            total.apart_ms = total.apart_ms.max(report.apart_ms);
            total.faults.merge(&report.faults);
            if total.held % PROGRESS_EVERY == 0 && total.held < seeds {
                writeln!(std::io::stderr(), "{} of {seeds} seeds passed", total.held).expect("standard error is open");
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            if let Err(panic) = worker.join() {
                std::panic::resume_unwind(panic);
            }
        }
    });
    let Total { held, answered, stored, transactions, orders, elections, snapshots, sizes, apart_ms, faults } =
        total.into_inner();
    let said = format!(
        "{held} of {seeds} seeds from {from} passed: {answered} requests answered, {stored} writes to shared data, \
         {transactions} transactions, {orders} orders at edges, \
         {elections} terms with a leader, {snapshots} snapshots installed, \
         {sizes:?} voters, clocks {apart_ms} ms apart; {faults}"
    );
    // The test runner hides the output of tests that pass, except for what they write directly to standard error.
    writeln!(std::io::stderr(), "{said}").expect("standard error is open");
    assert!(held > 0 && answered > 0);
    if held >= SEEDS_WITH_ALL_FAULTS {
        assert!(faults.missing().is_empty(), "these faults never happened: {:?}", faults.missing());
        assert!(transactions > 0, "no transaction has committed");
        assert!(orders > 0, "no edge has stored an order");
        assert!(snapshots > 0, "no node installed a snapshot");
        // Linked clusters begin with at most three nodes.
        let most = if std::env::var_os("SKERRY_LINKED").is_some() { 3 } else { 7 };
        assert!(
            (1..=most).all(|size| sizes.contains(&size)),
            "clusters had {sizes:?} voters, not each from 1 to {most}"
        );
        assert_eq!(apart_ms, 500, "the largest difference between two clocks, in ms");
    }
}
