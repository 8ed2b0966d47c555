//! Debian's nginx in front of a node, with the configuration of docs/operate/deploy.md and without it.

use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;
use skerry_tests::cities::Line;
use skerry_tests::processes::{Cluster, Edge, Process, free_port, http, run, until};
use skerry_tls::Trust;

use super::automerge_client::{Client, installed};
use super::guarded::{BINARIES, Guarded, GuardedEdge, RawRequest};

/// An nginx that runs until it is dropped.
struct Nginx {
    address: String,
    _folder: tempfile::TempDir,
    _process: Process,
}

impl Nginx {
    /// Starts nginx. `global` and `server` are parts of its configuration.
    fn start(global: &str, server: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (address, here) = (format!("127.0.0.1:{}", free_port()), folder.path().display());
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths: String = paths.iter().map(|kind| format!("{kind}_temp_path {here}/{kind};\n")).collect();
        let configuration = format!(
            "daemon off; master_process off; pid {here}/pid; error_log stderr;\nevents {{}}\n\
             http {{ access_log off;\n{paths}{global}\nserver {{ listen {address};\n{server}\n}} }}\n"
        );
        let file = folder.path().join("nginx.conf");
        std::fs::write(&file, configuration).unwrap();
        let process = Process::start("nginx", &["-c".to_owned(), file.display().to_string()]);
        until("nginx", || TcpStream::connect(&address).ok());
        Self { address, _folder: folder, _process: process }
    }

