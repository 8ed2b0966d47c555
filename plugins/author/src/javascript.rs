//! Builds components from JavaScript, with jco and its QuickJS engine.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;
use skerry_toolchain::program::{self, execute, search_path};

use crate::project::{Error, read};

/// The values of `skerry.world` in a package.json. The SDK has an adapter with each name.
pub(crate) const WORLDS: [&str; 6] = [
    "resolver",
    "document-resolver",
    "merge-policy",
    "write-rule",
    "resolver-with-rule",
    "document-resolver-with-rule",
];

/// Builds the component of a folder. Two builds of the same sources differ, because the component contains the engine's
/// random seeds.
pub(crate) fn build(folder: &Path, world: &str) -> Result<Vec<u8>, Error> {
    let jco = folder.join("node_modules/.bin/jco");
    if !jco.is_file() {
        if !search_path().iter().any(|folder| folder.join("npm").is_file()) {
            return Err(Error::NoNode);
        }
        execute(
            Command::new("npm").args(["install", "--no-audit", "--no-fund", "--loglevel=error"]).current_dir(folder),
        )?;
    }
    let adapter = &format!(".skerry/{world}.js");
    let world = match world {
        "merge-policy" => "merge-policy-with-delta",
        "document-resolver" => "asking-resolver",
        "document-resolver-with-rule" => "asking-resolver-with-rule",
        other => other,
    };
    let built = folder.join("node_modules/.skerry-plugin.wasm");
    let mut command = Command::new(&jco);
    command.current_dir(folder).args(["componentize", adapter, "--wit", ".skerry/plugins/wit", "--world-name", world]);
    command.args(["--backend", "quickjs", "--backend-qjs-disable-async", "--backend-qjs-stub-wasi"]);
    // Without `--cwd`, jco looks for the adapter in the adapter's own folder. Its output on stdout is not needed;
    // errors go to stderr.
    command.args(["--cwd", ".", "-o"]).arg(&built).stdout(Stdio::null());
    execute(&mut command)?;
    let component = read(&built)?;
    fs::remove_file(&built).map_err(|source| Error::Write { path: built, source })?;
    Ok(component)
}

/// Runs the author's tests in Node.
pub(crate) fn test(folder: &Path) -> Result<(), Error> {
    Ok(execute(Command::new("npm").args(["test", "--silent"]).current_dir(folder))?)
}

/// Repeats the calls of an example in Node, and returns what the plugin writes to `console`.
pub(crate) fn log(folder: &Path, input: &Value) -> Result<String, Error> {
    let mut node = Command::new("node");
    node.arg(".skerry/log.js").current_dir(folder).stdin(Stdio::piped()).stdout(Stdio::piped());
    let ended = node.spawn().and_then(|mut child| {
        // If Node ends before it has read its input, it says why on stderr. That must not fail the example.
        let _ = child.stdin.take().expect("stdin is piped").write_all(input.to_string().as_bytes());
        child.wait_with_output()
    });
    let ended = ended.map_err(|source| program::Error::Run { program: "node".to_owned(), source })?;
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}
