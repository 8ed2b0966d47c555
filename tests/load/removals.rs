//! Deleting many documents by a filter and by an expiry, beside their import and beside other writers.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use serde_json::json;
use skerry_tests::processes::{Binaries, Cluster, http, memory};

use super::clients::{self, Load};

const COUNTS: [usize; 2] = [100_000, 1_000_000];
/// Further documents, which are deleted while other clients write.
const BESIDE_OTHERS: usize = 60_000;
const LONGEST: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(100);

fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

#[test]
#[ignore = "a measurement"]
#[expect(clippy::disallowed_methods, reason = "faster polls would make the deletes yield")]
fn measure_deletes_by_filter_and_expiry() {
    for count in COUNTS {
        let cluster = Cluster::start_with(Binaries::release(), 1, 1, &["--memory", "512MiB"]);
        let (url, cli) = (cluster.url(0), |arguments: &[&str]| drop(cluster.cli(arguments).unwrap()));
        let (file, mut lines) = (cluster.folder().join("orders.ndjson"), String::new());
        for n in 0..count + BESIDE_OTHERS {
            let order = json!({ "id": format!("{n:07}"), "status": "closed", "at": "2020-01-01T00:00:00Z", "note": "x".repeat(120) });
            writeln!(lines, "{order}").unwrap();
        }
        std::fs::write(&file, lines).unwrap();
        cli(&["collection", "create", "load"]);
        let others = Load {
            system: "skerry",
            url: &url,
            operation: "put",
            keys: 1_000,
            connections: 16,
            time: Duration::from_secs(3),
        };
        for way in ["filter", "expiry"] {
            cli(&["collection", "create", way]);
            cli(&["index", "create", way, "by-time", "--fields", "at"]);
            let import = seconds(|| cli(&["import", way, file.to_str().unwrap(), "--key-field", "id"]));
            let import = import * count as f64 / (count + BESIDE_OTHERS) as f64;
            let until_gone = |n: usize| {
                let document = format!("{url}/v1/collections/{way}/documents/{n:07}");
                let began = Instant::now();
                while http(&document, "GET", None).unwrap().0 != 404 {
                    assert!(began.elapsed() < LONGEST, "{document} was not deleted");
                    std::thread::sleep(POLL);
                }
            };
            std::thread::scope(|scope| {
                scope.spawn(|| match way {
                    "filter" => cli(&["bulk", "delete", way, r#"{"status": "closed"}"#]),
                    _ => cli(&["collection", "set-expiry", way, "--field", "at", "--after", "1d"]),
                });
                until_gone(0);

                let delete = seconds(|| until_gone(count - 1));
                let beside = clients::rate(others, 0);
                assert!(
                    seconds(|| until_gone(count + BESIDE_OTHERS - 1)) > POLL.as_secs_f64(),
                    "the other clients have outlasted the deletes"
                );
                let (share, peak) = (beside / clients::rate(others, 1), memory(cluster.process_id(0), "VmHWM") >> 20);
                println!(
                    "{count} by {way}: import {import:.1} s, delete {delete:.1} s, others keep {share:.2}, peak {peak} MiB"
                );
            });
        }
    }
}
