//! Bulk changes, erasures and their dry runs reach exactly the documents that `find` returns, over several pages.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http, http_client};

use super::requests::BINARIES;

/// Most filters match more than a page of 1,000.
const DOCUMENTS: usize = 2_400;
/// A search for "ann" ranks these differently, so its order is not that of the keys.
const NAMES: [&str; 5] = ["Ann", "Anne", "Bo Anna", "Annika Lee", "Cy"];
const INDEXES: [&str; 3] = ["$words(name)", "kind,-year", "tags[]"];

type Keys = BTreeSet<String>;

#[derive(Debug, Clone, Copy)]
enum Removal {
    Delete,
    Erase,
}

struct People {
    cluster: Cluster,
    collections: Cell<usize>,
}

impl People {
    fn start() -> Self {
        Self { cluster: Cluster::start(BINARIES, 1, 2), collections: Cell::new(0) }
    }

    /// Returns the name of a new collection with all documents.
    fn fill(&self, indexes: &[&str]) -> String {
        let name = format!("people-{}", self.collections.replace(self.collections.get() + 1));
        self.cluster.cli(&["collection", "create", &name]).unwrap();
        for (number, fields) in indexes.iter().enumerate() {
            self.cluster.cli(&["index", "create", &name, &format!("by-{number}"), "--fields", fields]).unwrap();
        }
        let line = |n: usize| {
            let tags = [n % 2, 2 + n % 3];
            let person = json!({ "id": key(n), "name": NAMES[n % 5], "kind": n % 7 < 5, "year": n % 11, "tags": tags });
            format!("{person}\n")
        };
        let file = self.cluster.folder().join("people.jsonl");
        std::fs::write(&file, (0..DOCUMENTS).map(line).collect::<String>()).unwrap();
        self.cluster.cli(&["import", &name, file.to_str().unwrap(), "--key-field", "id"]).unwrap();
        name
    }

    fn find(&self, collection: &str, filter: &str) -> Keys {
        let lines = self.cluster.cli(&["find", collection, filter, "--all", "--json"]).unwrap();
        let key = |line| serde_json::from_str::<Value>(line).unwrap()["key"].as_str().unwrap().to_owned();
        lines.lines().map(key).collect()
    }

    /// The number in a field of the command's report.
    fn count(&self, field: &str, command: &[&str], options: &[&str]) -> usize {
        let report = self.cluster.cli(&[command, options, &["--json"]].concat()).unwrap();
        serde_json::from_value(serde_json::from_str::<Value>(&report).unwrap()[field].take()).unwrap()
    }

