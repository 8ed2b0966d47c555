//! An encrypted archive and an encrypted store of attachments, whose cluster is lost. The records after the base backup have a
//! write rule, an expiry, files and erasures.
//!
//! The archive names a path of the store that is gone. So the restored cluster gets the new path.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use skerry_tests::RULE;
use skerry_tests::processes::{Binaries, Cluster, free_port, http, run};

use super::{KEEP_EVERYTHING, document, pack, programs, unpacked, until_format};

/// The first format that has these records.
const FORMAT_MIN: u16 = 16;
const PHOTO: &str = "the bytes of a photo";

fn url(folder: &Path, name: &str) -> String {
    format!("file://{}", folder.join(name).display())
}

fn key_option(folder: &Path) -> String {
    format!("--key-file={}", folder.join("key").display())
}

fn restored(stored: &Path) -> Cluster {
    let folder = tempfile::tempdir().unwrap();
    let data = format!("--data={}", folder.path().join("core-1").display());
    let key = key_option(stored);
    let from = format!("--from={}", url(stored, "archive"));
    let address = format!("127.0.0.1:{}", free_port());
    let node_address = format!("--node-addr=127.0.0.1:{}", free_port());
    let restore = ["restore", "--copy", "--at=end", &from, &key, &data, "--http", &address, &node_address];
    run(programs().skerry, &format!("http://{address}"), &restore).unwrap();
    Cluster::start_in(folder, programs(), 1, 2, &[&KEEP_EVERYTHING[..], &[key.as_str()]].concat())
}

#[test]
fn an_encrypted_archive_brings_back_files_rules_and_erasures() {
    for stored in unpacked(&["archive-"]) {
        let cluster = restored(stored.path());
        let core = cluster.url(0);
        let get = |url: &str| http(url, "GET", None).unwrap().1;
        let put = |key: &str, value: Value| http(&document(&core, "orders", key), "PUT", Some(&value)).unwrap().1;
        assert_eq!(get(&document(&core, "orders", "in-base")), json!({ "price": 1 }));
        assert_eq!(put("erased", json!({}))["reason"], "erased");
        assert_eq!(put("new", json!({ "echo": 1 }))["detail"], r#"new by operator as ["admin"]"#);
        assert_eq!(get(&format!("{core}/v1/collections/orders/expiry"))["expiry"]["field"], "closed_at");
        let history = get(&(document(&core, "orders", "changed") + "/history?values=true"));
        let values = Vec::from_iter(history["versions"].as_array().unwrap().iter().map(|version| &version["value"]));
        assert_eq!(values, [&json!({ "price": 2 })]);

        cluster.cli(&["attachments", "store", &url(stored.path(), "files")]).unwrap();
        cluster.cli(&["attachments", "verify"]).unwrap();
        assert_eq!(cluster.cli(&["attachment", "orders", "with-file", "/photo"]).unwrap(), PHOTO);
    }
}

pub(super) fn make(binaries: Binaries, format: &str) {
    if format.parse::<u16>().unwrap() < FORMAT_MIN {
        return;
    }
    let stored = tempfile::tempdir().unwrap();
    fs::write(stored.path().join("key"), "0123456789abcdef".repeat(4)).unwrap();
    let mut cluster = Cluster::start_with(binaries, 1, 2, &[&key_option(stored.path())]);
    until_format(&cluster, format);
    let cli = |line: &str| cluster.cli(&Vec::from_iter(line.split(' '))).unwrap();
    cli("collection create orders --policy lww");
    cli(r#"put orders in-base {"price":1}"#);
    cli(&format!("backup archive {}", url(stored.path(), "archive")));

    let file = cluster.folder().join("input");
    fs::write(&file, RULE).unwrap();
    cli(&format!("plugin deploy rule {}", file.display()));
    cli("collection set-rule orders rule");
    cli("collection set-expiry orders --field closed_at --after 30d");
    cli(&format!("attachments store {}", url(stored.path(), "files")));
    fs::write(&file, PHOTO).unwrap();
    cli(&format!("attach orders with-file /photo {}", file.display()));
    cli(r#"put orders erased {"price":1}"#);
    cli(r#"put orders changed {"price":1}"#);
    cli(r#"put orders changed {"price":2}"#);
    cli("erase orders changed --history --yes");
    cli("erase orders erased --yes");
    cli("restore-point create evening");
    assert!(cluster.node(0).stop());
    pack(stored.path(), &format!("archive-{format}"));
}
