//! Measures what a sale costs under the resolver `stock`: beside the policy `counter`, and as the history of its article grows. All
//! tills are online and sell the same article.

use std::time::Instant;

use skerry_tests::processes::{Binaries, Cluster, Edge};
use skerry_tests::tills::{Till, sync_all};

use super::processor;
use super::time::median;

const FIRST: i64 = 1_000_000;
/// The sales between two readings of the clock. They are a whole number of bursts for each till.
const BATCH: u32 = 1_020;
const BATCHES: u32 = 10;
const BURST: u32 = 17;
const COMPARED_TILLS: u32 = 3;
/// For each till, in each round.
const COMPARED_SALES: u32 = 400;
const COMPARED_ROUNDS: usize = 5;

/// A core with an article in stock, and a client of it.
fn open_shop(policy: Policy) -> (Cluster, Till) {
    let cluster = Cluster::start(Binaries::release(), 1, 1);
    cluster.cli(&["plugin", "deploy", "stock"]).unwrap();
    cluster.cli(&["collection", "create", "items", "--policy", policy.name()]).unwrap();
    let core = Till::new(&cluster.url(0), "items");
    match policy {
        Policy::Counter => core.increment("rope", FIRST),
        Policy::Stock => core.stock_up("rope", FIRST),
    }
    (cluster, core)
}

fn start_edges(cluster: &Cluster, count: u32) -> Vec<Edge> {
    (0..count).map(|number| Edge::start(cluster, &format!("till-{number}"))).collect()
}

fn synced_tills(edges: &[Edge]) -> Vec<Till> {
    let tills: Vec<_> = edges.iter().map(|edge| Till::new(&edge.url(), "items")).collect();
    sync_all(&tills);
    tills
}

/// The edges get the lowest priority, which they inherit from a thread. Otherwise they would take the processor from the core
/// node, which in real life has its own.
fn start_edges_in_background(cluster: &Cluster, count: u32) -> Vec<Edge> {
    let start = || {
        #[cfg(target_os = "linux")]
        rustix::process::setpriority_process(None, 19).unwrap();
        start_edges(cluster, count)
    };
    std::thread::scope(|scope| scope.spawn(start).join().unwrap())
}

/// The milliseconds per sale in each batch, and the stock at the end. All tills work at once, and sync in the
/// background. After [`BURST`] sales, a till waits for the sync.
fn measure(count: u32) -> (Vec<f64>, i64) {
    let (cluster, core) = open_shop(Policy::Stock);
    let edges = start_edges_in_background(&cluster, count);
    let tills = synced_tills(&edges);
    let batch = |number| {
        let began = Instant::now();
        std::thread::scope(|scope| {
            for till in &tills {
                scope.spawn(move || {
                    for _ in 0..BATCH / count / BURST {
                        (0..BURST).for_each(|_| till.sell("rope", 1));
                        till.sync();
                    }
                });
            }
        });
        eprintln!("{count} tills, batch {number} of {BATCHES}: {:.1?}", began.elapsed());
        began.elapsed().as_secs_f64() * 1_000.0 / f64::from(BATCH)
    };
    ((1..=BATCHES).map(batch).collect(), core.stock("rope"))
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load tills"]
fn measure_sales_of_one_article() {
    for count in [3, 30] {
        let (times, stock) = measure(count);
        assert_eq!(stock, FIRST - i64::from(BATCH * BATCHES));
        let mean = times.iter().sum::<f64>() / f64::from(BATCHES);
        println!(
            "{count} tills, ms per sale in each batch of {BATCH}: {times:.1?}; all against the first: {:.2}",
            mean / times[0]
        );
    }
}

/// The processor milliseconds of the core and all edges for one sale. Each till reads the article before it sells.
fn processor_time_of_a_sale(policy: Policy) -> f64 {
    let (cluster, core) = open_shop(policy);
    let mut edges = start_edges(&cluster, COMPARED_TILLS);
    let tills = synced_tills(&edges);
    let processes: Vec<_> = edges.iter_mut().map(|edge| edge.process().id()).chain([cluster.process_id(0)]).collect();
    let before = processor::used_by(&processes);
    std::thread::scope(|scope| {
        for till in &tills {
            scope.spawn(move || (0..COMPARED_SALES).for_each(|_| policy.sell(till)));
        }
    });
    sync_all(&tills);
    let used = processor::used_by(&processes) - before;
    let sales = COMPARED_TILLS * COMPARED_SALES;
    assert_eq!(policy.remaining(&core), FIRST - i64::from(sales));
    used.as_secs_f64() * 1_000.0 / f64::from(sales)
}

#[derive(Clone, Copy)]
enum Policy {
    Counter,
    Stock,
}

impl Policy {
    fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Stock => "plugin:stock",
        }
    }

    fn sell(self, till: &Till) {
        match self {
            Self::Counter => {
                assert!(till.counter("rope") > 0);
                till.increment("rope", -1);
            }
            Self::Stock => till.sell("rope", 1),
        }
    }

    fn remaining(self, till: &Till) -> i64 {
        match self {
            Self::Counter => till.counter("rope"),
            Self::Stock => till.stock("rope"),
        }
    }
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load tills"]
fn measure_a_sale_beside_a_counter() {
    let rounds = [(); COMPARED_ROUNDS].map(|()| [Policy::Stock, Policy::Counter].map(processor_time_of_a_sale));
    let [stock, counter] = [0, 1].map(|side| median(rounds.iter().map(|round| round[side]).collect()));
    println!(
        "{COMPARED_TILLS} tills, processor time of a sale: stock {stock:.1} ms, counter {counter:.1} ms, ratio {:.2}",
        stock / counter
    );
}
