//! The routes that run queries and list indexes.
//!
//! A query is the body of a `POST`. An `EventSource` can only send `GET`, so that takes the same JSON as a parameter. The
//! prefix is a parameter in both cases, because the guard checks rights before any body is read.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::Method;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router, body};
use bytes::Bytes;
use futures::stream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_channel::authority::Scope;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Moment;
use skerry_model::{CollectionName, IndexName};
use skerry_query::limits::REQUEST_BYTES_MAX;
use skerry_query::{Answer, GroupedFind, Groups, IndexList, Query};
use tokio::time::timeout;

use super::{DOCUMENT_FORMATS, Level, MaybeSelected, ReadParameters, Sender};
use crate::access::Principal;
use crate::extract::{Body, Format, Named, PARSING, Parameters, optional_parameters};
use crate::limits::{LARGE_QUERY_BYTES_MIN, LIVE_SILENCE_MAX, PAGE_BYTES_MAX};
use crate::memory::ANSWERS;
use crate::openapi::{OpenApi, Operation};
use crate::problem::ProblemResponse;
use crate::queries::{LiveQuery, Queries};
use crate::reconnect::{EVENTS, problem_event, wants_events};
use crate::respond::{self, Json};
use crate::serve::Endless;
use crate::transactions::MaybeTransactions;
use crate::wire::media;

/// The path that runs queries on a collection.
pub const QUERY: &str = "/v1/collections/{collection}/query";
/// The path of an index.
pub const INDEX: &str = "/v1/collections/{collection}/indexes/{index}";
const INDEXES: &str = "/v1/collections/{collection}/indexes";

/// The collection in a path of the form [`QUERY`], not yet decoded.
pub(crate) fn queried_collection(path: &str) -> Option<&str> {
    path.strip_prefix("/v1/collections/")?.strip_suffix("/query").filter(|name| !name.contains('/'))
}

