//! The document routes, the same on core nodes and edges, for any implementation of [`Documents`].

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router, body};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use skerry_model::engine::Write;
use skerry_model::limits::KEY_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{
    Address, Conditions, ConflictReport, Consistency, DocumentChange, Moment, Page, SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX,
    Scan, WriteRequest, Written,
};
use skerry_model::transaction::{Action, Committed, Transaction};
use skerry_model::{CollectionName, document};

use crate::access::Principal;
use crate::attachments::routes::{FileService, MaybeFiles};
use crate::bodies::Settle;
use crate::dispatch::DocumentHandler;
use crate::documents::{DocumentReader, Documents};
use crate::extract::{AtDocument, Body, Format, Named, Parameters, Parsed, optional_parameters};
use crate::limits::PAGE_BYTES_MAX;
use crate::memory::{ANSWERS, Reserved};
use crate::openapi::{OpenApi, Operation};
use crate::problem::ProblemResponse;
use crate::queries::Queries;
use crate::settings::restore_id;
use crate::transactions::bodies::base_version;
use crate::transactions::routes::{IN_TRANSACTIONS, KEY, OF_WRITES, REPLAYED, idempotency_key};
use crate::transactions::{self, EdgeTransactions, Marked, MaybeTransactions, Transactions};
use crate::wait::{LinkedClusters, MaybeClusters, Wait, WaitParameters};
use crate::wire::{PageBody, WrittenBody, headers, media};
use crate::{conditions, respond};

mod bulk;
mod queries;
mod selected;

pub use self::queries::{INDEX, QUERY};
pub(crate) use self::queries::{QueryHandler, queried_collection};
use self::selected::MaybeSelected;
#[doc(hidden)]
pub use self::selected::SelectedDocuments;

/// The document routes of a server without transactions. After merging them with other routes, call
/// [`with_problem_fallbacks`] on the result.
pub fn documents<D: Documents>(documents: D) -> Router {
    DocumentRoutes::new(documents).router
}

/// Like [`documents`], for a core node, which has transactions and may have linked clusters.
pub fn of_core<D: Documents>(documents: D, transactions: impl Transactions, clusters: impl LinkedClusters) -> Router {
    DocumentRoutes::of_core(documents, transactions, clusters).router
}

/// The document routes, for both the router and the [`Dispatcher`](crate::dispatch::Dispatcher) of a server.
pub struct DocumentRoutes {
    router: Router,
    handler: Arc<dyn DocumentHandler>,
    transactions: MaybeTransactions,
    selected: MaybeSelected,
    pub(crate) queries: Option<QueryHandler>,
}

impl DocumentRoutes {
    /// The routes of a server without transactions.
    pub fn new(documents: impl Documents) -> Self {
        routes(documents, MaybeTransactions::None, MaybeClusters(None), MaybeSelected(None), MaybeFiles(None))
    }

    /// The routes of an edge.
    pub fn of_edge(edge: impl Documents + EdgeTransactions + Clone) -> Self {
        routes(
            edge.clone(),
            MaybeTransactions::Edge(Arc::new(edge)),
            MaybeClusters(None),
            MaybeSelected(None),
            MaybeFiles(None),
        )
    }

    /// The routes of a core node.
    pub fn of_core(documents: impl Documents, transactions: impl Transactions, clusters: impl LinkedClusters) -> Self {
        Self::of_core_with(documents, transactions, clusters, None, None)
    }

    /// The routes of a core node. Without `selected`, they refuse senders whose rights have selectors. Without `files`, a
    /// copied name gets no file.
    #[doc(hidden)]
    pub fn of_core_with(
        documents: impl Documents,
        transactions: impl Transactions,
        clusters: impl LinkedClusters,
        selected: Option<Arc<dyn SelectedDocuments>>,
        files: Option<Arc<dyn FileService>>,
    ) -> Self {
        let transactions = MaybeTransactions::Core(Arc::new(transactions));
        routes(
            documents,
            transactions,
            MaybeClusters(Some(Arc::new(clusters))),
            MaybeSelected(selected),
            MaybeFiles(files),
        )
    }

