//! `GET /v1/changes`: the change feed, as lines of JSON or as server-sent events.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::stream::{self, StreamExt, TryStreamExt};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::access::{CHANGES, Principal};
use skerry_api::extract::Parameters;
use skerry_api::openapi::OpenApi;
use skerry_api::problem::ProblemResponse;
use skerry_api::reconnect::{EVENTS, last_event_id, wants_events};
use skerry_api::serve::Endless;
use skerry_model::CollectionName;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_pool::{Claim, Pool, PoolName, Size};

use crate::api::limits::{EVENT_STREAMS_MAX, RESOLVED_SECONDS_MAX};
use crate::documents::DocumentService;
use crate::documents::changes::{Batch, Changes, Filter, Line};
use crate::queries::QueryService;

const LINES: &str = "application/x-ndjson";

pub(super) fn routes(documents: DocumentService, queries: Arc<QueryService>) -> Router {
    let streams = Pool::new(PoolName::Feeds, Size::of(EVENT_STREAMS_MAX));
    Router::new().route(CHANGES, get(changes)).with_state((documents, queries, streams))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    let mut changes = api.get(CHANGES, "Streams all changes of documents, then new ones as they happen");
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
    #[schemars(range(min = 1, max = RESOLVED_SECONDS_MAX))]
    resolved: Option<u64>,
    /// Takes the place of a token.
    #[serde(rename = "ticket")]
    _checked_by_the_guard: Option<String>,
}

async fn changes(
    State((documents, queries, streams)): State<(DocumentService, Arc<QueryService>, Pool)>,
    Parameters(ChangeParameters { since, collection, prefix, resolved, .. }): Parameters<ChangeParameters>,
    Extension(sender): Extension<Principal>,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let permit = streams.try_take(1).ok_or_else(|| {
        let detail = format!("{EVENT_STREAMS_MAX} change feeds are open at this node, the limit: ask another node");
        streams.refusal(detail)
    })?;
    if let Some(seconds) = resolved.filter(|seconds| !(1..=RESOLVED_SECONDS_MAX).contains(seconds)) {
        let detail = format!("resolved is {seconds}, it must be 1 to {RESOLVED_SECONDS_MAX} seconds");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let since = last_event_id(&headers).or(since.as_deref());
    let scope = sender.scope_in(collection.as_ref(), &prefix);
    let feed = documents.changes(Filter { collection, prefix }, since, resolved.map(Duration::from_secs)).await?;
    let batches = stream::try_unfold((feed.within(scope, queries), permit), next_lines);
    if wants_events(&headers) {
        let events = |Batch { lines, reserved }| {
            stream::iter(lines).map(move |line| {
                let _held_until_all_are_sent = &reserved;
                event(&line)
            })
        };
        return Ok((Extension(Endless), Sse::new(batches.map_ok(events).try_flatten())).into_response());
    }
    let body = batches.map_ok(|Batch { lines, reserved }| reserved.hold(ndjson(&lines)));
    Ok((Extension(Endless), [(CONTENT_TYPE, LINES)], Body::from_stream(body)).into_response())
}

type Open = (Changes, Claim);

/// If the feed fails, the connection is cut. The client continues from its last cursor, and is told then if it must begin
/// again.
async fn next_lines((mut feed, permit): Open) -> Result<Option<(Batch, Open)>, Problem> {
    let batch = feed.next().await.inspect_err(|problem| tracing::info!(%problem, "a change feed ended"))?;
    Ok(Some((batch, (feed, permit))))
}

fn ndjson(lines: &[Line]) -> Vec<u8> {
    let mut body = Vec::new();
    for line in lines {
        serde_json::to_writer(&mut body, line).expect("plain data serializes");
        body.push(b'\n');
    }
    body
}

fn event(line: &Line) -> Result<Event, Problem> {
    let event = match line {
        Line::Change(_) => Event::default().event("change"),
        Line::Position { cursor, .. } => Event::default().event("position").id(cursor),
    };
    let data = serde_json::to_string(line).map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    Ok(event.data(data))
}
