//! Transactions over HTTP, with the command line and with the Rust client, on real processes.

mod at_edges;

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Map, Value, json};
use skerry_api::client::Client;
use skerry_model::request::Address;
use skerry_tests::processes::{Cluster, Edge, PATIENCE, http_client, metrics, until};
use tokio::runtime::Runtime;

use super::requests::{BINARIES, create, read};

const STOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/prebuilt/stock.wasm");

#[derive(Debug, PartialEq)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) etag: Option<String>,
    scn: Option<String>,
    body: Value,
}

impl Answer {
    /// Asserts that this is a problem of a kind, and that its sentence has these words.
    #[track_caller]
    fn is(&self, status: u16, kind: &str, words: &str) {
        assert_eq!(
            (self.status, &self.body["type"]),
            (status, &json!(format!("urn:skerry:problem:{kind}"))),
            "{self:?}"
        );
        assert!(self.body["detail"].as_str().unwrap().contains(words), "{self:?}");
    }

    #[track_caller]
    pub(super) fn ok(self) -> Value {
        assert!(self.status < 300, "{self:?}");
        self.body
    }
}

/// A request without a body has `Value::Null`.
pub(super) fn ask(method: &str, url: &str, headers: &[(&str, &str)], body: &Value) -> Answer {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut request = http_client().timeout(PATIENCE).build().unwrap().request(method.parse().unwrap(), url);
        if !body.is_null() {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        let answer = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().await;
        let answer = answer.unwrap();
        let header = |name| answer.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
        let (status, etag, scn) = (answer.status().as_u16(), header("etag"), header("skerry-scn"));
        Answer { status, etag, scn, body: serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap_or_default() }
    })
}

fn run(url: &str, transaction: &Value) -> Answer {
    ask("POST", &format!("{url}/v1/transactions"), &[], transaction)
}

fn begin(url: &str) -> String {
    ask("POST", &format!("{url}/v1/transactions/begin"), &[], &Value::Null).ok()["transaction"].as_str().unwrap().into()
}

fn commit(url: &str, id: &str) -> Answer {
    ask("POST", &format!("{url}/v1/transactions/{id}/commit"), &[], &Value::Null)
}

fn account(url: &str, rest: &str) -> String {
    format!("{url}/v1/collections/accounts/documents/{rest}")
}

/// Writes the same number to `count` accounts.
fn put_all(count: usize, number: usize) -> Value {
    let put = |key| json!({ "put": format!("accounts/{key}"), "value": { "n": number } });
    json!({ "write": Vec::from_iter((0..count).map(put)) })
}

fn cluster(nodes: usize) -> Cluster {
    let cluster = Cluster::start(BINARIES, nodes, 4);
    create(&cluster.url(0), "accounts", "strict");
    cluster
}

#[test]
fn documents_of_every_policy_change_together_or_not_at_all() {
    let cluster = cluster(3);
    let url = cluster.url(1);
    cluster.cli(&["plugin", "deploy", "stock", STOCK]).unwrap();
    for policy in ["lww", "json", "counter", "set", "plugin:stock"] {
        create(&url, &policy.replace(':', "-"), policy);
    }
    let first = run(&url, &put_all(1_000, 1)).ok();
    let transaction = |etag: &Value| {
        json!({ "read": ["accounts/0", "accounts/none"], "write": [
            { "patch": "accounts/1", "value": { "m": 2 } },
            { "delete": "accounts/2" },
            { "check": "accounts/3", "if_match": etag },
            { "put": "lww/a/b", "value": { "n": 1 }, "if_none_match": "*" },
            { "patch": "json/a", "value": { "n": 1 } },
            { "put": "plugin-stock/a", "value": { "remaining": 1 } },
            { "operate": "counter/a", "value": { "inc": 5 } },
            { "operate": "set/a", "value": { "add": "x" } },
        ]})
    };
    let all = || {
        let written = ["accounts/1", "accounts/2", "lww/a/b", "json/a", "plugin-stock/a", "counter/a", "set/a"];
        run(&cluster.url(2), &json!({ "read": written })).ok()["documents"].take()
    };
    let before = all();
    run(&url, &transaction(&json!("other"))).is(412, "precondition-failed", "accounts/3");
    assert_eq!(all(), before);

    let done = run(&url, &transaction(&first["documents"]["accounts/3"]["etag"])).ok();
    assert_eq!(done["documents"]["accounts/0"]["value"], json!({ "n": 1 }));
    assert_eq!(done["documents"]["accounts/none"], json!({ "etag": null }));
    for (name, after) in all().as_object().unwrap() {
        assert_ne!(*after, before[name], "{name}");
        assert_eq!(after["etag"], done["documents"][name]["etag"], "{name}");
    }
    assert_eq!(read(&url, "accounts", "1"), Some(json!({ "m": 2, "n": 1 })));
    assert_eq!(ask("GET", &account(&url, "1"), &[], &Value::Null).scn.as_deref(), done["scn"].as_str());
    assert_eq!(metrics(&url, "skerry_transactions_total{outcome=\"committed\""), 2.0);
}

