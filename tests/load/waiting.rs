//! Measures whether the console's page Waiting becomes slower as the number of documents grows.

use std::time::{Duration, Instant};

use serde_json::json;
use skerry_tests::processes::{Binaries, Cluster, Edge, page};

const DOCUMENTS: usize = 1_000_000;
const CONFLICTS: usize = 10;
const REQUESTS: usize = 21;

/// The median and the longest time until the page has arrived. Each request makes a new connection.
fn page_times(core: &str) -> (Duration, Duration) {
    let mut times = [(); REQUESTS].map(|()| {
        let began = Instant::now();
        let html = page(&format!("{core}/console/page?page=waiting")).unwrap();
        assert_eq!(html.matches(r#"data-key="items/"#).count(), CONFLICTS, "{html}");
        began.elapsed()
    });
    times.sort();
    (times[REQUESTS / 2], times[REQUESTS - 1])
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load waiting"]
fn measure_waiting() {
    let edge = env!("CARGO_BIN_EXE_skerry-edge-under-test");
    let cluster = Cluster::start(Binaries { edge, ..Binaries::release() }, 1, 1);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    cluster.cli(&["collection", "create", "orders", "--policy", "strict"]).unwrap();
    let keys: Vec<_> = (0..CONFLICTS).map(|number| format!("item-{number}")).collect();
    drop(Edge::conflicting(&cluster, "items", &keys, &[1, 2].map(|price| json!({ "price": price }))));
    let (few, _) = page_times(&cluster.url(0));

    let file = cluster.folder().join("orders.jsonl");
    let lines: String = (0..DOCUMENTS).map(|number| format!("{{\"id\":{number}}}\n")).collect();
    std::fs::write(&file, lines).unwrap();
    cluster.cli(&["import", "orders", file.to_str().unwrap(), "--key-field", "id"]).unwrap();
    let (many, longest) = page_times(&cluster.url(0));
    println!(
        "Waiting with {CONFLICTS} conflicts: {few:.1?} alone, {many:.1?} beside {DOCUMENTS} documents ({:.2}), \
         at most {longest:.1?}",
        many.as_secs_f64() / few.as_secs_f64()
    );
}
