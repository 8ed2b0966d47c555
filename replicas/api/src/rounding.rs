//! Tells a writer that its JSON has a number with more digits than a double keeps. The write succeeds, and its response has the
//! first such number in a header.

use std::cell::Cell;

use axum::http::HeaderValue;
use axum::response::Response;
use skerry_model::document;

const ROUNDED: &str = "skerry-rounded";

tokio::task_local! {
    static NUMBER: Cell<Option<HeaderValue>>;
}

/// Called with the body of a request that [`telling`] waits for.
pub(crate) fn note(json: &[u8]) {
    if let Some(number) = document::rounded_fraction(json) {
        // A router without a dispatcher has nobody who waits.
        NUMBER.try_with(|first| first.set(HeaderValue::from_str(number).ok())).unwrap_or_default();
    }
}

pub(crate) fn telling(respond: impl Future<Output = Response>) -> impl Future<Output = Response> {
    let tell = |mut response: Response| {
        if let Some(number) = NUMBER.with(Cell::take).filter(|_| response.status().is_success()) {
            response.headers_mut().insert(ROUNDED, number);
        }
        response
    };
    NUMBER.scope(Cell::new(None), futures::FutureExt::map(respond, tell))
}