#[test]
fn bad_input_gets_one_sentence_and_changes_nothing() {
    let cluster = cluster(1);
    let (url, none) = (cluster.url(0), Value::Null);
    let put = json!({ "put": "accounts/a", "value": {} });
    let with = |other: Value| run(&url, &json!({ "write": [put, other] }));
    with(put.clone()).is(400, "malformed", "accounts/a twice");
    run(&url, &json!({})).is(400, "malformed", "no document");
    with(json!({ "put": "unknown/a", "value": {} })).is(404, "collection-not-found", "unknown");
    with(json!({ "put": "accounts", "value": {} })).is(400, "malformed", "write[1]");
    with(json!({ "check": "accounts/b", "if_match": "*" })).is(412, "precondition-failed", "accounts/b");
    with(json!({ "operate": "accounts/b", "value": { "inc": 1 } })).is(422, "refused", "accounts/b");
    run(&url, &put_all(1_001, 1)).is(413, "too-large", "1001 documents");
    let empty = json!({ "read": [""] }).to_string().len();
    run(&url, &json!({ "read": ["x".repeat((4 << 20) + 1 - empty)] })).is(413, "too-large", "transaction");
    assert_eq!(read(&url, "accounts", "a"), None);

    ask("POST", &format!("{url}/v1/transactions"), &[("if-match", "*")], &put_all(1, 1)).is(
        400,
        "malformed",
        "if_match",
    );
    ask("POST", &format!("{url}/v1/transactions/begin?lock=true"), &[], &none).is(400, "malformed", "lock");
    let begin_with = |body: Value| ask("POST", &format!("{url}/v1/transactions/begin"), &[], &body);
    begin_with(json!({ "documents": ["accounts/a"] })).is(400, "malformed", "\"lock\": true");
    begin_with(json!({ "lock": true, "documents": ["accounts"] })).is(400, "malformed", "documents[0]");
    begin_with(json!({ "lock": true, "documents": vec!["accounts/a"; 21] })).is(413, "too-large", "limit is 20");
    commit(&url, "nonsense").is(400, "malformed", "not the id of a transaction");
    let id = begin(&url);
    commit(&url, &format!("9{id}")).is(404, "transaction-not-found", "begin a new one");
    ask("DELETE", &format!("{url}/v1/transactions/{id}"), &[], &none).ok();
    ask("GET", &account(&url, &format!("a?transaction={id}")), &[], &none).is(
        404,
        "transaction-not-found",
        "has ended",
    );
    commit(&url, &id).is(404, "transaction-not-found", "has ended");

    let id = begin(&url);
    assert_eq!(ask("GET", &account(&url, &format!("a?transaction={id}")), &[], &none).status, 404);
    ask("PUT", &account(&url, &format!("b?transaction={id}")), &[], &json!({})).ok();
    let scn = ask("PUT", &account(&url, "a"), &[("idempotency-key", "k")], &json!({})).scn.unwrap();
    commit(&url, &id).is(409, "changed", "accounts/a");
    assert_eq!(read(&url, "accounts", "b"), None);

    let put_under = |key: &str| ask("PUT", &account(&url, "a"), &[("idempotency-key", key)], &json!({ "n": 1 }));
    put_under(&"k".repeat(129)).is(400, "malformed", "128");
    put_under("k").is(422, "key-reused", "use a new key");

    let (timeline, bits) = scn.split_once('.').unwrap();
    let read_after = |scn: String| ask("GET", &account(&url, "a?consistency=local"), &[("skerry-scn", &scn)], &none);
    let other = timeline.chars().map(|digit| if digit == '1' { '2' } else { '1' }).collect::<String>();
    read_after(format!("{other}.{bits}")).is(410, "past-horizon", "timeline");
    let tomorrow = skerry_model::Scn::at_millis(bits.parse::<skerry_model::Scn>().unwrap().millis() + 86_400_000);
    read_after(format!("{timeline}.{tomorrow}")).is(400, "malformed", "future");

    let edge = Edge::start(&cluster, "shop-1");
    ask("POST", &format!("{}/v1/transactions/begin", edge.url()), &[], &none).is(409, "not-writable-here", "core node");
}

