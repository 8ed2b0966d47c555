//! The restore of a collection undoes no transaction in part, and brings all settings back.

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http, http_client, metric, until};

use super::requests::{BINARIES, create, read, write};
use super::restore::restored;

const ACCOUNTS: usize = 300;

/// Adds amounts to accounts in one transaction.
fn add(url: &str, amounts: impl IntoIterator<Item = (usize, i64)>) -> (u16, Value) {
    let add = |(account, by)| json!({ "operate": format!("accounts/{account}"), "value": { "inc": by } });
    let body = json!({ "write": amounts.into_iter().map(add).collect::<Vec<_>>() });
    http(&format!("{url}/v1/transactions"), "POST", Some(&body)).unwrap()
}

#[test]
fn a_restore_beside_transfers_and_plain_writes_keeps_the_total() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    create(&url, "accounts", "counter");
    let (_, opened) = add(&url, (0..ACCOUNTS).map(|account| (account, 100)));
    let amounts = (1..).flat_map(|pair| [pair * pair, -pair * pair]);
    assert_eq!(add(&url, (0..ACCOUNTS).zip(amounts)).0, 200);
    let restore = ["restore", "--collection", "accounts", "--at", opened["scn"].as_str().unwrap()];
    std::thread::scope(|scope| {
        let restoring = scope.spawn(|| cluster.cli(&restore).unwrap());
        for account in (0..ACCOUNTS).cycle().step_by(7).take_while(|_| !restoring.is_finished()) {
            let (status, body) = add(&url, [(account, 5), ((account + 50) % ACCOUNTS, -5)]);
            assert!(matches!(status, 200 | 429), "{body}");
            assert_eq!(write(&url, "POST", "accounts", &format!("{account}/operations"), &json!({ "inc": 0 })), 200);
        }
    });
    assert_eq!(add(&url, [(0, 5), (1, -5)]).0, 200);
    let (_, page) = http(&format!("{url}/v1/collections/accounts/documents?limit=1000"), "GET", None).unwrap();
    let balances = page["documents"].as_array().unwrap().iter().map(|it| it["value"]["value"].as_i64().unwrap());
    assert_eq!(balances.sum::<i64>(), 30_000);
}

#[test]
fn an_interrupted_restore_keeps_transactions_out_until_it_is_repeated_or_abandoned() {
    let mut cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    create(&url, "accounts", "counter");
    let transfer = || add(&url, [(0, 5), (1, -5)]);
    let fence =
        |method, id: u8| http(&format!("{url}/v1/collections/accounts/restore?id={id:032}"), method, None).unwrap().0;
    let (_, first) = transfer();
    assert_eq!([fence("PUT", 1), fence("PUT", 2), fence("DELETE", 1)], [204, 204, 422]);
    cluster.kill(0);
    cluster.start_node(0);
    cluster.ready();

    let post = |path: &str| http(&format!("{url}/v1/transactions/{path}"), "POST", None).unwrap();
    let id = post("begin").1["transaction"].as_str().unwrap().to_owned();
    let deposit = |query: &str| write(&url, "POST", "accounts", &format!("0/operations{query}"), &json!({ "inc": 1 }));
    assert_eq!([deposit(""), deposit(&format!("?transaction={id}"))], [200, 200]);
    for ((status, problem), expected) in [(transfer(), 429), (post(&format!("{id}/commit")), 409)] {
        assert!(status == expected && problem["detail"].as_str().unwrap().contains("--abandon"), "{problem}");
    }
    create(&url, "savings", "counter");
    let restore = ["restore", "--collection", "accounts", "--at", first["scn"].as_str().unwrap(), "--url", &url];
    let restored = std::process::Command::new(BINARIES.skerry).args(restore).output().unwrap();
    let warning = String::from_utf8(restored.stderr).unwrap();
    assert!(restored.status.success() && warning.contains("only accounts goes back"), "{warning}");
    assert_eq!([transfer().0, fence("PUT", 3), transfer().0], [200, 204, 429]);
    cluster.cli(&["restore", "--collection", "accounts", "--abandon"]).unwrap();
    assert_eq!(transfer().0, 200);
    assert_eq!(read(&url, "accounts", "0"), Some(json!({ "value": 15 })));
}

