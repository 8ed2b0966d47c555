//! Measures whether a sale gets slower as the history of its article grows. All tills are online and sell the same article.

use std::time::Instant;

use skerry_tests::processes::{Binaries, Cluster, Edge};
use skerry_tests::tills::{Till, sync_all};

const FIRST: i64 = 1_000_000;
/// The sales between two readings of the clock. Both numbers of tills divide it.
const BATCH: u32 = 1_020;
const BATCHES: u32 = 10;

/// The milliseconds per sale in each batch, and the stock at the end. All tills work at once, and each syncs after
/// every sale.
fn measure(count: u32) -> (Vec<f64>, i64) {
    let cluster = Cluster::start(Binaries::release(), 1, 1);
    cluster.cli(&["plugin", "deploy", "stock"]).unwrap();
    cluster.cli(&["collection", "create", "items", "--policy", "plugin:stock"]).unwrap();
    let core = Till::new(&cluster.url(0), "items");
    core.stock_up("rope", FIRST);
    let edges: Vec<_> = (0..count).map(|number| Edge::start(&cluster, &format!("till-{number}"))).collect();
    let tills: Vec<_> = edges.iter().map(|edge| Till::new(&edge.url(), "items")).collect();
    sync_all(&tills);
    let batch = |_| {
        let began = Instant::now();
        std::thread::scope(|scope| {
            for till in &tills {
                scope.spawn(move || {
                    for _ in 0..BATCH / count {
                        till.sell("rope", 1);
                        till.sync();
                    }
                });
            }
        });
        began.elapsed().as_secs_f64() * 1_000.0 / f64::from(BATCH)
    };
    ((0..BATCHES).map(batch).collect(), core.stock("rope"))
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load"]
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
