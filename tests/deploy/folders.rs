//! Data folders of earlier releases. Each release adds files with its folders, and all later releases must open them.

mod archive;
mod attachments;
mod claims;
mod erasures;
mod first_release;
mod issuer;
mod questions;
mod refused;
mod shops;
mod till;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use skerry_host::shard::format::Format;
use skerry_tests::processes::{Binaries, Cluster, Edge, http, until};
use tempfile::TempDir;

use super::guarded::BINARIES;

const KEYS: [&str; 3] = ["lantern", "rope", "tent"];
/// A century, so that a node deletes nothing because of the age of the folders.
const KEEP_EVERYTHING: [&str; 2] = ["--history=3155760000", "--rejoin-window=3155760000"];
/// The window of this level is so long that all copies of a plugin together take the space of one.
const ZSTD_LEVEL: i32 = 19;

fn programs() -> Binaries {
    BINARIES.or_from_environment()
}

fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/folders")
}

fn tar(arguments: &[&str], archive: &Path, folder: &Path) {
    let mut command = Command::new("tar");
    let done = command.args(arguments).arg("-f").arg(archive).arg("-C").arg(folder).arg(".").status().unwrap();
    assert!(done.success());
}

/// Unpacks each file whose name begins with one of the prefixes.
pub(super) fn unpacked(prefixes: &[&str]) -> Vec<TempDir> {
    let mut folders = Vec::new();
    for entry in archives().read_dir().unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if !prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            continue;
        }
        let folder = tempfile::tempdir().unwrap();
        if name.ends_with(".gz") {
            tar(&["-x", "-m", "-z"], &entry.path(), folder.path());
        } else {
            let plain = tempfile::NamedTempFile::new().unwrap();
            zstd::stream::copy_decode(File::open(entry.path()).unwrap(), plain.as_file()).unwrap();
            tar(&["-x", "-m"], plain.path(), folder.path());
        }
        folders.push(folder);
    }
    assert!(!folders.is_empty());
    folders
}

fn pack(folder: &Path, name: &str) {
    let plain = tempfile::NamedTempFile::new().unwrap();
    tar(&["-c", "-S"], plain.path(), folder);
    let packed = zstd::encode_all(File::open(plain.path()).unwrap(), ZSTD_LEVEL).unwrap();
    let file = File::create_new(archives().join(format!("{name}.tar.zst")));
    file.expect("this format has no file yet").write_all(&packed).unwrap();
}

fn format_of(cluster: &Cluster) -> String {
    let (_, status) = http(&format!("{}/v1/cluster", cluster.url(0)), "GET", None).unwrap();
    status["format"].as_str().unwrap().to_owned()
}

fn until_format(cluster: &Cluster, format: &str) {
    until(format!("format {format}"), || (format_of(cluster) == format).then_some(()));
}

/// Starts this release on the folder of a node, and waits for the upgrade.
fn open(folder: TempDir) -> Cluster {
    let cluster = Cluster::start_in(folder, programs(), 1, 2, &KEEP_EVERYTHING);
    until_format(&cluster, &Format::newest().to_string());
    cluster
}

fn document(place: &str, collection: &str, key: &str) -> String {
    format!("{place}/v1/collections/{collection}/documents/{key}")
}

/// What the folders contain: a core node with three collections, and an edge with an unsent change.
fn check(folder: TempDir) {
    let mut cluster = open(folder);
    let core = cluster.url(0);
    let get = |collection: &str, key: &str| http(&document(&core, collection, key), "GET", None).unwrap();
    for key in KEYS {
        assert_eq!(get("items", key), (200, json!({ "name": key, "stock": 2 })));
    }
    assert_eq!(get("visits", "today").1, json!({ "value": 3 }));
    assert_eq!(get("notes", "plan").1, json!({ "text": "Pack the tent." }));
    let history = http(&format!("{}/history", document(&cluster.url(0), "items", "rope")), "GET", None).unwrap().1;
    // On a nearly full disk, a node shortens its history whatever the options say.
    if !cluster.node(0).said().contains("versions older than an hour are deleted") {
        assert_eq!(history["versions"].as_array().unwrap().len(), 2, "{history}");
    }
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    assert_eq!(get("items", "written-offline"), (200, json!({ "n": 1 })));
    assert_eq!(edge.status().unwrap()["documents"], 6);
}

#[test]
fn folders_of_earlier_releases_open() {
    unpacked(&["format-", "release-"]).into_iter().for_each(check);
}

#[test]
fn each_format_has_its_folders() {
    let number = |format: Format| format.to_string().parse::<u16>().unwrap();
    for format in number(Format::OLDEST)..=number(Format::newest()) {
        let exists = |ending| archives().join(format!("format-{format}.tar.{ending}")).exists();
        assert!(exists("gz") || exists("zst"), "format {format} has no folders: see CONTRIBUTING.md");
    }
}

/// Makes the files for this release, or for the one that `SKERRY_BINARY` and `SKERRY_STOCK` name.
#[test]
#[ignore = "adds files to the repository"]
fn make_folders() {
    let (binaries, stock) = match std::env::var("SKERRY_BINARY") {
        Ok(skerry) => {
            let stock = std::env::var("SKERRY_STOCK").expect("SKERRY_STOCK names the stock.wasm of that release");
            (Binaries::beside(&skerry), std::fs::read(stock).unwrap())
        }
        Err(_) => (BINARIES, skerry_runtime::standard::STOCK.component.to_vec()),
    };
    // The shops need linked clusters, which formats before 11 lack.
    let format = std::env::var("SKERRY_FORMAT").unwrap_or_else(|_| shops::make(binaries, &stock));
    make(binaries, &format);
    till::make(binaries, &format);
    issuer::make(binaries, &format);
    claims::make(binaries, &format);
    refused::make(binaries, &format);
    questions::make(binaries, &format);
    erasures::make(binaries, &format);
    attachments::make(binaries, &format);
    archive::make(binaries, &format);
}

fn make(binaries: Binaries, format: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_owned();
    let mut cluster = Cluster::start_in(folder, binaries, 1, 2, &[]);
    until_format(&cluster, format);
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
    pack(&path, &format!("format-{format}"));
}
