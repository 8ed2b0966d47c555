//! A majority continues without writes that only one node has. `tests/simulation/divergence.rs` has the variants.

use serde_json::json;
use skerry_tests::processes::{Binaries, Cluster, Process, free_port, http, until};

use super::recover::{copy, recover, shown};
use super::requests::{BINARIES, create, read, write};

const LOST: usize = 10;

fn put(url: &str, key: &str) {
    until("a write", || matches!(write(url, "PUT", "items", key, &json!({ "key": key })), 200 | 201).then_some(()));
}

/// A cluster whose nodes 2 and 3 run without the documents that the stopped node 1 has.
fn forked(binaries: Binaries) -> Cluster {
    let mut cluster = Cluster::start(binaries, 3, 2);
    create(&cluster.url(0), "items", "lww");
    assert!(cluster.node(2).stop());
    let older = cluster.folder().join("older");
    copy(&cluster.data(2), &older);
    cluster.start_node(2);
    cluster.ready();
    assert!(cluster.node(1).stop());
    for key in (0..LOST).map(|number| format!("lost-{number}")) {
        put(&cluster.url(0), &key);
        assert!(read(&cluster.url(0), "items", &key).is_some());
    }
    [2, 0].into_iter().for_each(|node| assert!(cluster.node(node).stop()));
    std::fs::remove_dir_all(cluster.data(2)).unwrap();
    copy(&older, &cluster.data(2));
    [1, 2].into_iter().for_each(|node| cluster.start_node(node));
    put(&cluster.url(1), "later");
    cluster
}

/// Lets a cluster of these programs fork. Node 1 returns with the program under test, and the operator follows its advice.
pub(super) fn check_writes_are_saved(binaries: Binaries) {
    let mut cluster = forked(binaries);
    cluster.set_binaries(BINARIES);
    for is_restart in [false, true] {
        cluster.start_node(0);
        assert!(!cluster.node(0).ended());
        let said = cluster.node(0).said();
        assert!(said.contains("skerry recover --make-sole-member --copy"), "{said}");
        assert!(!is_restart || !said.contains("serving"), "{said}");
    }
    let folder = cluster.data(0);
    let id = shown(&folder)["cluster"].as_str().unwrap().to_owned();
    recover(&folder, &["--make-sole-member", "--copy", "--confirm", &id]).unwrap();
    assert_ne!(shown(&folder)["cluster"], id);
    let [address, node] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let serve = ["serve", "--data", folder.to_str().unwrap(), "--http", &address, "--node-addr", &node];
    let _copy = Process::start(BINARIES.skerry, &serve.map(str::to_owned));
    let url = format!("http://{address}");
    until("the copy", || http(&format!("{url}/readyz"), "GET", None).ok().filter(|(status, _)| *status == 204));
    let file = cluster.folder().join("saved.ndjson").display().to_string();
    cluster.cli_through(&url, &["export", "items", &file]).unwrap();
    cluster.cli_at(1, &["import", "items", &file]).unwrap();
    let new = cluster.add_node();
    let address = cluster.address(new);
    let replace: Vec<_> =
        ["cluster", "replace", "1", "--by", "4"].into_iter().chain(address.iter().map(String::as_str)).collect();
    cluster.cli_at(1, &replace).unwrap();
    for key in (0..LOST).map(|number| format!("lost-{number}")).chain(["later".to_owned()]) {
        assert_eq!(read(&cluster.url(new), "items", &key), Some(json!({ "key": key })));
    }
}

#[test]
fn a_node_with_writes_that_its_leader_lacks_stops_and_they_can_be_saved() {
    check_writes_are_saved(BINARIES);
}
