//! An idempotency key admits one request, and its stored response is marked.

use futures::future::join_all;
use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, PATIENCE, http, http_client};
use tokio::runtime::Runtime;

use super::requests::{BINARIES, create, write};

/// The status of the response, and whether it is marked as repeated.
async fn send(method: &str, url: String, key: &str, body: Value) -> (u16, bool) {
    let request = http_client().timeout(PATIENCE).build().unwrap().request(method.parse().unwrap(), url);
    let response = request.header("idempotency-key", key).body(body.to_string()).send().await.unwrap();
    (response.status().as_u16(), response.headers().get("idempotent-replayed").is_some_and(|mark| mark == "true"))
}

#[test]
fn one_of_several_concurrent_requests_under_a_key_commits() {
    let (cluster, runtime) = (Cluster::start(BINARIES, 1, 4), Runtime::new().unwrap());
    create(&cluster.url(0), "orders", "strict");
    let orders = format!("{}/v1/collections/orders/documents", cluster.url(0));
    for key in (0..10).map(|key| key.to_string()) {
        let all = (0..8).map(|order| send("PUT", format!("{orders}/{key}-{order}"), &key, json!({})));
        let mut responses = runtime.block_on(join_all(all));
        responses.retain(|response| *response != (422, false));
        assert_eq!(responses, [(201, false)]);
    }
    assert_eq!(http(&orders, "GET", None).unwrap().1["documents"].as_array().unwrap().len(), 10);
}

#[test]
fn only_a_stored_response_is_marked_as_repeated() {
    for shards in [1, 3] {
        let (cluster, runtime) = (Cluster::start(BINARIES, 1, shards), Runtime::new().unwrap());
        let url = cluster.url(0);
        create(&url, "orders", "strict");
        let (_, begun) = http(&format!("{url}/v1/transactions/begin"), "POST", None).unwrap();
        let id = begun["transaction"].as_str().unwrap();
        assert_eq!(write(&url, "PUT", "orders", &format!("open?transaction={id}"), &json!({})), 201);
        for (method, path, body, status) in [
            ("PUT", "collections/orders/documents/a", json!({}), 201),
            ("DELETE", "collections/orders/documents/missing", json!({}), 404),
            ("POST", "transactions", json!({ "write": [{ "delete": "orders/a" }] }), 200),
            ("POST", &format!("transactions/{id}/commit"), json!({}), 200),
        ] {
            let once = || runtime.block_on(send(method, format!("{url}/v1/{path}"), path, body.clone()));
            assert_eq!([once(), once()], [(status, false), (status, true)], "{path}");
        }
    }
}
