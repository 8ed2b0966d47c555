//! Checks that Cargo resolves the same features of shared dependencies for each program alone as for both together, and for
//! `cargo run` and the tests of a large crate as for the tests of the workspace. Otherwise it would compile most dependencies again.

use std::collections::BTreeSet;
use std::io;

const BUILD: &str = "normal,build";
const TEST: &str = "normal,build,dev";
const PROGRAMS: [&str; 2] = ["skerry-host", "skerry-edge"];
const HOST_PARTS: [&str; 5] =
    ["skerry-host-fusion", "skerry-host-shard", "skerry-host-node", "skerry-host-services", "skerry-host-server"];

/// The dependencies that a package has with other features when it is built or tested alone.
pub(crate) fn differences() -> io::Result<Vec<String>> {
    let installed = resolved(BUILD, &["--package", PROGRAMS[0], "--package", PROGRAMS[1]])?;
    let tested = resolved(TEST, &["--workspace"])?;
    let mut found = Vec::new();
    let mut compare = |command: String, alone: BTreeSet<String>, together: &BTreeSet<String>| {
        found.extend(alone.difference(together).map(|dependency| format!("`cargo {command}` has {dependency}")));
    };
    for package in PROGRAMS {
        compare(format!("install {package}"), resolved(BUILD, &["--package", package])?, &installed);
    }
    for package in PROGRAMS.into_iter().chain(HOST_PARTS) {
        compare(format!("test -p {package}"), resolved(TEST, &["--package", package])?, &tested);
    }
    let mut run = resolved(BUILD, &[])?;
    run.retain(|dependency| !dependency.starts_with("skerry-test-features "));
    compare("run".to_owned(), run, &tested);
    Ok(found)
}

/// The dependencies of the selected packages: name, version and features.
fn resolved(edges: &str, selection: &[&str]) -> io::Result<BTreeSet<String>> {
    let mut tree = crate::cargo();
    tree.args(["tree", "--edges", edges, "--prefix", "none", "--format", "{p} {f}"]).args(selection);
    let lines = String::from_utf8_lossy(&tree.output()?.stdout).into_owned();
    // Cargo marks a dependency that it has listed before.
    Ok(lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}
