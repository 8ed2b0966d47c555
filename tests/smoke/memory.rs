//! `--memory` slows large requests down, and refuses none for its size.

use serde_json::json;
use skerry_tests::processes::{Cluster, Edge, Process, http, metric, until};

use super::writing::BINARIES;

#[test]
fn the_smallest_budgets_carry_the_largest_documents() {
    let cluster = Cluster::start_with(BINARIES, 3, 4, &["--memory", "192MiB"]);
    cluster.cli(&["collection", "create", "files", "--policy", "lww"]).unwrap();
    let edge = Edge::start_with(&cluster, "shop", &["--memory", "48Mi"]);
    edge.synced();
    let places = [cluster.url(1), edge.url()];
    assert_eq!(places.each_ref().map(|url| metric(url, "skerry_memory_budget_bytes") / 1_048_576.0), [192.0, 48.0]);

    let url = |place: usize, number: usize| format!("{}/v1/collections/files/documents/{number}", places[place % 2]);
    let document = |number: usize| json!({ "data": number.to_string().repeat((1 << 20) - 20) });
    std::thread::scope(|threads| {
        for number in 0..10 {
            threads.spawn(move || {
                let put = || http(&url(number, number), "PUT", Some(&document(number))).unwrap();
                let (status, answer) =
                    until("memory", || Some(put()).filter(|(status, _)| ![429, 503].contains(status)));
                assert!(status < 300, "{answer}");
            });
        }
    });
    for number in 0..10 {
        let other = url(number + 1, number);
        until(&other, || http(&other, "GET", None).ok().filter(|(_, found)| *found == document(number)));
    }
}

#[test]
fn a_budget_below_the_minimum_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for (program, size, expected) in [
        (BINARIES.skerry, "191MiB", "--memory: 191MiB of memory are too little: the minimum is 192MiB"),
        (BINARIES.edge, "256", "--memory: 256 bytes of memory are too little: the minimum is 48MiB"),
        (BINARIES.edge, "much", "expected a size such as 256MiB"),
    ] {
        let arguments = ["serve", "--check", "--data", folder.path().to_str().unwrap(), "--memory", size];
        let mut process = Process::start(program, &arguments.map(str::to_owned));
        assert!(!process.ended());
        assert!(process.said().contains(expected), "{}", process.said());
    }
}
