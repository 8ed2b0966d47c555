//! Point-in-time recovery, tokens, the console and logs.

use serde_json::json;
use skerry_tests::processes::{Cluster, Process, free_port, http, page, until};

use super::writing::{BINARIES, until_shown};

#[test]
fn a_collection_returns_to_a_restore_point() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let archive = format!("file://{}", cluster.folder().join("archive").display());
    cluster.cli(&["backup", "archive", &archive]).unwrap();
    cluster.cli(&["collection", "create", "items", "--policy", "strict"]).unwrap();
    cluster.cli(&["put", "items", "rope", r#"{"metres": 30}"#]).unwrap();
    cluster.cli(&["restore-point", "create", "before"]).unwrap();
    cluster.cli(&["delete", "items", "rope"]).unwrap();
    cluster.cli(&["restore", "--collection", "items", "--at", "before", "--from", &archive]).unwrap();
    until_shown(&cluster.url(0), "rope", &json!({ "metres": 30 }));
    cluster.cli(&["backup", "verify"]).unwrap();
}

#[test]
fn a_guarded_node_gives_a_token_only_its_rights() {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &["--http-plain"]);
    let socket = format!("unix:{}", cluster.data(0).join("admin.sock").display());
    let operator = |arguments: &[&str]| cluster.cli_through(&socket, arguments).unwrap();
    operator(&["collection", "create", "items"]);
    operator(&["put", "items", "rope", r#"{"metres": 30}"#]);
    let token = operator(&["token", "create", "reader", "--may", "read:items"]);
    assert_eq!(http(&format!("{}/v1/collections/items/documents/rope", cluster.url(0)), "GET", None).unwrap().0, 401);
    let reader = cluster.with_token(token.trim_end());
    assert!(reader.cli(&["get", "items", "rope"]).unwrap().contains("metres"));
    assert!(reader.cli(&["delete", "items", "rope"]).unwrap_err().contains("write:items"));
}

#[test]
fn the_console_lists_collections() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "lanterns"]).unwrap();
    assert!(page(&format!("{}/console/page?page=collections", cluster.url(0))).unwrap().contains("lanterns"));
}

#[test]
fn a_log_filter_names_a_module_by_its_path_under_skerry_host() {
    let (folder, address) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
    let arguments = [
        "SKERRY_LOG=off,skerry_host::documents=trace".to_owned(),
        BINARIES.skerry.to_owned(),
        "serve".to_owned(),
        "--bootstrap".to_owned(),
        format!("--data={}", folder.path().display()),
        format!("--http={address}"),
        format!("--node-addr=127.0.0.1:{}", free_port()),
    ];
    let node = Process::start("env", &arguments);
    let put = |path| {
        http(&format!("http://{address}/v1/collections/{path}"), "PUT", Some(&json!({ "policy": "strict" }))).ok()
    };
    until("a collection", || put("items").filter(|(status, _)| *status < 300));
    assert_eq!(put("items/documents/rope").unwrap().0, 201);
    until("the write in the log", || node.said().contains("a write was applied").then_some(()));
    assert!(!node.said().contains("INFO"), "{}", node.said());
}
