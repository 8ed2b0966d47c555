//! Cache nodes (`skerry serve --cache`), on real processes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, PATIENCE, Process, free_port, http, metric, run, until};
use skerry_tests::watching::Watcher;

use super::requests::{BINARIES, create, read, sync_status, write};

struct CacheNode {
    process: Process,
    url: String,
}

impl CacheNode {
    /// Starts a cache node that knows only one core node.
    fn start(cluster: &Cluster, node: usize) -> Self {
        let http_of_node = cluster.url(node).replace("http://", "");
        let (address, member) =
            (format!("127.0.0.1:{}", free_port()), format!("{}={http_of_node},{}", node + 1, cluster.node_port(node)));
        let arguments = ["serve", "--cache", "--http", &address, "--member", &member].map(str::to_owned);
        let cache = Self { process: Process::start(BINARIES.skerry, &arguments), url: format!("http://{address}") };
        until("the cache node to be ready", || {
            http(&format!("{}/readyz", cache.url), "GET", None).ok().filter(|(status, _)| *status == 204)
        });
        cache
    }

    fn count(&self, how: &str) -> f64 {
        metric(&self.url, &format!("skerry_reads_total{{how=\"{how}\"}}"))
    }

    /// Reads a document until the node answers from memory.
    fn await_copy(&self, key: &str) -> Option<Value> {
        until("an answer from memory", || {
            let before = self.count("copy");
            let found = read(&self.url, "items", key);
            (self.count("copy") > before).then_some(found)
        })
    }
}

fn cluster(shards: u16) -> Cluster {
    let cluster = Cluster::start(BINARIES, 3, shards);
    create(&cluster.url(0), "items", "strict");
    cluster
}

#[test]
fn a_cache_node_reads_from_memory_and_shows_each_answered_write() {
    let cluster = cluster(4);
    let cache = CacheNode::start(&cluster, 0);
    assert_eq!(cache.await_copy("key-0"), None);
    let writers = [cluster.urls(), vec![cache.url.clone()]].concat();
    for number in 0..300 {
        let key = format!("key-{}", number % 7);
        let body = json!({ "number": number });
        let writer = &writers[number % writers.len()];
        assert!(matches!(write(writer, "PUT", "items", &key, &body), 200 | 201));
        for _ in 0..2 {
            assert_eq!(read(&cache.url, "items", &key), Some(body.clone()));
        }
    }
    assert_eq!(cache.await_copy("key-5"), Some(json!({ "number": 299 })));
    assert_eq!(write(&cluster.url(1), "DELETE", "items", "key-5", &Value::Null), 200);
    assert_eq!(read(&cache.url, "items", "key-5"), None);
    let (_, status) = http(&format!("{}/v1/cluster", cluster.url(0)), "GET", None).unwrap();
    let holds = |shard: &Value| shard["caches"][0].as_str().is_some_and(|address| cache.url.ends_with(address));
    assert!(status["shards"].as_array().unwrap().iter().any(holds), "{status}");
}

#[test]
fn another_replica_sends_large_documents() {
    let cluster = cluster(1);
    let cache = CacheNode::start(&cluster, 1);
    let body = json!({ "text": "x".repeat(200_000) });
    assert_eq!(write(&cache.url, "PUT", "items", "large", &body), 201);
    assert_eq!(cache.await_copy("large"), Some(body));
    assert!(cache.count("replica") > 0.0);
}

#[test]
fn core_nodes_answer_everything_else() {
    let cluster = cluster(1);
    let cache = CacheNode::start(&cluster, 2);
    let listed = run(BINARIES.skerry, &cache.url, &["collection", "list"]).unwrap();
    assert!(listed.contains("items"), "{listed}");
    assert_eq!(write(&cache.url, "PUT", "items", "one", &json!({ "a": 1 })), 201);
    let documents = format!("{}/v1/collections/items/documents", cache.url);
    let (_, page) = http(&documents, "GET", None).unwrap();
    assert_eq!(page["documents"][0]["key"], "one");
    for moment in ["max_staleness=2s", "as_of=now", "min_scn=1"] {
        let read = http(&format!("{documents}/one?{moment}"), "GET", None).unwrap();
        assert_eq!(read, (200, json!({ "a": 1 })), "{moment}");
    }
    let too_long = json!({ "text": "x".repeat(8 << 20) });
    assert_eq!(write(&cache.url, "PUT", "items", "one", &too_long), 413);
    let edge = Edge::start_to(&cluster, "shop", &cache.url);
    edge.synced();
    until("the edge to have the document", || read(&edge.url(), "items", "one"));
    assert_eq!(sync_status(&edge, "core"), cache.url.as_str());
}

