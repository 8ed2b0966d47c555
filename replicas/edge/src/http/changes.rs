//! `GET /v1/changes`: the change feed of this edge, as lines of JSON or as server-sent events.

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use futures::stream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_api::access::CHANGES;
use skerry_api::extract::Parameters;
use skerry_api::limits::PAGE_BYTES_MAX;
use skerry_api::memory::ANSWERS;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::reconnect::{EVENTS, last_event_id, wants_events};
use skerry_api::serve::Endless;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, ETag, VersionState};
use skerry_model::{CollectionName, DocumentKey};
use skerry_pool::{Claim, Pool, PoolName, Size};
use tokio::time::{Instant, sleep_until};

use crate::edge::{Edge, Feed};
use crate::limits::{FEED_PAUSE, FEED_SILENCE_MAX, FEEDS_MAX};
use crate::replica::{Answer, FeedDocument, FeedPage, FeedRequest, Since};

const LINES: &str = "application/x-ndjson";

pub(super) fn routes(edge: Edge) -> Router {
    Router::new().route(CHANGES, get(changes)).with_state((edge, Pool::new(PoolName::Feeds, Size::of(FEEDS_MAX))))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut changes = api.get(CHANGES, "Streams the documents that change at this edge");
    changes.query::<ChangeParameters>().answers_as(200, LINES).answers_as(200, EVENTS);
    changes.problems(&[ProblemKind::CollectionNotFound, ProblemKind::CursorGone]);
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ChangeParameters {
    since: Option<String>,
    collection: Option<CollectionName>,
    #[serde(default)]
    prefix: String,
    /// Takes the place of a token.
    #[serde(rename = "ticket")]
    _checked_by_the_guard: Option<String>,
}

/// A changed document without its value.
#[derive(Serialize)]
struct ChangeLine<'a> {
    collection: &'a CollectionName,
    key: &'a DocumentKey,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<&'a ETag>,
    state: VersionState,
    conflicts: u32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    collection_deleted: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unsubscribed: bool,
}

struct OpenFeed {
    feed: Feed,
    as_events: bool,
    /// The feed does not read earlier, so that many commits share a page.
    read_at: Instant,
    _place: Claim,
}

async fn changes(
    State((edge, feeds)): State<(Edge, Pool)>,
    Parameters(ChangeParameters { since, collection, prefix, .. }): Parameters<ChangeParameters>,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let full = || feeds.refusal(format!("{FEEDS_MAX} change feeds are open at this edge, the limit"));
    let place = feeds.try_take(1).ok_or_else(full)?;
    let since = match last_event_id(&headers).or(since.as_deref()) {
        None => Since::Now,
        Some("start") => Since::Start,
        Some(cursor) => Since::Cursor(cursor.to_owned()),
    };
    let (feed, as_events) = (edge.feed(FeedRequest { collection, prefix, since }).await?, wants_events(&headers));
    let open = OpenFeed { feed, as_events, read_at: Instant::now(), _place: place };
    let headers = [(CONTENT_TYPE, if as_events { EVENTS } else { LINES }), (CACHE_CONTROL, "no-cache")];
    Ok((Extension(Endless), headers, Body::from_stream(stream::try_unfold(open, OpenFeed::next))).into_response())
}

impl OpenFeed {
    /// An error cuts the connection. The client continues from its last cursor, and is told then if it must begin again.
    async fn next(mut self) -> Answer<Option<(Bytes, Self)>> {
        let speak_at = Instant::now() + FEED_SILENCE_MAX;
        loop {
            sleep_until(self.read_at).await;
            tokio::select! {
                biased;
                () = sleep_until(speak_at) => self.feed.request_cursor(),
                news = self.feed.wait() => news?,
            }
            let reserved = ANSWERS.reserve_patiently(PAGE_BYTES_MAX).await;
            let page = self.feed.read().await?;
            if page.as_ref().is_none_or(|page| page.caught_up) {
                self.read_at = Instant::now() + FEED_PAUSE;
            }
            if let Some(page) = page {
                return Ok(Some((reserved.hold(encode(&page, self.as_events)), self)));
            }
        }
    }
}

fn encode(FeedPage { changes, cursor, caught_up, complete }: &FeedPage, as_events: bool) -> Vec<u8> {
    let (change, position, end) = match as_events {
        true => ("event: change\ndata: ", format!("event: position\nid: {cursor}\ndata: "), "\n\n"),
        false => ("", String::new(), "\n"),
    };
    let mut body = Vec::new();
    for (at, document) in changes {
        body.extend_from_slice(change.as_bytes());
        write_change(&mut body, at, document);
        body.extend_from_slice(end.as_bytes());
    }
    let state = format!(r#""cursor":"{cursor}","complete":{complete},"caught_up":{caught_up}"#);
    body.extend_from_slice(format!("{position}{{{state}}}{end}").as_bytes());
    body
}

fn write_change(body: &mut Vec<u8>, at: &Address, document: &FeedDocument) {
    let (read, state) = match document {
        FeedDocument::Present(read) => (Some(read), read.stamp.state),
        FeedDocument::Deleted(state) => (None, *state),
        FeedDocument::CollectionDeleted | FeedDocument::Unsubscribed => (None, VersionState::Committed),
    };
    let line = ChangeLine {
        collection: &at.collection,
        key: &at.key,
        etag: read.map(|read| &read.stamp.etag),
        state,
        conflicts: read.map_or(0, |read| read.conflicts),
        collection_deleted: matches!(document, FeedDocument::CollectionDeleted),
        unsubscribed: matches!(document, FeedDocument::Unsubscribed),
    };
    serde_json::to_writer(&mut *body, &line).expect("plain data serializes");
    // The view is JSON already. It becomes the last field, before the closing brace.
    body.pop();
    body.extend_from_slice(br#","value":"#);
    body.extend_from_slice(read.map_or(&b"null"[..], |read| read.view.bytes()));
    body.push(b'}');
}