    /// Adds the routes that run queries and list indexes.
    #[must_use]
    pub fn with_queries(self, queries: Arc<dyn Queries>) -> Self {
        let handler =
            QueryHandler { queries, transactions: self.transactions.clone(), selected: self.selected.clone() };
        Self { router: self.router.merge(queries::routes(handler.clone())), queries: Some(handler), ..self }
    }

    /// The routes, to be merged with the other ones of the server.
    pub fn router(&self) -> Router {
        self.router.clone()
    }

    pub(crate) fn handler(&self) -> Arc<dyn DocumentHandler> {
        Arc::clone(&self.handler)
    }
}

/// The services behind the document routes.
struct Served<D> {
    documents: D,
    transactions: MaybeTransactions,
    clusters: MaybeClusters,
    selected: MaybeSelected,
    files: MaybeFiles,
}

fn routes<D: Documents>(
    documents: D,
    transactions: MaybeTransactions,
    clusters: MaybeClusters,
    selected: MaybeSelected,
    files: MaybeFiles,
) -> DocumentRoutes {
    let served = Arc::new(Served {
        documents,
        transactions: transactions.clone(),
        clusters: clusters.clone(),
        selected: selected.clone(),
        files: files.clone(),
    });
    let write = write_document::<D>;
    let router = Router::new()
        .route(DOCUMENTS, get(scan::<D>).post(bulk::write::<D>))
        .route(DOCUMENT, get(get_document::<D>).put(write).patch(write).delete(write))
        .route(CONFLICTS, get(conflicts::<D>).post(settle::<D>))
        .route(OPERATIONS, post(write))
        .with_state(Arc::clone(&served))
        .merge(transactions::routes::routes(transactions, clusters, files));
    DocumentRoutes { router, transactions: served.transactions.clone(), selected, handler: served, queries: None }
}

impl<D: Documents> DocumentHandler for Served<D> {
    fn respond(
        &self,
        at: Address,
        sender: Principal,
        request: Request,
    ) -> BoxFuture<'_, Result<Response, ProblemResponse>> {
        let sender = Some(Extension(sender));
        if request.method() != Method::GET {
            return Box::pin(write(self, at, sender, request));
        }
        let (head, _body) = request.into_parts();
        Box::pin(read(self, at, sender, head.uri, head.headers))
    }
}

/// The path of all documents of a collection.
const DOCUMENTS: &str = "/v1/collections/{collection}/documents";
/// The path of a document.
pub const DOCUMENT: &str = "/v1/collections/{collection}/documents/{key}";
/// The path of a document's conflicts.
pub const CONFLICTS: &str = "/v1/collections/{collection}/documents/{key}/conflicts";
/// The path that takes operations on a document.
pub const OPERATIONS: &str = "/v1/collections/{collection}/documents/{key}/operations";