#[test]
fn each_request_of_a_transaction_may_go_to_another_node() {
    let cluster = cluster(3);
    run(&cluster.url(0), &put_all(8, 1)).ok();
    let id = begin(&cluster.url(0));
    let at = |key: usize, node: usize| account(&cluster.url(node % 3), &format!("{key}?transaction={id}"));
    for key in 0..8 {
        ask("PATCH", &at(key, key), &[], &json!({ "m": 2 })).ok();
        assert_eq!(ask("GET", &at(key, key + 1), &[], &Value::Null).ok(), json!({ "m": 2, "n": 1 }));
    }
    assert_eq!(read(&cluster.url(0), "accounts", "7"), Some(json!({ "n": 1 })));
    let committed = commit(&cluster.url(1), &id);
    // With the SCN of the commit, a local read sees the transaction at every node.
    for key in 0..8 {
        let local = account(&cluster.url(key % 3), &format!("{key}?consistency=local"));
        let found = ask("GET", &local, &[("skerry-scn", committed.scn.as_ref().unwrap())], &Value::Null);
        assert_eq!(found.ok(), json!({ "m": 2, "n": 1 }));
    }
    assert_eq!(commit(&cluster.url(2), &id), committed);
}

#[test]
fn several_writes_to_a_document_become_one_version() {
    let mut cluster = cluster(1);
    let url = cluster.url(0);
    let long = |seed: &str| seed.repeat(3_000);
    let writes = [
        ("strict", "PATCH", "", ["a", "b", "c"].map(|field| json!({ field: long(field) }))),
        ("json", "PATCH", "", ["a", "b", "c"].map(|field| json!({ field: long(field) }))),
        ("set", "POST", "/operations", ["a", "b", "c"].map(|item| json!({ "add": item.repeat(900) }))),
    ];
    let at = |policy: &str, rest: &str| format!("{url}/v1/collections/{policy}/documents/a{rest}");
    let id = begin(&url);
    for (policy, method, route, [first, others @ ..]) in &writes {
        create(&url, policy, policy);
        ask(method, &at(policy, route), &[], first).ok();
        others
            .iter()
            .for_each(|body| drop(ask(method, &at(policy, &format!("{route}?transaction={id}")), &[], body).ok()));
    }
    let get = |policy: &str, rest: &str| ask("GET", &at(policy, rest), &[], &Value::Null).ok();
    let inside = writes.each_ref().map(|(policy, ..)| get(policy, &format!("?transaction={id}")));
    commit(&url, &id).ok();
    // After a restart the documents are loaded from their stored changes.
    cluster.kill(0);
    cluster.start_node(0);
    cluster.ready();
    for ((policy, method, route, [first, ..]), inside) in writes.iter().zip(inside) {
        assert_eq!(get(policy, "/history")["versions"].as_array().unwrap().len(), 2, "{policy}");
        ask(method, &at(policy, route), &[], first).ok();
        assert_eq!(get(policy, ""), inside, "{policy}");
    }
}

#[test]
fn only_one_of_two_transactions_creates_a_document() {
    let cluster = cluster(1);
    let url = cluster.url(0);
    let ids = [begin(&url), begin(&url)];
    for id in &ids {
        assert_eq!(ask("PUT", &account(&url, &format!("a?transaction={id}")), &[], &json!({})).status, 201);
    }
    commit(&url, &ids[0]).ok();
    commit(&url, &ids[1]).is(409, "changed", "accounts/a");
}

