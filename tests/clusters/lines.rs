//! Edges behind slow lines, lines that break off, a proxy that refuses large bodies, and a load balancer.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rand::distr::Alphanumeric;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_channel::frame;
use skerry_tests::cities::Line;
use skerry_tests::processes::{Cluster, Edge, http, run, until};

use super::requests::{BINARIES, create, read, sync_status, write};

/// Bytes per second in each direction.
const RATE: usize = 150_000;
/// How long a connection works before it is closed.
const LASTS: Duration = Duration::from_secs(1);

/// A proxy in front of a node. It passes each connection to `carry`, together with a connection to the node.
pub(super) fn proxy(node: &str, carry: fn(TcpStream, TcpStream)) -> String {
    balancer(&[node.to_owned()], carry)
}

/// A [`proxy`] that connects to these nodes in turn.
fn balancer(nodes: &[String], carry: fn(TcpStream, TcpStream)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let nodes = Vec::from_iter(nodes.iter().map(|node| node.trim_start_matches("http://").to_owned()));
    thread::spawn(move || {
        for (client, node) in listener.incoming().filter_map(Result::ok).zip(nodes.iter().cycle()) {
            let Ok(server) = TcpStream::connect(node) else { continue };
            thread::spawn(move || carry(client, server));
        }
    });
    url
}

/// A line that carries [`RATE`] bytes per second and breaks off after [`LASTS`].
pub(super) fn slow(client: TcpStream, server: TcpStream) {
    let until = Instant::now() + LASTS;
    let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
    thread::spawn(move || pass_slowly(back.0, back.1, until));
    pass_slowly(client, server, until);
}

#[expect(clippy::disallowed_methods, reason = "the delay simulates a slow line")]
fn pass_slowly(mut from: TcpStream, mut to: TcpStream, until: Instant) {
    let mut buffer = [0; 4_096];
    loop {
        let left = until.saturating_duration_since(Instant::now());
        let is_over = left.is_zero() || from.set_read_timeout(Some(left)).is_err();
        let Some(length @ 1..) = (!is_over).then(|| from.read(&mut buffer).ok()).flatten() else { break };
        thread::sleep(Duration::from_secs(1) * u32::try_from(length).unwrap() / u32::try_from(RATE).unwrap());
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

/// A proxy that refuses bodies above 32 KiB.
pub(super) fn short_bodies(client: TcpStream, mut server: TcpStream) {
    const BODY_MAX: usize = 32 << 10;
    let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
    thread::spawn(move || std::io::copy(&mut from, &mut to));
    let mut requests = BufReader::new(client.try_clone().unwrap());
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && requests.read_line(&mut head).is_ok_and(|read| read > 0) {}
        if head.is_empty() {
            break;
        }
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
        });
        let mut body = vec![0; length.unwrap_or_default()];
        let is_whole = requests.read_exact(&mut body).is_ok();
        if body.len() > BODY_MAX {
            let refused = b"HTTP/1.1 413 Content Too Large\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            let _ = (&client).write_all(refused);
            break;
        }
        if !is_whole || server.write_all(head.as_bytes()).is_err() || server.write_all(&body).is_err() {
            break;
        }
    }
    let _ = client.shutdown(Shutdown::Both);
    let _ = server.shutdown(Shutdown::Both);
}

/// A document that cannot be compressed.
pub(super) fn large(bytes: usize, seed: u64) -> Value {
    let random = StdRng::seed_from_u64(seed).sample_iter(Alphanumeric);
    json!({ "scan": random.take(bytes).map(char::from).collect::<String>() })
}

/// Writes documents at both ends and expects each of them at the other end.
fn check(nodes: usize, carry: fn(TcpStream, TcpStream)) {
    let cluster = Cluster::start(BINARIES, nodes, 1);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    // Each document needs more than one connection.
    let bytes = 3 * RATE;
    assert_eq!(write(&core, "PUT", "items", "down", &large(bytes, 1)), 201);
    let edge = Edge::start_to(&cluster, "tablet", &balancer(&cluster.urls(), carry));
    until("the document at the edge", || read(&edge.url(), "items", "down"));
    assert_eq!(write(&edge.url(), "PUT", "items", "up", &large(bytes, 2)), 201);
    (0..10).for_each(|number| {
        assert_eq!(write(&edge.url(), "PUT", "items", &format!("small-{number}"), &large(5_000, number)), 201);
    });
    until("everything at the core", || (sync_status(&edge, "unsent") == 0).then_some(()));
    assert_eq!(read(&core, "items", "up"), Some(large(bytes, 2)));
}

#[test]
fn documents_arrive_over_a_slow_line_that_breaks_off() {
    check(1, slow);
}

#[test]
fn a_broken_transfer_continues_at_another_node() {
    check(3, slow);
}

#[test]
fn a_damaged_part_is_forgotten_by_all_nodes() {
    let cluster = Cluster::start(BINARIES, 3, 1);
    let digest = frame::digest(b"123456");
    // The parts are JSON numbers, so that they can be sent as such.
    let send = |node: usize, at: usize, part: u32| {
        let url = format!("{}/v1/sync/frames/{digest}?length=6&at={at}", cluster.url(node));
        http(&url, "PUT", Some(&json!(part))).unwrap().1
    };
    assert_eq!(send(0, 0, 99)["received"], 2);
    // Nodes ask each other once the cluster has raised its format.
    until("the first part at the second node", || (send(1, 2, 34)["received"] == 4).then_some(()));
    assert!(send(2, 4, 56)["detail"].to_string().contains("does not match its digest"));
    for node in 0..3 {
        assert_eq!(send(node, 2, 34)["received"], 0);
    }
}

#[test]
fn the_command_attaches_a_file_through_a_proxy_that_takes_short_bodies() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "items", "lww");
    let path = |name: &str| cluster.folder().join(name).display().to_string();
    let content = large(1_500_000, 3).to_string();
    std::fs::write(path("scan"), &content).unwrap();
    let url = proxy(&cluster.url(0), short_bodies);
    cluster.cli_through(&url, &["put", "items", "roof", "{}"]).unwrap();
    cluster.cli_through(&url, &["attach", "items", "roof", "/scan", &path("scan")]).unwrap();
    cluster.cli_through(&url, &["attachment", "items", "roof", "/scan", "--out", &path("copy")]).unwrap();
    assert!(std::fs::read_to_string(path("copy")).unwrap() == content);
    let refused = cluster.cli_through(&url, &["put", "items", "door", &large(50_000, 4).to_string()]).unwrap_err();
    assert!(refused.contains("refuses a body of this size"), "{refused}");
}

#[test]
fn documents_pass_a_proxy_that_takes_short_bodies() {
    check(1, short_bodies);
}

#[test]
fn sync_ends_while_others_keep_writing() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    let line = Line::delayed(&core, Duration::from_millis(100));
    let edge = Edge::start_to(&cluster, "tablet", &line.url());
    assert_eq!(write(&core, "PUT", "items", "before", &json!({ "a": 1 })), 201);
    let has_ended = AtomicBool::new(false);
    let synced = thread::scope(|scope| {
        scope.spawn(|| {
            for count in (0_u64..).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                write(&core, "PUT", "items", &format!("busy-{count}"), &json!({}));
            }
        });
        let synced = run(BINARIES.edge, &edge.url(), &["sync", "--timeout", "60"]);
        has_ended.store(true, Ordering::Relaxed);
        synced
    });
    synced.unwrap();
    assert_eq!(read(&edge.url(), "items", "before"), Some(json!({ "a": 1 })));
}
