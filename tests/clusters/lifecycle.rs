//! Erasure, expiry, the fading of removed values, stubs and sizes.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, http, http_client, metrics, run, until, until_periodic};

use super::requests::{BINARIES, create, read, write};
use super::restore::restored;

const SHORT_HISTORY: [&str; 4] = ["--history", "1", "--read-grace", "1"];
/// No four letters repeat in these, so LZ4 stores them as they are.
const SECRET: &str = "q7Xv2Lr9Tz4Kb8Wm3Hd6Yp1Nc5Gf0Js";
const UNSENT: &str = "E3uZ8aR1oV6iM4wB9yS2kD7gQ5nU0xC";
const KEPT: &str = "h5Pj0Ft8Al3Oe7Iu2Zs9Rk4Vy6Bq1Mw";
/// Ended epochs are deleted once a minute, and an edge scrubs at most as often.
const MINUTE: Duration = Duration::from_secs(60);

fn files_have(path: &Path, text: &str) -> bool {
    has_text(path, &text[8..24])
}

/// Whether a file below this path has the text.
pub(super) fn has_text(path: &Path, text: &str) -> bool {
    match path.read_dir() {
        Ok(all) => all.flatten().any(|entry| has_text(&entry.path(), text)),
        Err(_) => memchr::memmem::find(&std::fs::read(path).unwrap_or_default(), text.as_bytes()).is_some(),
    }
}

fn get(url: &str, path: &str) -> Value {
    http(&format!("{url}/v1/{path}"), "GET", None).unwrap().1
}

/// A change feed is read up to its third resolved moment.
fn body(url: &str, path: &str) -> String {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let (mut response, mut body) =
            (http_client().build().unwrap().get(format!("{url}/v1/{path}")).send().await.unwrap(), String::new());
        while body.matches(r#""resolved""#).count() < 3
            && let Some(chunk) = response.chunk().await.unwrap()
        {
            body += &String::from_utf8_lossy(&chunk);
        }
        body
    })
}

fn set(edge: &Edge, state: &str) {
    assert!(http(&format!("{}/v1/sync/{state}", edge.url()), "POST", None).unwrap().0 < 300);
}

/// Also waits for what the core has.
fn sync(edge: &Edge) {
    until("a sync", || http(&format!("{}/v1/sync", edge.url()), "POST", None).ok().filter(|(status, _)| *status < 300));
}

