//! Checks the imports between the folders of the crates in host/. A folder may import only from folders below it
//! (ARCHITECTURE.md, "Map").

/// The folders, from the highest to the lowest.
const ROOMS: [&str; 26] = [
    "cli",
    "cache",
    "server",
    "api",
    "telemetry",
    "lifecycle",
    "attachments",
    "links",
    "sync",
    "plugins",
    "access",
    "archive",
    "proxy",
    "transactions",
    "queries",
    "documents",
    "evaluator",
    "membership",
    "lost_quorum",
    "node",
    "consensus",
    "env",
    "evaluate",
    "messages",
    "shard",
    "fusion",
];

/// The path of a file within its crate, if that is a crate of the host with several folders.
pub(crate) fn within_crate(path: &str) -> Option<&str> {
    let (package, file) = path.split_once("/src/")?;
    (package.starts_with("host") && package != "host/fusion").then_some(file)
}

/// Finds the wrong imports in a file of the host: those from a higher folder, or from one that is not in [`ROOMS`].
/// Returns the line number and a message for each.
pub(crate) fn upward_imports(file: &str, text: &str) -> Vec<(usize, String)> {
    let place = |room: &str| ROOMS.iter().position(|known| *known == room);
    let room = file.split('/').next().unwrap_or_default().trim_end_matches(".rs");
    if matches!(room, "lib" | "main") {
        return Vec::new();
    }
    let Some(own) = place(room) else { return vec![(1, format!("{room} is missing in ROOMS in rooms.rs"))] };
    let mut found = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        for path in code.split("crate::").skip(1) {
            let named = path.split(|next: char| !next.is_alphanumeric() && next != '_').next().unwrap_or_default();
            let wrong = match place(named) {
                Some(other) if other < own => format!("{room} must not import {named}, a folder above it"),
                Some(_) => continue,
                None => format!("import from one folder at a time; the host has no folder {named:?}"),
            };
            found.push((number + 1, wrong));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(file: &str, line: &str, is_refused: bool) {
        assert_eq!(!upward_imports(file, line).is_empty(), is_refused, "{file}: {line}");
    }

    #[test]
    fn imports_lead_downward() {
        check("node/steps.rs", "use crate::shard::catalog::Step;", false);
        check("node/steps.rs", "use crate::node::Node;", false);
        check("documents/mod.rs", "use skerry_api::documents::Documents;", false);
        check("node/steps.rs", "use crate::documents::DocumentService;", true);
        check("node/steps.rs", "    let known = crate::api::known();", true);
        check("node/steps.rs", "/// See [`crate::api`].", false);
        check("node/steps.rs", "use crate::{api, shard};", true);
        check("attic/mod.rs", "", true);
        check("shard/limits.rs", "use crate::env::executor::Executor;", true);
    }
}
