//! Nodes and commands that get only the environment variables that a test names.

use std::process::Command;

use skerry_tests::processes::{Process, free_port, http, until};
use tempfile::TempDir;

use super::guarded::BINARIES;

/// A cluster of one node, with two shards and the collection `items`.
pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) url: String,
    /// The arguments of `env`.
    environment: Vec<String>,
    _data: TempDir,
}

impl Node {
    /// Each variable has the form `NAME=VALUE`.
    pub(crate) fn start(variables: &[&str]) -> Self {
        let data = tempfile::tempdir().unwrap();
        let environment: Vec<String> = ["-i"].iter().chain(variables).map(ToString::to_string).collect();
        let [address, peers] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        let folder = format!("--data={}", data.path().display());
        let serve =
            [BINARIES.skerry, "serve", "--bootstrap", "--shards=2", &folder, "--http", &address, "--node-addr", &peers];
        let process = Process::start("env", &[&environment[..], &serve.map(str::to_owned)].concat());
        let node = Self { process, url: format!("http://{address}"), environment, _data: data };
        until("the node", || http(&format!("{}/readyz", node.url), "GET", None).ok().filter(|ready| ready.0 == 204));
        node.cli("collection create items --policy lww").unwrap();
        node
    }

    /// Runs a command with the variables of the node. Returns its output, or its error.
    pub(crate) fn cli(&self, line: &str) -> Result<String, String> {
        self.cli_with(&[], line)
    }

    pub(crate) fn cli_with(&self, variables: &[&str], line: &str) -> Result<String, String> {
        let mut command = Command::new("env");
        command.args(&self.environment).args(variables).arg(BINARIES.skerry).args(line.split(' '));
        let ran = command.args(["--url", &self.url]).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if ran.status.success() { Ok(text(ran.stdout)) } else { Err(text(ran.stderr)) }
    }
}
