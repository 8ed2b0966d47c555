//! Web pages of other origins cannot use the server.

use axum::body::Body;
use axum::http::{Method, Request};
use skerry_api::access::{Access, Needed};
use skerry_api::guard::{Allowed, Guard, guard};
use skerry_api::routes;

use crate::memory::Memory;
use crate::routes::{Answer, answer};

async fn send(method: Method, uri: &str, headers: &[(&str, &str)]) -> Answer {
    let allowed = Allowed::new(["db.example".to_owned()], ["https://console.example".to_owned()]);
    let open = Guard { allowed, access: Access::Open, rule: |_, _| Ok(Needed::Nothing) };
    let router = guard(routes::with_problem_fallbacks(routes::documents(Memory::default())), open);
    let mut request = Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    answer(router, request.body(Body::from("{}")).unwrap()).await
}

const DOCUMENT: &str = "/v1/collections/items/documents/a";

/// Each row has the headers of a request and the expected status: 201 when the request writes the document, 403 when
/// the guard rejects it.
#[tokio::test]
async fn only_our_own_pages_reach_the_documents() {
    for (headers, expected) in [
        (&[("host", "127.0.0.1:7400")][..], 201),
        (&[("host", "db.example:7400")], 201),
        (&[("host", "localhost:7400"), ("origin", "http://localhost:7400")], 201),
        (&[("host", "127.0.0.1:7400"), ("origin", "https://console.example")], 201),
        // A page of another site, and one whose name was rebound to loopback.
        (&[("host", "127.0.0.1:7400"), ("origin", "https://evil.example")], 403),
        (&[("host", "evil.example:7400"), ("origin", "http://evil.example:7400")], 403),
        (&[("host", "evil.example")], 403),
        (&[("host", "127.0.0.1:7400"), ("origin", "null")], 403),
        (&[("host", "127.0.0.1:7400"), ("sec-fetch-site", "cross-site")], 403),
        (&[("host", "127.0.0.1:7400"), ("sec-fetch-site", "none")], 201),
        (&[], 400),
        (&[("host", "127.0.0.1"), ("host", "127.0.0.1")], 400),
        (&[("host", "127.0.0.1"), ("origin", "http://127.0.0.1"), ("origin", "null")], 400),
    ] {
        let answer = send(Method::PUT, DOCUMENT, headers).await;
        assert_eq!(answer.status.as_u16(), expected, "{headers:?}");
        assert_eq!(answer.header("cache-control"), Some("no-cache"));
        if expected == 403 {
            assert_eq!(answer.json()["type"], "urn:skerry:problem:forbidden");
        }
    }
}

#[tokio::test]
async fn the_host_in_the_request_target_is_checked_too() {
    let uri = format!("http://evil.example{DOCUMENT}");
    assert_eq!(send(Method::GET, &uri, &[("host", "127.0.0.1")]).await.status.as_u16(), 403);
    let uri = format!("http://127.0.0.1:7400{DOCUMENT}");
    assert_eq!(send(Method::PUT, &uri, &[("host", "127.0.0.1:7400")]).await.status.as_u16(), 201);
}

#[tokio::test]
async fn routes_that_do_not_exist_are_guarded_too() {
    assert_eq!(send(Method::GET, "/nothing", &[("host", "evil.example")]).await.status.as_u16(), 403);
    assert_eq!(send(Method::GET, "/nothing", &[("host", "localhost")]).await.status.as_u16(), 404);
}

#[tokio::test]
async fn configured_origins_may_read_the_answers() {
    let from = |origin| [("host", "127.0.0.1:7400"), ("origin", origin), ("access-control-request-method", "PUT")];
    let preflight = send(Method::OPTIONS, DOCUMENT, &from("https://console.example")).await;
    assert_eq!(preflight.status.as_u16(), 204);
    assert_eq!(preflight.header("access-control-allow-origin"), Some("https://console.example"));
    assert!(preflight.header("access-control-allow-methods").unwrap().contains("PUT"));
    assert_eq!(preflight.header("access-control-max-age"), Some("7200"));
    let put = send(Method::PUT, DOCUMENT, &from("https://console.example")).await;
    assert_eq!(put.status.as_u16(), 201);
    assert_eq!(put.header("access-control-allow-origin"), Some("https://console.example"));
    let other = send(Method::OPTIONS, DOCUMENT, &from("https://evil.example")).await;
    assert_eq!((other.status.as_u16(), other.header("access-control-allow-origin")), (403, None));
}
