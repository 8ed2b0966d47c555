//! Measures how the time of a search for deadlocks grows with the graph. `tests/flaws/v07_deadlock_search.rs` counts
//! its steps.

use std::hint::black_box;
use std::time::{Duration, Instant};

use skerry_host::transactions::deadlocks::{victims, wait_graph};
use skerry_tests::waits::{owners, search_from_each, without_circle};

fn median(runs: usize, mut search: impl FnMut()) -> Duration {
    let time = |_| {
        let began = Instant::now();
        search();
        began.elapsed()
    };
    let mut times: Vec<_> = (0..runs).map(time).collect();
    times.sort();
    times[runs / 2]
}

#[test]
#[ignore = "needs an idle machine: cargo xtask load deadlocks"]
fn measure_the_search_for_deadlocks_of_transactions() {
    let mut before: Option<[Duration; 2]> = None;
    for count in [125, 250, 500, 1_000] {
        let (graph, owners) = (wait_graph(&without_circle(count)), owners(count));
        let ours = median(201, || drop(black_box(victims(&graph, &owners))));
        let flawed = median(3, || drop(black_box(search_from_each(&graph, &owners))));
        let growth = |at: usize, now: Duration| before.map_or(1.0, |before| now.div_duration_f64(before[at]));
        let (our_growth, flawed_growth) = (growth(0, ours), growth(1, flawed));
        println!(
            "{count} waiting transactions: {ours:?}, {our_growth:.2} times the graph before; a search from each: \
             {flawed:?}, {flawed_growth:.2} times"
        );
        before = Some([ours, flawed]);
    }
    let all: Vec<_> = (0..1_000).flat_map(|waiter| (0..1_000).map(move |holder| (waiter, holder))).collect();
    let (graph, owners) = (wait_graph(&all), owners(1_000));
    println!(
        "1,000 transactions with 1,000,000 waits: {:?}",
        median(21, || assert_eq!(victims(&graph, &owners).len(), 1))
    );
}