/// Describes the routes of [`DocumentRoutes`].
pub fn describe_routes(api: &mut OpenApi) {
    const OF_READS: &[ProblemKind] = &[ProblemKind::CollectionNotFound, ProblemKind::PastHorizon];
    let written = |mut operation: Operation<'_>| {
        operation.problems(OF_WRITES).problems(IN_TRANSACTIONS);
        operation.header("If-Match", CONDITION).header("If-None-Match", CONDITION);
        for status in [200, 201] {
            operation.answers::<WrittenBody>(status).answers_as(status, media::CBOR).answers_headers(status, &VERSION);
        }
    };
    let repeatable = |mut operation: Operation<'_>| {
        operation.query::<WriteParameters>().header("Idempotency-Key", KEY).problems(&[ProblemKind::KeyReused]);
        operation.answers_headers(200, &[REPLAYED]).answers_headers(201, &[REPLAYED]);
        written(operation);
    };
    let mut listed = api.get(DOCUMENTS, "Lists documents in the order of their keys");
    listed.query::<ScanParameters>().problems(OF_READS).problems(&[ProblemKind::CursorGone]);
    listed.answers::<PageBody>(200).answers_as(200, media::CBOR).answers_as(200, media::LINES);
    let mut read = api.get(DOCUMENT, "Reads a document");
    read.query::<ReadParameters>().header("If-Match", CONDITION).header("If-None-Match", CONDITION);
    read.problems(OF_READS).problems(&[ProblemKind::DocumentNotFound, ProblemKind::PreconditionFailed]);
    read.problems(IN_TRANSACTIONS).problems(&[ProblemKind::NotWritableHere, ProblemKind::TooLarge]);
    // If the policy refuses a write of the transaction by now.
    read.problems(&[ProblemKind::Refused]);
    read.answers::<Map<String, Value>>(200).answers_as(200, media::CBOR).answers_empty(304);
    read.answers_headers(200, &VERSION);
    let mut put = api.put(DOCUMENT, "Creates a document, or replaces its content");
    put.takes::<Map<String, Value>>().takes_as(media::CBOR);
    repeatable(put);
    let mut patch = api.patch(DOCUMENT, "Changes fields of a document with a JSON merge patch (RFC 7396)");
    patch.takes::<Map<String, Value>>().takes_as(media::MERGE_PATCH).takes_as(media::CBOR);
    repeatable(patch);
    repeatable(api.delete(DOCUMENT, "Deletes a document"));
    let mut operate = api.post(OPERATIONS, "Applies an operation that the policy of the collection defines");
    operate.takes::<Value>().takes_as(media::CBOR);
    repeatable(operate);
    let mut conflicts = api.get(CONFLICTS, "Lists the open conflicts of a document");
    conflicts.query::<ConflictParameters>().problems(OF_READS);
    // If the merge policy cannot read the document.
    conflicts.problems(&[ProblemKind::DocumentNotFound, ProblemKind::Refused, ProblemKind::HistoryFull]);
    conflicts.answers::<ConflictReport>(200).answers_as(200, media::CBOR);
    let mut settle = api.post(CONFLICTS, "Settles open conflicts of a document");
    settle.query::<WaitParameters>().takes::<Settle>().takes_as(media::CBOR);
    written(settle);
    bulk::describe_route(api);
    queries::describe_routes(api);
    transactions::routes::describe_routes(api);
}

/// The value of a condition: `*`, or entity tags.
pub const CONDITION: &str = r#"^(\*|[ ,]*((W/)?"[!#-~]*"( *,[ ,]*(W/)?"[!#-~]*")*[ ,]*)?)$"#;

/// The headers of an answer that have its entity tag.
pub const ETAGS: [(&str, &str); 2] =
    [("ETag", "The entity tag of the version"), ("Skerry-ETag", "The same tag, which no proxy makes weak")];

/// What the headers of an answer say about the version of the document.
const VERSION: [(&str, &str); 6] = [
    ETAGS[0],
    ETAGS[1],
    ("Skerry-Scn", "The version as TIMELINE.SCN"),
    ("Skerry-Policy", "The policy, with the digest of its plugin"),
    ("Skerry-State", "committed, or provisional at an edge or in a transaction"),
    ("Skerry-Automerge-Url", "The URL under which Automerge clients open the document"),
];

/// `GET` for [`DOCUMENT`] alone, for a server that lets another one answer all other requests.
pub fn document_read<R: DocumentReader>(reader: R) -> MethodRouter {
    let (transactions, clusters, selected) = (MaybeTransactions::None, MaybeClusters(None), MaybeSelected(None));
    let served = Served { documents: reader, transactions, clusters, selected, files: MaybeFiles(None) };
    get(get_document::<R>).with_state(Arc::new(served))
}

