//! Measures the processor time that `skerry dev` uses without any requests.

use std::time::Duration;

use serde_json::Value;
use skerry_tests::processes::{Binaries, Process, http, until};

use super::processor::{pause, used};

const TIME: Duration = Duration::from_secs(30);
/// The first node of `skerry dev`.
const URL: &str = "http://127.0.0.1:7401";

fn shards() -> Option<Vec<Value>> {
    let (_, cluster) = http(&format!("{URL}/v1/cluster"), "GET", None).ok()?;
    let shards = cluster["shards"].as_array()?;
    Some(shards.iter().map(|shard| shard["last_index"].clone()).collect())
}

#[test]
#[ignore = "needs the ports of skerry dev and an idle machine: cargo xtask load idle"]
fn measure_idle() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let arguments = ["dev", "--data", &data].map(str::to_owned);
    let mut dev = Process::start(Binaries::release().skerry, &arguments);
    // The example of `skerry dev` has ended when no log grows any more.
    let mut last = None;
    let before = until("the example to end", || {
        pause(Duration::from_secs(5));
        let now = shards()?;
        (last.replace(now.clone()) == Some(now.clone())).then_some(now)
    });
    let used_before = used(dev.id());
    pause(TIME);
    let part = (used(dev.id()) - used_before).as_secs_f64() / TIME.as_secs_f64();
    assert_eq!(shards().unwrap(), before, "an idle cluster must not append to its logs");
    println!("idle: skerry dev uses {:.1} % of one core, and appended nothing in {TIME:?}", part * 100.0);
    assert!(dev.stop());
}
