//! Checks that Cargo resolves the same features of shared dependencies for each program alone as for both together, and
//! for the tests of a large crate as for those of the workspace. Otherwise it would compile most dependencies again.

use std::collections::BTreeSet;
use std::io;

const PROGRAMS: [&str; 2] = ["skerry-host", "skerry-edge"];
const HOST_PARTS: [&str; 5] =
    ["skerry-host-fusion", "skerry-host-shard", "skerry-host-node", "skerry-host-services", "skerry-host-server"];

/// The dependencies that a package has with other features when it is built or tested alone.
pub(crate) fn differences() -> io::Result<Vec<String>> {
    // The programs are the default members.
    let mut found = compare("normal,build", &[], &PROGRAMS)?;
    found.extend(compare("normal,build,dev", &["--workspace"], &[&PROGRAMS[..], &HOST_PARTS].concat())?);
    Ok(found)
}

fn compare(edges: &str, all: &[&str], packages: &[&str]) -> io::Result<Vec<String>> {
    let together = resolved(edges, all)?;
    let mut found = Vec::new();
    for package in packages {
        let alone = resolved(edges, &["--package", package])?;
        found.extend(alone.difference(&together).map(|dependency| format!("{package} alone has {dependency}")));
    }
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