/// Whether a request for [`DOCUMENT`] belongs to a transaction or names `Skerry-Scn`. [`document_read`] cannot answer it.
#[must_use]
pub fn needs_core<B>(request: &Request<B>) -> bool {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    request.headers().contains_key(headers::SCN) || parameters.any(|parameter| parameter.starts_with("transaction="))
}

/// Answers unknown routes with 404 and unsupported methods with 405, both as problem documents.
pub fn with_problem_fallbacks(router: Router) -> Router {
    router.fallback(respond::route_not_found).method_not_allowed_fallback(respond::method_not_allowed)
}

const DOCUMENT_FORMATS: &[Format] = &[Format::Json, Format::Cbor];
const SCAN_FORMATS: &[Format] = &[Format::Json, Format::Cbor, Format::Lines];

/// The values of the parameter `consistency`.
#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Level {
    #[default]
    Linearizable,
    Local,
}

impl From<Level> for Consistency {
    fn from(level: Level) -> Self {
        match level {
            Level::Linearizable => Self::Linearizable,
            Level::Local => Self::Local,
        }
    }
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReadParameters {
    consistency: Option<Level>,
    as_of: Option<Moment>,
    min_scn: Option<Moment>,
    max_staleness: Option<String>,
    /// The id of a transaction in several requests.
    transaction: Option<String>,
}

impl ReadParameters {
    /// The state of the documents that the parameters and the header `Skerry-Scn` ask for. An edge ignores the header.
    fn wanted(self, headers: &HeaderMap, transactions: &MaybeTransactions) -> Result<Consistency, Problem> {
        let wanted = self.named()?;
        let (Some(scn), MaybeTransactions::Core(transactions)) = (headers.get(headers::SCN), transactions) else {
            return Ok(wanted);
        };
        let scn = Moment(String::from_utf8_lossy(scn.as_bytes()).into_owned());
        transactions.check_scn(&scn)?;
        Ok(match wanted {
            Consistency::Local => Consistency::AtLeast(scn),
            // A linearizable read meets both demands.
            Consistency::AtLeast(_) | Consistency::MaxStaleness(_) => Consistency::Linearizable,
            Consistency::Linearizable | Consistency::AsOf(_) => wanted,
        })
    }

