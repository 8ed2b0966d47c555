//! Requests for documents get the same responses with and without the router.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::http::Request;
use skerry_api::access::{Access, Needed};
use skerry_api::dispatch::Dispatcher;
use skerry_api::guard::{Allowed, Guard};
use skerry_api::routes::{DocumentRoutes, with_problem_fallbacks};

use crate::memory::Memory;
use crate::routes::answer;

fn open(routes: &DocumentRoutes) -> Dispatcher {
    let guard = Guard { allowed: Allowed::default(), access: Access::Open, rule: |_, _| Ok(Needed::Nothing) };
    Dispatcher::new(with_problem_fallbacks(routes.router()), guard)
}

#[tokio::test]
async fn bypassing_the_router_changes_no_response() {
    let routed = open(&DocumentRoutes::new(Memory::default())).into_router();
    let (routes, has_bypassed) = (DocumentRoutes::new(Memory::default()), Arc::new(AtomicBool::new(false)));
    let noted = Arc::clone(&has_bypassed);
    let direct =
        open(&routes).with_documents(&routes).with_observer(move |_, _, _| noted.store(true, Ordering::Relaxed));
    let direct = direct.into_router();
    let valid = ["a", "a%2Fb", "a+b", "%C3%A9", "%252F", "%zz", "a?", "a?consistency=local", "a?wrong=1", "a?base="];
    let others = ["", "a/", "/a", "a/b", "a/conflicts", "a/operations", "%FF", "%2E%2E"];
    let headers = [
        ("accept", "*/*"),
        ("accept", "application/cbor"),
        ("if-none-match", "*"),
        ("if-match", "unquoted"),
        ("content-encoding", "gzip"),
        ("idempotency-key", "k"),
    ];
    for collection in ["items", "%69tems", "N!", ""] {
        for key in valid.into_iter().chain(others) {
            for method in ["PUT", "GET", "HEAD", "PATCH", "POST", "OPTIONS", "DELETE"] {
                for (name, value) in headers {
                    let uri = format!("http://localhost/v1/collections/{collection}/documents/{key}");
                    let request = || {
                        let head = Request::builder().method(method).uri(&uri).header(name, value);
                        head.body(Body::from(r#"{"n":1}"#)).unwrap()
                    };
                    let (expected, found) =
                        (answer(routed.clone(), request()).await, answer(direct.clone(), request()).await);
                    let bypasses =
                        collection == "items" && valid.contains(&key) && !["HEAD", "POST", "OPTIONS"].contains(&method);
                    assert_eq!(
                        (found.status, found.headers, found.body, has_bypassed.swap(false, Ordering::Relaxed)),
                        (expected.status, expected.headers, expected.body, bypasses),
                        "{method} {uri} with {name}"
                    );
                }
            }
        }
    }
}