/// Responds to `GET` and `POST` for [`QUERY`].
#[derive(Clone)]
pub(crate) struct QueryHandler {
    pub(super) queries: Arc<dyn Queries>,
    pub(super) transactions: MaybeTransactions,
    pub(super) selected: MaybeSelected,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct QueryParameters {
    /// Only documents whose keys begin with this text.
    #[serde(default)]
    prefix: String,
    consistency: Option<Level>,
    as_of: Option<Moment>,
    min_scn: Option<Moment>,
    max_staleness: Option<String>,
    /// For GET: the JSON that POST takes as its body.
    query: Option<String>,
    /// For GET: takes the place of a token.
    #[serde(rename = "ticket")]
    _checked_by_the_guard: Option<String>,
    #[schemars(skip)]
    transaction: Option<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct IndexParameters {
    as_of: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum AnswerOrGroups {
    Answer(Answer),
    Groups(Groups),
}

pub(super) fn routes(handler: QueryHandler) -> Router {
    Router::new().route(QUERY, get(query).post(query)).route(INDEXES, get(indexes)).with_state(handler)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    api.segment::<IndexName>("index");
    let describe = |query: &mut Operation<'_>| {
        query
            .query::<QueryParameters>()
            .answers::<AnswerOrGroups>(200)
            .answers_as(200, media::CBOR)
            .answers_as(200, EVENTS);
        query.problems(&[ProblemKind::CollectionNotFound, ProblemKind::QueryTooCostly]);
        query.problems(&[ProblemKind::PastHorizon, ProblemKind::CursorGone]);
    };
    let summary = "Finds, counts, groups or explains; as an event stream, keeps the first page current";
    describe(api.post(QUERY, summary).takes::<GroupedFind>().without_body());
    describe(api.get(QUERY, "Like POST, with the query in a parameter").problems(&[ProblemKind::TooLarge]));
    let mut indexes = api.get(INDEXES, "Lists the indexes of a collection, with their state at this server");
    indexes.query::<IndexParameters>().answers::<IndexList>(200);
    indexes.problems(&[ProblemKind::CollectionNotFound, ProblemKind::PastHorizon]);
}

async fn indexes(
    State(handler): State<QueryHandler>,
    Named(collection): Named<CollectionName>,
    Parameters(IndexParameters { as_of }): Parameters<IndexParameters>,
) -> Result<Json<IndexList>, ProblemResponse> {
    let listed = match as_of {
        Some(moment) => handler.queries.indexes_as_of(collection, Moment(moment)),
        None => handler.queries.indexes(collection),
    };
    Ok(Json(listed.await?))
}

async fn query(
    State(handler): State<QueryHandler>,
    Named(collection): Named<CollectionName>,
    sender: Sender,
    request: Request,
) -> Result<Response, ProblemResponse> {
    handler.respond(collection, sender.map(|Extension(sender)| sender), request).await
}

impl QueryHandler {
    pub(crate) async fn respond(
        &self,
        collection: CollectionName,
        sender: Option<Principal>,
        request: Request,
    ) -> Result<Response, ProblemResponse> {
        let malformed = |detail: &str| Err(Problem::new(ProblemKind::Malformed, detail).into());
        let (head, body) = request.into_parts();
        let QueryParameters { prefix, consistency, as_of, min_scn, max_staleness, query, transaction, .. } =
            optional_parameters(&head.uri)?;
        if transaction.is_some() {
            return malformed("a transaction cannot run a query: run it before, and read its keys in the transaction");
        }
        let parameters = ReadParameters { consistency, as_of, min_scn, max_staleness, transaction };
        let consistency = parameters.wanted(&head.headers, &self.transactions)?;
        let body = Body::read(&head.headers, body, REQUEST_BYTES_MAX, "a query").await?.json_text()?;
        let text = match (head.method == Method::POST, query) {
            (true, None) => body,
            (false, query) if body.is_empty() => query.unwrap_or_default().into(),
            _ => return malformed("send the query as the body of a POST, or in the parameter query of a GET"),
        };
        let (is_live, format) = (wants_events(&head.headers), Format::wanted(&head.headers, DOCUMENT_FORMATS));
        // The head is a part of the connection's read buffer.
        drop(head);
        let scope = sender.map(|sender| sender.scope_in(Some(&collection), &prefix));
        let mut query = compile(collection, prefix, text).await?;
        if let Some(Scope::ByContent(rights)) = &scope {
            query = self.selected.documents()?.restrict(rights, &query);
        }
        let reserved = ANSWERS.reserve(PAGE_BYTES_MAX).await?;
        let has_groups = query.has_groups();
        if is_live {
            return Ok(events(LiveQuery::open(Arc::clone(&self.queries), query, consistency).await?, has_groups));
        }
        if scope.is_some_and(|scope| scope.is_by_content()) && query.explains() {
            let detail = "explain counts the documents of others, so it needs a right without a selector";
            return Err(Problem::new(ProblemKind::NotAllowed, detail).into());
        }
        let answer = self.queries.query(query, consistency).await?;
        let body = match (format, has_groups) {
            (Format::Json, false) => answer.to_json(),
            (Format::Json, true) => Groups::json_of(&answer.into_page()?).to_vec(),
            (_, false) => respond::encoded(&AnswerOrGroups::Answer(answer), format),
            (_, true) => respond::encoded(&AnswerOrGroups::Groups(Groups::of(&answer.into_page()?)?), format),
        };
        Ok(([(CONTENT_TYPE, respond::content_type(format))], reserved.hold(body)).into_response())
    }
}

/// A large query is compiled on a thread for blocking work.
async fn compile(collection: CollectionName, prefix: String, text: Bytes) -> Result<Query, Problem> {
    let is_small = text.len() < LARGE_QUERY_BYTES_MIN;
    let compile = move || {
        let mut request = GroupedFind::parse(&text)?;
        request.find.prefix = prefix;
        Query::grouped(&collection, &request)
    };
    if is_small {
        return compile();
    }
    let _turn = PARSING.take(1).await;
    let compiled = tokio::task::spawn_blocking(compile).await;
    compiled.map_err(|_panic| Problem::new(ProblemKind::Internal, "the query could not be compiled"))?
}

/// The server asks for the next event only when the connection has room for it.
fn events(live: LiveQuery, has_groups: bool) -> Response {
    let events = stream::unfold(Some(live), move |live| async move {
        let result = |json: &[u8]| [b"event: result\ndata: ", json, b"\n\n"].concat();
        let mut live = live?;
        let (event, live) = match timeout(LIVE_SILENCE_MAX, live.next()).await {
            Ok(Ok(_)) if has_groups => (result(Groups::json_of(live.page())), Some(live)),
            Ok(Ok(update)) => (result(&update.to_json()), Some(live)),
            Ok(Err(problem)) => (problem_event(&problem, None).into_bytes(), None),
            Err(_silent) => (b": nothing new\n\n".to_vec(), Some(live)),
        };
        Some((Ok::<_, Infallible>(event), live))
    });
    (Extension(Endless), [(CONTENT_TYPE, EVENTS)], body::Body::from_stream(events)).into_response()
}
