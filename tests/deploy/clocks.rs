//! Nodes and edges whose clocks show another time, through libfaketime.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use skerry_api::cli::utc;
use skerry_model::env::{Clock as _, SystemClock};
use skerry_tests::processes::{Binaries, Cluster, Edge, until};
use skerry_tls::Trust;

use super::certificates::Certificates;
use super::enrolment::write;
use super::guarded::{BINARIES, Guarded};
use super::rights::check_refused_by_core;

/// Sets the clock of all programs that start from now on. `time` is a value of the variable FAKETIME.
fn set_clock(guarded: &mut Guarded, time: &str) {
    // The command `faketime` does not pass signals on, so the scripts load its library themselves.
    let library = Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"]).output().unwrap().stdout;
    let library = String::from_utf8(library).unwrap();
    let script = |name: &str, program: &str| -> &'static str {
        let path = guarded.cluster.folder().join(format!("{name} {time}"));
        let variables = format!("LD_PRELOAD='{}' FAKETIME='{time}' DONT_FAKE_MONOTONIC=1", library.trim_end());
        fs::write(&path, format!("#!/bin/sh\nexec env {variables} '{program}' \"$@\"\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        // A process that another test is just starting may still have the file open.
        until("the script", || Command::new(&path).arg("--version").output().ok());
        path.display().to_string().leak()
    };
    let binaries = Binaries { skerry: script("skerry", BINARIES.skerry), edge: script("edge", BINARIES.edge) };
    guarded.cluster.set_binaries(binaries);
}

fn status(guarded: &Guarded, key: &str, token: &str) -> u16 {
    guarded.ask("GET", &format!("/v1/collections/items/documents/{key}"), Some(token)).0
}

/// While the edges are away, the core gets a new authority and is restored to a moment before their enrolment.
#[test]
#[ignore = "needs faketime"]
fn edges_in_1970_and_2099_return_without_a_person_with_faketime() {
    let certificates = Certificates::new();
    let mut guarded = Guarded::secured(&certificates, 1, 1);
    let admin = guarded.token("me", "admin");
    guarded.back_up();
    let edges = [("early", "@1970-01-02 00:00:00"), ("late", "@2099-01-01 00:00:00")].map(|(name, time)| {
        let token = guarded.enrolment_token(name, "write:items");
        set_clock(&mut guarded, time);
        let mut edge = Edge::enrol(&guarded.cluster, name, &token).unwrap();
        guarded.cluster.set_binaries(BINARIES);
        edge.synced();
        edge.restart_offline();
        assert_eq!(write(&edge, "items", name), 201);
        (name, edge)
    });
    let renewed = certificates.renewed();
    for file in ["ca.pem", "node-1.pem", "node-1-key.pem"] {
        fs::copy(renewed.file(file), certificates.file(file)).unwrap();
    }
    guarded.restore();
    for (name, mut edge) in edges {
        assert_eq!(status(&guarded, name, &admin), 404);
        edge.restart();
        until(format!("the write of {name}"), || (status(&guarded, name, &admin) == 200).then_some(()));
    }
}

#[test]
#[ignore = "needs faketime"]
fn after_a_month_tokens_have_expired_and_a_blocked_edge_has_lost_nothing_with_faketime() {
    let mut guarded = Guarded::start();
    let admin = guarded.token("me", "admin");
    let expiring = guarded.operator(&["token", "create", "guest", "--may", "admin", "--days", "1"]).unwrap();
    let unused = guarded.enrolment_token("late", "write");
    let shop = Edge::enrol(&guarded.cluster, "shop", &guarded.enrolment_token("shop", "write")).unwrap();
    shop.synced();
    guarded.operator(&["replica", "block", "shop"]).unwrap();
    assert_eq!(write(&shop, "items", "a"), 201);
    set_clock(&mut guarded, "+31d");
    guarded.restart(|| ());
    until("the expiry", || (status(&guarded, "a", expiring.trim_end()) == 401).then_some(()));
    check_refused_by_core(&guarded, expiring.trim_end());
    assert_eq!(guarded.enrol("late", &unused).unwrap_err()["status"], 401);
    assert_eq!(status(&guarded, "a", &admin), 404);
    guarded.operator(&["replica", "unblock", "shop"]).unwrap();
    until("the write", || (status(&guarded, "a", &admin) == 200).then_some(()));
}

#[test]
#[ignore = "needs faketime"]
fn a_node_names_its_expired_certificate_with_faketime() {
    let certificates = Certificates::for_days("1");
    let mut guarded = Guarded::secured(&certificates, 1, 1);
    guarded.cluster.kill(0);
    set_clock(&mut guarded, "+2d");
    guarded.cluster.start_node(0);
    let node = guarded.cluster.node(0);
    assert!(!node.ended() && node.said().contains("node-1.pem has expired"), "{}", node.said());
}

#[test]
#[ignore = "needs faketime"]
fn a_clock_that_is_a_year_ahead_expires_nothing_until_it_is_confirmed_with_faketime() {
    let mut guarded =
        Guarded::of(Cluster::start_with(BINARIES, 1, 1, &["--http-plain", "--history", "2"]), Trust::Nobody);
    let order = format!(r#"{{"at": "{}"}}"#, utc(SystemClock.now_ms().try_into().unwrap()));
    guarded.operator(&["put", "items", "order", &order]).unwrap();
    guarded.operator(&["collection", "set-expiry", "items", "--field", "at", "--after", "90d"]).unwrap();
    guarded.cluster.kill(0);
    set_clock(&mut guarded, "+365d");
    guarded.cluster.start_node(0);
    until("the gap", || guarded.operator(&["status"]).ok().filter(|status| status.contains("confirm-clock")));
    guarded.operator(&["put", "items", "old", r#"{"at": "2001-01-01T00:00:00Z"}"#]).unwrap();
    until("the expiry to run", || guarded.operator(&["get", "items", "old"]).err());
    guarded.operator(&["get", "items", "order"]).unwrap();
    guarded.operator(&["cluster", "confirm-clock"]).unwrap();
    until("the order to expire", || guarded.operator(&["get", "items", "order"]).err());
}

#[test]
#[ignore = "needs faketime"]
fn after_a_corrected_clock_a_restore_refuses_times_and_takes_etags_with_faketime() {
    let mut guarded = Guarded::start();
    let archive = format!("file://{}/archive", guarded.cluster.folder().display());
    guarded.operator(&["backup", "archive", &archive]).unwrap();
    set_clock(&mut guarded, "+365d");
    guarded.restart(|| ());
    guarded.operator(&["put", "items", "ahead", "{}"]).unwrap();
    guarded.cluster.set_binaries(BINARIES);
    guarded.restart(|| ());
    guarded.operator(&["put", "items", "good", "{}"]).unwrap();
    let mistake = guarded.operator(&["put", "items", "good", r#"{"wrong": true}"#, "--json"]).unwrap();
    guarded.operator(&["restore-point", "create", "archived"]).unwrap();

    let by_time = ["restore", "--collection", "items", "--at", "0s ago"];
    for source in [&[][..], &["--from", &archive]] {
        let refusal = guarded.operator(&[&by_time[..], source].concat()).unwrap_err();
        assert!(refusal.contains("a clock was ahead"), "{refusal}");
    }
    let etag = serde_json::from_str::<serde_json::Value>(&mistake).unwrap()["etag"].as_str().unwrap().to_owned();
    guarded.operator(&["restore", "--collection", "items", "--before", &etag]).unwrap();
    assert_eq!(guarded.operator(&["get", "items", "good"]).unwrap().trim_end(), "{}");
}
