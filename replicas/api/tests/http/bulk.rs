//! Tests of the bulk route, without a socket.

use std::sync::Arc;

use axum::http::Request;
use axum::http::request::Builder;
use serde_json::{Value, json};
use skerry_api::access::Principal;
use skerry_api::limits::{BULK_BODY_BYTES_MAX, BULK_WRITES_IN_FLIGHT_MAX, BULK_WRITES_MAX};
use skerry_api::{cbor, routes};
use skerry_model::problem::{Outcome, ProblemKind};

use crate::memory::{Memory, unavailable};
use crate::routes::{Answer, answer, check_problem};

const PATH: &str = "/v1/collections/items/documents";

/// The sender may write the keys that begin with `a`.
async fn send(memory: &Memory, head: Builder, body: impl Into<Vec<u8>>) -> Answer {
    let rights = serde_json::from_value(json!(["read:items", "write:items/a", "write:none"])).unwrap();
    let sender = Principal { rights: Arc::new(rights), ..Principal::local_operator() };
    let body: Vec<u8> = body.into();
    answer(routes::documents(memory.clone()), head.extension(sender).body(body.into()).unwrap()).await
}

fn puts(count: usize) -> String {
    json!({"write": Value::from_iter((0..count).map(|n| json!({"put": format!("a{n}"), "value": {"n": n}})))})
        .to_string()
}

/// For each write its change, or the status of its problem.
fn outcomes(answer: &Answer) -> Value {
    let outcome = |result: &Value| result.get("change").unwrap_or(&result["problem"]["status"]).clone();
    answer.json()["results"].as_array().unwrap().iter().map(outcome).collect()
}

#[tokio::test]
async fn each_write_has_its_own_right_and_result() {
    let memory = Memory::default();
    let first = send(&memory, Request::post(PATH), puts(3)).await.json();
    let writes = json!({"write": [
        {"put": "b", "value": {}},
        {"patch": "a0", "value": {"m": 1}, "if_match": first["results"][0]["etag"]},
        {"put": "a1", "value": {}, "if_none_match": "*"},
        {"put": "", "value": {}},
        {"delete": "a2"},
        {"put": "a3", "value": []},
        {"operate": "a/4", "value": 7},
    ]});
    let second = send(&memory, Request::post(PATH), writes.to_string()).await;
    assert_eq!(outcomes(&second), json!([403, "updated", 412, 400, "deleted", 400, "created"]));
    let page = send(&memory, Request::get(PATH), "").await.json();
    let stored = page["documents"].as_array().unwrap().iter().map(|listed| json!([listed["key"], listed["value"]]));
    assert_eq!(
        stored.collect::<Value>(),
        json!([["a/4", {"operation": 7}], ["a0", {"m": 1, "n": 0}], ["a1", {"n": 1}]])
    );
}

#[tokio::test]
async fn a_request_that_is_refused_writes_nothing() {
    let memory = Memory::default();
    let with = |second: &str| format!(r#"{{"write": [{{"put": "a", "value": {{}}}}, {second}]}}"#);
    for (body, kind, detail) in [
        (with(r#"{"delete": "a"}"#), ProblemKind::Malformed, r#"the key "a" appears twice"#),
        (with(r#"{"check": "ab", "if_match": "*"}"#), ProblemKind::Malformed, "write[1]: check needs a transaction"),
        (with(r#"{"delete": "ab", "if_match": null}"#), ProblemKind::Malformed, "write[1]: if_match is null"),
        (with(r#"{"delete": "ab", "delete": "ac"}"#), ProblemKind::Malformed, r#""delete" is repeated"#),
        (r#"{"read": [], "write": []}"#.to_owned(), ProblemKind::Malformed, "unknown field `read`"),
        (puts(BULK_WRITES_MAX + 1), ProblemKind::TooLarge, "1001 writes"),
        (puts(1) + &" ".repeat(BULK_BODY_BYTES_MAX), ProblemKind::TooLarge, "the limit for a bulk request"),
    ] {
        check_problem(&send(&memory, Request::post(PATH), body).await, kind, detail);
    }
    let keyed = send(&memory, Request::post(PATH).header("idempotency-key", "k"), puts(1)).await;
    check_problem(&keyed, ProblemKind::Malformed, "no Idempotency-Key");
    let as_array = cbor::encode(&json!({"write": [["a", null, null, null, null, {}, null, null, null]]}));
    let as_array = send(&memory, Request::post(PATH).header("content-type", "application/cbor"), as_array).await;
    check_problem(&as_array, ProblemKind::Malformed, "not an object");
    assert_eq!(memory.requests(), 0);
    let unknown = send(&memory, Request::post("/v1/collections/none/documents"), puts(2)).await;
    check_problem(&unknown, ProblemKind::CollectionNotFound, "none");
}

#[tokio::test]
async fn no_further_write_begins_once_the_cluster_is_unavailable() {
    let memory = Memory::default();
    memory.fail_with([unavailable(Outcome::Unknown)]);
    let results = send(&memory, Request::post(PATH), puts(BULK_WRITES_MAX)).await.json()["results"].take();
    assert_eq!(memory.requests(), BULK_WRITES_IN_FLIGHT_MAX);
    assert_eq!(results[0]["problem"]["outcome"], json!(Outcome::Unknown));
    assert_eq!(results[BULK_WRITES_IN_FLIGHT_MAX - 1]["change"], "created");
    assert_eq!(results[BULK_WRITES_MAX - 1]["problem"]["outcome"], json!(Outcome::NotProposed));
}
