//! A cluster and an edge that ask for tokens, and their clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use skerry_channel::edge_key::EdgeKey;
use skerry_channel::enrolment::EnrolmentToken;
use skerry_model::env::{Clock, SystemClock};
use skerry_tests::processes::{Binaries, Cluster, PATIENCE, Process, free_port, http_client, run, until};
use skerry_tls::Trust;
use tokio::runtime::{Builder, Runtime};

use super::certificates::Certificates;

pub(crate) const BINARIES: Binaries =
    Binaries { skerry: env!("CARGO_BIN_EXE_skerry-under-test"), edge: env!("CARGO_BIN_EXE_skerry-edge-under-test") };

/// A cluster that asks for tokens, with the collections `items` and `orders`.
pub(crate) struct Guarded {
    pub(crate) cluster: Cluster,
    pub(crate) runtime: Runtime,
    client: reqwest::Client,
}

impl Guarded {
    /// One node, as behind a proxy that terminates TLS.
    pub(crate) fn start() -> Self {
        Self::of(Cluster::start_with(BINARIES, 1, 1, &["--http-plain"]), Trust::Nobody)
    }

    /// Nodes with TLS on all ports.
    pub(crate) fn secured(certificates: &Certificates, nodes: usize, shards: u16) -> Self {
        let [authority, certificate, key] =
            ["ca.pem", "node-{id}.pem", "node-{id}-key.pem"].map(|name| certificates.file(name));
        let node = ["--node-ca", &authority, "--node-cert", &certificate, "--node-key", &key];
        let options = [&node[..], &["--http-cert", &certificate, "--http-key", &key]].concat();
        let authority = Path::new(&authority);
        Self::of(Cluster::start_secured(BINARIES, nodes, shards, &options, authority), Trust::Only(authority))
    }

    pub(crate) fn of(cluster: Cluster, trust: Trust<'_>) -> Self {
        let guarded = Self::as_it_is(cluster, trust);
        guarded.operator(&["collection", "create", "items", "--policy", "lww"]).unwrap();
        guarded.operator(&["collection", "create", "orders", "--policy", "lww"]).unwrap();
        guarded
    }

    /// Creates no collections.
    pub(crate) fn as_it_is(cluster: Cluster, trust: Trust<'_>) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        // Without a pool, because tests restart the servers.
        let client =
            http_client().tls_backend_preconfigured(skerry_tls::client(trust).unwrap()).pool_max_idle_per_host(0);
        Self { cluster, runtime, client: client.build().unwrap() }
    }

    /// Runs a command as the operator of the machine, through the admin socket.
    pub(crate) fn operator(&self, arguments: &[&str]) -> Result<String, String> {
        self.cluster.cli_through(&format!("unix:{}", self.cluster.data(0).join("admin.sock").display()), arguments)
    }

    /// Creates a token with these rights, separated by spaces.
    pub(crate) fn token(&self, name: &str, rights: &str) -> String {
        self.operator(&create_token(name, rights)).unwrap().trim_end().to_owned()
    }

    pub(crate) fn enrolment_token(&self, names: &str, may: &str) -> String {
        let made = self.operator(&["token", "create", "--enrol", names, "--may", may]);
        made.unwrap().trim_end().to_owned()
    }

    /// Enrols a new key with an enrolment token. Returns a JWT of the edge, or the problem.
    pub(crate) fn enrol(&self, name: &str, token: &str) -> Result<String, Value> {
        let (key, proof) = (EdgeKey::generate().unwrap(), token.parse::<EnrolmentToken>().unwrap().secret.reveal());
        let body = json!({ "replica": name, "key": key.public(), "proof": proof });
        let answer = self.send(self.request("POST", "/v1/enrol", None).json(&body));
        let cluster = serde_json::from_value(answer["cluster"].clone()).map_err(|_| answer)?;
        Ok(key.sign(&name.parse().unwrap(), cluster, SystemClock.now_ms()))
    }

    /// A query with which a web page opens a WebSocket.
    pub(crate) fn ticket(&self, token: &str) -> String {
        let answer = self.send(self.request("POST", "/v1/sync/ticket", Some(token)));
        format!("?ticket={}", answer["ticket"].as_str().unwrap())
    }

