//! Streams of clients that send no headers and reconnect by themselves: `EventSource`, and automerge-repo.

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, http_client, until};
use skerry_tls::Trust;

use super::automerge_client::{Client, installed};
use super::guarded::{BINARIES, Guarded};

const EVENT_ROUTES: [&str; 2] = ["/v1/changes", "/v1/sync/events"];

fn ticket_for(core: &Guarded, token: Option<&str>, seconds: u64) -> Value {
    core.send(core.request("POST", &format!("/v1/sync/ticket?seconds={seconds}"), token))
}

fn query(answer: &Value) -> String {
    format!("?ticket={}", answer["ticket"].as_str().unwrap())
}

/// Opens the WebSocket. Returns the status.
fn knock(core: &Guarded, query: &str) -> u16 {
    let request = core.request("GET", &format!("/v1/sync/automerge{query}"), None);
    let request = request.header("connection", "upgrade").header("upgrade", "websocket");
    let request = request.header("sec-websocket-version", "13").header("sec-websocket-key", "c2l4dGVlbiBieXRlcyAuLg==");
    core.runtime.block_on(async { request.send().await }).unwrap().status().as_u16()
}

#[test]
fn a_ticket_opens_streams_within_the_rights_and_the_life_of_its_token() {
    let core = Guarded::start();
    let status = |path: &str| core.ask("GET", path, None).0;
    let token = core.operator(&["token", "create", "page", "--may", "read", "--days", "1"]).unwrap();
    let ticket_for = |seconds| ticket_for(&core, Some(token.trim_end()), seconds);
    assert_eq!(ticket_for(3_600)["expires_in_ms"], 3_600_000);
    assert!((86_000_000..=86_400_000).contains(&ticket_for(1_000_000)["expires_in_ms"].as_u64().unwrap()));
    assert_eq!([0, u64::MAX].map(|seconds| ticket_for(seconds)["status"].take()), [400, 400]);
    let [long, short] = [3_600, 1].map(|seconds| query(&ticket_for(seconds)));
    until("the end of the short ticket", || (status(&format!("/v1/changes{short}")) == 401).then_some(()));
    assert_eq!([knock(&core, &short), knock(&core, "")], [101, 401]);
    let narrow = core.ticket(&core.token("narrow", "read:items"));
    for route in EVENT_ROUTES {
        assert_eq!([&long, &narrow].map(|ticket| status(&format!("{route}{ticket}"))), [200, 403], "{route}");
    }
    assert_eq!(status(&format!("/v1/changes{narrow}&collection=items")), 200);
    assert_eq!(status(&format!("/v1/collections{long}")), 401);
    core.operator(&["token", "revoke", "page"]).unwrap();
    assert_eq!(status(&format!("/v1/changes{long}")), 401);
}

#[test]
fn no_long_ticket_gives_rights_that_cannot_be_revoked() {
    let (secret, file) = ("s".repeat(32), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, &secret).unwrap();
    let options = ["--http-plain", "--admin-token-file", file.path().to_str().unwrap()];
    let core = Guarded::of(Cluster::start_with(BINARIES, 1, 1, &options), Trust::Nobody);
    assert_eq!(ticket_for(&core, Some(&secret), 31)["status"], 422);
    let socket = http_client().unix_socket(core.cluster.data(0).join("admin.sock"));
    let operator = socket.build().unwrap();
    for (seconds, expected) in [(30, 200), (31, 401)] {
        let ticket = query(&core.send(operator.post(format!("http://localhost/v1/sync/ticket?seconds={seconds}"))));
        assert_eq!(core.ask("GET", &format!("/v1/changes{ticket}"), None).0, expected);
    }
}

#[test]
fn endless_responses_ask_proxies_not_to_buffer_or_compress() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let live = "/v1/collections/items/query";
    let core = cluster.url(0);
    for (server, route) in [
        (&core, "/v1/changes"),
        (&core, "/v1/sync/events"),
        (&core, live),
        (&edge.url(), "/v1/changes"),
        (&edge.url(), live),
    ] {
        let (client, url) = (http_client().build().unwrap(), format!("{server}{route}"));
        let request = if route == live { client.post(&url).json(&json!({})) } else { client.get(&url) };
        let answer = runtime.block_on(async { request.header("accept", "text/event-stream").send().await }).unwrap();
        assert_eq!(answer.headers()["cache-control"], "no-cache, no-transform", "{url}");
        assert_eq!(answer.headers()["x-accel-buffering"], "no", "{url}");
    }
}

/// One node has lost its quorum, and another one waits to join.
#[test]
fn a_node_that_cannot_serve_an_event_stream_asks_its_client_to_reconnect() {
    const PAGE: &str = "https://notes.example";
    let mut core = Guarded::of(Cluster::start_with(BINARIES, 3, 1, &["--origin", PAGE]), Trust::Nobody);
    (1..3).for_each(|node| core.cluster.kill(node));
    let waiting = core.cluster.add_node();
    for (node, origin) in [(0, PAGE), (waiting, "*")] {
        for route in EVENT_ROUTES {
            let url = format!("{}{route}", core.cluster.url(node));
            let first_event = async || {
                let request = core.request("GET", &url, None).header("accept", "text/event-stream");
                let mut answer = request.header("origin", PAGE).send().await.ok()?;
                assert_eq!(answer.status(), 200, "{url}");
                assert_eq!(answer.headers()["access-control-allow-origin"], origin);
                String::from_utf8(answer.chunk().await.ok()??.to_vec()).ok()
            };
            let event = until(&url, || core.runtime.block_on(first_event()).filter(|event| event.contains("problem")));
            assert!(event.starts_with("retry: 2000\nevent: problem\n") && event.contains("unavailable"), "{event}");
        }
    }
    assert_eq!(core.ask("GET", &format!("{}/v1/changes", core.cluster.url(waiting)), None).0, 503);
}

#[test]
#[ignore = "needs npm"]
fn an_automerge_client_in_javascript_replaces_an_expired_ticket_and_reconnects() {
    let packages = installed();
    let mut core = Guarded::start();
    let token = core.token("page", "write");
    core.operator(&["put", "items", "one", "{}"]).unwrap();
    let url = core.operator(&["get", "items", "one", "--automerge-url"]).unwrap().trim_end().to_owned();
    let [long, short] = [3_600, 1].map(|seconds| query(&ticket_for(&core, Some(&token), seconds)));
    let mut client = Client::start_with(packages.path(), &core.cluster.url(0), &long, None);
    client.ask(&json!(["find", url]));
    client.ask(&json!(["use_query", short]));
    until("the end of the ticket", || (core.ask("GET", &format!("/v1/changes{short}"), None).0 == 401).then_some(()));
    core.restart(|| drop(client.ask(&json!(["set", url, ["n"], 1]))));
    client.hears_problem("the ticket is not valid");
    assert!(!core.operator(&["get", "items", "one"]).unwrap().contains("\"n\""));
    client.ask(&json!(["use_query", long]));
    until("the write", || core.operator(&["get", "items", "one"]).ok().filter(|text| text.contains("\"n\": 1")));
    core.operator(&["token", "revoke", "page"]).unwrap();
    client.hears_problem("the token is unknown, revoked or expired");
}
