//! Rights with selectors, on the routes of a core node.

use serde_json::{Value, json};
use skerry_tests::processes::until;

use super::{Guarded, contains, start};
use crate::guarded::RawRequest;

/// Only in documents that ann's rights have never covered.
pub(super) const MARKER: &str = "d41d8cd98f00b204";
pub(super) const RIGHTS: [&str; 4] = ["--may", "write:orders:to={sub}", "--may", "assign:orders:to=office"];
const ORDERS: &str = "/v1/collections/orders";

pub(super) fn put(core: &Guarded, collection: &str, key: &str, value: &Value) -> Value {
    core.operator(&["put", collection, key, &value.to_string(), "--json"]).unwrap().parse().unwrap()
}

fn keys(page: &Value) -> Vec<&str> {
    let documents = page["documents"].as_array().unwrap_or_else(|| panic!("{page}"));
    documents.iter().map(|document| document["key"].as_str().unwrap()).collect()
}

#[test]
fn no_route_shows_the_documents_of_others() {
    let (core, provider) = start(1, &RIGHTS);
    let (ann, foreign) = (provider.token(json!({})), json!({ "to": "bob", "note": MARKER }));
    let mut versions = Vec::new();
    for (key, to) in [("own", "ann"), ("lost", "ann"), ("also-own", "ann"), ("deleted", "ann")] {
        versions.push(put(&core, "orders", key, &json!({ "to": to }))["etag"].take());
    }
    for key in ["foreign", "lost", MARKER] {
        put(&core, "orders", key, &foreign);
    }
    core.operator(&["delete", "orders", "deleted"]).unwrap();
    let get = |path: &str| core.send(core.request("GET", &format!("{ORDERS}/{path}"), Some(&ann)));
    assert_eq!(get("documents/own"), json!({ "to": "ann" }));
    let past = format!("documents/lost?as_of={}", versions[1].as_str().unwrap());
    for path in ["documents/foreign", "documents/foreign/conflicts", "documents/lost/history", &past] {
        assert_eq!(get(path)["status"], 404, "{path}");
    }
    assert_eq!(keys(&get(&format!("documents?as_of={}", versions[3].as_str().unwrap()))), ["also-own", "own"]);
    for has_index in [false, true] {
        if has_index {
            core.operator(&["index", "create", "orders", "by-to", "--fields", "to"]).unwrap();
            until("the index", || core.operator(&["index", "list", "orders"]).ok().filter(|it| it.contains("ready")));
        }
        let first = get("documents?limit=1");
        assert_eq!(keys(&first), ["also-own"]);
        assert_eq!(keys(&get(&format!("documents?cursor={}", first["cursor"].as_str().unwrap()))), ["own"]);
        let query = |body: Value| core.send(core.request("POST", &format!("{ORDERS}/query"), Some(&ann)).json(&body));
        assert_eq!(query(json!({ "count": true }))["count"], 2);
        assert_eq!(keys(&query(json!({ "where": { "to": "bob" } }))), [""; 0]);
        assert_eq!(query(json!({ "explain": true }))["status"], 403);
    }

    let body = json!({ "read": ["orders/foreign", "orders/lost", "orders/own"] });
    let mut answers = core.send(core.request("POST", "/v1/transactions", Some(&ann)).json(&body)).to_string();
    contains(&answers, r#""to":"ann""#);
    let description = core.send(core.request("GET", "/openapi.json", None));
    let reads = description["paths"].as_object().unwrap().iter().filter(|(_, methods)| methods["get"].is_object());
    for (path, _) in reads.filter(|(path, _)| !["/v1/changes", "/console/events"].contains(&path.as_str())) {
        for (key, query) in [("foreign", ""), ("lost", ""), ("lost", "?values=true"), ("own", "?collection=orders")] {
            answers += &core.text(&(path.replace("{collection}", "orders").replace("{key}", key) + query), &ann);
        }
    }
    for page in ["collection&collection=orders", "document&collection=orders&key=foreign", "waiting"] {
        answers += &core.text(&format!("/console/page?page={page}"), &ann);
    }
    assert!(!answers.contains(MARKER) && !answers.contains(&hex::encode(MARKER)), "{answers}");

    put(&core, "orders", "lost", &json!({ "to": "ann" }));
    let history = get("documents/lost/history?values=true");
    let values: Vec<_> = history["versions"].as_array().unwrap().iter().map(|version| &version["value"]).collect();
    assert_eq!(values, [&json!({ "to": "ann" }); 2]);
}

#[test]
fn streams_tell_when_a_document_leaves() {
    let (core, provider) = start(1, &RIGHTS);
    let (ann, url) = (provider.token(json!({})), core.cluster.url(0));
    let [own, foreign] =
        [("own", "ann"), (MARKER, "bob")].map(|(key, to)| put(&core, "orders", key, &json!({ "to": to })));
    let mut feed = RawRequest::begin(&url, "GET /v1/changes?since=start", &ann, "");
    let mut live = RawRequest::begin(&url, &format!("GET {ORDERS}/query"), &ann, "Accept: text/event-stream\r\n");
    let mut heard = feed.hear(r#""key":"own""#) + &live.hear(r#""keys":["own"]"#);

    let mut socket = RawRequest::automerge(&url, &ann);
    for (written, expected) in [(foreign, "doc-unavailable"), (own, "sync")] {
        let id = written["automerge_url"].as_str().unwrap().trim_start_matches("automerge:");
        // The first sync message of an empty document.
        let empty = vec![0x42, 0, 0, 1, 0, 0, 0];
        socket.send_automerge(&json!({ "type": "request", "senderId": "a", "targetId": "b", "documentId": id }), empty);
        socket.hear(expected);
    }

    put(&core, "orders", MARKER, &json!({ "to": "cy" }));
    put(&core, "orders", "own", &json!({ "to": "bob", "note": MARKER }));
    heard += &[feed.hear(r#""unsubscribed":true"#), live.hear(r#""keys":[]"#), socket.hear("doc-unavailable")].concat();
    assert!(!heard.contains(MARKER), "{heard}");
}

/// At each node, so that some writes are forwarded to their leader.
#[test]
fn a_write_needs_the_document_as_it_is_and_its_result() {
    let (core, provider) =
        start(3, &[&RIGHTS[..], &["--may", "write:accounts:to={sub}", "--may", "assign:accounts:to=office"]].concat());
    core.operator(&["collection", "create", "accounts", "--policy", "strict"]).unwrap();
    let ann = provider.token(json!({}));
    let cases = [
        ("ann", "ann", true),
        ("ann", "office", true),
        ("ann", "bob", false),
        ("bob", "ann", false),
        ("office", "ann", false),
    ];
    for (number, way) in ["plain", "bulk", "transaction", "open"].into_iter().cycle().take(12).enumerate() {
        let collection = ["orders", "accounts"][number / 6];
        let at_node = |node: usize, method: &str, path: &str| {
            core.request(method, &(core.cluster.url(node % 3) + path), Some(&ann))
        };
        let request = |method: &str, path: &str| at_node(number, method, path);
        for (before, after, is_allowed) in cases {
            let (all, key) = (format!("/v1/collections/{collection}/documents"), format!("{number}-{before}-{after}"));
            let (one, value) = (format!("{all}/{key}"), json!({ "to": after, "done": true }));
            put(&core, collection, &key, &json!({ "to": before }));
            let writes = |name: &str| json!({ "write": [{ "put": name, "value": value }] });
            let answer = match way {
                "plain" => core.send(request("PUT", &one).json(&value)),
                "bulk" => core.send(request("POST", &all).json(&writes(&key))),
                "transaction" => {
                    core.send(request("POST", "/v1/transactions").json(&writes(&format!("{collection}/{key}"))))
                }
                _ => {
                    let begun = core.send(at_node(number + 1, "POST", "/v1/transactions/begin"));
                    let id = begun["transaction"].as_str().unwrap();
                    let written = core.send(request("PUT", &format!("{one}?transaction={id}")).json(&value));
                    json!([written, core.send(request("POST", &format!("/v1/transactions/{id}/commit")))])
                }
            };
            assert_eq!(answer.to_string().contains("not-allowed"), !is_allowed, "{way} {key}: {answer}");
            let stored: Value = core.operator(&["get", collection, &key]).unwrap().parse().unwrap();
            assert_eq!(stored == value, is_allowed, "{way} {key}: {stored}");
        }
    }

    // The commit checks again.
    let request = |method: &str, path: &str| core.request(method, path, Some(&ann));
    put(&core, "orders", "late", &json!({ "to": "ann" }));
    let id = core.send(request("POST", "/v1/transactions/begin"))["transaction"].as_str().unwrap().to_owned();
    core.send(request("PATCH", &format!("{ORDERS}/documents/late?transaction={id}")).json(&json!({ "n": 1 })));
    put(&core, "orders", "late", &json!({ "to": "bob" }));
    assert_eq!(core.send(request("POST", &format!("/v1/transactions/{id}/commit")))["status"], 403);
    // A new creation would inherit the history.
    core.operator(&["delete", "orders", "late"]).unwrap();
    assert_eq!(
        core.send(request("PUT", &format!("{ORDERS}/documents/late")).json(&json!({ "to": "ann" })))["status"],
        403
    );
}
