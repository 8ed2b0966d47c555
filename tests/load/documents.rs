//! Fills clusters with documents. Their text is random, so that compression does not flatter the results.

use std::io::{BufWriter, Write as _};
use std::process::{Command, Stdio};
use std::time::Instant;

use futures::{StreamExt as _, stream};
use reqwest::Method;
use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster, http, http_client};
use tokio::runtime::Builder;

pub(super) const DOCUMENT_BYTES: usize = 200;
/// After this many documents the texts repeat, far apart for any compression.
const TEXTS: u32 = 100_003;
const PROGRESS_EVERY: u32 = 1_000_000;

/// Sends a request that must succeed.
pub(super) fn ask(url: &str, method: &str, body: Option<&Value>) -> Value {
    let (status, answer) = http(url, method, body).unwrap();
    assert!(status < 300, "{status}: {answer}");
    answer
}

/// Sends requests, 64 at a time. Each has a method, a URL and perhaps a body.
pub(super) fn send(requests: impl Iterator<Item = (Method, String, Option<Value>)>) {
    let client = http_client().build().unwrap();
    let sent = stream::iter(requests).for_each_concurrent(64, async |(method, url, body)| {
        let request = client.request(method, url);
        let request = if let Some(body) = body { request.json(&body) } else { request };
        // A connection is used again only after its response has been read.
        request.send().await.unwrap().error_for_status().unwrap().bytes().await.unwrap();
    });
    Builder::new_current_thread().enable_all().build().unwrap().block_on(sent);
}

/// Random hexadecimal digits.
pub(super) fn random_text(seed: u32, length: usize) -> String {
    let mut bytes = vec![0; length / 2];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    hex::encode(bytes)
}

/// Starts a cluster whose collection `load` has the documents that `load.lua` uses.
pub(super) fn filled(nodes: usize, policy: &str, documents: u32) -> Cluster {
    let binaries = Binaries::release();
    let cluster = Cluster::start(binaries, nodes, 1);
    let url = cluster.url(cluster.leader());
    ask(&format!("{url}/v1/collections/load"), "PUT", Some(&json!({ "policy": policy })));
    let length = DOCUMENT_BYTES - r#"{"v":""}"#.len();
    let texts: Vec<_> = (0..TEXTS.min(documents + 1)).map(|seed| random_text(seed, length)).collect();
    let text = |number: u32| &texts[(number % TEXTS) as usize];

    let mut import = Command::new(binaries.skerry);
    import
        .args(["--url", &url, "import", "load", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let (mut import, began) = (import.spawn().unwrap(), Instant::now());
    let mut lines = BufWriter::with_capacity(1 << 16, import.stdin.take().unwrap());
    let written = (1..=documents).try_for_each(|number| {
        if number.is_multiple_of(PROGRESS_EVERY) {
            eprintln!("  {number} of {documents} documents are loaded after {:.0?}", began.elapsed());
        }
        writeln!(lines, r#"{{"key":"of-{documents}-{number}","value":{{"v":"{}"}}}}"#, text(number))
    });
    drop(lines);
    let ended = import.wait_with_output().unwrap();
    assert!(ended.status.success() && written.is_ok(), "{}", String::from_utf8_lossy(&ended.stderr));

    for number in (1..=documents).rev().step_by(documents.div_ceil(100) as usize) {
        let read = ask(&format!("{url}/v1/collections/load/documents/of-{documents}-{number}"), "GET", None);
        assert_eq!(read, json!({ "v": text(number) }));
    }
    cluster
}
