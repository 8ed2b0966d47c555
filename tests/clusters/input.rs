//! What people type is understood, or they are told.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Map, Value, json};
use skerry_tests::processes::{Cluster, Edge, http, run, until, until_periodic};

use super::requests::BINARIES;

struct Core(Cluster);

impl Core {
    /// With the collection `goods`. The short history lets an expiry look every second.
    fn start() -> Self {
        let core = Self(Cluster::start_with(BINARIES, 1, 2, &["--history", "1s"]));
        core.must("collection create goods --policy lww");
        core
    }

    /// Returns whether the command has succeeded, and all that it has printed.
    fn run(&self, line: &str) -> (bool, String) {
        let mut command = Command::new(BINARIES.skerry);
        command.env("SKERRY_URL", self.0.url(0)).env("XDG_STATE_HOME", self.0.folder()).current_dir(self.0.folder());
        let done = command.args(line.split(' ')).output().unwrap();
        (done.status.success(), String::from_utf8([done.stderr, done.stdout].concat()).unwrap())
    }

    #[track_caller]
    fn must(&self, line: &str) -> String {
        let (is_done, said) = self.run(line);
        assert!(is_done, "{line}: {said}");
        said
    }

    fn import(&self, table: &str, options: &str) -> (bool, String) {
        std::fs::write(self.0.folder().join("table.csv"), table).unwrap();
        self.run(format!("import goods table.csv --key-field sku {options}").trim_end())
    }

    fn get(&self, key: &str) -> Option<Value> {
        self.0.cli(&["get", "goods", key]).ok().map(|text| text.parse().unwrap())
    }
}

