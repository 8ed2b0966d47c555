//! Requests for documents get the same responses with and without the router.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skerry_api::access::{Access, Needed};
use skerry_api::dispatch::Dispatcher;
use skerry_api::guard::{Allowed, Guard};
use skerry_api::routes::{DocumentRoutes, with_problem_fallbacks};
use skerry_api::serve::Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use crate::memory::Memory;

fn open(routes: &DocumentRoutes) -> Dispatcher {
    let guard = Guard { allowed: Allowed::default(), access: Access::Open, rule: |_, _| Ok(Needed::Nothing) };
    Dispatcher::new(with_problem_fallbacks(routes.router()), guard)
}

/// The lines of the response as the client gets them: sorted, and without the date.
async fn response(server: &Server, request: &str) -> Vec<String> {
    let (mut client, stream) = duplex(1 << 16);
    client.write_all(request.as_bytes()).await.unwrap();
    tokio::spawn(server.converse(stream));
    let mut bytes = Vec::new();
    client.read_to_end(&mut bytes).await.unwrap();
    assert!(bytes.starts_with(b"HTTP/1.1 "), "{request}");
    let text = String::from_utf8_lossy(&bytes);
    let mut lines: Vec<_> = text.lines().filter(|line| !line.starts_with("date:")).map(str::to_owned).collect();
    lines.sort();
    lines
}

#[tokio::test]
async fn bypassing_the_router_changes_no_response() {
    let routed = Server::of_share(open(&DocumentRoutes::new(Memory::default())), 1);
    let (routes, has_bypassed) = (DocumentRoutes::new(Memory::default()), Arc::new(AtomicBool::new(false)));
    let noted = Arc::clone(&has_bypassed);
    let direct =
        open(&routes).with_documents(&routes).with_observer(move |_, _, _, _| noted.store(true, Ordering::Relaxed));
    let direct = Server::of_share(direct, 1);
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
                    let request = format!(
                        "{method} /v1/collections/{collection}/documents/{key} HTTP/1.1\r\nhost: localhost\r\n\
                         connection: close\r\n{name}: {value}\r\ncontent-length: 7\r\n\r\n{{\"n\":1}}"
                    );
                    assert_eq!(response(&direct, &request).await, response(&routed, &request).await, "{request}");
                    let bypasses =
                        collection == "items" && valid.contains(&key) && !["HEAD", "POST", "OPTIONS"].contains(&method);
                    assert_eq!(has_bypassed.swap(false, Ordering::Relaxed), bypasses, "{request}");
                }
            }
        }
    }
}
