//! The restore of a collection undoes no transaction in part.

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http, metric};

use super::requests::{BINARIES, create, read, write};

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
    // The first run is interrupted before its fence, or after its first document.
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