#[test]
fn writes_wait_once_for_a_cache_node_that_fails_and_never_for_one_that_stops() {
    let cluster = cluster(1);
    let url = cluster.url(cluster.leader());
    let waited = || metric(&url, "skerry_read_grant_silent_total");
    let keep = |cache: &CacheNode| {
        for number in 0..20 {
            cache.await_copy(&format!("key-{number}"));
        }
    };
    let write_all = |body: &Value| {
        for number in 0..20 {
            assert!(matches!(write(&url, "PUT", "items", &format!("key-{number}"), body), 200 | 201));
        }
    };
    let mut stopped = CacheNode::start(&cluster, 0);
    keep(&stopped);
    assert!(stopped.process.stop());
    let before = waited();
    write_all(&json!({ "by": "one" }));
    assert_eq!(waited(), before);

    let failed = CacheNode::start(&cluster, 0);
    keep(&failed);
    failed.process.signal("STOP");
    write_all(&json!({ "by": "two" }));
    assert!(waited() <= before + 1.0);
    failed.process.signal("CONT");
    assert_eq!(read(&failed.url, "items", "key-7"), Some(json!({ "by": "two" })));
}

/// The cache node checks its core node every second. A stream must survive that, and the checks must find a silent node.
#[test]
fn streams_stay_open_until_their_core_node_is_silent() {
    let mut cluster = cluster(1);
    let follower = (cluster.leader() + 1) % 3;
    let cache = CacheNode::start(&cluster, follower);
    let mut stream = TcpStream::connect(cache.url.replace("http://", "")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"GET /v1/changes HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let (began, mut written, mut heard) = (Instant::now(), 0, Vec::new());
    let mut buffer = [0; 4096];
    while began.elapsed() < Duration::from_secs(4) {
        written += 1;
        assert_eq!(write(&cache.url, "PUT", "items", &format!("key-{written}."), &json!({})), 201);
        let last = format!("key-{written}.");
        while !String::from_utf8_lossy(&heard).contains(&last) {
            let length = stream.read(&mut buffer).unwrap();
            assert!(length > 0, "the stream ended after {:?}: {}", began.elapsed(), cache.process.said());
            heard.extend_from_slice(&buffer[..length]);
        }
    }
    cluster.node(follower).signal("STOP");
    while stream.read(&mut buffer).is_ok_and(|length| length > 0) {}
    until("another core node", || {
        (write(&cache.url, "PUT", "items", "last", &json!({})) < 300)
            .then(|| read(&cache.url, "items", "last"))
            .flatten()
    });
}

#[test]
fn a_cache_node_outlives_the_node_that_it_knew() {
    let mut cluster = cluster(1);
    let leader = cluster.leader();
    let cache = CacheNode::start(&cluster, leader);
    assert_eq!(write(&cache.url, "PUT", "items", "one", &json!({ "a": 1 })), 201);
    cluster.kill(leader);
    until("an answer after the election", || {
        (write(&cache.url, "PUT", "items", "one", &json!({ "a": 2 })) == 200).then_some(())
    });
    assert_eq!(cache.await_copy("one"), Some(json!({ "a": 2 })));
}

#[test]
fn a_cache_node_shows_each_answered_transaction() {
    let cluster = cluster(4);
    let cache = CacheNode::start(&cluster, 0);
    let keys = ["a", "b", "c", "d", "e"];
    for (number, writer) in (0..30).zip([cache.url.clone(), cluster.url(1)].iter().cycle()) {
        keys.iter().for_each(|key| drop(cache.await_copy(key)));
        let write = keys.map(|key| json!({ "put": format!("items/{key}"), "value": { "number": number } }));
        assert_eq!(
            http(&format!("{writer}/v1/transactions"), "POST", Some(&json!({ "write": write }))).unwrap().0,
            200
        );
        for key in keys {
            assert_eq!(read(&cache.url, "items", key), Some(json!({ "number": number })));
        }
    }
}

#[test]
fn a_cache_node_forwards_queries_and_live_queries() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "orders", "--policy", "lww"]).unwrap();
    let cache = CacheNode::start(&cluster, 0);
    let watcher = Watcher::start(BINARIES.skerry, &cache.url, &["orders", r#"{"n": 1}"#]);
    watcher.shows(&[]);
    cluster.cli(&["put", "orders", "a", r#"{"n": 1}"#]).unwrap();
    watcher.shows(&["a"]);
    assert_eq!(run(BINARIES.skerry, &cache.url, &["find", "orders", "--count"]).unwrap().trim_end(), "1");
    drop(watcher);
    until("the end of the live query", || (metric(&cluster.url(0), "skerry_live_queries") == 0.0).then_some(()));
}