fn holders(url: &str) -> Vec<String> {
    let copies = get(url, "erasures")["copies"].take();
    copies
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it[if it["kind"] == "archive" { "kind" } else { "name" }].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn an_erased_text_leaves_all_files_beside_an_offline_edge_a_paused_link_and_a_restore() {
    let city = |name, nodes, shards| {
        let cluster = Cluster::start_with(BINARIES, nodes, shards, &SHORT_HISTORY);
        cluster.cli(&["cluster", "name", name]).unwrap();
        cluster
    };
    let (north, south) = (city("north", 3, 2), city("south", 1, 1));
    let (url, cli) = (north.url(0), |arguments: &[&str]| north.cli(arguments).unwrap());
    let archive = format!("file://{}", north.folder().join("archive").display());
    cli(&["replica", "link", &south.url(0)]);
    cli(&["backup", "archive", &archive]);
    let collections = [("people", "lww"), ("accounts", "strict"), ("tags", "set")];
    collections.into_iter().for_each(|(name, policy)| create(&url, name, policy));
    cli(&["index", "create", "people", "by-phone", "--fields", "phone"]);
    let (offline, selecting) =
        (Edge::start(&north, "offline"), Edge::start_with(&north, "selecting", &["--subscribe", "people:team=red"]));
    sync(&selecting);
    assert_eq!(write(&selecting.url(), "PUT", "people", "ann", &json!({ "phone": SECRET, "team": "red" })), 201);
    assert_eq!(write(&url, "PUT", "people", "bob", &json!({ "phone": KEPT, "team": "red" })), 201);
    assert_eq!(write(&url, "PUT", "accounts", "ann", &json!({ "iban": SECRET, "scan": "x".repeat(100_000) })), 201);
    assert!(write(&url, "POST", "tags", "ann/operations", &json!({ "add": [SECRET] })) < 300);
    sync(&selecting);
    sync(&offline);
    until("the link", || collections.iter().all(|(name, _)| read(&south.url(0), name, "ann").is_some()).then_some(()));
    cli(&["restore-point", "create", "before"]);
    let folders = [north.data(0), north.data(1), south.data(0), offline.data().to_owned(), selecting.data().to_owned()];
    assert!(folders.iter().all(|folder| files_have(folder, SECRET)), "the search cannot read all folders");

    set(&offline, "offline");
    cli(&["replica", "pause", "south"]);
    for server in [offline.url(), south.url(0)] {
        assert_eq!(write(&server, "PATCH", "people", "ann", &json!({ "mobile": UNSENT })), 200);
    }
    assert!(north.cli(&["erase", "people", "ann"]).unwrap_err().contains("--yes"));
    cli(&["erase", "people", "--where", &json!({ "phone": SECRET }).to_string(), "--yes"]);
    cli(&["erase", "accounts", "ann", "--yes"]);
    north.cli_at(1, &["erase", "tags", "ann", "--yes"]).unwrap();
    let named = holders(&url);
    assert!(["archive", "south", "offline"].iter().all(|name| named.iter().any(|it| it == name)), "{named:?}");
    assert!(cli(&["audit"]).contains("/people/documents/ann/erase"));

    set(&offline, "online");
    cli(&["replica", "resume", "south"]);
    sync(&offline);
    let notice = get(&offline.url(), "stranded").to_string();
    assert!(notice.contains("erased") && !notice.contains(UNSENT), "{notice}");
    let (_node, restored_url) = restored(&north, &archive, "before", &["--copy"]);
    until("the restored node", || {
        collections
            .iter()
            .all(|(name, _)| get(&restored_url, &format!("collections/{name}/documents/ann"))["status"] != 503)
            .then_some(())
    });
    assert!(collections.iter().all(|(name, _)| read(&restored_url, name, "ann").is_none()));
    assert_eq!(holders(&restored_url)[0], "node-1");

    until_periodic(MINUTE, "the nodes", || {
        (holders(&url) == ["archive", "south"] && holders(&south.url(0)) == ["north"]).then_some(())
    });
    for (at, folder) in folders.iter().enumerate() {
        let is_clean = || !files_have(folder, SECRET) && !files_have(folder, UNSENT) && files_have(folder, KEPT);
        // An edge is told, but reports nothing.
        if at < 3 {
            assert!(is_clean(), "{}", folder.display())
        } else {
            until_periodic(2 * MINUTE, folder.display(), || is_clean().then_some(()))
        }
    }
    for server in [url, south.url(0), restored_url, offline.url(), selecting.url()] {
        let (status, problem) =
            http(&format!("{server}/v1/collections/people/documents/ann"), "PUT", Some(&json!({ "team": "red" })))
                .unwrap();
        assert_eq!((status, &problem["reason"]), (422, &json!("erased")), "{server}");
        assert_eq!(
            (read(&server, "people", "ann"), read(&server, "people", "bob").is_some()),
            (None, true),
            "{server}"
        );
    }
}

#[test]
fn no_read_of_the_past_shows_erased_values() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    for (name, policy, is_whole) in
        [("a", "lww", true), ("b", "strict", true), ("c", "lww", false), ("d", "strict", false)]
    {
        create(&url, name, policy);
        let before = body(&url, &format!("changes?collection={name}&resolved=1"));
        let cursor = before
            .lines()
            .find_map(|line| Some(serde_json::from_str::<Value>(line).ok()?["cursor"].as_str()?.to_owned()))
            .unwrap();
        let (document, rest) = (format!("collections/{name}/documents/ann"), json!({ "notes": "x".repeat(20_000) }));
        assert_eq!(write(&url, "PUT", name, "ann", &json!({ "phone": SECRET, "notes": rest["notes"] })), 201);
        let moment = get(&url, &format!("{document}/history"))["versions"][0]["scn"].as_str().unwrap().to_owned();
        assert_eq!(write(&url, "PATCH", name, "ann", &json!({ "phone": null })), 200);
        let paths = [
            format!("{document}?as_of={moment}"),
            format!("{document}/history?values=true"),
            format!("{document}/history?values=true&as_of={moment}"),
            format!("collections/{name}/documents?as_of={moment}"),
            format!("collections/{name}/query?as_of={moment}"),
            format!("changes?collection={name}&since={cursor}&resolved=1"),
        ];
        let showing = || Vec::from_iter(paths.iter().filter(|path| body(&url, path).contains(SECRET)).cloned());
        assert_eq!(showing(), paths);
        cluster.cli(&["erase", name, "ann", "--yes", "--history"][..if is_whole { 4 } else { 5 }]).unwrap();
        assert_eq!(showing(), [""; 0]);
        assert_eq!(read(&url, name, "ann"), (!is_whole).then_some(rest));
        assert_eq!(write(&url, "PATCH", name, "ann", &json!({ "phone": KEPT })), if is_whole { 422 } else { 200 });
    }
    let edge = Edge::start(&cluster, "new");
    sync(&edge);
    assert!(files_have(edge.data(), KEPT) && !files_have(edge.data(), SECRET));
    assert!(holders(&url).contains(&"new".to_owned()), "the core cannot know whether an edge had the old values");

    create(&url, "e", "json");
    assert_eq!(write(&url, "PUT", "e", "ann", &json!({ "phone": SECRET })), 201);
    sync(&edge);
    set(&edge, "offline");
    for (server, phone) in [(edge.url(), 1), (url, 2)] {
        assert_eq!(write(&server, "PATCH", "e", "ann", &json!({ "phone": phone })), 200);
    }
    set(&edge, "online");
    sync(&edge);
    assert!(cluster.cli(&["erase", "e", "ann", "--yes", "--history"]).unwrap_err().contains("settle them first"));
}