    /// Returns the URL of the archive.
    pub(crate) fn start_archive(&self) -> String {
        let archive = format!("file://{}", self.cluster.folder().join("archive").display());
        self.operator(&["backup", "archive", &archive]).unwrap();
        archive
    }

    /// Replaces the folder of the only node by a restore to a moment.
    pub(crate) fn restore_from(&mut self, archive: &str, moment: &str) {
        let data = self.cluster.data(0);
        let [_, http, _, node] = self.cluster.address(0);
        self.restart(|| {
            std::fs::remove_dir_all(&data).unwrap();
            let mut restore = Command::new(BINARIES.skerry);
            restore.args(["restore", "--from", archive, "--at", moment, "--node-addr", &node, "--data"]).arg(&data);
            let restored = restore.args(["--http", http.trim_start_matches("http://")]).output().unwrap();
            assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
        });
    }

    /// Copies the folder of the only node.
    pub(crate) fn back_up(&mut self) {
        let data = self.cluster.data(0);
        self.restart(|| {
            assert!(
                Command::new("cp").arg("-r").args([&data, &data.with_file_name("copy")]).status().unwrap().success()
            )
        });
    }

    /// Recovers the cluster from the copy of [`Self::back_up`].
    pub(crate) fn restore(&mut self) {
        let data = self.cluster.data(0);
        let recover = |options: &[&str]| {
            let ran = Command::new(BINARIES.skerry)
                .args(["recover", "--json", "--data"])
                .arg(&data)
                .args(options)
                .output()
                .unwrap();
            assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
            serde_json::from_slice::<Value>(&ran.stdout).unwrap()
        };
        self.restart(|| {
            std::fs::remove_dir_all(&data).unwrap();
            std::fs::rename(data.with_file_name("copy"), &data).unwrap();
            let report = recover(&[]);
            recover(&["--make-sole-member", "--older-copy", "--confirm", report["cluster"].as_str().unwrap()]);
        });
    }

    /// Runs `meanwhile` while the first node is stopped.
    pub(crate) fn restart(&mut self, meanwhile: impl FnOnce()) {
        assert!(self.cluster.node(0).stop());
        meanwhile();
        self.cluster.start_node(0);
        until("the node", || self.operator(&["token", "list"]).ok());
    }

    /// Returns the JSON body of the answer.
    pub(crate) fn send(&self, request: reqwest::RequestBuilder) -> Value {
        self.runtime.block_on(async { request.send().await.unwrap().json().await.unwrap() })
    }

    pub(crate) fn bytes(&self, request: reqwest::RequestBuilder) -> Vec<u8> {
        self.runtime.block_on(async { request.send().await.unwrap().bytes().await.unwrap().into() })
    }

    /// Returns the body of the answer to a GET.
    pub(crate) fn text(&self, path: &str, token: &str) -> String {
        let request = self.request("GET", path, Some(token));
        self.runtime.block_on(async { request.send().await.unwrap().text().await.unwrap() })
    }

    /// Sends a request without a body. Returns the status and the kind of the problem.
    pub(crate) fn ask(&self, method: &str, path: &str, token: Option<&str>) -> (u16, String) {
        let request = self.request(method, path, token);
        self.runtime.block_on(async {
            let answer = request.send().await.unwrap();
            let status = answer.status().as_u16();
            // The body of a stream never ends.
            let problem = if status < 400 { Value::Null } else { answer.json().await.unwrap_or_default() };
            let kind =
                problem["type"].as_str().unwrap_or_default().trim_start_matches("urn:skerry:problem:").to_owned();
            (status, kind)
        })
    }

    /// `path` is a path at the first node, or a whole URL.
    pub(crate) fn request(&self, method: &str, path: &str, token: Option<&str>) -> reqwest::RequestBuilder {
        let url = if path.starts_with('/') { self.cluster.url(0) + path } else { path.to_owned() };
        let request = self.client.request(method.parse().unwrap(), url);
        match token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }
}

fn create_token<'a>(name: &'a str, rights: &'a str) -> Vec<&'a str> {
    let may = rights.split(' ').flat_map(|right| ["--may", right]);
    ["token", "create", name].into_iter().chain(may).collect()
}

/// An enrolled edge that asks its own clients for tokens.
pub(crate) struct GuardedEdge {
    pub(crate) address: String,
    socket: String,
    _process: Process,
}