/// `orders` with a schema and an index, and one order that breaks the schema. Returns the SCN of the last write.
fn shop(cluster: &Cluster) -> String {
    let url = cluster.url(0);
    ["accounts", "orders"].into_iter().zip(["counter", "strict"]).for_each(|(name, policy)| create(&url, name, policy));
    assert_eq!(write(&url, "PUT", "orders", "good", &json!({ "total": 1 })), 201);
    assert_eq!(write(&url, "PUT", "orders", "old", &json!({})), 201);
    cluster.cli(&["schema", "set", "orders", r#"{"required": ["total"]}"#]).unwrap();
    cluster.cli(&["index", "create", "orders", "by-total", "--fields", "total"]).unwrap();
    add(&url, [(0, 100)]).1["scn"].as_str().unwrap().to_owned()
}

#[test]
fn collections_go_back_together_or_not_at_all() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let (url, scn) = (cluster.url(0), shop(&cluster));
    ["good", "old"].into_iter().for_each(|key| assert_eq!(write(&url, "DELETE", "orders", key, &Value::Null), 200));
    let restore = ["restore", "--collection", "accounts,orders", "--at", &scn];
    for more in [&["--preview"][..], &[]] {
        let refused = cluster.cli(&[&restore[..], more].concat()).unwrap_err();
        assert!(refused.contains("refuses old documents: 1 (old)"), "{refused}");
        assert_eq!((add(&url, [(0, 1)]).0, read(&url, "orders", "good")), (200, None));
    }
    assert_eq!(read(&url, "accounts", "0"), Some(json!({ "value": 102 })));
    cluster.cli(&["schema", "remove", "orders"]).unwrap();
    let restored = cluster.cli(&restore).unwrap();
    assert!(restored.contains("accounts: changed back: 1 (0)\norders: restored: 2"), "{restored}");
    assert_eq!(read(&url, "accounts", "0"), Some(json!({ "value": 100 })));
}

#[test]
fn the_next_run_gives_a_created_collection_its_schema_and_indexes() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let (url, scn) = (cluster.url(0), shop(&cluster));
    let open = || {
        let gauge = metric(&url, "skerry_restores_open") > 0.0;
        [gauge, cluster.cli(&["status"]).unwrap().contains("orders is being restored")]
    };
    // A run of 0.4.0 is interrupted before its fence, or after its first document.
    for has_written in [false, true] {
        cluster.cli(&["collection", "delete", "orders", "--yes"]).unwrap();
        create(&url, "orders", "strict");
        if has_written {
            let fence = format!("{url}/v1/collections/orders/restore?id=73657474696e67730000000000000000");
            assert_eq!(http(&fence, "PUT", None).unwrap().0, 204);
            assert_eq!(write(&url, "PUT", "orders", "good", &json!({ "total": 1 })), 201);
        }
        assert_eq!(open(), [has_written; 2]);
        cluster.cli(&["restore", "--collection", "orders", "--at", &scn]).unwrap();
        assert_eq!((open(), read(&url, "orders", "old")), ([false; 2], Some(json!({}))));
        assert_eq!(write(&url, "PUT", "orders", "new", &json!({})), 422);
        assert!(cluster.cli(&["index", "list", "orders"]).unwrap().contains("by-total"));
    }
}

