//! Requests that are in progress when their sender loses access, and senders who avoid the audit log.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use serde_json::json;
use skerry_tests::processes::{Cluster, Edge, PATIENCE, until};
use skerry_tls::Trust;
use tokio::time::timeout;

use super::enrolment::write;
use super::guarded::{BINARIES, Guarded, RawRequest};

/// A stream that began with a valid token ends when the token is revoked.
#[test]
fn a_revoked_token_ends_streams() {
    let guarded = Guarded::start();
    let token = guarded.token("follower", "read");
    let mut changes = guarded.runtime.block_on(async {
        let request = guarded.request("GET", "/v1/changes?resolved=1", Some(&token));
        let mut answer = request.send().await.unwrap();
        assert!(answer.chunk().await.unwrap().is_some());
        answer
    });
    guarded.operator(&["token", "revoke", "follower"]).unwrap();
    guarded.runtime.block_on(async {
        let ends = async { while let Ok(Some(_)) = changes.chunk().await {} };
        timeout(PATIENCE, ends).await.unwrap();
    });
}

/// Sends the head of a request, and waits until the server has checked the token and asks for the body.
fn admitted(guarded: &Guarded, line: &str, token: &str, body: &str) -> RawRequest {
    let headers = format!("Content-Length: {}\r\nExpect: 100-continue\r\nConnection: close\r\n", body.len());
    let mut request = RawRequest::begin(&guarded.cluster.url(0), line, token, &headers);
    request.hear("100 Continue");
    request
}

#[test]
fn a_request_cannot_be_finished_after_its_sender_has_lost_access() {
    let guarded = Guarded::start();
    let jwt = guarded.enrol("shop", &guarded.enrolment_token("shop", "write")).unwrap();
    let body = json!({ "name": "spare", "may": ["admin"] }).to_string();
    let part = format!("PUT /v1/sync/frames/{}?at=0&length=100", "0".repeat(64));
    let senders = [("POST /v1/tokens", &guarded.token("thief", "admin")), ("POST /v1/sync", &jwt), (&part, &jwt)];
    let requests = senders.map(|(line, token)| admitted(&guarded, line, token, &body));
    guarded.operator(&["token", "revoke", "thief"]).unwrap();
    guarded.operator(&["replica", "block", "shop"]).unwrap();
    for mut request in requests {
        request.0.write_all(body.as_bytes()).unwrap();
        request.hear("401 Unauthorized");
    }
    assert!(!guarded.operator(&["token", "list"]).unwrap().contains("spare"));
}

#[test]
fn a_blocked_edge_loses_its_websocket() {
    let guarded = Guarded::start();
    let jwt = guarded.enrol("shop", &guarded.enrolment_token("shop", "write")).unwrap();
    let mut socket = RawRequest::automerge(&guarded.cluster.url(0), &jwt);
    guarded.operator(&["replica", "block", "shop"]).unwrap();
    socket.hear("revoked");
}

/// The edge knows only a node that was down when the edge was blocked, and that returns while the others are down.
#[test]
fn a_node_that_has_missed_a_block_accepts_no_changes() {
    let mut guarded = Guarded::of(Cluster::start_with(BINARIES, 3, 1, &["--http-plain"]), Trust::Nobody);
    let admin = guarded.token("me", "admin");
    let create = ["token", "create", "--enrol", "shop", "--may", "write", "--core", &guarded.cluster.url(2)];
    let mut shop = Edge::enrol(&guarded.cluster, "shop", guarded.operator(&create).unwrap().trim_end()).unwrap();
    shop.synced();
    assert!(guarded.cluster.node(2).stop());
    until("the block", || guarded.operator(&["replica", "block", "shop"]).ok());
    assert_eq!(write(&shop, "items", "a"), 201);
    (0..2).for_each(|node| guarded.cluster.kill(node));
    guarded.cluster.start_node(2);
    until("the lonely node", || guarded.cluster.node(2).said().contains("serves").then_some(()));
    shop.restart();
    (0..2).for_each(|node| guarded.cluster.start_node(node));
    guarded.cluster.ready();
    until("the refusal", || shop.status()?["error"].as_str()?.contains("blocked").then_some(()));
    let status = || guarded.ask("GET", "/v1/collections/items/documents/a", Some(&admin)).0;
    assert_eq!(status(), 404);
    guarded.operator(&["replica", "unblock", "shop"]).unwrap();
    until("the write", || (status() == 200).then_some(()));
}

/// Clients leave at different moments while their tokens are created.
#[test]
fn a_client_that_leaves_early_is_in_the_audit_log() {
    let guarded = Guarded::start();
    let token = guarded.token("thief", "admin");
    for number in 1..=40 {
        let body = json!({ "name": format!("spare-{number}"), "may": ["admin"] }).to_string();
        let RawRequest(mut stream) = admitted(&guarded, "POST /v1/tokens", &token, &body);
        stream.write_all(body.as_bytes()).unwrap();
        stream.set_nonblocking(true).unwrap();
        let sent = Instant::now();
        while stream.read(&mut [0]).is_err() && sent.elapsed() < Duration::from_micros(20 * number * number) {}
    }
    let created = guarded.operator(&["token", "list"]).unwrap().matches("spare-").count();
    let logged = || guarded.operator(&["audit", "--limit", "100"]).unwrap().matches("the token thief").count();
    until(format!("{created} entries"), || (logged() >= created).then_some(()));
}