    /// Returns how many documents the filter has matched.
    fn check(&self, filter: &Value, indexes: &[&str], removal: Removal) -> usize {
        let name = self.fill(indexes);
        let filter = filter.to_string();
        let found = self.find(&name, &filter);
        let patch = ["bulk", "patch", &name, &filter, r#"{"seen": true}"#];
        let delete = ["bulk", "delete", &name, &filter];
        let erase = ["erase", &name, "--where", &filter];
        assert_eq!(self.count("would_patch", &patch, &["--dry-run"]), found.len());
        assert_eq!(self.count("would_delete", &delete, &["--dry-run"]), found.len());
        assert_eq!(self.count("would_erase", &erase, &["--dry-run"]), found.len());

        assert_eq!(self.count("patched", &patch, &[]), found.len());
        assert_eq!(self.find(&name, r#"{"seen": true}"#), found);
        let removed = match removal {
            Removal::Delete => self.count("deleted", &delete, &[]),
            Removal::Erase => self.count("erased", &erase, &["--yes"]),
        };
        assert_eq!(removed, found.len());
        assert_eq!(self.find(&name, "{}"), &(0..DOCUMENTS).map(key).collect::<Keys>() - &found);
        found.len()
    }
}

fn key(number: usize) -> String {
    format!("k{number:04}")
}

fn search(text: &str) -> Value {
    json!({ "$search": { "text": text, "fields": ["name"] } })
}

fn condition() -> impl Strategy<Value = Value> + Clone {
    prop_oneof![
        3 => select(&["ann", "an", "anna bo"][..]).prop_map(search),
        1 => Just(json!({ "kind": true })),
        1 => (0..5).prop_map(|year| json!({ "year": { "$gte": year } })),
        1 => (0..5).prop_map(|tag| json!({ "tags": { "$in": [tag, 0] } })),
        1 => (0..DOCUMENTS / 2).prop_map(|first| json!({ "$key": { "$gt": key(first) } })),
    ]
}

fn filter() -> impl Strategy<Value = Value> {
    let joined = (select(&["$and", "$or"][..]), condition(), condition());
    let joined = joined.prop_map(|(join, one, other)| json!({ join: [one, other] }));
    (prop_oneof![condition(), joined], any::<bool>()).prop_map(|(mut filter, asks_waiting)| {
        if asks_waiting {
            filter["$waiting"] = false.into();
        }
        filter
    })
}

#[test]
fn bulk_commands_reach_what_find_returns() {
    let people = People::start();
    let indexes = proptest::sample::subsequence(&INDEXES[..], 0..=INDEXES.len());
    let cases = (filter(), indexes, select(&[Removal::Delete, Removal::Erase][..]));
    let mut runner =
        TestRunner::new(Config { cases: 4, max_shrink_iters: 4, failure_persistence: None, ..Config::default() });
    let checked = runner.run(&cases, |(filter, indexes, removal)| {
        people.check(&filter, &indexes, removal);
        Ok(())
    });
    checked.unwrap();
}

#[test]
fn an_erasure_reaches_every_match_of_a_search() {
    assert_eq!(People::start().check(&search("ann"), &INDEXES[..1], Removal::Erase), DOCUMENTS * 4 / 5);
}

#[test]
fn a_filter_at_the_limits_of_find_is_taken() {
    let listed = json!({ "$key": { "$in": (0..1_000).map(|n| key(2 * n)).collect::<Vec<_>>() } });
    let mut deepest = (0..16).fold(listed, |inner, _| json!({ "$and": [inner] }));
    deepest["$waiting"] = false.into();
    assert_eq!(People::start().check(&deepest, &[], Removal::Delete), 1_000);
}

#[test]
fn a_filter_that_repeats_a_field_is_refused() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "people"]).unwrap();
    cluster.cli(&["put", "people", "ann", r#"{"year": 2010}"#]).unwrap();
    let filter = r#"{"year": {"$gt": 2017}, "year": {"$lt": 2019}}"#;
    let commands: [&[&str]; 4] = [
        &["find", "people", filter],
        &["bulk", "delete", "people", filter],
        &["bulk", "patch", "people", filter, r#"{"year": 0}"#],
        &["erase", "people", "--where", filter, "--yes"],
    ];
    let request = http_client().build().unwrap().post(format!("{}/v1/collections/people/query", cluster.url(0)));
    let request = request.header("content-type", "application/json").body(format!(r#"{{"where": {filter}}}"#));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let problem: Value = runtime.block_on(async { request.send().await?.json().await }).unwrap();
    assert_eq!(problem["status"], 400);
    let refusals = commands.map(|command| cluster.cli(command).unwrap_err());
    for refusal in refusals.iter().map(String::as_str).chain(problem["detail"].as_str()) {
        assert!(refusal.contains(r#"the field "year" is repeated"#), "{refusal}");
    }
    let refusal = cluster.cli(&["bulk", "patch", "people", "{}", r#"{"year": 0, "year": null}"#]).unwrap_err();
    assert!(refusal.contains(r#"the patch is not valid: the field "year" is repeated"#), "{refusal}");
    assert!(cluster.cli(&["get", "people", "ann"]).unwrap().contains("2010"));
}

#[test]
fn an_erasure_spares_the_documents_that_change_during_its_question() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let put =
        |key, status: &str| cluster.cli(&["put", "people", key, &json!({ "status": status }).to_string()]).unwrap();
    cluster.cli(&["collection", "create", "people"]).unwrap();
    put("ann", "former");
    put("bo", "former");
    // `script` gives the command a terminal.
    let mut erasure = Command::new("script")
        .args(["--quiet", "--return", "--command", r#""$SKERRY" erase people --where "$FILTER""#, "/dev/null"])
        .envs([("SKERRY", BINARIES.skerry), ("SKERRY_URL", &cluster.url(0)), ("FILTER", r#"{"status": "former"}"#)])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut screen = BufReader::new(erasure.stdout.take().unwrap());
    let mut shown = Vec::new();
    while !shown.ends_with(b"[y/N]") {
        assert_ne!(screen.read_until(b']', &mut shown).unwrap(), 0, "{}", String::from_utf8_lossy(&shown));
    }
    put("ann", "active");
    put("cy", "former");
    erasure.stdin.as_mut().unwrap().write_all(b"y\n").unwrap();
    let mut report = String::new();
    screen.read_to_string(&mut report).unwrap();
    assert_eq!(erasure.wait().unwrap().code(), Some(1), "{report}");
    assert!(report.contains(r#""ann" no longer matches"#), "{report}");
    let exists = |key| cluster.cli(&["get", "people", key]).is_ok();
    assert_eq!(["ann", "bo", "cy"].map(exists), [true, false, true]);
}

#[test]
fn a_dry_run_that_a_route_lacks_changes_nothing() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "people"]).unwrap();
    cluster.cli(&["put", "people", "ann", r#"{"left": "2010-01-01T00:00:00Z"}"#]).unwrap();
    let requests = [
        ("POST", "/erase?dry_run=true", Some(json!({ "keys": ["ann"] }))),
        ("POST", "/documents/ann/erase?history=true", None),
        ("POST", "/documents/ann/erase", Some(json!({ "dry_run": true }))),
        ("PUT", "/expiry?dry_run=true", Some(json!({ "field": "left", "after_seconds": 0 }))),
        ("DELETE", "?dry_run=true", None),
    ];
    for (method, path, body) in requests {
        let url = format!("{}/v1/collections/people{path}", cluster.url(0));
        assert_eq!(http(&url, method, body.as_ref()).unwrap().0, 400, "{method} {path}");
    }
    assert!(cluster.cli(&["get", "people", "ann"]).unwrap().contains("2010"));
}

#[test]
fn a_dry_run_promises_no_patch_of_counters() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "visits", "--policy", "counter"]).unwrap();
    let refusal = cluster.cli(&["bulk", "patch", "visits", "{}", r#"{"value": 1}"#, "--dry-run"]).unwrap_err();
    assert!(refusal.contains("visits cannot be patched"), "{refusal}");
}

#[test]
fn slips_on_the_command_line_are_understood_or_explained() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "people"]).unwrap();
    cluster.cli(&["put", "people", "ann", r#"{"visits": 1}"#]).unwrap();
    let cases: [(&[&str], &str); 6] = [
        (&["bulk", "patch", "people", "{}", r#"{"visits": {"$inc": 1}}"#, "--dry-run"], "a patch has no operators"),
        (&["bulk", "delete", "people", "--where", "{}", "--dry-run"], "would delete 1 document"),
        (&["undo", "no-such-id"], "`skerry undo` lists the ids"),
        (&["erase", "people", "--where", r#"{"visits": 2}"#], "no document matches"),
        (&["erase", "people", "ann"], "nobody has answered yes"),
        (&["erase", "peeple", "ann", "--yes"], "peeple"),
    ];
    for (arguments, words) in cases {
        let mut command = Command::new(BINARIES.skerry);
        let ended = command.args(arguments).env("SKERRY_URL", cluster.url(0)).output().unwrap();
        let shown = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        assert!(shown.contains(words), "{arguments:?}: {shown}");
    }
    assert!(cluster.cli(&["get", "people", "ann"]).unwrap().contains("visits"));
}
