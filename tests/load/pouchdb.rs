//! PouchDB replicates with its own server. Both store their data on the disk.

use std::path::Path;
use std::process::Command;

use super::sync::Step;

/// Runs the script in `pouchdb/`. Returns its first line, with the versions, and its results.
pub(super) fn measure(count: usize) -> (String, Vec<Step>) {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    for file in ["package.json", "package-lock.json", "pouchdb.mjs"] {
        let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("load/pouchdb").join(file);
        std::fs::copy(from, folder.join(file)).unwrap();
    }
    let installed = Command::new("npm").args(["ci", "--no-audit", "--no-fund"]).current_dir(folder).output().unwrap();
    assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
    let ran = Command::new("node")
        .args(["pouchdb.mjs", &count.to_string(), "--fsync=1"])
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let said = String::from_utf8(ran.stdout).unwrap();
    let mut lines = said.lines();
    let versions = lines.next().unwrap().to_owned();
    (versions, lines.filter_map(|line| serde_json::from_str(line).ok()).collect())
}