#[test]
fn days_and_hours_are_those_of_python_at_the_core_and_at_an_offline_edge() {
    let printed = Command::new("python3").args(["-c", include_str!("zones.py")]).output().unwrap();
    let oracle: Value = serde_json::from_slice(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"));
    let core = Core::start();
    let lines = oracle["times"].as_array().unwrap().iter().enumerate().map(|(sku, at)| format!("{sku},{at}\n"));
    assert!(core.import(&format!("sku,at\n{}", String::from_iter(lines)), "").0);
    let edge = Edge::start(&core.0, "shop");
    for command in ["sync", "offline"] {
        run(BINARIES.edge, &edge.url(), &[command]).unwrap();
    }
    let cases = oracle["counts"].as_array().unwrap();
    assert_eq!(cases.len(), 20);
    for (case, url) in cases.iter().flat_map(|case| [(case, core.0.url(0)), (case, edge.url())]) {
        let query = json!({ "group": { "by": [case[1]], "values": { "n": "$count" }, "time_zone": case[0] } });
        let (_, answer) = http(&format!("{url}/v1/collections/goods/query"), "POST", Some(&query)).unwrap();
        let entry = |group: &Value| (group[case[1].as_str().unwrap()].as_str().unwrap().to_owned(), group["n"].clone());
        let counts = Map::from_iter(answer["groups"].as_array().unwrap().iter().map(entry));
        assert!(case[2] == Value::Object(counts), "{} by {} at {url}", case[0], case[1]);
    }
    let (is_done, said) = core.run("find goods --group-by $day(at) --time-zone Europe/Atlantis");
    assert!(!is_done && said.contains("there is no time zone"), "{said}");
}

#[test]
fn a_table_keeps_the_names_and_types_of_existing_fields() {
    let core = Core::start();
    // The sample has only these, so the types of the two documents in the middle come from themselves.
    let rows = ["a", "z"].into_iter().flat_map(|end| (0..200).map(move |number| format!("{end}{number},1\n")));
    assert!(core.import(&format!("sku,unit_price\n{}", String::from_iter(rows)), "").0);
    core.must(r#"put goods rope {"sku":"rope","unit_price":1.5,"active":true,"tags":["old"],"shelf":"123"}"#);
    core.must(r#"put goods tent {"sku":"tent","shelf":4,"tags":[]}"#);
    let table = "SKU;Unit Price;Active;Tags;Shelf\nrope;3,5;FALSCH;\"[\"\"new\"\"]\";0456\na0;n/a;;;\ntent;;;new;5\na1;2,25;;;\n";
    for options in ["--patch --dry-run", "--patch"] {
        let (is_done, said) = core.import(table, options);
        assert!(!is_done && said.contains("2 of 4 lines"), "{said}");
        assert!(
            said.contains(r#"line 3: "n/a" in the column "unit_price""#) && said.contains(r#"line 4: "new""#),
            "{said}"
        );
    }
    let rope = json!({ "sku": "rope", "unit_price": 3.5, "active": false, "tags": ["new"], "shelf": "0456" });
    assert_eq!(core.get("rope"), Some(rope));
    assert_eq!(core.get("tent").unwrap()["shelf"], 4);
    assert!(!core.import("sku,unit_price\na0,n/a\na2,7\n", "").0);
    let prices = || ["a0", "a1", "a2"].map(|key| core.get(key).unwrap()["unit_price"].take());
    assert_eq!(prices(), [json!(1), json!(2.25), json!(7)]);
    assert!(core.import("sku,unit_price\na0,n/a\n", "--patch --type unit_price=text").0);
    assert_eq!(prices()[0], "n/a");
}

#[test]
fn a_patch_from_a_spreadsheet_spoils_no_time_and_no_code() {
    let core = Core::start();
    let before = json!({ "sku": "007", "due": "2999-01-01T00:00:00Z", "zip": "01234" });
    core.must(&format!("put goods 007 {before}"));
    for (table, advice) in [
        ("sku,due\n007,1/1/2999 0:00\n", "--date"),
        ("sku,due\n007,2999-01-01\n", "--date"),
        ("sku,zip\n007,1234\n", "leading zeros"),
    ] {
        let (is_done, said) = core.import(table, "--patch");
        assert!(!is_done && said.contains(advice), "{said}");
    }
    assert_eq!(core.get("007"), Some(before));
    let (_, said) = core.import("sku,Due\n7,1.1.2999\n", "--patch --date due=%d.%m.%Y");
    assert!(core.import("sku,D-UE\n007,2.1.2999\n", "--patch --date D-UE=%d.%m.%Y --time-zone UTC").0);
    assert_eq!(core.get("007").unwrap()["due"], "2999-01-02T00:00:00.000Z");
    assert!(
        said.contains("no expiry reads") && said.contains("without a document to patch, which create one: 1"),
        "{said}"
    );
}

#[test]
fn a_time_expires_at_the_same_moment_with_each_offset() {
    let core = Core::start();
    let now = jiff::Timestamp::now();
    let keys = |age: &'static str| [-11, 0, 14].map(|hours| (format!("{age}{hours}"), jiff::tz::offset(hours)));
    for (age, time) in [("old", now - Duration::from_secs(3_700)), ("new", now - Duration::from_secs(1_800))] {
        for (key, offset) in keys(age) {
            core.must(&format!(r#"put goods {key} {{"at":"{}"}}"#, time.display_with_offset(offset)));
        }
    }
    assert!(!core.must("collection set-expiry goods --field at --after 1h").contains("warning"));
    let are_gone = || keys("old").iter().all(|(key, _)| core.get(key).is_none()).then_some(());
    until_periodic(Duration::from_secs(1), "the expiry", are_gone);
    assert!(keys("new").iter().all(|(key, _)| core.get(key).is_some()));
}

#[test]
fn a_setting_that_can_have_no_effect_says_so() {
    let core = Core::start();
    core.must(r#"put goods rope {"total":3,"shop":7,"at":"2999-01-01T00:00:00Z"}"#);
    for (line, advice) in [
        ("find goods --sum /total", "did you mean total?"),
        ("find goods --group-by $day(total)", "but one has 3"),
        ("find goods --search rope --in totl", "did you mean total?"),
        ("find goods --sort /total", "did you mean total?"),
        ("index create goods by-total --fields Total", "did you mean total?"),
        ("collection set-expiry goods --field /at --after 1d", "did you mean at?"),
        ("token create till --may read:goods:shop=7", "write $number(shop)="),
    ] {
        let said = core.must(line);
        assert!(said.contains("warning: no sampled document of goods") && said.contains(advice), "{line}: {said}");
    }
    let (is_done, said) = core.run("token create other --may read:goods:status!=closed");
    assert!(!is_done && said.contains("its only operator"), "{said}");
}

#[test]
fn an_edge_selects_by_a_number_and_refuses_a_new_operator() {
    let core = Core::start();
    for (key, document) in
        [("a", r#"{"shop":7,"done":false}"#), ("b", r#"{"shop":"7","done":false}"#), ("c", r#"{"shop":7}"#)]
    {
        core.must(&format!("put goods {key} {document}"));
    }
    let mut edge = Edge::start_with(&core.0, "shop", &["--subscribe", "goods:$number(shop)=7,$boolean(done)=false"]);
    let url = edge.url();
    let ask = |line: &str| run(BINARIES.edge, &url, &Vec::from_iter(line.split(' ')));
    let held = || ["a", "b", "c"].map(|key| ask(&format!("get goods {key}")).is_ok());
    ask("sync").unwrap();
    assert_eq!(held(), [true, false, false]);
    core.must(r#"put goods a {"shop":7,"done":true}"#);
    core.must(r#"put goods c {"shop":[6,7],"done":false}"#);
    edge.restart();
    until("the other document", || (held() == [false, false, true]).then_some(()));
    assert!(ask("subscription set goods:status!=closed").unwrap_err().contains("its only operator"));
}

#[test]
fn a_dry_run_changes_nothing() {
    let core = Core::start();
    let archive = format!("file://{}", core.0.folder().join("archive").display());
    for line in [
        r#"put goods rope {"at":"2999-01-01T00:00:00Z"}"#,
        r#"schema set goods {"type":"object"}"#,
        "collection set-expiry goods --field at --after 1d",
        "collection set-reviewers goods office",
        "token create till --may read",
        &format!("backup archive {archive}"),
        "restore-point create before",
    ] {
        core.must(line);
    }
    let state = || {
        [
            "get goods rope",
            "collection show goods",
            "schema show goods",
            "index list goods",
            "token list",
            "restore-point list",
            "backup places",
            "attachments status",
        ]
        .map(|line| core.must(line))
    };
    until("the index", || core.must("index list goods").contains("ready").then_some(()));
    let before = state();
    for line in [
        "delete goods rope",
        "collection delete goods",
        "collection remove-expiry goods",
        "collection remove-reviewers goods",
        "index drop goods expiry",
        "schema remove goods",
        "token revoke till",
        "restore-point delete before",
        "backup prune --keep 0s",
        "backup archive --off",
        "attachments store file:///nowhere --empty",
        "cluster replace 1 --by 2 --http http://127.0.0.1:1 --node 127.0.0.1:2",
        "replica remove node-1",
        "replica retire munich",
    ] {
        let said = core.must(&format!("{line} --dry-run"));
        assert!(said.starts_with("would "), "{line}: {said}");
    }
    for line in [
        "token revoke x",
        "cluster remove 1",
        "replica retire node-1",
        "issuer remove x",
        "backup forget file:///x",
        "collection remove-rule goods",
        "attachments resume",
        "stranded discard 00",
    ] {
        let (is_done, said) = core.run(&format!("{line} --dry-run"));
        assert!(!is_done && said.starts_with("error: "), "{line}: {said}");
    }
    assert_eq!(state(), before);
}

/// Leaves files in each folder as Windows and macOS do.
fn litter(folder: &Path) {
    folder
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .for_each(|path| litter(&path));
    for name in ["desktop.ini", "._0.jnl", ".DS_Store", "Thumbs.db"] {
        std::fs::write(folder.join(name), "stray").unwrap();
    }
}

#[test]
fn stray_files_stop_no_node_no_edge_and_no_backup() {
    let mut core = Core::start();
    let archive = core.0.folder().join("archive");
    std::fs::write(core.0.folder().join("photo"), "photo").unwrap();
    for line in [
        "put goods rope {}",
        "attach goods rope files.front photo",
        &format!("backup archive file://{}", archive.display()),
    ] {
        core.must(line);
    }
    let mut edge = Edge::start(&core.0, "shop");
    edge.synced();
    assert!(edge.process().stop() && core.0.node(0).stop());
    std::fs::create_dir(core.0.folder().join("restored")).unwrap();
    litter(core.0.folder());
    core.0.start_node(0);
    core.0.ready();
    edge.restart();
    assert!(run(BINARIES.edge, &edge.url(), &["get", "goods", "rope"]).unwrap().contains("front"));
    let pruned = core.must("backup prune --keep 2w");
    assert!(pruned.starts_with("deleted "), "a warning comes first: {pruned}");
    core.must("backup verify");
    core.must(&format!("restore --from file://{} --at end --data restored --copy", archive.display()));
}

#[test]
fn an_undo_goes_to_the_node_of_its_change() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let skerry = |arguments: &[&str]| {
        let done = Command::new(BINARIES.skerry)
            .env("XDG_STATE_HOME", cluster.folder())
            .env_remove("SKERRY_URL")
            .args(arguments)
            .output()
            .unwrap();
        assert!(done.status.success(), "{done:?}");
        serde_json::from_slice::<Value>(&done.stdout).unwrap()
    };
    cluster.cli(&["collection", "create", "goods"]).unwrap();
    cluster.cli(&["put", "goods", "rope", "{}"]).unwrap();
    let report = skerry(&["--url", &cluster.url(0), "bulk", "delete", "goods", "{}", "--json"]);
    let id = report["undo"].as_str().unwrap().strip_prefix("skerry undo ").unwrap();
    // Without the node in its journal, the undo would go to the default port, where no test has a server.
    assert!(std::fs::read_to_string(cluster.folder().join("skerry/undo").join(id)).unwrap().contains(&cluster.url(0)));
    assert_eq!(skerry(&["undo", id, "--json"])["reverted"], 1);
}

#[test]
fn an_error_shows_no_token_and_no_control_character() {
    let core = Core::start();
    let token = core.must("token create till --may read");
    let token = token.trim();
    for line in [
        format!("get goods rope --token {token}"),
        format!("get goods rope --token @{token}"),
        format!("get goods rope {token}"),
        format!("get goods {token}"),
        format!("token revoke {token}"),
        format!("get goods rope --token {}", &token[7..]),
        "get goods \u{1b}[31m".to_owned(),
        "get goods rope --\u{1b}[31m".to_owned(),
    ] {
        let (is_done, said) = core.run(&line);
        assert!(!is_done && !said.contains(&token[10..30]) && !said.contains('\u{1b}'), "{said}");
    }
}
