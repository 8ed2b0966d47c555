//! Indexes come back with a restored cluster and with a restored collection.

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http, until};

use super::requests::{BINARIES, create, write};
use super::restore::{archive, restored};

#[test]
fn restores_bring_the_indexes_of_their_moment_back() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let (url, cli) = (cluster.url(0), |line: &str| cluster.cli(&line.split(' ').collect::<Vec<_>>()).unwrap());
    create(&url, "items", "lww");
    let put =
        |key: u64, n: u64| assert!(write(&url, "PUT", "items", &key.to_string(), &json!({ "m": n, "n": n })) < 300);
    (0..10).for_each(|key| put(key, key));
    cli("index create items in-backup --fields m");
    let store = archive(&cluster);
    cli("index create items in-log --fields n");
    put(3, 50);
    cli("restore-point create good");
    cli("index drop items in-log");
    cli("collection delete items --yes");

    let copy = restored(&cluster, &store, "good", &["--copy"]);
    cli("restore --collection items --at good");
    for url in [&copy.1, &url] {
        let query = |body: Value| http(&format!("{url}/v1/collections/items/query"), "POST", Some(&body)).unwrap().1;
        for (index, sort) in [("in-backup", "-m"), ("in-log", "-n")] {
            until("the index to be used", || {
                (query(json!({ "sort": [sort], "explain": true }))["index"] == index).then_some(())
            });
            let page = query(json!({ "sort": [sort] }));
            let keys: String =
                page["documents"].as_array().unwrap().iter().filter_map(|found| found["key"].as_str()).collect();
            assert_eq!(keys, "3987654210");
        }
    }
}
