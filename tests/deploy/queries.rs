//! Queries at servers that ask for tokens, and live queries while nodes come and go.

use std::io::Read;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http, metric, until};
use skerry_tests::watching::Watcher;

use super::guarded::{BINARIES, Guarded, GuardedEdge, RawRequest};

const QUERY: &str = "/v1/collections/orders/query";

type Operator<'a> = &'a dyn Fn(&[&str]) -> Result<String, String>;

/// Runs a check at a core node and at an edge, with a token named `page` that may read the orders `eu-1` and `eu-2`.
fn at_core_and_edge(check: impl Fn(&Guarded, &str, &str, Operator<'_>)) {
    let core = Guarded::start();
    for (total, key) in ["asia-1", "eu-1", "us-1", "eu-2", "us-2"].into_iter().enumerate() {
        core.operator(&["put", "orders", key, &json!({ "total": total }).to_string()]).unwrap();
    }
    core.operator(&["index", "create", "orders", "by-total", "--fields", "total"]).unwrap();
    let edge = GuardedEdge::start(&core, &["--http-plain"]);
    check(&core, &core.cluster.url(0), &core.token("page", "read:orders/eu-"), &|command| core.operator(command));
    let url = format!("http://{}", edge.address);
    check(&core, &url, &edge.token("page", "read:orders/eu-"), &|command| edge.operator(command));
}

#[test]
fn a_query_stays_within_the_prefix_of_its_token() {
    at_core_and_edge(|core, url, token, operator| {
        let ask = |prefix: &str, token: &str, body: Value| {
            core.send(core.request("POST", &format!("{url}{QUERY}?prefix={prefix}"), Some(token)).json(&body))
        };
        let count = |filter: Value| ask("eu-", token, json!({ "where": filter, "count": true }))["count"].take();
        let filters = [json!({}), json!({ "total": { "$gte": 2 } }), json!({ "$key": "us-1" })];
        assert_eq!(filters.map(count), [2, 1, 0]);
        assert_eq!(ask("eu-", token, json!({ "prefix": "us-" }))["status"], 400);
        assert_eq!(ask("e", token, json!({ "explain": true }))["status"], 403);
        let page = |cursor: &Value| json!({ "sort": ["total"], "limit": 1, "cursor": cursor });
        let last = ask("eu-", token, page(&ask("eu-", token, page(&Value::Null))["cursor"]));
        assert_eq!((&last["documents"][0]["key"], &last["cursor"]), (&json!("eu-2"), &Value::Null));
        let wide = operator(&["token", "create", "wide", "--may", "read"]).unwrap();
        let foreign = ask("us-", wide.trim_end(), page(&Value::Null));
        assert_eq!(ask("eu-", token, page(&foreign["cursor"]))["status"], 400);
    });
}

#[test]
fn tickets_and_live_queries_end_with_their_token() {
    at_core_and_edge(|core, url, token, operator| {
        let [long, short] = [3_600, 1].map(|seconds| {
            let made = core.send(core.request("POST", &format!("{url}/v1/sync/ticket?seconds={seconds}"), Some(token)));
            made["ticket"].as_str().unwrap().to_owned()
        });
        let status = |prefix: &str, ticket: &str| {
            core.ask("GET", &format!("{url}{QUERY}?prefix={prefix}&ticket={ticket}"), None).0
        };
        assert_eq!([status("eu-", &long), status("us-", &long), status("eu-", &format!("1{long}"))], [200, 403, 401]);
        until("the end of the short ticket", || (status("eu-", &short) == 401).then_some(()));
        let streams = ["GET", "POST"].map(|method| {
            let line = format!("{method} {QUERY}?prefix=eu-");
            let mut live = RawRequest::begin(url, &line, token, "Accept: text/event-stream\r\n");
            live.hear(r#""keys":["eu-1","eu-2"]"#);
            live
        });
        operator(&["token", "revoke", "page"]).unwrap();
        for live in streams {
            // An open stream would send a comment sooner or later.
            assert!(live.0.take(16).read_to_end(&mut Vec::new()).unwrap() < 16);
        }
        assert_eq!(status("eu-", &long), 401);
    });
}

#[test]
fn a_live_query_moves_to_another_node_and_tells_of_a_lost_quorum() {
    let mut cluster = Cluster::start(BINARIES, 3, 2);
    cluster.cli(&["collection", "create", "orders", "--policy", "lww"]).unwrap();
    let put = |cluster: &Cluster, key| until("a write", || cluster.cli_at(2, &["put", "orders", key, "{}"]).ok());
    let mut watcher = Watcher::start(BINARIES.skerry, &cluster.urls()[..2].join(","), &["orders"]);
    watcher.shows(&[]);
    put(&cluster, "a");
    watcher.shows(&["a"]);
    assert!(cluster.node(0).stop());
    let log = cluster.node(0).said();
    assert!(!log.contains("ERROR"), "an orderly stop is no error: {log}");
    put(&cluster, "b");
    watcher.shows(&["a", "b"]);
    let open = |cluster: &Cluster| metric(&cluster.url(1), "skerry_live_queries");
    assert_eq!(open(&cluster), 1.0);
    cluster.kill(2);
    until("the second warning", || (watcher.0.said().matches("out of date").count() >= 2).then_some(()));
    until("the end of the live query", || (open(&cluster) == 0.0).then_some(()));
    cluster.start_node(2);
    put(&cluster, "c");
    watcher.shows(&["a", "b", "c"]);
    let collection = format!("{}/v1/collections/orders", cluster.url(2));
    assert_eq!(http(&collection, "DELETE", None).unwrap().0, 204);
    watcher.says("collection-not-found");
    assert!(!watcher.0.ended());
}
