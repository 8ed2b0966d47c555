//! A device that cannot download its write rule.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde_json::json;
use skerry_edge::{EdgeOptions, blocking};
use skerry_tests::processes::{http_client, until};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::contains;
use super::edges::{await_error, options};
use super::rules::judging;
use super::selected_edges::sync;

struct Proxy {
    core: String,
    passes_plugins: AtomicBool,
}

async fn forward(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    if head.uri.path().starts_with("/v1/plugins") && !proxy.passes_plugins.load(Ordering::Relaxed) {
        return StatusCode::BAD_GATEWAY.into_response();
    }
    let request = http_client().build().unwrap().request(head.method, format!("{}{}", proxy.core, head.uri));
    match request.headers(head.headers).body(to_bytes(body, usize::MAX).await.unwrap()).send().await {
        Ok(answer) => axum::http::Response::from(answer).map(Body::new),
        Err(_) => StatusCode::BAD_GATEWAY.into_response(),
    }
}

#[test]
fn the_status_names_a_missing_rule_until_it_is_downloaded() {
    const MISSING: &str = "the write rule of orders is not downloaded";
    let (core, provider) = judging(1, &["--may", "write:orders"]);
    let proxy = Arc::new(Proxy { core: core.cluster.url(0), passes_plugins: false.into() });
    let runtime = Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(
        axum::serve(listener, axum::Router::new().fallback(forward).with_state(Arc::clone(&proxy))).into_future(),
    );
    let token = provider.token(json!({}));
    let open = |url: &str| {
        let options = EdgeOptions { cores: vec![url.to_owned()], ..options(&core, ("phone", "phone"), &token) };
        blocking::Edge::open(options).unwrap()
    };

    let edge = open(&url);
    sync(&edge);
    let error = edge.inner().status().error.unwrap();
    contains(&error, MISSING);
    contains(&error, "502");
    edge.inner().set_online(false);
    await_error(&edge, &format!("this edge is set offline; {MISSING}"));
    edge.close().unwrap();

    let edge = open(&url);
    contains(edge.inner().status().error.unwrap(), MISSING);
    proxy.passes_plugins.store(true, Ordering::Relaxed);
    sync(&edge);
    until("a status without an error", || edge.inner().status().error.is_none().then_some(()));
}
