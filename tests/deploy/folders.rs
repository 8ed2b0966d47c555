//! Data folders of earlier releases. Each release adds a file with its folders, and all later releases must open them.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use skerry_tests::processes::{Cluster, Edge, http};
use tempfile::TempDir;

use super::guarded::BINARIES;

const KEYS: [&str; 3] = ["lantern", "rope", "tent"];

fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/folders")
}

fn tar(arguments: &[&str], archive: &Path, folder: &Path) {
    let mut command = Command::new("tar");
    let done = command.args(arguments).arg("-f").arg(archive).arg("-C").arg(folder).arg(".").status().unwrap();
    assert!(done.success());
}

fn document(place: &str, collection: &str, key: &str) -> String {
    format!("{place}/v1/collections/{collection}/documents/{key}")
}

/// What the folders contain: a core node with three collections, and an edge with an unsent change.
fn check(folder: TempDir) {
    let cluster = Cluster::start_in(folder, BINARIES, 1, 2, &[]);
    let get = |collection: &str, key: &str| http(&document(&cluster.url(0), collection, key), "GET", None).unwrap();
    for key in KEYS {
        assert_eq!(get("items", key), (200, json!({ "name": key, "stock": 2 })));
    }
    assert_eq!(get("visits", "today").1, json!({ "value": 3 }));
    assert_eq!(get("notes", "plan").1, json!({ "text": "Pack the tent." }));
    let history = http(&format!("{}/history", document(&cluster.url(0), "items", "rope")), "GET", None).unwrap().1;
    assert_eq!(history["versions"].as_array().unwrap().len(), 2, "{history}");
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    assert_eq!(get("items", "written-offline"), (200, json!({ "n": 1 })));
    assert_eq!(edge.status().unwrap()["documents"], 6);
}

#[test]
fn folders_of_earlier_releases_open() {
    let mut opened = 0;
    for archive in archives().read_dir().unwrap() {
        let folder = tempfile::tempdir().unwrap();
        tar(&["-x", "-z"], &archive.unwrap().path(), folder.path());
        check(folder);
        opened += 1;
    }
    assert!(opened > 0);
}

/// Makes the file for this release.
#[test]
#[ignore = "changes a file of the repository"]
fn make_folders() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_owned();
    let mut cluster = Cluster::start_in(folder, BINARIES, 1, 2, &[]);
    for (collection, policy) in [("items", "lww"), ("visits", "counter"), ("notes", "json")] {
        let create = ["collection", "create", collection, "--policy", policy];
        let text: &[&str] = if collection == "notes" { &["--text", "/text"] } else { &[] };
        cluster.cli(&[&create, text].concat()).unwrap();
    }
    let core = cluster.url(0);
    let send = |method: &str, at: String, body| assert!(http(&at, method, Some(&body)).unwrap().0 < 300, "{at}");
    for (stock, key) in [1, 2].into_iter().flat_map(|stock| KEYS.map(|key| (stock, key))) {
        send("PUT", document(&core, "items", key), json!({ "name": key, "stock": stock }));
    }
    send("POST", document(&core, "visits", "today") + "/operations", json!({ "inc": 3 }));
    send("PUT", document(&core, "notes", "plan"), json!({ "text": "Pack the tent." }));
    let mut edge = Edge::start(&cluster, "shop");
    edge.synced();
    assert!(edge.process().stop());
    edge.restart_offline();
    send("PUT", document(&edge.url(), "items", "written-offline"), json!({ "n": 1 }));
    assert!(edge.process().stop() && cluster.node(0).stop());
    tar(&["-c", "-z", "-S"], &archives().join(concat!("release-", env!("CARGO_PKG_VERSION"), ".tar.gz")), &path);
}
