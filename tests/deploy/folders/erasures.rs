//! The folders of a node with an erased document, an erased history, an expiry and a word index, and of an edge with an unsent edit of that
//! document and an unsent creation over a stub.

use serde_json::{Value, json};
use skerry_host::shard::format::Format;
use skerry_tests::processes::{Binaries, Cluster, Edge, http, run, until};

use super::{KEEP_EVERYTHING, document, pack, programs, unpacked, until_format};

/// The first format that has erasures.
const FORMAT_MIN: u16 = 16;

fn get(url: &str) -> Value {
    http(url, "GET", None).unwrap().1
}

#[test]
fn erased_content_stays_erased() {
    for folder in unpacked(&["erasures-"]) {
        let cluster = Cluster::start_in(folder, programs(), 1, 1, &KEEP_EVERYTHING);
        let (core, edge) = (cluster.url(0), Edge::start(&cluster, "shop"));
        for command in ["online", "sync"] {
            run(programs().edge, &edge.url(), &[command]).unwrap();
        }
        for server in [&core, &edge.url()] {
            let (_, problem) = http(&document(server, "people", "erased"), "PUT", Some(&json!({}))).unwrap();
            assert_eq!(problem["reason"], "erased");
            let search = json!({ "where": { "$search": { "text": "2", "fields": ["phone"] } }, "count": true });
            assert_eq!(
                http(&format!("{server}/v1/collections/people/query"), "POST", Some(&search)).unwrap().1["count"],
                1
            );
            assert_eq!(get(&document(server, "people", "deleted")), json!({ "mobile": 3 }));
        }
        assert_eq!(get(&format!("{}/v1/stranded", edge.url()))["stranded"][0]["kind"], "erased");
        let history = get(&(document(&core, "people", "changed") + "/history?values=true"));
        let values = Vec::from_iter(history["versions"].as_array().unwrap().iter().map(|version| &version["value"]));
        assert_eq!(values, [&json!({ "phone": 2 })]);
        assert!(get(&format!("{core}/v1/collections/people/expiry")).to_string().contains("left_at"));
    }
}

#[test]
fn an_upgrade_builds_the_word_index_again_and_deletes_nothing_by_itself() {
    let cluster = Cluster::start_in(unpacked(&["erasures-16"]).remove(0), programs(), 1, 1, &KEEP_EVERYTHING);
    until_format(&cluster, &Format::newest().to_string());
    cluster.cli(&["put", "people", "new", r#"{"phone": "AB-1234", "left_at": "2020-01-01T10:00:00+01:00"}"#]).unwrap();
    let edge = Edge::start(&cluster, "shop");
    for command in ["online", "sync"] {
        run(programs().edge, &edge.url(), &[command]).unwrap();
    }
    for server in [cluster.url(0), edge.url()] {
        let find = |text, mode| {
            run(programs().skerry, &server, &["find", "people", "--search", text, "--in", "phone", mode]).unwrap()
        };
        until("the new index", || find("2", "--explain").lines().next()?.ends_with("words").then_some(()));
        assert_eq!(["2", "ab1234"].map(|text| find(text, "--count").trim().to_owned()), ["1", "1"]);
    }
    let expiry = format!("{}/v1/collections/people/expiry", cluster.url(0));
    assert_eq!(get(&expiry)["skipped"], 1);
    cluster.cli(&["collection", "set-expiry", "people", "--field", "left_at", "--after", "30d"]).unwrap();
    assert_eq!(get(&expiry)["skipped"], Value::Null);
}

pub(super) fn make(binaries: Binaries, format: &str) {
    if format.parse::<u16>().unwrap() < FORMAT_MIN {
        return;
    }
    let mut cluster = Cluster::start(binaries, 1, 1);
    until_format(&cluster, format);
    let cli = |line: &str| drop(cluster.cli(&Vec::from_iter(line.split(' '))).unwrap());
    cli("collection create people --policy lww");
    cli("collection set-expiry people --field left_at --after 30d");
    cli("index create people words --words phone");
    for key in ["erased", "changed", "deleted"] {
        cli(&format!(r#"put people {key} {{"phone":1}}"#));
    }
    let mut edge = Edge::start(&cluster, "shop");
    edge.synced();
    cli("delete people deleted");
    for line in ["sync", "offline", r#"put people erased {"mobile":3}"#, r#"put people deleted {"mobile":3}"#] {
        run(binaries.edge, &edge.url(), &Vec::from_iter(line.split(' '))).unwrap();
    }
    cli(r#"put people changed {"phone":2}"#);
    cli("erase people changed --history --yes");
    cli("erase people erased --yes");
    assert!(edge.process().stop() && cluster.node(0).stop());
    pack(cluster.folder(), &format!("erasures-{format}"));
}