#[test]
fn a_read_as_of_any_etag_of_a_transaction_shows_all_of_it() {
    let cluster = cluster(1);
    let url = cluster.url(0);
    let written = run(&url, &put_all(8, 1)).ok();
    run(&url, &put_all(8, 2)).ok();
    let etag = written["documents"]["accounts/0"]["etag"].as_str().unwrap();
    for key in 0..8 {
        assert_eq!(read(&url, "accounts", &format!("{key}?as_of={etag}")), Some(json!({ "n": 1 })));
    }
}

#[test]
fn every_kind_of_write_can_be_repeated_under_its_key() {
    let mut cluster = cluster(3);
    create(&cluster.url(0), "sums", "counter");
    let file = cluster.folder().join("transfer.json");
    std::fs::write(&file, json!({ "write": [{ "operate": "sums/a", "value": { "inc": 10 } }] }).to_string()).unwrap();
    let all = |cluster: &Cluster, node| {
        let requests = [
            ("DELETE", "accounts/documents/a", Value::Null),
            ("PUT", "accounts/documents/a", json!({ "n": 1 })),
            ("PATCH", "accounts/documents/a", json!({ "n": 2 })),
            ("POST", "sums/documents/a/operations", json!({ "inc": 1 })),
        ];
        let answers = requests.map(|(method, path, body)| {
            ask(method, &format!("{}/v1/collections/{path}", cluster.url(node)), &[("idempotency-key", method)], &body)
        });
        (answers, cluster.cli_at(node, &["txn", file.to_str().unwrap(), "--key", "17"]).unwrap())
    };
    let first = all(&cluster, 0);
    // The refusal is stored too, so the repeated DELETE does not delete the new document.
    assert_eq!(first.0.each_ref().map(|answer| answer.status), [404, 201, 200, 201]);
    (0..3).for_each(|node| cluster.kill(node));
    (1..3).for_each(|node| cluster.start_node(node));
    cluster.ready();
    assert_eq!(all(&cluster, 1), first);
    assert_eq!(read(&cluster.url(2), "accounts", "a"), Some(json!({ "n": 2 })));
    assert_eq!(read(&cluster.url(2), "sums", "a"), Some(json!({ "value": 11 })));
    assert_eq!(metrics(&cluster.url(1), "skerry_idempotency_keys{"), 5.0);
}

#[test]
fn a_key_counts_once_for_each_kibibyte_of_its_answer() {
    let cluster = cluster(1);
    let url = cluster.url(0);
    ask("PUT", &account(&url, "long"), &[], &json!({ "text": "x".repeat(10 << 10) })).ok();
    let transaction = json!({ "read": ["accounts/long"], "write": [{ "put": "accounts/a", "value": {} }] });
    ask("POST", &format!("{url}/v1/transactions"), &[("idempotency-key", "17")], &transaction).ok();
    assert_eq!(metrics(&url, "skerry_idempotency_keys{"), 11.0);
}

#[test]
fn the_client_restarts_a_closure_until_it_commits() {
    let cluster = cluster(3);
    run(&cluster.url(0), &put_all(2, 0)).ok();
    let count = |number: usize| {
        let client = Client::new(&[cluster.url(number % 3)], None).unwrap();
        async move {
            for _ in 0..3 {
                let counted = client.transaction(|transaction| async move {
                    // Half of the clients take the documents in the other order, which causes deadlocks.
                    for key in [number % 2, 1 - number % 2] {
                        let at: Address = format!("accounts/{key}").parse().unwrap();
                        let next = transaction.get(&at).await?.unwrap()["n"].as_u64().unwrap() + 1;
                        transaction.put(&at, &Map::from_iter([("n".to_owned(), next.into())])).await?;
                    }
                    Ok(())
                });
                counted.await.unwrap();
            }
        }
    };
    Runtime::new().unwrap().block_on(futures::future::join_all((0..24).map(count)));
    for key in ["0", "1"] {
        assert_eq!(read(&cluster.url(0), "accounts", key), Some(json!({ "n": 72 })));
    }
}

