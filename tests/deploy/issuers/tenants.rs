//! Tenants that share a node with a greedy one, or with slow clients.

use std::io::Write as _;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, until};
use skerry_tls::Trust;

use super::provider::Provider;
use super::selected_edges::open;
use super::{BINARIES, Guarded, add, contains};
use crate::guarded::RawRequest;

fn start_small() -> (Guarded, Provider) {
    let options = ["--http-plain", "--memory", "192MiB"];
    let core = Guarded::of(Cluster::start_with(BINARIES, 1, 1, &options), Trust::Nobody);
    let provider = Provider::start();
    add(&core, &provider.url, &["--may", "write:orders", "--tenant-claim", "org.id"]).unwrap();
    (core, provider)
}

fn user(provider: &Provider, name: impl ToString, tenant: &Value) -> String {
    provider.token(json!({ "sub": name.to_string(), "org": { "id": tenant } }))
}

#[test]
fn the_users_of_a_tenant_share_its_limit_and_leave_room_for_others() {
    let (mut core, provider) = start_small();
    let north = json!("north");
    let large = core.request("PUT", "/v1/collections/orders/documents/large", Some(&user(&provider, "ann", &north)));
    core.send(large.json(&json!({ "text": "x".repeat(400_000) })));
    let watch = |token: &str| {
        let line = "POST /v1/collections/orders/query";
        let mut live = RawRequest::begin(&core.cluster.url(0), line, token, "Accept: text/event-stream\r\n");
        let head = live.hear("\r\n\r\n");
        if head.starts_with("HTTP/1.1 200") { Ok(live) } else { Err(head) }
    };
    let leaked = Vec::from_iter((0..200).map_while(|number| watch(&user(&provider, number, &north)).ok()));
    assert!((10..200).contains(&leaked.len()), "{}", leaked.len());

    let refused = watch(&user(&provider, "new", &json!(["north", "south"]))).err().unwrap();
    contains(&refused, "HTTP/1.1 429");
    contains(&refused, "retry-after: 1");
    let others = [json!("south"), json!(7), Value::Null].map(|tenant| watch(&user(&provider, "bob", &tenant)));
    assert_eq!(others.each_ref().map(|live| live.as_ref().err()), [None; 3]);
    contains(
        core.text("/metrics", &core.token("prometheus", "monitor")),
        r#"skerry_pool_refusals_total{pool="live-queries"} 2"#,
    );
    let names_both = |line: &str| line.contains("live-queries") && line.contains("the tenant app:north");
    until("the log line", || core.cluster.node(0).said().lines().any(names_both).then_some(()));
}

#[test]
fn the_tenant_is_explained_and_edges_sync_without_knowing_it() {
    let (core, provider) = start_small();
    let explain = |token: &str| core.operator(&["token", "explain", token]).unwrap();
    let ann = user(&provider, "ann", &json!("north"));
    contains(explain(&ann), "its claim org.id gives the tenant app:north");
    contains(explain(&provider.token(json!({}))), "its claim org.id names no tenant");
    contains(core.operator(&["issuer", "list"]).unwrap(), "org.id");
    contains(add(&core, &provider.url, &["--tenant-claim", "{org}"]).unwrap_err(), "without braces");
    assert!(open(&core, "phone", &ann).inner().status().connected);
}

/// The node has memory for about ten parts of files, and each of the slow clients is a tenant of its own.
#[test]
fn slow_uploads_and_downloads_leave_the_memory_to_others() {
    const SLOW_CLIENTS: usize = 30;
    let (core, provider) = start_small();
    let url = core.cluster.url(0);
    let files = |key: &str| format!("/v1/collections/orders/documents/{key}/attachments");
    let photo = Vec::from_iter((0..=250).cycle().take(2_500_000));
    let store = |key: &str| {
        let token = provider.token(json!({}));
        let attached = core.send(core.request("POST", &files(key), Some(&token)).body(photo.clone()));
        let name = attached["attachment"].as_str().unwrap_or_else(|| panic!("{attached}")).to_owned();
        let document = format!("/v1/collections/orders/documents/{key}");
        core.send(core.request("PUT", &document, Some(&token)).json(&json!({ "photo": name })));
        assert!(core.bytes(core.request("GET", &format!("{}/{name}", files(key)), Some(&token))) == photo);
        name
    };
    let name = store("first");
    let (beginning, rest) = photo.split_at(1_500_000);
    let begin = |number: usize| {
        let token = user(&provider, number, &Value::Null);
        let download = RawRequest::begin(&url, &format!("GET {}/{name}", files("first")), &token, "");
        let length = format!("Content-Length: {}\r\n", photo.len());
        let mut upload = RawRequest::begin(&url, &format!("POST {}", files(&number.to_string())), &token, &length);
        upload.0.write_all(beginning).unwrap();
        (upload, download)
    };
    let slow = Vec::from_iter((0..SLOW_CLIENTS).map(begin));

    assert_eq!(store("meanwhile"), name);
    for (mut upload, mut download) in slow {
        upload.0.write_all(rest).unwrap();
        upload.hear(&name);
        contains(download.hear("\r\n\r\n"), "HTTP/1.1 200");
    }
}