#[test]
fn refused_work_loses_its_content_at_the_core_and_on_a_device_that_has_dropped_the_document() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let url = cluster.url(0);
    create(&url, "people", "lww");
    assert_eq!(write(&url, "PUT", "people", "ann", &json!({ "team": "red" })), 201);
    let edge = Edge::start_with(&cluster, "van", &["--subscribe", "people:team=red"]);
    sync(&edge);
    set(&edge, "offline");
    assert_eq!(write(&edge.url(), "PATCH", "people", "ann", &json!({ "mobile": UNSENT })), 200);
    cluster.cli(&["schema", "set", "people", r#"{"properties": {"mobile": {"type": "number"}}}"#]).unwrap();
    assert_eq!(write(&url, "PATCH", "people", "ann", &json!({ "team": "blue" })), 200);
    set(&edge, "online");
    sync(&edge);
    let listing = || {
        [get(&url, "stranded-documents"), get(&edge.url(), "stranded")].map(|list| list.to_string().contains(UNSENT))
    };
    until("both lists", || (listing() == [true; 2]).then_some(()));
    cluster.cli(&["erase", "people", "ann", "--yes"]).unwrap();
    assert!(!listing()[0]);
    until_periodic(MINUTE, "the device", || (!listing()[1] && !files_have(edge.data(), UNSENT)).then_some(()));
}

#[test]
fn only_a_document_with_a_removed_value_fades_and_only_once() {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &[&SHORT_HISTORY[..], &["--rejoin-window", "2"]].concat());
    let url = cluster.url(0);
    cluster.cli(&["collection", "create", "people", "--policy", "lww", "--template", r#"{"name": ""}"#]).unwrap();
    let etag =
        |key: &str| get(&url, &format!("collections/people/documents/{key}/history"))["versions"][0]["etag"].take();
    let patch = |key: &str, fields: Value| {
        http(&format!("{url}/v1/collections/people/documents/{key}"), "PATCH", Some(&fields)).unwrap().1["etag"].take()
    };
    let fade = |key| {
        patch(key, json!({ "name": key, "phone": SECRET }));
        let written = patch(key, json!({ "phone": null }));
        until("a new epoch", || Some(etag(key)).filter(|etag| *etag != written))
    };
    patch("added", json!({ "name": "Al" }));
    let (added, first) = (patch("added", json!({ "phone": KEPT })), fade("first"));
    fade("second");
    assert_eq!((etag("added"), etag("first")), (added, first));
    let edge = Edge::start(&cluster, "new");
    sync(&edge);
    assert_eq!(read(&edge.url(), "people", "first"), Some(json!({ "name": "first" })));
    assert!(files_have(edge.data(), KEPT) && !files_have(edge.data(), SECRET));
}

#[test]
fn a_creation_over_a_stub_blends_with_no_late_edit() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    create(&url, "notes", "lww");
    let (mut creator, late) = (Edge::start(&cluster, "creator"), Edge::start(&cluster, "late"));
    for (key, is_late_first) in [("a", true), ("b", false)] {
        assert_eq!(write(&url, "PUT", "notes", key, &json!({ "old": 1 })), 201);
        sync(&late);
        sync(&creator);
        set(&late, "offline");
        assert_eq!(write(&late.url(), "PATCH", "notes", key, &json!({ "late": 1 })), 200);
        cluster.cli(&["delete", "notes", key]).unwrap();
        sync(&creator);
        set(&creator, "offline");
        assert_eq!(write(&creator.url(), "PUT", "notes", key, &json!({ "new": 1 })), 201);
        assert_eq!(write(&creator.url(), "PATCH", "notes", key, &json!({ "more": 1 })), 200);
        if is_late_first {
            set(&late, "online");
            sync(&late);
        }
        creator.restart();
        sync(&creator);
        set(&late, "online");
        sync(&late);
        sync(&creator);
        for server in [url.clone(), creator.url(), late.url()] {
            assert_eq!(read(&server, "notes", key), Some(json!({ "new": 1, "more": 1 })), "{key} at {server}");
        }
        assert_eq!(get(&creator.url(), "stranded")["stranded"], json!([]));
    }
}

#[test]
fn an_expiry_deletes_past_times_and_pauses_after_a_restore() {
    let cluster = Cluster::start_with(BINARIES, 1, 2, &SHORT_HISTORY);
    let (url, cli) = (cluster.url(0), |arguments: &[&str]| cluster.cli(arguments).unwrap());
    let archive = format!("file://{}", cluster.folder().join("archive").display());
    create(&url, "orders", "lww");
    let times = [json!("2020-01-01T00:00:00Z"), json!("2999-01-01T00:00:00Z"), json!("2020-01-01"), json!(5)];
    for (kind, at) in times.iter().enumerate() {
        let puts = Vec::from_iter(
            (0..600).map(|n| json!({ "put": format!("{kind}-{n}"), "value": { "closed": { "at": at } } })),
        );
        assert_eq!(
            http(&format!("{url}/v1/collections/orders/documents"), "POST", Some(&json!({ "write": puts }))).unwrap().0,
            200
        );
    }
    let set = ["collection", "set-expiry", "orders", "--field", "closed.at", "--after", "30d", "--dry-run"];
    assert!(cli(&set).contains("would delete 600 now and 600 later; 1200 without"));
    cli(&set[..7]);
    let size = until("the expiry", || {
        Some(get(&url, "collections/orders/size"))
            .filter(|it| it["documents"] == 1_800 && it["indexes"][0]["entries"] == 1_800)
    });
    assert_eq!(
        size["bytes"],
        times[1..].iter().map(|at| 600 * json!({ "closed": { "at": at } }).to_string().len()).sum::<usize>()
    );
    until("the metric", || {
        (metrics(&url, r#"skerry_collection_documents{collection="orders"}"#) == 1_800.0).then_some(())
    });

    cli(&["backup", "archive", &archive]);
    let (_node, url) = restored(&cluster, &archive, "end", &["--copy"]);
    assert!(
        run(BINARIES.skerry, &url, &["collection", "show", "orders"]).unwrap().contains("30d after closed.at; paused")
    );
}

#[test]
fn the_list_of_replicas_names_the_application() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "notes", "lww");
    let edge = Edge::start_with(&cluster, "shop", &["--app", "till 2.1"]);
    sync(&edge);
    assert!(cluster.cli(&["replica", "list"]).unwrap().contains("till 2.1"));
    assert_eq!(get(&cluster.url(0), "replicas/shop")["version"], env!("CARGO_PKG_VERSION"));
}