    /// Starts nginx with its default settings, besides `global`.
    fn before(upstream: &str, global: &str) -> Self {
        Self::start(global, &format!("location / {{ proxy_pass {upstream}; }}"))
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// The documented configuration for a node at this URL.
fn documented(node: &str) -> [String; 2] {
    let page = include_str!("../../docs/operate/deploy.md");
    let block = page.split("```nginx\n").nth(1).unwrap().split("```").next().unwrap();
    let block = block.replace("http://127.0.0.1:7400", node);
    let (global, server) = block.split_once("# In the block `server`:").unwrap();
    [global.to_owned(), server.to_owned()]
}

/// The node sees each request come from its own machine. If it trusted that, no client of the proxy would need a token.
#[test]
#[ignore = "needs nginx"]
fn an_open_node_refuses_a_proxy_with_nginx() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    cluster.cli(&["put", "items", "lantern", "{\"n\":1}"]).unwrap();
    let nginx = Nginx::before(&cluster.url(0), "");
    for (method, path) in [
        ("GET", "/v1/collections/items/documents/lantern"),
        ("DELETE", "/v1/collections/items/documents/lantern"),
        ("DELETE", "/v1/collections/items"),
        ("GET", "/v1/changes?since=start"),
        ("GET", "/v1/tokens"),
    ] {
        let (status, problem) = http(&format!("{}{path}", nginx.url()), method, None).unwrap();
        assert_eq!((status, problem["type"].as_str()), (403, Some("urn:skerry:problem:proxied")), "{method} {path}");
    }
    assert!(cluster.cli(&["get", "items", "lantern"]).unwrap().contains("\"n\": 1"));
}

#[test]
#[ignore = "needs nginx"]
fn the_documented_proxy_passes_edges_and_event_streams_with_nginx() {
    let guarded = Guarded::start();
    let token = guarded.token("me", "admin");
    let [global, server] = documented(&guarded.cluster.url(0));
    let nginx = Nginx::start(&global, &server);
    assert_eq!(http(&format!("{}/v1/collections", nginx.url()), "GET", None).unwrap().0, 401);

    // An event stream delivers a change while it is open.
    let mut events =
        RawRequest::begin(&nginx.url(), "GET /v1/changes?since=start", &token, "Accept: text/event-stream\r\n");
    events.hear("200 OK");
    let cluster = guarded.cluster.with_token(&token);
    let edge = Edge::start_to(&cluster, "shop", &nginx.url());
    edge.synced();
    let lantern = format!("{}/v1/collections/items/documents/lantern", edge.url());
    assert_eq!(http(&lantern, "PUT", Some(&json!({ "n": 1 }))).unwrap().0, 201);
    edge.synced();
    events.hear("lantern");
}

#[test]
#[ignore = "needs nginx"]
fn streams_pass_the_default_settings_with_nginx() {
    const EVENTS: &str = "Accept: text/event-stream\r\n";
    const LINES: &str = "Accept: application/x-ndjson\r\n";
    let guarded = Guarded::start();
    guarded.operator(&["put", "items", "lantern", "{}"]).unwrap();
    let edge = GuardedEdge::start(&guarded, &["--http-plain"]);
    let at_core = (Nginx::before(&guarded.cluster.url(0), ""), guarded.token("me", "read"));
    let at_edge = (Nginx::before(&format!("http://{}", edge.address), ""), edge.token("me", "read"));
    // A whole list ends with the empty chunk.
    let list = "{\"key\":\"lantern\",\"value\":{}}\n\r\n0\r\n\r\n";
    for ((nginx, token), line, accept, expected) in [
        (&at_core, "GET /v1/changes?since=start", EVENTS, "lantern"),
        (&at_core, "GET /v1/changes?since=start", LINES, "lantern"),
        (&at_core, "GET /v1/sync/events", EVENTS, "event: news"),
        (&at_core, "GET /console/events", EVENTS, "data: changed"),
        (&at_core, "GET /v1/collections/items/documents", LINES, list),
        (&at_core, "GET /v1/sync/automerge", "", "a proxy must use HTTP/1.1"),
        (&at_edge, "GET /console/events", EVENTS, "data: changed"),
        (&at_edge, "GET /v1/collections/items/documents", LINES, list),
    ] {
        RawRequest::begin(&nginx.url(), line, token, accept).hear(expected);
    }
}

/// nginx asks with HTTP/1.0, in which a whole stream also ends with its connection.
#[test]
#[ignore = "needs nginx"]
fn the_stream_of_a_killed_node_does_not_look_complete_with_nginx() {
    let mut guarded = Guarded::start();
    let nginx = Nginx::before(&guarded.cluster.url(0), "proxy_buffering off;");
    let request = guarded.request("GET", &format!("{}/v1/changes", nginx.url()), Some(&guarded.token("me", "read")));
    let answer = guarded.runtime.block_on(async { request.send().await }).unwrap();
    guarded.cluster.kill(0);
    guarded.runtime.block_on(answer.text()).unwrap_err();
}

#[test]
#[ignore = "needs nginx"]
fn conditions_work_on_compressed_documents_with_nginx() {
    let guarded = Guarded::start();
    let token = guarded.token("me", "write");
    guarded.operator(&["put", "items", "lantern", "{}"]).unwrap();
    let nginx = Nginx::before(&guarded.cluster.url(0), "gzip on; gzip_types application/json; gzip_min_length 1;");
    let url = format!("{}/v1/collections/items/documents/lantern", nginx.url());
    let read = guarded.request("GET", &url, Some(&token)).header("accept-encoding", "gzip");
    let read = guarded.runtime.block_on(async { read.send().await }).unwrap();
    let tag = |name: &str| read.headers()[name].to_str().unwrap();
    let put =
        |query: &str, n: u8| guarded.request("PUT", &format!("{url}{query}"), Some(&token)).json(&json!({ "n": n }));
    let refused = guarded.send(put("", 1).header("if-match", tag("etag")));
    assert!(refused["status"] == 412 && refused["detail"].to_string().contains("Skerry-ETag"), "{refused}");
    let check = json!({ "write": [{ "check": "items/lantern", "if_match": tag("etag") }] });
    let checked = guarded.send(guarded.request("POST", "/v1/transactions", Some(&token)).json(&check));
    assert!(checked["scn"].is_string(), "{checked}");
    assert_eq!(guarded.send(put("", 1).header("if-match", tag("skerry-etag")))["change"], "updated");
    assert_eq!(guarded.send(put(&format!("?base={}", tag("etag")), 2))["change"], "updated");
}

/// Three nodes with a common store, and the block `upstream` that has them as `http://nodes`.
fn in_round_robin() -> (Guarded, String) {
    let guarded = Guarded::of(Cluster::start_with(BINARIES, 3, 2, &["--http-plain"]), Trust::Nobody);
    let store = format!("file://{}/shared", guarded.cluster.folder().display());
    guarded.operator(&["attachments", "store", &store]).unwrap();
    let servers = Vec::from_iter(guarded.cluster.urls().iter().map(|url| url.replace("http://", "server ") + ";"));
    (guarded, format!("upstream nodes {{ {} }}", servers.concat()))
}

/// The delay keeps the pieces of an edge short, as on a slow line.
#[test]
#[ignore = "needs nginx"]
fn files_arrive_in_round_robin_with_nginx() {
    let (guarded, upstream) = in_round_robin();
    let [global, server] = documented("http://nodes");
    let proxies = [Nginx::before("http://nodes", &upstream), Nginx::start(&(global + &upstream), &server)];
    let token = guarded.token("me", "write");
    let cluster = guarded.cluster.with_token(&token);
    let path = |name: &str| cluster.folder().join(name).display().to_string();
    let content = Vec::from_iter((0..100_000_u32).flat_map(|n| *blake3::hash(&n.to_le_bytes()).as_bytes()));
    std::fs::write(path("photo"), &content).unwrap();
    for (nginx, name) in proxies.iter().zip(["default", "documented"]) {
        let line = Line::delayed(&nginx.url(), Duration::from_millis(50));
        let edge = Edge::start_to(&cluster, name, &line.url());
        edge.synced();
        let from_edge = format!("{name}-edge");
        run(BINARIES.edge, &edge.url(), &["put", "items", &from_edge, "{}"]).unwrap();
        run(BINARIES.edge, &edge.url(), &["attach", "items", &from_edge, "/photo", &path("photo")]).unwrap();
        run(BINARIES.edge, &edge.url(), &["sync"]).unwrap();
        let command = |arguments: &[&str]| cluster.cli_through(&nginx.url(), arguments).unwrap();
        command(&["put", "items", name, "{}"]);
        command(&["attach", "items", name, "/photo", &path("photo")]);
        for key in [name, &from_edge] {
            command(&["attachment", "items", key, "/photo", "--out", &path(&format!("{key}.jpg"))]);
            assert!(std::fs::read(path(&format!("{key}.jpg"))).unwrap() == content, "{key}");
        }
    }
}

#[test]
#[ignore = "needs nginx"]
fn the_documented_proxy_passes_long_tokens_and_large_files_with_nginx() {
    let guarded = Guarded::start();
    let [global, server] = documented(&guarded.cluster.url(0));
    let nginx = Nginx::start(&global, &server);
    let files = format!("{}/v1/collections/items/documents/roof/attachments", nginx.url());
    assert_eq!(guarded.ask("POST", &files, Some(&"a".repeat(30_000))), (401, "unauthenticated".to_owned()));
    let upload = guarded.request("POST", &files, Some(&guarded.token("me", "write"))).body(vec![7; 30 << 20]);
    assert!(guarded.send(upload)["attachment"].is_string());
}

/// The ticket comes from another node, as behind a load balancer.
#[test]
#[ignore = "needs nginx and npm"]
fn an_automerge_client_in_javascript_writes_within_its_rights_with_nginx() {
    let packages = installed();
    let guarded = Guarded::of(Cluster::start_with(BINARIES, 3, 1, &["--http-plain"]), Trust::Nobody);
    let [global, server] = documented(&guarded.cluster.url(1));
    let nginx = Nginx::start(&global, &server);
    let token = guarded.token("page", "write:notes/public");
    guarded.operator(&["collection", "create", "notes", "--policy", "json"]).unwrap();
    let [public, private] = ["public", "private"].map(|key| {
        guarded.operator(&["put", "notes", key, "{}"]).unwrap();
        guarded.operator(&["get", "notes", key, "--automerge-url"]).unwrap().trim_end().to_owned()
    });
    let mut client = Client::start_with(packages.path(), &nginx.url(), &guarded.ticket(&token), None);
    client.ask(&json!(["find", public]));
    client.ask(&json!(["set", public, ["n"], 1]));
    until("the write", || guarded.operator(&["get", "notes", "public"]).ok().filter(|text| text.contains("\"n\": 1")));
    let refused = client.try_ask(&json!(["find", private])).unwrap_err();
    assert!(refused.contains("unavailable"), "{refused}");
}
