//! Readers at the core and at edges see whole transactions: transfers keep the sum of all accounts.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, PATIENCE, http, http_client};
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout_at};

use super::requests::{BINARIES, create, write};

const ACCOUNTS: usize = 12;
const SUM: i64 = 1_200;

/// The first account pays `round` to each of the others.
fn transfer(url: &str, round: i64) {
    let balance = |account| if account == 0 { 100 - 11 * round } else { 100 + round };
    let put = |account| json!({ "put": format!("accounts/{account:02}"), "value": { "balance": balance(account) } });
    let body = json!({ "write": (0..ACCOUNTS).map(put).collect::<Vec<_>>() });
    let (status, answer) = http(&format!("{url}/v1/transactions"), "POST", Some(&body)).unwrap();
    assert_eq!(status, 200, "{answer}");
}

fn beside_transfers(read: impl FnOnce(&Cluster)) {
    let cluster = Cluster::start(BINARIES, 1, 4);
    let (url, is_done) = (cluster.url(0), AtomicBool::new(false));
    create(&url, "accounts", "strict");
    transfer(&url, 0);
    std::thread::scope(|scope| {
        scope.spawn(|| (1..).take_while(|_| !is_done.load(Ordering::Relaxed)).for_each(|round| transfer(&url, round)));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| read(&cluster)));
        is_done.store(true, Ordering::Relaxed);
        result.unwrap();
    });
}

fn sum<'a>(documents: impl IntoIterator<Item = &'a Value>) -> i64 {
    documents.into_iter().map(|document| document["value"]["balance"].as_i64().unwrap()).sum()
}

/// Reads the JSON in the lines of a stream, until `take` has returned `true` twenty times.
fn follow(request: impl FnOnce(reqwest::Client) -> reqwest::RequestBuilder, mut take: impl FnMut(Value) -> bool) {
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let (mut answer, mut text, mut taken) =
            (request(http_client().build().unwrap()).send().await.unwrap(), Vec::new(), 0);
        let end = Instant::now() + PATIENCE;
        while taken < 20 {
            text.extend(timeout_at(end, answer.chunk()).await.unwrap().unwrap().unwrap());
            assert!(Instant::now() < end, "only {taken} lines were taken");
            while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
                let line: Vec<_> = text.drain(..=end).collect();
                let line = serde_json::from_slice(line.strip_prefix(b"data:").unwrap_or(&line));
                taken += usize::from(line.is_ok_and(&mut take));
            }
        }
    });
}

#[test]
fn all_pages_of_a_list_or_query_show_one_moment() {
    beside_transfers(|cluster| {
        let accounts = format!("{}/v1/collections/accounts", cluster.url(0));
        let list = |cursor: &Value| {
            let cursor = cursor.as_str().map(|cursor| format!("&cursor={cursor}")).unwrap_or_default();
            http(&format!("{accounts}/documents?limit=5{cursor}"), "GET", None).unwrap().1
        };
        let query = |cursor: &Value| {
            let find = json!({ "sort": ["balance"], "limit": 5, "cursor": cursor });
            http(&format!("{accounts}/query"), "POST", Some(&find)).unwrap().1
        };
        for page in [&list as &dyn Fn(&Value) -> Value, &query].repeat(10) {
            let next = |last: &Value| last["cursor"].is_string().then(|| page(&last["cursor"]));
            let pages: Vec<_> = std::iter::successors(Some(page(&Value::Null)), next).collect();
            assert_eq!(sum(pages.iter().flat_map(|page| page["documents"].as_array().unwrap())), SUM, "{pages:?}");
        }
    });
}

fn check_live_results(url: &str) {
    let (url, mut shown) = (format!("{url}/v1/collections/accounts/query"), BTreeMap::new());
    let request = |client: reqwest::Client| {
        client.post(url).header("accept", "text/event-stream").header("content-type", "application/json").body("{}")
    };
    follow(request, |event| {
        let Some(changed) = event["documents"].as_array() else { return false };
        shown.extend(changed.iter().map(|found| (found["key"].to_string(), found.clone())));
        assert!(event["complete"] == false || sum(shown.values()) == SUM, "{shown:?}");
        event["complete"] == true
    });
}

#[test]
fn each_result_of_a_live_query_has_whole_transactions() {
    beside_transfers(|cluster| check_live_results(&cluster.url(0)));
}

#[test]
fn all_readers_at_an_edge_see_whole_transactions() {
    beside_transfers(|cluster| {
        let edge = Edge::start(cluster, "shop");
        edge.synced();
        check_live_results(&edge.url());
        let (url, mut copy) = (format!("{}/v1/changes?since=start", edge.url()), BTreeMap::new());
        follow(
            |client| client.get(url),
            |line| {
                assert!(line["complete"] != true || sum(copy.values()) == SUM, "{copy:?}");
                copy.extend(line["key"].as_str().map(|key| (key.to_owned(), line.clone())));
                line["complete"] == true
            },
        );
        for _ in 0..50 {
            let read = read_all(&edge.url());
            assert_eq!((sum(read["documents"].as_object().unwrap().values()), &read["complete"]), (SUM, &Value::Null));
        }
    });
}

