//! Sends requests to each kind of server as its OpenAPI document describes them, and checks the answers.

use std::path::Path;
use std::process::Command;

use skerry_tests::processes::{Cluster, Edge};
use skerry_tls::Trust;

use super::guarded::{BINARIES, Guarded};

fn check(url: &str, options: &[&str]) {
    let mut schemathesis = Command::new("st");
    // The folder has the file schemathesis.toml.
    schemathesis.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    schemathesis
        .args(["run", &format!("{url}/openapi.json"), "--max-examples", "100", "--seed", "1", "--no-color"])
        .args(options);
    let ran = schemathesis.output().expect("schemathesis is installed");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stdout));
}

#[test]
#[ignore = "needs schemathesis, from PyPI"]
fn servers_answer_as_they_describe_with_schemathesis() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    let edge = Edge::start(&cluster, "shop");
    check(&edge.url(), &[]);
    check(&cluster.url(0), &[]);
    // Schemathesis would find a token of the cluster in the list, and revoke it.
    let (secret, file) = ("s".repeat(32), cluster.folder().join("secret").display().to_string());
    std::fs::write(&file, &secret).unwrap();
    let guarded =
        Guarded::of(Cluster::start_with(BINARIES, 1, 1, &["--http-plain", "--admin-token-file", &file]), Trust::Nobody);
    check(&guarded.cluster.url(0), &["--header", &format!("Authorization: Bearer {secret}")]);
}