impl GuardedEdge {
    /// `options` say how the edge listens.
    pub(crate) fn start(core: &Guarded, options: &[&str]) -> Self {
        let data = core.cluster.folder().join("guarded-edge").display().to_string();
        let (address, socket) = (format!("127.0.0.1:{}", free_port()), format!("unix:{data}/admin.sock"));
        let token = core.enrolment_token("guarded-edge", "write");
        assert!(
            Command::new(BINARIES.edge).args(["enrol", "--data", &data, &token]).output().unwrap().status.success()
        );
        let arguments = [&["serve", "--data", &data, "--http", &address], options].concat();
        let process = Process::start(BINARIES.edge, &arguments.into_iter().map(str::to_owned).collect::<Vec<_>>());
        let edge = Self { address, socket, _process: process };
        until("the first sync", || edge.operator(&["sync"]).ok());
        edge
    }

    pub(crate) fn operator(&self, arguments: &[&str]) -> Result<String, String> {
        run(BINARIES.edge, &self.socket, arguments)
    }

    pub(crate) fn token(&self, name: &str, rights: &str) -> String {
        self.operator(&create_token(name, rights)).unwrap().trim_end().to_owned()
    }
}

/// A request whose bytes the test sends and reads itself.
pub(crate) struct RawRequest(pub(crate) TcpStream);

impl RawRequest {
    /// Sends the head. `line` has the method and the path, and each of the `headers` ends with a line break.
    pub(crate) fn begin(url: &str, line: &str, token: &str, headers: &str) -> Self {
        let host = url.trim_start_matches("http://");
        let mut stream = TcpStream::connect(host).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(stream, "{line} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n{headers}\r\n").unwrap();
        Self(stream)
    }

    /// Reads until the server has sent this text. Returns all that it has sent.
    #[track_caller]
    pub(crate) fn hear(&mut self, expected: &str) -> String {
        let mut heard = String::new();
        while !heard.contains(expected) {
            let mut part = [0; 4096];
            let length = self.0.read(&mut part).unwrap_or_default();
            assert!(length > 0, "{heard}");
            heard.push_str(&String::from_utf8_lossy(&part[..length]));
        }
        heard
    }
}

/// The WebSocket of automerge-repo (RFC 6455, section 5.2).
impl RawRequest {
    pub(crate) fn automerge(url: &str, token: &str) -> Self {
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
        let mut socket = Self::begin(url, "GET /v1/sync/automerge", token, upgrade);
        let head = socket.hear("\r\n\r\n");
        assert!(head.contains("101 Switching Protocols"), "{head}");
        socket.send_automerge(
            &json!({ "type": "join", "senderId": "a", "supportedProtocolVersions": ["1"] }),
            Vec::new(),
        );
        let greeting = format!("{:?}", socket.next_automerge());
        assert!(greeting.contains("selectedProtocolVersion"), "{greeting}");
        socket
    }

    /// Sends one binary frame with a mask of zeros.
    pub(crate) fn send_automerge(&mut self, message: &Value, data: Vec<u8>) {
        let (mut message, mut frame) = (ciborium::Value::serialized(message).unwrap(), Vec::new());
        message.as_map_mut().unwrap().push(("data".into(), data.into()));
        ciborium::into_writer(&message, &mut frame).unwrap();
        let length = match u16::try_from(frame.len()).unwrap().to_be_bytes() {
            [0, short @ ..126] => vec![0x80 | short],
            [high, low] => vec![0x80 | 126, high, low],
        };
        self.0.write_all(&[&[0x82][..], &length, &[0; 4], &frame].concat()).unwrap();
    }

    /// Reads the next binary frame.
    pub(crate) fn next_automerge(&mut self) -> ciborium::Value {
        loop {
            let mut read = |length: usize| {
                let mut bytes = vec![0; length];
                self.0.read_exact(&mut bytes).unwrap();
                bytes
            };
            let head = read(2);
            let length = if head[1] == 126 { u16::from_be_bytes(read(2).try_into().unwrap()) } else { head[1].into() };
            let frame = read(length.into());
            if head[0] == 0x82 {
                return ciborium::from_reader(&*frame).unwrap();
            }
        }
    }
}
