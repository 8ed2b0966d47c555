//! Runs `client.mjs`, a client of automerge-repo.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use skerry_tests::processes::until;

/// Installs the packages that the clients need, and the module of the manual, in a temporary folder.
pub(crate) fn installed() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for file in ["package.json", "package-lock.json", "client.mjs"] {
        let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/automerge_repo").join(file);
        std::fs::copy(from, folder.path().join(file)).unwrap();
    }
    let page = include_str!("../../../docs/develop/automerge.md");
    let documented = page.split("```js skerry.mjs\n").nth(1).unwrap().split("```").next().unwrap();
    std::fs::write(folder.path().join("skerry.mjs"), documented).unwrap();
    // `npm ci` would need the packages of all platforms in the lock file.
    let command = ["install", "--no-audit", "--no-fund", "--ignore-scripts", "--omit=optional"];
    let installed = Command::new("npm").args(command).current_dir(folder.path()).output().unwrap();
    assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
    folder
}

/// A process with one client.
pub(crate) struct Client {
    process: Child,
    asks: ChildStdin,
    says: BufReader<ChildStdout>,
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Client {
    pub(crate) fn start(packages: &Path, core: &str, storage: Option<&Path>) -> Self {
        Self::start_with(packages, core, "", storage)
    }

    /// Like [`Self::start`], with a query such as `?ticket=…`.
    pub(crate) fn start_with(packages: &Path, core: &str, query: &str, storage: Option<&Path>) -> Self {
        let url = format!("{}/v1/sync/automerge{query}", core.replace("http://", "ws://"));
        let mut process = Command::new("node")
            .arg("client.mjs")
            .arg(url)
            .args(storage)
            .current_dir(packages)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (asks, says) = (process.stdin.take().unwrap(), BufReader::new(process.stdout.take().unwrap()));
        Self { process, asks, says }
    }

    pub(crate) fn try_ask(&mut self, command: &Value) -> Result<Value, String> {
        writeln!(self.asks, "{command}").unwrap();
        let mut line = String::new();
        self.says.read_line(&mut line).unwrap();
        let answer: Value = serde_json::from_str(&line).unwrap();
        match &answer["error"] {
            Value::Null => Ok(answer["ok"].clone()),
            error => Err(error.to_string()),
        }
    }

    pub(crate) fn ask(&mut self, command: &Value) -> Value {
        self.try_ask(command).unwrap()
    }

    /// Waits until the adapter has reported a problem with this text.
    pub(crate) fn hears_problem(&mut self, text: &str) {
        until(text, || self.ask(&json!(["problems"])).to_string().contains(text).then_some(()));
    }

    /// Waits until the client's copy of a document equals `expected`.
    pub(crate) fn reads(&mut self, url: &str, expected: &Value) {
        until(format!("a client to read {expected}"), || (self.ask(&json!(["read", url])) == *expected).then_some(()));
    }
}
