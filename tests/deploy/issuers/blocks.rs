//! Blocked users, and blocked devices of users.

use std::io::{Read, Write as _};

use serde_json::{Value, json};
use skerry_edge::{Address, Write, blocking};
use skerry_tests::processes::until;

use super::edges::{await_error, options};
use super::selected_edges::{open, sync};
use super::{Guarded, OWN, contains, refuses, start};
use crate::guarded::RawRequest;

fn write(edge: &blocking::Edge, key: &str) {
    edge.write(Address::new("items", key).unwrap(), Write::Patch(json!({ "n": 1 }))).unwrap();
}

fn listed(core: &Guarded, edge: &str) -> Value {
    core.operator(&["replica", "show", edge, "--json"]).unwrap().parse().unwrap()
}

#[test]
fn a_blocked_user_loses_tokens_tickets_and_streams_at_every_node() {
    let (core, provider) = start(3, &[]);
    let ann = provider.token(json!({}));
    let bob = provider.token(json!({ "sub": "bob" }));
    let query = "/v1/collections/items/query?prefix=ann/";
    let made = core.send(core.request("POST", "/v1/sync/ticket?seconds=600", Some(&ann)));
    let with_ticket = format!("{query}&ticket={}", made["ticket"].as_str().unwrap());
    let streams = Vec::from_iter(core.cluster.urls().into_iter().map(|url| {
        let mut live = RawRequest::begin(&url, &format!("GET {query}"), &ann, "Accept: text/event-stream\r\n");
        live.hear(r#""keys":[]"#);
        live
    }));
    let edge = open(&core, "phone", &ann);

    core.operator(&["user", "block", "app:ann"]).unwrap();
    for (url, live) in core.cluster.urls().into_iter().zip(streams) {
        // An open stream would send a comment sooner or later.
        assert!(live.0.take(16).read_to_end(&mut Vec::new()).unwrap() < 16);
        refuses(&core, &format!("{url}{OWN}"), &ann, 401, "has blocked the user app:ann");
        refuses(&core, &format!("{url}{OWN}"), &provider.token(json!({ "jti": "new" })), 401, "blocked");
        assert_eq!(core.ask("GET", &format!("{url}{with_ticket}"), None).0, 401);
        assert_eq!(core.ask("GET", &format!("{url}/v1/collections/items/documents?prefix=bob/"), Some(&bob)).0, 200);
    }
    write(&edge, "ann/1");
    await_error(&edge, "blocked");
    assert!(core.operator(&["get", "items", "ann/1"]).is_err());
    contains(core.operator(&["user", "list"]).unwrap(), "app:ann");
    assert_eq!(listed(&core, "phone")["state"], "blocked");
    contains(core.operator(&["audit"]).unwrap(), "PUT /v1/blocked-users/app:ann");

    core.operator(&["user", "unblock", "app:ann"]).unwrap();
    sync(&edge);
    assert_eq!(edge.inner().status().stranded, 0);
    core.operator(&["get", "items", "ann/1"]).unwrap();
    assert!(!core.operator(&["user", "list"]).unwrap().contains("app:ann"));
}

#[test]
fn a_block_aborts_the_open_transactions_of_its_user_only() {
    let (core, provider) = start(1, &[]);
    let monitor = core.token("prometheus", "monitor");
    let [_, (bob, of_bob)] = ["ann", "bob"].map(|user| {
        let token = provider.token(json!({ "sub": user }));
        let begin = core.request("POST", "/v1/transactions/begin", Some(&token)).json(&json!({ "lock": true }));
        (token, core.send(begin)["transaction"].as_str().unwrap().to_owned())
    });
    core.operator(&["user", "block", "app:ann"]).unwrap();
    until("the abort", || {
        let metrics = core.text("/metrics", &monitor);
        metrics.lines().any(|line| line.contains(r#"outcome="aborted""#) && line.ends_with(" 1")).then_some(())
    });
    assert_eq!(core.ask("POST", &format!("/v1/transactions/{of_bob}/commit"), Some(&bob)).0, 200);
}

/// The node asks for the body only after it has checked the token.
#[test]
fn a_write_that_waits_for_a_lock_does_not_outlast_the_block_of_its_user() {
    let (core, provider) = start(1, &[]);
    let ann = provider.token(json!({}));
    let document = "/v1/collections/items/documents/ann%2F1";
    let begin = core.request("POST", "/v1/transactions/begin", Some(&ann)).json(&json!({ "lock": true }));
    let id = core.send(begin)["transaction"].as_str().unwrap().to_owned();
    assert_eq!(core.ask("GET", &format!("{document}?transaction={id}"), Some(&ann)).0, 404);
    let headers = "Content-Type: application/json\r\nContent-Length: 2\r\nExpect: 100-continue\r\n";
    let mut write = RawRequest::begin(&core.cluster.url(0), &format!("PUT {document}"), &ann, headers);
    write.hear("100 Continue");
    write.0.write_all(b"{}").unwrap();
    core.operator(&["user", "block", "app:ann"]).unwrap();
    contains(write.hear("}"), "HTTP/1.1 401");
    assert!(core.operator(&["get", "items", "ann/1"]).is_err());
}

#[test]
fn a_request_that_a_block_cuts_off_learns_the_cause() {
    let (core, provider) = start(1, &[]);
    let headers = "Content-Type: application/json\r\nContent-Length: 2\r\nExpect: 100-continue\r\n";
    let request = "PUT /v1/collections/items/documents/ann%2F1";
    let mut write = RawRequest::begin(&core.cluster.url(0), request, &provider.token(json!({})), headers);
    write.hear("100 Continue");
    core.operator(&["user", "block", "app:ann"]).unwrap();
    write.0.write_all(b"{}").unwrap();
    contains(write.hear("}"), "has blocked the user app:ann");
}

/// The request arrives while the node is alone, and waits for the others.
#[test]
fn a_node_that_has_missed_a_block_shows_the_user_no_later_document() {
    let (mut core, provider) = start(3, &[]);
    let ann = provider.token(json!({}));
    let url = core.cluster.url(2);
    let secret = "/v1/collections/items/documents/ann%2Fsecret";
    assert_eq!(core.ask("GET", &format!("{url}{secret}"), Some(&ann)).0, 404);
    assert!(core.cluster.node(2).stop());
    until("the block", || core.operator(&["user", "block", "app:ann"]).ok());
    until("the secret", || core.operator(&["put", "items", "ann/secret", "{}"]).ok());
    (0..2).for_each(|node| core.cluster.kill(node));
    core.cluster.start_node(2);
    until("the lonely node", || core.cluster.node(2).said().contains("serves").then_some(()));
    let mut request = RawRequest::begin(&url, &format!("GET {secret}"), &ann, "");
    (0..2).for_each(|node| core.cluster.start_node(node));
    let response = request.hear("}");
    // A slow machine may elect no leader in time.
    assert!(response.contains("has blocked the user") || response.starts_with("HTTP/1.1 503"), "{response}");
}

#[test]
fn a_mistyped_user_is_refused_and_any_subject_can_be_blocked() {
    let (core, provider) = start(1, &[]);
    contains(core.operator(&["user", "block", "ann"]).unwrap_err(), "such as app:ann");
    contains(core.operator(&["user", "block", "ap:ann"]).unwrap_err(), "there is no issuer ap");
    contains(core.operator(&["user", "unblock", "app:ann"]).unwrap_err(), "is not blocked");
    assert_eq!(core.ask("PUT", "/v1/blocked-users/app:bob", Some(&provider.token(json!({})))).0, 403);
    for subject in ["auth0|Cy", "https://id.example/a b?c#%41", "Ö"] {
        core.operator(&["user", "block", &format!("app:{subject}")]).unwrap();
        refuses(&core, OWN, &provider.token(json!({ "sub": subject })), 401, "blocked");
    }
    assert_eq!(core.ask("GET", OWN, Some(&provider.token(json!({})))).0, 200);
}

#[test]
fn a_blocked_device_keeps_its_work_and_locks_out_no_other_device() {
    let (mut core, provider) = start(1, &[]);
    let ann = provider.token(json!({}));
    let tablet = open(&core, "tablet", &ann);
    let phone = open(&core, "phone", &ann);
    assert_eq!(listed(&core, "tablet")["user"], "app:ann");
    write(&tablet, "ann/1");
    sync(&tablet);
    tablet.inner().set_online(false);
    // Only the watermark now tells of the tablet.
    core.restart(|| {});
    contains(core.operator(&["replica", "block", "tablte"]).unwrap_err(), "no node has heard of an edge tablte");
    core.operator(&["replica", "block", "tablet"]).unwrap();
    let shown = listed(&core, "tablet");
    assert_eq!((&shown["state"], &shown["user"]), (&json!("blocked"), &json!("app:ann")));

    write(&tablet, "ann/2");
    write(&phone, "ann/3");
    sync(&phone);
    tablet.inner().set_online(true);
    await_error(&tablet, "the edge tablet is blocked");
    assert!(core.operator(&["get", "items", "ann/2"]).is_err());
    let bob = provider.token(json!({ "sub": "bob" }));
    let namesake = blocking::Edge::open(options(&core, ("tablet", "bob"), &bob)).unwrap();
    sync(&namesake);
    contains(namesake.inner().status().replica, "tablet.");

    core.operator(&["replica", "unblock", "tablet"]).unwrap();
    sync(&tablet);
    assert_eq!(tablet.inner().status().stranded, 0);
    core.operator(&["get", "items", "ann/2"]).unwrap();
}

#[test]
fn a_waiting_pull_brings_a_blocked_device_nothing() {
    let (core, provider) = start(1, &[]);
    let tablet = open(&core, "tablet", &provider.token(json!({})));
    core.operator(&["replica", "block", "tablet"]).unwrap();
    core.operator(&["put", "items", "ann/secret", "{}"]).unwrap();
    await_error(&tablet, "blocked");
    assert!(tablet.get(Address::new("items", "ann/secret").unwrap()).is_err());
}

/// A base backup after the block has its row, and otherwise the log has its record.
#[test]
fn a_restore_keeps_later_blocks_but_no_later_unblock() {
    for has_later_backup in [false, true] {
        let (mut core, provider) = start(1, &[]);
        let token = |user: &str| provider.token(json!({ "sub": user }));
        let archive = core.start_archive();
        drop(open(&core, "tablet", &token("dee")));
        core.operator(&["user", "block", "app:cy"]).unwrap();
        until("the first backup", || core.operator(&["restore-point", "create", "good"]).ok());
        for (command, user) in
            [("block", "app:ann"), ("block", "app:bob"), ("unblock", "app:bob"), ("unblock", "app:cy")]
        {
            core.operator(&["user", command, user]).unwrap();
        }
        core.operator(&["replica", "block", "tablet"]).unwrap();
        if has_later_backup {
            core.operator(&["backup", "create", "--to", &archive]).unwrap();
        }
        core.operator(&["restore-point", "create", "late"]).unwrap();
        core.restore_from(&archive, "good");
        let status = |user| core.ask("GET", &OWN.replace("ann", user), Some(&token(user))).0;
        assert_eq!(["ann", "bob", "cy"].map(status), [401, 200, 401]);
        assert_eq!(listed(&core, "tablet")["state"], "blocked");
        core.operator(&["user", "unblock", "app:ann"]).unwrap();
        assert_eq!(status("ann"), 200);
    }
}
