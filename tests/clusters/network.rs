//! The port for other nodes: mutual TLS, and strangers that are refused. Every refusal is counted, and each reason is
//! logged once.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use serde_json::json;
use skerry_host::consensus::network::hello::{Hello, PROTOCOL, Purpose, Welcome};
use skerry_host::consensus::network::message::Lane;
use skerry_host::shard::format::Release;
use skerry_model::{ClusterId, NodeId, Nonce, Timeline};
use skerry_tests::processes::{Cluster, Process, metric, until};

use super::requests::{BINARIES, create, read, write};

/// Creates certificates for nodes on the loopback.
fn certificates(folder: &Path, nodes: &[&str]) {
    let mut cert = Command::new(BINARIES.skerry);
    cert.args(["cluster", "cert", "--out"]).arg(folder).args(nodes.iter().map(|node| format!("{node}=127.0.0.1")));
    let made = cert.output().unwrap();
    assert!(made.status.success(), "{made:?}");
}

/// The options of a node that uses these certificates.
fn tls(folder: &Path) -> Vec<String> {
    let file = |name: &str| folder.join(name).display().to_string();
    let (ca, cert, key) = (file("ca.pem"), file("node-{id}.pem"), file("node-{id}-key.pem"));
    ["--node-ca", &ca, "--node-cert", &cert, "--node-key", &key].map(str::to_owned).to_vec()
}

/// How many connections a node has refused for this reason.
fn refused(cluster: &Cluster, node: usize, reason: &str) -> f64 {
    metric(&cluster.url(node), &format!("skerry_node_refusals{{reason=\"{reason}\"}}"))
}

/// Sends a frame and waits until the node closes the connection.
fn send(to: SocketAddr, length: u32, body: &[u8]) {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.write_all(&length.to_be_bytes()).unwrap();
    // The node may close the connection as soon as it has read the length.
    let _ = stream.write_all(body);
    let _ = stream.read_to_end(&mut Vec::new());
}

/// Sends a `Hello` and returns the node's answer.
fn welcomed(to: SocketAddr, hello: &[u8]) -> Welcome {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.write_all(&u32::try_from(hello.len()).unwrap().to_be_bytes()).unwrap();
    stream.write_all(hello).unwrap();
    stream.read_exact(&mut [0; 4]).unwrap();
    ciborium::from_reader(&stream).unwrap()
}

#[test]
fn nodes_accept_only_certificates_of_their_own_authority() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    certificates(folder.path(), &["1", "2", "3"]);
    certificates(other.path(), &["4"]);
    let options = tls(folder.path());
    let mut cluster = Cluster::start_with(BINARIES, 3, 1, &options.iter().map(String::as_str).collect::<Vec<_>>());
    create(&cluster.url(0), "items", "strict");
    assert_eq!(write(&cluster.url(1), "PUT", "items", "a", &json!({ "over": "tls" })), 201);
    assert_eq!(read(&cluster.url(2), "items", "a").unwrap(), json!({ "over": "tls" }));
    let before = refused(&cluster, 0, "certificate");
    send(cluster.node_port(0), 5, b"hello");
    until("plain TCP to be refused", || (refused(&cluster, 0, "certificate") > before).then_some(()));
    // A node whose certificate comes from another authority.
    let before = refused(&cluster, 0, "certificate");
    let arguments = ["serve", "--node-id", "4", "--http", "127.0.0.1:0", "--node-addr", "127.0.0.1:1", "--data"];
    let mut arguments: Vec<String> = arguments.map(str::to_owned).to_vec();
    arguments.push(other.path().join("data").display().to_string());
    let port = cluster.node_port(0);
    arguments.extend(["--member", "4=127.0.0.1:0,127.0.0.1:1", "--member"].map(str::to_owned));
    arguments.push(format!("1={},{port}", cluster.url(0).trim_start_matches("http://")));
    arguments.extend(tls(other.path()).iter().map(|option| option.replace("{id}", "4")));
    let mut stranger = Process::start(BINARIES.skerry, &arguments);
    until("the stranger to be refused again and again", || {
        (refused(&cluster, 0, "certificate") > before + 1.0).then_some(())
    });
    stranger.kill();
    let said = cluster.node(0).said();
    assert_eq!(said.matches("reason=\"certificate\"").count(), 1, "logged once:\n{said}");
}

#[test]
fn a_node_port_beyond_loopback_needs_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let arguments = ["serve", "--http", "127.0.0.1:7400", "--node-addr", "10.0.0.1:8400", "--data", &data];
    let mut alone = Process::start(BINARIES.skerry, &arguments.map(str::to_owned));
    assert!(!alone.ended());
    assert!(alone.said().contains("skerry cluster cert"), "{}", alone.said());
}

#[test]
fn strangers_are_refused_and_counted() {
    let mut cluster = Cluster::start(BINARIES, 3, 1);
    let port = cluster.node_port(0);
    let before = refused(&cluster, 0, "frame");
    send(port, u32::MAX, b"");
    until("an oversized frame to be refused", || (refused(&cluster, 0, "frame") > before).then_some(()));
    send(port, 3, b"\xff\xff\xff");
    until("a malformed Hello to be refused", || (refused(&cluster, 0, "malformed") > 0.0).then_some(()));
    let status: serde_json::Value =
        serde_json::from_str(&cluster.cli(&["cluster", "status", "--json"]).unwrap()).unwrap();
    let own: ClusterId = serde_json::from_value(status["cluster"].clone()).unwrap();
    let timeline: Timeline = serde_json::from_value(status["timeline"].clone()).unwrap();
    let purpose = |cluster, timeline| Purpose::Traffic { cluster, timeline, lane: Lane::Control };
    let hello = |node, purpose| {
        let folder = Nonce::from_bytes([9; 16]);
        let hello = Hello {
            protocol: PROTOCOL,
            node,
            to: NodeId::new(1),
            folder,
            clock_ms: 0,
            release: Release::own(),
            purpose,
            introduction: None,
        };
        let mut body = Vec::new();
        ciborium::into_writer(&hello, &mut body).unwrap();
        body
    };
    // A node that does not know the cluster's secret cannot take another node's place, whatever id it claims.
    assert!(matches!(welcomed(port, &hello(NodeId::new(2), purpose(own, timeline))), Welcome::Prove(_)));
    // The strangers claim no member's id: each connection of that member would let the next refusal be logged again.
    let strangers = [
        ("cluster", NodeId::new(8), purpose(ClusterId::from_bytes([9; 16]), timeline)),
        ("member", NodeId::new(9), purpose(own, timeline)),
    ];
    let mut guess = Vec::new();
    ciborium::into_writer(&Nonce::from_bytes([9; 16]), &mut guess).unwrap();
    let guess = [&u32::try_from(guess.len()).unwrap().to_be_bytes(), &guess[..]].concat();
    for (reason, node, purpose) in strangers.clone() {
        let body = hello(node, purpose);
        for _ in 0..3 {
            send(port, u32::try_from(body.len()).unwrap(), &[&body[..], &guess].concat());
        }
        until(reason, || (refused(&cluster, 0, reason) >= 3.0).then_some(()));
    }
    // The log is complete only once the node has ended.
    assert!(cluster.node(0).stop(), "{}", cluster.node(0).said());
    let said = cluster.node(0).said();
    for (reason, ..) in strangers {
        assert_eq!(said.matches(&format!("reason=\"{reason}\"")).count(), 1, "logged once:\n{said}");
    }
}