fn read_all(url: &str) -> Value {
    let read = json!({ "read": Vec::from_iter((0..ACCOUNTS).map(|account| format!("accounts/{account:02}"))) });
    http(&format!("{url}/v1/transactions"), "POST", Some(&read)).unwrap().1
}

#[test]
fn a_transaction_at_an_edge_says_when_its_reads_are_not_complete() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    create(&cluster.url(0), "accounts", "strict");
    transfer(&cluster.url(0), 0);
    let edge = Edge::start_with(&cluster, "shop", &["--subscribe=accounts/0"]);
    edge.synced();
    assert_eq!(http(&format!("{}/v1/sync/offline", edge.url()), "POST", None).unwrap().0, 200);
    let subscription = json!({ "subscription": ["accounts"] });
    assert!(http(&format!("{}/v1/sync/subscription", edge.url()), "PUT", Some(&subscription)).unwrap().0 < 300);
    assert_eq!(read_all(&edge.url())["complete"], false);
    for route in ["online", ""] {
        assert_eq!(http(format!("{}/v1/sync/{route}", edge.url()).trim_end_matches('/'), "POST", None).unwrap().0, 200);
    }
    let read = read_all(&edge.url());
    assert_eq!((sum(read["documents"].as_object().unwrap().values()), &read["complete"]), (SUM, &Value::Null));
}

#[test]
fn the_feed_marks_where_transactions_end() {
    beside_transfers(|cluster| {
        let (url, mut copy) = (format!("{}/v1/changes?since=start", cluster.url(0)), BTreeMap::new());
        follow(
            |client| client.get(url),
            |line| {
                let is_mark = line["resolved"].is_string();
                assert!(!is_mark || sum(copy.values()) == SUM, "{copy:?}");
                copy.extend(line["key"].as_str().map(|key| (key.to_owned(), line.clone())));
                is_mark
            },
        );
    });
}

#[test]
fn queries_log_nothing_while_nobody_writes() {
    let cluster = Cluster::start(BINARIES, 1, 4);
    let url = cluster.url(0);
    create(&url, "accounts", "strict");
    transfer(&url, 0);
    let count = || http(&format!("{url}/v1/collections/accounts/query"), "POST", Some(&json!({ "count": true })));
    let logged = || -> u64 {
        let (_, status) = http(&format!("{url}/v1/cluster"), "GET", None).unwrap();
        status["shards"].as_array().unwrap().iter().map(|shard| shard["last_index"].as_u64().unwrap()).sum()
    };
    let before = logged();
    (0..100).for_each(|_| assert_eq!(count().unwrap().1["count"], ACCOUNTS));
    assert!(logged() - before < 25, "the cluster logs a few records for itself");
}

#[test]
fn an_edge_warns_of_an_export_that_may_be_partial() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "orders", "lww");
    for key in ["eu-1", "us-1"] {
        assert_eq!(write(&cluster.url(0), "PUT", "orders", key, &json!({})), 201);
    }
    let edge = Edge::start(&cluster, "shop");
    let subscription = json!({ "subscription": ["orders/eu-"] });
    assert!(http(&format!("{}/v1/sync/subscription", edge.url()), "PUT", Some(&subscription)).unwrap().0 < 300);
    let warns = |url: &str, prefix: &str| {
        let arguments = ["export", "orders", "--prefix", prefix, "--url", url];
        let run = Command::new(BINARIES.skerry).args(arguments).output().unwrap();
        run.status.success().then(|| String::from_utf8(run.stderr).unwrap().contains("only a part"))
    };
    skerry_tests::processes::until("a whole export", || warns(&edge.url(), "eu-").filter(|warns| !warns));
    assert_eq!([warns(&edge.url(), ""), warns(&cluster.url(0), "")], [Some(true), Some(false)]);
}

/// The export waits for its reader after the first page.
#[test]
fn an_edge_warns_if_documents_change_between_the_pages_of_an_export() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    create(&cluster.url(0), "orders", "lww");
    let edge = Edge::start(&cluster, "shop");
    let put = |key| json!({ "put": format!("{key:04}"), "value": { "note": "n".repeat(1_000) } });
    let orders = json!({ "write": (0..1_000).map(put).collect::<Vec<_>>() });
    let bulk = || http(&format!("{}/v1/collections/orders/documents", edge.url()), "POST", Some(&orders)).ok();
    skerry_tests::processes::until("the orders", || bulk().filter(|(status, _)| *status == 200));
    let export = |url: &str, change: Option<u32>| {
        let mut export = Command::new(BINARIES.skerry);
        export.args(["export", "orders", "--url", url]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = export.spawn().unwrap();
        running.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        assert!(change.is_none_or(|change| write(url, "PUT", "orders", "0000", &json!({ "change": change })) < 300));
        String::from_utf8(running.wait_with_output().unwrap().stderr).unwrap()
    };
    assert_eq!(http(&format!("{}/v1/sync", edge.url()), "POST", None).unwrap().0, 200);
    assert_eq!(export(&edge.url(), None).trim(), "exported 1000 documents of orders");
    assert!(export(&edge.url(), Some(1)).contains("a part of a transaction"));
    assert_eq!(export(&cluster.url(0), Some(2)).trim(), "exported 1000 documents of orders");
}