    fn named(self) -> Result<Consistency, Problem> {
        let Self { consistency, as_of, min_scn, max_staleness, .. } = self;
        match (consistency, as_of, min_scn, max_staleness) {
            (level, None, None, None) => Ok(level.unwrap_or_default().into()),
            (None, Some(moment), None, None) => Ok(Consistency::AsOf(moment)),
            // A linearizable read sees everything that the other parameters ask for.
            (Some(Level::Linearizable), None, _, _) => Ok(Consistency::Linearizable),
            (_, None, Some(moment), None) => Ok(Consistency::AtLeast(moment)),
            (_, None, None, Some(time)) => Ok(Consistency::MaxStaleness(time)),
            (_, Some(_), _, _) | (_, None, Some(_), Some(_)) => {
                let detail = "as_of, min_scn and max_staleness exclude each other, and as_of also excludes consistency";
                Err(Problem::new(ProblemKind::Malformed, detail))
            }
        }
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ConflictParameters {
    #[serde(default)]
    consistency: Level,
    /// The conflicts that the document had at a time, an SCN or an ETag. Only a core node knows them.
    as_of: Option<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WriteParameters {
    /// An ETag, with or without its quotes.
    #[schemars(length(min = 1))]
    base: Option<String>,
    /// The id of a transaction in several requests.
    transaction: Option<String>,
    wait: Option<Wait>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ScanParameters {
    #[serde(default)]
    prefix: String,
    #[schemars(range(min = 1))]
    limit: Option<u32>,
    cursor: Option<String>,
    consistency: Option<Level>,
    as_of: Option<Moment>,
    min_scn: Option<Moment>,
    max_staleness: Option<String>,
}

/// The sender of a request. `None` on a router without a guard.
type Sender = Option<Extension<Principal>>;

fn known(sender: Sender) -> Result<Principal, Problem> {
    let unguarded = || Problem::new(ProblemKind::Internal, "the route has no guard, so the sender is unknown");
    sender.map(|Extension(principal)| principal).ok_or_else(unguarded)
}

async fn get_document<R: DocumentReader>(
    State(served): State<Arc<Served<R>>>,
    AtDocument(at): AtDocument,
    sender: Sender,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    read(&served, at, sender, uri, headers).await
}

async fn read<R: DocumentReader>(
    served: &Served<R>,
    at: Address,
    sender: Sender,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let mut parameters: ReadParameters = optional_parameters(&uri)?;
    let conditions = conditions::parse(&headers)?;
    let read = match (parameters.transaction.take(), parameters.wanted(&headers, &served.transactions)?) {
        (None, wanted) => served.get(&sender, at, wanted).await?,
        (Some(id), Consistency::Linearizable) => {
            served.transactions.at_core()?.read(&known(sender)?, id.parse()?, at).await?
        }
        (Some(_), _) => {
            let detail =
                "a transaction reads the newest versions: leave out consistency, as_of, min_scn and max_staleness";
            return Err(Problem::new(ProblemKind::Malformed, detail).into());
        }
    };
    let if_match = Conditions { if_none_match: None, ..conditions.clone() };
    if !if_match.hold(Some(&read.stamp.etag)) {
        let detail = format!("the document is at version {}, which If-Match does not list", read.stamp.etag.0);
        return Err(Problem::new(ProblemKind::PreconditionFailed, detail).into());
    }
    if !conditions.hold(Some(&read.stamp.etag)) {
        return respond::not_modified(&read.stamp);
    }
    respond::document(&read, Format::wanted(&headers, DOCUMENT_FORMATS))
}

async fn write_document<D: Documents>(
    State(served): State<Arc<Served<D>>>,
    AtDocument(at): AtDocument,
    sender: Sender,
    request: Request,
) -> Result<Response, ProblemResponse> {
    write(&served, at, sender, request).await
}

/// The write that a method and a body stand for, and the memory that is reserved for it. Only `DELETE` has no body.
async fn parse_write(method: &Method, body: Option<Body>) -> Result<(Write, Option<Reserved>), Problem> {
    let Some(body) = body else { return Ok((Write::Delete, None)) };
    let json_types: &[&str] = if method == Method::PATCH { &[media::MERGE_PATCH, media::JSON] } else { &[media::JSON] };
    let Parsed { value, memory } = body.value(json_types).await?;
    let write = match *method {
        Method::PUT => Write::Put(document::check(value)?),
        // A patch that is not an object would replace the document with a value that is not a document.
        Method::PATCH => Write::Patch(Value::Object(document::check(value)?)),
        // `POST` for `OPERATIONS`. In Automerge documents an operation is a splice of text.
        _ => {
            document::check_value(&value, &mut Vec::new())?;
            Write::Operation(value)
        }
    };
    Ok((write, memory))
}

/// Writes under the conditions of the request. The conditions are parsed before the body.
async fn write<D: Documents>(
    served @ Served { transactions, clusters, .. }: &Served<D>,
    at: Address,
    sender: Sender,
    request: Request,
) -> Result<Response, ProblemResponse> {
    let (head, body) = request.into_parts();
    let parameters: WriteParameters = optional_parameters(&head.uri)?;
    let body = if head.method == Method::DELETE { None } else { Some(Body::of_document(&head.headers, body).await?) };
    let conditions = conditions::parse(&head.headers)?;
    let (write, _until_answered) = parse_write(&head.method, body).await?;
    let (key, format) = (idempotency_key(&head.headers), Format::wanted(&head.headers, DOCUMENT_FORMATS));
    let restore = restore_id(&head.headers)?;
    // The head is a part of the connection's read buffer. While it lives, hyper needs a new buffer to read on.
    drop(head);
    let request = WriteRequest { write, base: parameters.base.as_deref().map(base_version).transpose()?, conditions };
    if parameters.transaction.is_some() && parameters.wait.is_some() {
        let detail = "a write in a transaction takes no parameter wait: give it to the commit";
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let waiter = clusters.prepare(parameters.wait, [&at]).await?;
    served.files.request_copies(sender.as_deref(), &[(&at, &request.write)]).await?;
    let Marked { result, is_repeated } = match (parameters.transaction, key?) {
        (None, None) if let Some(id) = restore => {
            let authority = known(sender)?.authority_in_restore(id);
            Marked::first(Box::pin(served.write_in_restore(authority, at, request)).await)
        }
        (None, None) => Marked::first(match transactions.waiting_edge(parameters.wait)? {
            Some(edge) => write_through(edge, at, request).await,
            None => served.write(sender.as_deref(), at, request).await,
        }),
        (None, key @ Some(_)) => {
            let transaction = Transaction::new(vec![(at, Action::Write(request))])?;
            let done = transactions.run(&known(sender)?, transaction, key, parameters.wait).await?;
            done.map(|result| result.map(|(committed, _)| only_write(committed)))
        }
        (Some(id), None) => {
            Marked::first(transactions.at_core()?.write(&known(sender)?, id.parse()?, at, request).await)
        }
        (Some(_), Some(_)) => {
            let detail = "a write in a transaction takes no Idempotency-Key: the commit can be repeated without one";
            return Err(Problem::new(ProblemKind::Malformed, detail).into());
        }
    };
    let response = async {
        let written = result?;
        waiter.wait().await?;
        respond::written(&written, format)
    };
    Ok(Marked { result: response.await, is_repeated }.into_response())
}

async fn write_through(edge: &dyn EdgeTransactions, at: Address, request: WriteRequest) -> Result<Written, Problem> {
    edge.write_through(vec![(at, request)]).await.pop().expect("each write has a result")
}

/// The answer to a write that ran as a transaction of its own.
fn only_write(Committed { scn, documents }: Committed) -> Written {
    let only = documents.into_values().next().and_then(|document| Some((document.change?, document.stamp)));
    let (change, stamp) = only.expect("the transaction has one document, and has written it");
    Written { change, stamp, deleted_at: (change == DocumentChange::Deleted && !scn.is_empty()).then_some(scn) }
}

async fn conflicts<D: Documents>(
    State(served): State<Arc<Served<D>>>,
    AtDocument(at): AtDocument,
    Parameters(parameters): Parameters<ConflictParameters>,
    headers: HeaderMap,
    sender: Sender,
) -> Result<Response, ProblemResponse> {
    let consistency = parameters.as_of.map_or(parameters.consistency.into(), |at| Consistency::AsOf(Moment(at)));
    let conflicts = served.conflicts(&sender, at, consistency).await?;
    respond::conflicts(&conflicts, Format::wanted(&headers, DOCUMENT_FORMATS))
}

async fn settle<D: Documents>(
    State(served): State<Arc<Served<D>>>,
    AtDocument(at): AtDocument,
    Parameters(WaitParameters { wait }): Parameters<WaitParameters>,
    headers: HeaderMap,
    sender: Sender,
    body: Body,
) -> Result<Response, ProblemResponse> {
    let malformed = |error| Problem::new(ProblemKind::Malformed, format!("the body is not valid: {error}"));
    let Parsed { value, memory: _until_answered } = body.value(&[media::JSON]).await?;
    let settle: Settle = serde_json::from_value(value).map_err(malformed)?;
    let conditions = conditions::parse(&headers)?;
    let open = served.conflicts(&sender, at.clone(), Consistency::Linearizable).await?;
    let request = settle.into_write(open.into(), &conditions)?;
    let waiter = served.clusters.prepare(wait, [&at]).await?;
    served.files.request_copies(sender.as_deref(), &[(&at, &request.write)]).await?;
    let written = match served.transactions.waiting_edge(wait)? {
        Some(edge) => write_through(edge, at, request).await?,
        None => served.write(sender.as_deref(), at, request).await?,
    };
    waiter.wait().await?;
    respond::written(&written, Format::wanted(&headers, DOCUMENT_FORMATS))
}

async fn scan<D: Documents>(
    State(served): State<Arc<Served<D>>>,
    Named(collection): Named<CollectionName>,
    Parameters(parameters): Parameters<ScanParameters>,
    headers: HeaderMap,
    sender: Sender,
) -> Result<Response, ProblemResponse> {
    let format = Format::wanted(&headers, SCAN_FORMATS);
    let ScanParameters { prefix, limit, cursor, consistency, as_of, min_scn, max_staleness } = parameters;
    let parameters = ReadParameters { consistency, as_of, min_scn, max_staleness, transaction: None };
    let consistency = parameters.wanted(&headers, &served.transactions)?;
    if prefix.len() > KEY_BYTES_MAX {
        let detail = format!("prefix is {} bytes long, the limit is {KEY_BYTES_MAX}", prefix.len());
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    // A stream of lines may be longer than a page.
    let (default, max) = match format {
        Format::Lines => (u32::MAX, u32::MAX),
        Format::Json | Format::Cbor => (SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX),
    };
    let limit = limit.unwrap_or(default);
    if limit == 0 || limit > max {
        let detail = format!("limit is {limit}, it must be 1 to {max}");
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let scan = Scan { prefix, limit: limit.min(SCAN_LIMIT_MAX), cursor, consistency };
    let reserved = ANSWERS.reserve(PAGE_BYTES_MAX).await?;
    let page = served.scan(&sender, collection.clone(), scan.clone()).await?;
    let headers = [(CONTENT_TYPE, respond::content_type(format))];
    if format != Format::Lines {
        return Ok((headers, reserved.hold(respond::page(&page, format)?)).into_response());
    }
    let first = reserved.hold(respond::lines(&page.documents));
    Ok((headers, stream_lines((served, sender), collection, scan, limit, (first, page))).into_response())
}

/// Streams up to `limit` documents, beginning with a page that has been read already. Only one page is in memory: the
/// next one is read when the client has taken the last. When a page cannot be read, the connection is cut, so that a
/// client cannot mistake a part of the documents for all of them.
fn stream_lines<D: Documents>(
    (served, sender): (Arc<Served<D>>, Sender),
    collection: CollectionName,
    scan: Scan,
    limit: u32,
    (lines, first): (Bytes, Page),
) -> body::Body {
    let left_after =
        |left: u32, page: &Page| left.saturating_sub(u32::try_from(page.documents.len()).unwrap_or(u32::MAX));
    let next = (first.cursor.clone(), left_after(limit, &first));
    let rest = stream::try_unfold(next, move |(cursor, left)| {
        let (served, sender, collection, scan) =
            (Arc::clone(&served), sender.clone(), collection.clone(), scan.clone());
        async move {
            let Some(cursor) = cursor.filter(|_| left > 0) else { return Ok(None) };
            let scan = Scan { cursor: Some(cursor), limit: left.min(SCAN_LIMIT_MAX), ..scan };
            let reserved = ANSWERS.reserve_patiently(PAGE_BYTES_MAX).await;
            let page = served.scan(&sender, collection, scan).await;
            let page = page.inspect_err(|problem| tracing::warn!(%problem, "a scan failed after its first page"))?;
            let left = left_after(left, &page);
            Ok::<_, Problem>(Some((reserved.hold(respond::lines(&page.documents)), (page.cursor, left))))
        }
    });
    body::Body::from_stream(stream::iter([Ok(lines)]).chain(rest))
}