#[test]
fn only_its_home_restores_a_shared_collection() {
    let mesh = skerry_tests::cities::Mesh::start(BINARIES, 2, 1);
    create(&mesh.url(0), "accounts", "counter");
    super::links::until_collection(&mesh.cities[1], "accounts");
    let (_, first) = add(&mesh.url(1), [(0, 100)]);
    add(&mesh.url(1), [(0, 1)]);
    let restore = ["restore", "--collection", "accounts", "--at", first["scn"].as_str().unwrap()];
    for more in [&["--preview"][..], &[]] {
        let refused = mesh.cities[1].cli(&[&restore[..], more].concat()).unwrap_err();
        assert!(refused.contains("berlin is the home"), "{refused}");
    }
    let munich = &mesh.cities[1];
    munich.cli(&["replica", "remove", "berlin", "--home", "munich"]).unwrap();
    let refused = munich.cli(&restore).unwrap_err();
    assert!(refused.contains("skerry replica retire berlin"), "{refused}");
    assert_eq!(read(&mesh.url(1), "accounts", "0"), Some(json!({ "value": 101 })));
    munich.cli(&["replica", "retire", "berlin"]).unwrap();
    munich.cli(&restore).unwrap();
    assert_eq!(read(&mesh.url(1), "accounts", "0"), Some(json!({ "value": 100 })));
}

