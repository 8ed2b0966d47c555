//! Clients that open thousands of connections and never finish a request.

use std::io::Write;
use std::net::TcpStream;
use std::time::Instant;

use parking_lot::Mutex;
use skerry_api::limits::{HEAD_BYTES_MAX, SILENCE_MAX};
use skerry_api::open_files;
use skerry_tests::processes::{Cluster, memory};
use skerry_tls::Trust;

use super::certificates::Certificates;
use super::guarded::{BINARIES, Guarded, RawRequest};

/// Silent connections, more than a server keeps open.
const SILENT: usize = 5_000;
/// Memory that a node may use for them.
const GROWTH_BYTES_MAX: u64 = 200 << 20;

/// Held by one test at a time, because together they could need more open files than a process may have.
static TURN: Mutex<()> = Mutex::new(());

/// Opens silent connections which begin with `start`, while others ask for a document.
fn check(guarded: Guarded, start: &[u8]) {
    let token = guarded.token("me", "admin");
    let cluster = guarded.cluster.with_token(&token);
    let _turn = TURN.lock();
    open_files::raise();
    cluster.cli(&["put", "items", "lantern", "{\"n\":1}"]).unwrap();
    let before = memory(cluster.process_id(0), "VmRSS");
    let url = cluster.url(0);
    let address = url.split_once("://").unwrap().1;
    let mut silent = Vec::with_capacity(SILENT);
    for number in 0..SILENT {
        let mut stream = TcpStream::connect(address).unwrap();
        // The server may have closed it already, to make room.
        let _ = stream.write_all(start);
        silent.push(stream);
        if number % 500 == 499 {
            let asked = Instant::now();
            assert!(cluster.cli(&["get", "items", "lantern"]).unwrap().contains("\"n\": 1"));
            assert!(asked.elapsed() < SILENCE_MAX / 2, "it was answered only after silent clients were disconnected");
        }
    }
    let after = memory(cluster.process_id(0), "VmRSS");
    assert!(after < before + GROWTH_BYTES_MAX, "{before} bytes before, {after} bytes after");
}

#[test]
fn half_a_request_keeps_nobody_out() {
    check(Guarded::of(Cluster::start(BINARIES, 1, 1), Trust::Nobody), b"GET /v1/collections HTTP/1.1\r\nHost: 127");
}

#[test]
fn an_unfinished_handshake_keeps_nobody_out() {
    let certificates = Certificates::new();
    // The head of a ClientHello whose rest never comes.
    check(Guarded::secured(&certificates, 1, 1), &[0x16, 3, 1, 2, 0, 1]);
}

#[test]
fn half_an_enrolment_keeps_nobody_out() {
    check(Guarded::start(), b"POST /v1/enrol HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n{");
}

#[test]
fn the_missing_body_of_a_refused_request_keeps_nobody_out() {
    check(Guarded::start(), b"POST /v1/tokens HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n");
}

#[test]
fn a_long_head_is_refused() {
    let guarded = Guarded::start();
    let mut stream = TcpStream::connect(guarded.cluster.url(0).trim_start_matches("http://")).unwrap();
    // The server does not wait for the end.
    let _ = write!(stream, "GET /metrics HTTP/1.1\r\nAuthorization: Bearer {}", "A".repeat(HEAD_BYTES_MAX));
    RawRequest(stream).hear("431 Request Header Fields Too Large");
}
