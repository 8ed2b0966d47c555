//! A node as a service: its configuration file, and how it stops.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use skerry_tests::processes::{Cluster, Edge, PATIENCE, free_port, http, until};

use super::guarded::BINARIES;

/// Runs `serve --check` with this configuration file.
fn checked(program: &str, text: &str, variable: (&str, &str), arguments: &[&str]) -> Result<String, String> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("skerry.toml"), text).unwrap();
    let mut command = Command::new(program);
    command.current_dir(folder.path()).env_remove("SKERRY_DATA").env(variable.0, variable.1);
    let ran = command.args(["serve", "--config", "skerry.toml", "--check"]).args(arguments).output().unwrap();
    assert!(matches!(ran.status.code(), Some(0 | 1)), "{ran:?}");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if ran.status.success() { Ok(text(ran.stdout)) } else { Err(text(ran.stderr)) }
}

#[test]
fn options_come_from_four_places() {
    let file = "node-id = 2\nhistory = 60\ndata = \"here\"\nmember = [\"2=127.0.0.1:7402\", \"3=127.0.0.1:7403\"]\n";
    let arguments = ["--http", "127.0.0.1:7402"];
    let listed = checked(BINARIES.skerry, file, ("SKERRY_HISTORY", "90"), &arguments).unwrap();
    let is_listed = |option: &str, value: &str, from: &str| {
        let mut lines = listed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        assert!(lines.any(|line| line == format!("{option} {value} {from}")), "{option}: {listed}");
    };
    is_listed("http", "127.0.0.1:7402", "command line");
    is_listed("history", "90", "SKERRY_HISTORY");
    is_listed("node-id", "2", "skerry.toml, line 1");
    is_listed("audit-one-in", "100", "default");
    let edge = "replica = \"shop-1\"\ncore = \"http://127.0.0.1:7400\"\ndata = \"shop-1\"\n";
    let listed = checked(BINARIES.edge, edge, ("SKERRY_EDGE_REPLICA", "shop-2"), &[]).unwrap();
    assert!(listed.contains("shop-2") && listed.contains("SKERRY_EDGE_REPLICA"), "{listed}");
}

#[track_caller]
fn check_refused(text: &str, expected: &str) {
    let said = checked(BINARIES.skerry, text, ("SKERRY_HISTORY", "90"), &[]).unwrap_err();
    assert!(said.contains(expected), "{said}");
}

#[test]
fn a_wrong_configuration_is_named_with_its_line() {
    check_refused("node-id = 1\nhtpp = 7400", "skerry.toml, line 2: there is no option \"htpp\"");
    check_refused("node-id = \"one\"", "skerry.toml, line 1: invalid value 'one' for '--node-id <N>'");
    check_refused("node-id = 1\nnode-id = 2", "skerry.toml, line 2: duplicate key");
    check_refused("http = \"0.0.0.0:7400\"", "so it needs a certificate");
    check_refused("node-id = 1", "belongs to no cluster yet");
    check_refused("bootstrap = true\ndata = \"skerry.toml/data\"", "not a directory");
    check_refused("http-cert = \"cert.pem\"", "--http-key");
    check_refused("http-cert = \"cert.pem\"\nhttp-key = \"key.pem\"", "cannot read cert.pem");
}

#[test]
fn usual_mistakes_in_a_configuration_get_advice() {
    check_refused(
        "\u{feff}bootstrap = true\rlog_json = true",
        "line 2: there is no option \"log_json\": did you mean log-json?",
    );
    check_refused("[server]\nnode-id = 1", "the file has no sections");
    check_refused("node-id: 1", "must be TOML");
    check_refused("node-id\u{a0}= 1", "no-break");
    check_refused("node-id = [1, 2]", "takes one value");
    check_refused("rejoin-window = \"2 hurs\"", "write a number of seconds, or a duration such as 24h");
    check_refused("data = \"$HOME/db\"", "line 1: $HOME in $HOME/db is not expanded");
    let without_scheme = "replica = \"a\"\ndata = \"a\"\ncore = \"localhost:7400\"";
    let said = checked(BINARIES.edge, without_scheme, ("SKERRY_HISTORY", "90"), &[]).unwrap_err();
    assert!(said.contains("localhost:7400"), "{said}");
    for program in [BINARIES.skerry, BINARIES.edge] {
        let said = checked(program, "data = \"~/db\"", ("SKERRY_HISTORY", "90"), &[]).unwrap_err();
        assert!(said.contains("line 1: ~ in ~/db is not expanded"), "{said}");
    }
}

/// `systemctl reload` sends SIGHUP.
#[test]
fn a_reload_does_not_end_a_server_without_certificates() {
    let mut cluster = Cluster::start(BINARIES, 1, 1);
    let mut edge = Edge::start(&cluster, "shop");
    for process in [edge.process(), cluster.node(0)] {
        process.signal("HUP");
        assert!(process.stop(), "{}", process.said());
    }
}

/// systemd gives the service a socket, and waits for the message that it is ready.
#[test]
fn systemd_hears_when_a_node_is_ready() {
    let folder = tempfile::tempdir().unwrap();
    let socket = UnixDatagram::bind(folder.path().join("notify")).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let hear = || {
        let mut message = [0; 200];
        let length = socket.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let mut command = Command::new(BINARIES.skerry);
    command.args(["serve", "--bootstrap", "--http", &format!("127.0.0.1:{}", free_port()), "--data"]);
    command.arg(folder.path().join("data")).env("NOTIFY_SOCKET", folder.path().join("notify"));
    command.args(["--node-addr", &format!("127.0.0.1:{}", free_port())]);
    let mut node = command.spawn().unwrap();
    assert!(hear().contains("READY=1"));
    let killed = Command::new("kill").arg(node.id().to_string()).status().unwrap();
    assert!(killed.success() && hear().contains("STOPPING=1") && node.wait().unwrap().success());
}

/// A node that was told to stop first says that it is not ready, and serves on for a while.
#[test]
fn a_stopping_node_drains() {
    let mut cluster = Cluster::start_with(BINARIES, 1, 1, &["--drain", "2"]);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    let (ready, items) = (format!("{}/readyz", cluster.url(0)), format!("{}/v1/collections/items", cluster.url(0)));
    cluster.node(0).signal("TERM");
    until("the end of readiness", || (http(&ready, "GET", None).ok()?.0 == 503).then_some(()));
    assert_eq!(http(&items, "GET", None).unwrap().0, 200);
    assert!(cluster.node(0).ended(), "{}", cluster.node(0).said());
}
