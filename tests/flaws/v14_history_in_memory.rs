//! V14: a query for old versions loads the whole history of a table into memory before it answers. An Oracle server used
//! 100 GB for a flashback query in this way.
//!
//! Here a node has many versions of one document, and 50 versions of each of many others. A client reads them all: page by
//! page through the history, and as they were at a moment. The node may use at most 48 MiB more than before. A reader that
//! collects everything before it answers needs more.
//!
//! `SKERRY_VERSIONS` sets the number of versions.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use skerry_api::bodies::PastVersion;
use skerry_api::client::Client;
use skerry_model::request::{Address, Conditions, Consistency, Moment};
use skerry_tests::processes::{Binaries, Cluster, memory};

pub(super) const BINARIES: Binaries =
    Binaries { skerry: env!("CARGO_BIN_EXE_skerry-under-test"), edge: env!("CARGO_BIN_EXE_skerry-edge-under-test") };
const EXTRA_BYTES_MAX: u64 = 48 << 20;
const VERSIONS: u64 = 70_000;
/// Versions of each document except for the first one.
const VERSIONS_OF_EACH: u64 = 50;
/// The length of a text in each version.
const TEXT_CHARS: usize = 1_000;
/// Requests that are sent at once.
const IN_FLIGHT: usize = 256;
/// Documents that are written at once.
const DOCUMENTS_AT_ONCE: usize = 16;
/// The largest page of a history.
const PAGE: usize = 1_000;

async fn write(client: &Client, key: &str, versions: u64) {
    let at = Address::new("items", key).unwrap();
    let writes = stream::iter(0..versions).map(|n| {
        let (client, at) = (client.clone(), at.clone());
        let patch = json!({ "n": n, "text": "x".repeat(TEXT_CHARS) }).as_object().unwrap().clone();
        async move { client.patch(&at, &patch, &Conditions::default()).await }
    });
    writes.buffer_unordered(IN_FLIGHT).try_for_each(|_| async { Ok(()) }).await.unwrap();
}

/// Reads the versions of a document, newest first, and passes each page on. Goes on while `take` returns `true`.
async fn read_history(client: &Client, key: &str, mut take: impl FnMut(Vec<PastVersion>) -> bool) {
    let at = Address::new("items", key).unwrap();
    let mut cursor = None;
    loop {
        let page = client.history(&at, true, PAGE, cursor.as_deref()).await.unwrap();
        cursor = page.cursor;
        if !take(page.versions) || cursor.is_none() {
            return;
        }
    }
}

/// Reads everything that the node has. Returns the number of versions in the long history.
async fn read_all(client: &Client, moment: &str) -> usize {
    let mut versions = 0;
    read_history(client, "long", |page| {
        versions += page.len();
        true
    })
    .await;
    let as_of = Consistency::AsOf(Moment(moment.to_owned()));
    let documents = client.scan_all(&"items".parse().unwrap(), "", as_of);
    documents.try_for_each(|_| async { Ok(()) }).await.unwrap();
    versions
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_node_reads_any_history_with_little_memory() {
    let versions = std::env::var("SKERRY_VERSIONS").map_or(VERSIONS, |count| count.parse().unwrap());
    let long = versions / 4 * 3;
    let cluster = Cluster::start_with(BINARIES, 1, 1, &["--history", "1000000"]);
    cluster.cli(&["collection", "create", "items", "--policy", "strict"]).unwrap();
    let client = Client::new(&cluster.urls(), None).unwrap().with_retries().with_timeout(Duration::from_secs(600));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let moment = runtime.block_on(async {
        write(&client, "long", long).await;
        let mut newest = String::new();
        read_history(&client, "long", |page| {
            newest = page[0].scn.rsplit('.').next().unwrap().to_owned();
            false
        })
        .await;
        let documents = stream::iter(0..(versions - long) / VERSIONS_OF_EACH);
        let each = |document| {
            let client = client.clone();
            async move { write(&client, &format!("short-{document}"), VERSIONS_OF_EACH).await }
        };
        documents.for_each_concurrent(DOCUMENTS_AT_ONCE, each).await;
        newest
    });
    let node = cluster.process_id(0);
    // Fills the caches, whose size does not depend on the history.
    runtime.block_on(read_all(&client, &moment));
    let before = memory(node, "VmRSS");
    // This resets the highest use of memory (proc(5)).
    std::fs::write(format!("/proc/{node}/clear_refs"), "5").unwrap();
    let read = runtime.block_on(read_all(&client, &moment));
    assert_eq!(read as u64, long);
    let extra = memory(node, "VmHWM").saturating_sub(before);
    println!("the node used {} MiB more", extra >> 20);
    assert!(extra <= EXTRA_BYTES_MAX, "the node used {} MiB more", extra >> 20);

    // Bytes are counted, because this process would reuse memory that other tests have freed.
    let mut collected = 0;
    runtime.block_on(read_history(&client, "long", |page| {
        collected += serde_json::to_vec(&page).unwrap().len() as u64;
        collected <= EXTRA_BYTES_MAX
    }));
    assert!(collected > EXTRA_BYTES_MAX, "a reader that collects everything holds only {} MiB", collected >> 20);
}