/// Each transaction creates documents of its own, so no later one can hide that the edge has missed it.
#[test]
fn an_edge_that_copies_while_transactions_run_misses_none() {
    let (cluster, is_copied) = (cluster(3), AtomicBool::new(false));
    let write = |writer: usize| {
        let url = cluster.url(writer);
        for round in (0..300).take_while(|round| *round < 20 || !is_copied.load(Ordering::Relaxed)) {
            let put = |key| json!({ "put": format!("accounts/{writer}-{round}-{key}"), "value": {} });
            run(&url, &json!({ "write": Vec::from_iter((0..4).map(put)) })).ok();
        }
    };
    let edge = std::thread::scope(|scope| {
        (0..3).for_each(|writer| drop(scope.spawn(move || write(writer))));
        let edge = Edge::start(&cluster, "shop-1");
        edge.synced();
        is_copied.store(true, Ordering::Relaxed);
        edge
    });
    let count = |url: &str| {
        let mut keys = 0;
        for writer in 0..3 {
            for digit in 0..10 {
                let page = format!("{url}/v1/collections/accounts/documents?limit=1000&prefix={writer}-{digit}");
                keys += ask("GET", &page, &[], &Value::Null).ok()["documents"].as_array().unwrap().len();
            }
        }
        keys
    };
    let at_core = count(&cluster.url(0));
    assert!(at_core >= 3 * 20 * 4);
    until("the edge to have every document", || (count(&edge.url()) == at_core).then_some(()));
}

#[test]
fn a_body_that_would_lose_a_write_or_a_condition_is_refused() {
    let (cluster, runtime) = (Cluster::start(BINARIES, 1, 1), Runtime::new().unwrap());
    let (url, file) = (cluster.url(0), cluster.folder().join("transaction.json"));
    create(&url, "accounts", "strict");
    let command = |text: &str| {
        std::fs::write(&file, text).unwrap();
        cluster.cli(&["txn", file.to_str().unwrap()])
    };
    let put = |more: &str| format!(r#"{{"write": [{{"put": "accounts/a", "value": {{"n": 1, "n": 2}}{more}}}]}}"#);
    for (text, words) in [
        (put(r#", "if_match": null"#), "write[0]: if_match is null"),
        (put(r#", "if_none_match": null"#), "if_none_match is null"),
        (put(r#", "base": null"#), "base is null"),
        (put(r#", "if_none_match": """#), "one ETag"),
        (put(r#", "if_none_match": "a, b""#), "one ETag"),
        (put(r#", "if_none_match": "\"*\"""#), "one ETag"),
        (put(r#", "p\u0075t": "accounts/b""#), r#""put" is repeated at line 1"#),
        (put(r#", "value": {}"#), r#""value" is repeated"#),
        (put(r#", "if_match": "a", "if_match": "*""#), r#""if_match" is repeated"#),
        (put(r#"}], "write": [{"put": "accounts/b", "value": {}"#), r#""write" is repeated"#),
        (r#"{"read": ["accounts/a"], "read": ["accounts/b"]}"#.to_owned(), r#""read" is repeated"#),
        (r#"[{"put": "accounts/a", "value": {}}]"#.to_owned(), r#"{"write": […]}"#),
        (r#"{"write": [["accounts/a", null, null, null, null, {}, null, null, null]]}"#.to_owned(), "an object"),
    ] {
        let said = command(&text).unwrap_err();
        assert!(said.contains(words), "{said}");
        let request = http_client().build().unwrap().post(format!("{url}/v1/transactions")).body(text);
        let body = runtime.block_on(async { request.send().await.unwrap().bytes().await.unwrap() });
        let problem: Value = serde_json::from_slice(&body).unwrap();
        assert!(problem["status"] == 400 && problem["detail"].as_str().unwrap().contains(words), "{problem}");
    }
    assert_eq!(["a", "b"].map(|key| read(&url, "accounts", key)), [None, None]);
    command(&put("")).unwrap();
    assert_eq!(read(&url, "accounts", "a"), Some(json!({ "n": 2 })));
}
