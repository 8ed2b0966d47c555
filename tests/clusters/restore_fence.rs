//! The restore of a collection undoes no transaction in part.

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http};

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
