//! `find --watch` as a process.

use serde_json::Value;

use crate::processes::{Process, until};

pub struct Watcher(pub Process);

impl Watcher {
    /// `arguments` follow the command `find`.
    #[must_use]
    pub fn start(program: &str, url: &str, arguments: &[&str]) -> Self {
        // A `Process` keeps only the standard error.
        let shell = ["-c", r#"exec "$@" >&2"#, "sh", program, "--url", url, "--json", "find", "--watch"];
        let arguments: Vec<_> = shell.iter().chain(arguments).map(ToString::to_string).collect();
        Self(Process::start("sh", &arguments))
    }

    /// Waits until the last line is a result with these keys.
    pub fn shows(&self, keys: &[&str]) {
        until(format!("the live result {keys:?}"), || {
            let result: Value = serde_json::from_str(self.0.said().lines().last()?).ok()?;
            let shown: Vec<_> = result["documents"].as_array()?.iter().map(|found| found["key"].clone()).collect();
            (shown == keys).then_some(())
        });
    }

    pub fn says(&self, text: &str) {
        until(text, || self.0.said().contains(text).then_some(()));
    }
}