/// Gives `orders` every setting, and one order that its rule and its schema refuse. Returns the SCN of the last change.
fn with_every_setting(cluster: &Cluster) -> String {
    let url = cluster.url(0);
    let cli = |arguments: &[&str]| cluster.cli(arguments).unwrap();
    let options = json!({ "policy": "lww", "template": { "notes": "" }, "text": ["/notes"], "settle": true });
    assert_eq!(http(&format!("{url}/v1/collections/orders"), "PUT", Some(&options)).unwrap().0, 201);
    assert_eq!(write(&url, "PUT", "orders", "old", &json!({ "echo": 1 })), 201);
    let rule = cluster.folder().join("rule.wasm");
    std::fs::write(&rule, skerry_tests::RULE).unwrap();
    cli(&["plugin", "deploy", "rule", rule.to_str().unwrap()]);
    cli(&["collection", "set-rule", "orders", "rule"]);
    cli(&["schema", "set", "orders", r#"{"required": ["total"]}"#]);
    cli(&["collection", "set-expiry", "orders", "--field", "closed", "--after", "30d"]);
    create(&url, "accounts", "counter");
    add(&url, [(0, 1)]).1["scn"].as_str().unwrap().to_owned()
}

fn settings(url: &str) -> Option<Value> {
    let (status, settings) = http(&format!("{url}/v1/collections/orders/settings"), "GET", None).ok()?;
    (status == 200).then_some(settings)
}

#[track_caller]
fn check_in_force(url: &str) {
    assert_eq!(write(url, "PUT", "orders", "new", &json!({ "total": 1, "echo": 1 })), 422);
    assert_eq!(write(url, "PUT", "orders", "new", &json!({})), 422);
}

#[test]
fn a_deleted_collection_returns_with_every_setting() {
    let cluster = Cluster::start(BINARIES, 3, 2);
    let url = cluster.url(0);
    let scn = with_every_setting(&cluster);
    let before = settings(&url);
    let archive = format!("file://{}", cluster.folder().join("archive").display());
    cluster.cli(&["backup", "archive", &archive]).unwrap();
    cluster.cli(&["restore-point", "create", "before"]).unwrap();
    for source in [&["--at", &scn][..], &["--at", "before", "--from", &archive]] {
        cluster.cli(&["collection", "delete", "orders", "--yes"]).unwrap();
        let mut restore = std::process::Command::new(BINARIES.skerry);
        restore.args(["restore", "--collection", "orders", "--url", &cluster.url(1)]).args(source);
        let done = restore.output().unwrap();
        let warning = String::from_utf8(done.stderr).unwrap();
        assert!(
            done.status.success() && warning.contains("the expiry of orders (30d after closed) is paused"),
            "{warning}"
        );
        assert!(cluster.cli(&["collection", "show", "orders"]).unwrap().contains("30d after closed; paused"));
        assert_eq!(read(&url, "orders", "old"), Some(json!({ "echo": 1, "notes": "" })));
        assert_eq!(settings(&url), before);
        check_in_force(&url);
    }
    let names = Vec::from_iter(before.as_ref().unwrap().as_object().unwrap().keys());
    assert_eq!(names.len(), 5, "{names:?}");
    let (_node, copy) = restored(&cluster, &archive, "before", &["--copy"]);
    assert_eq!(Some(until("the restored node", || settings(&copy))), before);
}

#[test]
fn only_the_writes_of_an_open_restore_pass_the_rule_and_the_schema() {
    let mesh = skerry_tests::cities::Mesh::start(BINARIES, 2, 1);
    let home = &mesh.cities[0];
    let url = mesh.url(0);
    let scn = with_every_setting(home);
    let before = settings(&url).unwrap();
    home.cli(&["collection", "delete", "orders", "--yes"]).unwrap();
    let begin = format!("{url}/v1/collections/orders/settings?restore={:032}", 1);
    assert_eq!(http(&begin, "PUT", Some(&before)).unwrap().0, 204);
    assert_eq!(http(&begin, "PUT", Some(&json!({ "options": before["options"] }))).unwrap().0, 409);
    check_in_force(&url);
    let put_in_restore = |id: u8| {
        let request = http_client().build().unwrap().put(format!("{url}/v1/collections/orders/documents/forced"));
        let request = request.header("skerry-restore", format!("{id:032}")).header("content-type", "application/json");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { request.body(r#"{"echo": 1}"#).send().await }).unwrap().status().as_u16()
    };
    assert_eq!([put_in_restore(2), put_in_restore(1)], [422, 201]);

    // The next run takes over.
    home.cli(&["restore", "--collection", "orders", "--at", &scn]).unwrap();
    assert_eq!(put_in_restore(1), 422);
    assert_eq!(read(&url, "orders", "forced"), None);
    until("the link", || read(&mesh.url(1), "orders", "old"));
    until("the settings", || settings(&mesh.url(1)).filter(|linked| *linked == before));
}

#[test]
fn a_restore_names_the_old_settings_that_an_existing_collection_lacks() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let url = cluster.url(0);
    let scn = with_every_setting(&cluster);
    cluster.cli(&["collection", "remove-rule", "orders"]).unwrap();
    cluster.cli(&["schema", "remove", "orders"]).unwrap();
    let restore = ["restore", "--collection", "orders", "--at", &scn, "--url", &url];
    let warning = std::process::Command::new(BINARIES.skerry).args(restore).output().unwrap().stderr;
    let warning = String::from_utf8(warning).unwrap();
    assert!(warning.contains("lacks these old ones: schema, write rule\n"), "{warning}");
}

#[test]
fn collections_bring_their_plugins_from_the_archive_into_a_fresh_cluster() {
    let old = Cluster::start(BINARIES, 1, 1);
    with_every_setting(&old);
    let resolver = old.folder().join("resolver.wasm");
    std::fs::write(&resolver, skerry_tests::ASKING_RESOLVER).unwrap();
    old.cli(&["plugin", "deploy", "asking", resolver.to_str().unwrap()]).unwrap();
    for name in ["items", "parts"] {
        create(&old.url(0), name, "plugin:asking");
        assert_eq!(write(&old.url(0), "PUT", name, "1", &json!({ "name": name })), 201);
    }
    let backup = format!("file://{}", old.folder().join("backup").display());
    old.cli(&["backup", "create", "--to", &backup]).unwrap();

    let fresh = Cluster::start(BINARIES, 1, 2);
    fresh.cli(&["restore", "--collection", "items,parts,orders", "--from", &backup, "--at", "end"]).unwrap();
    for name in ["items", "parts"] {
        assert_eq!(read(&fresh.url(0), name, "1"), Some(json!({ "name": name })));
        assert!(fresh.cli(&["collection", "show", name]).unwrap().contains("plugin:asking"));
    }
    check_in_force(&fresh.url(0));
}
