//! Clusters with the collection `items`, and the other clients who write to it.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use skerry_model::engine::Write;
use skerry_tests::liar::{Draft, Liar};
use skerry_tests::processes::{Binaries, Cluster, http, until};

pub(crate) const BINARIES: Binaries =
    Binaries { skerry: env!("CARGO_BIN_EXE_skerry-under-test"), edge: env!("CARGO_BIN_EXE_skerry-edge-under-test") };

/// A cluster, and the URL of its first node.
pub(crate) fn cluster(nodes: usize, shards: u16) -> (Cluster, String) {
    let cluster = Cluster::start(BINARIES, nodes, shards);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    let url = cluster.url(0);
    (cluster, url)
}

/// The URL of a document's page.
pub(crate) fn page(server: &str, key: &str) -> String {
    format!("{server}/?page=document&collection=items&key={}", utf8_percent_encode(key, NON_ALPHANUMERIC))
}

/// The URL of a document in the API.
pub(crate) fn document(server: &str, key: &str) -> String {
    format!("{server}/v1/collections/items/documents/{}", utf8_percent_encode(key, NON_ALPHANUMERIC))
}

#[track_caller]
pub(crate) fn send(method: &str, url: &str, body: Option<&Value>) -> Value {
    let (status, answer) = http(url, method, body).unwrap();
    assert!(status < 300, "{status}: {answer}");
    answer
}

#[track_caller]
pub(crate) fn put(server: &str, key: &str, content: &Value) {
    send("PUT", &document(server, key), Some(content));
}

pub(crate) fn until_reads(server: &str, key: &str, expected: &Value) {
    let read = || http(&document(server, key), "GET", None).unwrap().1;
    let what = std::fmt::from_fn(|f| write!(f, "{key} at {server} to be {expected}, and not {}", read()));
    until(what, || (read() == *expected).then_some(()));
}

/// Lets one edge for each content create the same document. The cluster must have one shard.
pub(crate) fn create_concurrently(server: &str, key: &str, contents: impl IntoIterator<Item = Value>) {
    for (number, content) in contents.into_iter().enumerate() {
        let mut edge = Liar::new(server, &format!("{key}-{number}"));
        let delta = Draft::of(&edge.writer()).write(&Write::Put(content.as_object().unwrap().clone()));
        edge.told(vec![edge.change(0, key, delta).encode().unwrap()]);
    }
}

/// Writes a component to a file. Returns its path.
pub(crate) fn component(cluster: &Cluster, name: &str, bytes: &[u8]) -> String {
    let path = cluster.folder().join(format!("{name}.wasm"));
    std::fs::write(&path, bytes).unwrap();
    path.display().to_string()
}
