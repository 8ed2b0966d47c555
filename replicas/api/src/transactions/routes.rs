//! `/v1/transactions`.

use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, post};
use axum::{Extension, Router};
use skerry_channel::rights::Right;
use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::transaction::{Action, Committed, IdempotencyKey, Transaction, TransactionId};

use super::bodies::{TransactionResult, addresses};
use super::{BeginBody, BegunBody, CommittedBody, Locking, Marked, MaybeTransactions, TransactionBody};
use crate::access::Principal;
use crate::attachments::routes::MaybeFiles;
use crate::extract::{Body, Named, NoParameters, Parameters, Parsed};
use crate::limits::{LARGE_REQUEST_BYTES_MIN, LOCKED_AT_ONCE_MAX};
use crate::openapi::OpenApi;
use crate::payload::OptionalJsonBody;
use crate::problem::ProblemResponse;
use crate::respond::{Json, after_write, header_value};
use crate::wait::{MaybeClusters, WaitParameters};
use crate::wire::{headers, media};

pub(crate) const RUN: &str = "/v1/transactions";
pub(crate) const BEGIN: &str = "/v1/transactions/begin";
const COMMIT: &str = "/v1/transactions/{transaction}/commit";
const ABORT: &str = "/v1/transactions/{transaction}";

/// The regular expression for the value of `Idempotency-Key`.
pub(crate) const KEY: &str = "^[!-~]([ -~]{0,126}[!-~])?$";
/// Describes the header that marks a stored response.
pub(crate) const REPLAYED: (&str, &str) =
    ("Idempotent-Replayed", "true if this is the stored response to an earlier request");
/// Problems that a write can be answered with, alone or in a commit.
pub(crate) const OF_WRITES: &[ProblemKind] = &[
    ProblemKind::CollectionNotFound,
    ProblemKind::DocumentNotFound,
    ProblemKind::NotWritableHere,
    ProblemKind::PreconditionFailed,
    ProblemKind::UnknownBase,
    ProblemKind::HistoryFull,
    ProblemKind::Stranded,
];
/// Problems that every request in a transaction can be answered with.
pub(crate) const IN_TRANSACTIONS: &[ProblemKind] =
    &[ProblemKind::TransactionNotFound, ProblemKind::Changed, ProblemKind::Deadlock, ProblemKind::Locked];

pub(crate) fn routes(transactions: MaybeTransactions, clusters: MaybeClusters, files: MaybeFiles) -> Router {
    Router::new()
        .route(RUN, post(run))
        .route(BEGIN, post(begin).layer(DefaultBodyLimit::max(LARGE_REQUEST_BYTES_MIN)))
        .route(COMMIT, post(commit).layer(DefaultBodyLimit::max(LARGE_REQUEST_BYTES_MIN)))
        .route(ABORT, delete(abort))
        .layer(Extension(clusters))
        .layer(Extension(files))
        .with_state(transactions)
}

pub(crate) fn describe_routes(api: &mut OpenApi) {
    const SCN: &[(&str, &str)] = &[("Skerry-Scn", "The same as the field scn"), REPLAYED];
    let mut run = api.post(RUN, "Reads and writes several documents together");
    run.query::<WaitParameters>().header("Idempotency-Key", KEY).takes::<TransactionBody>().takes_as(media::CBOR);
    run.problems(OF_WRITES).problems(&[ProblemKind::Locked, ProblemKind::KeyReused]);
    run.answers::<TransactionResult>(200).answers_headers(200, SCN);
    let mut begin = api.post(BEGIN, "Begins a transaction in several requests, at a core node");
    begin.takes::<BeginBody>().without_body().problems(&[ProblemKind::NotWritableHere]).answers::<BegunBody>(200);
    let mut commit = api.post(COMMIT, "Commits a transaction; can be repeated");
    commit.query::<WaitParameters>().problems(&[ProblemKind::TooLarge, ProblemKind::UnsupportedMediaType]);
    commit.problems(OF_WRITES).problems(IN_TRANSACTIONS).answers::<CommittedBody>(200).answers_headers(200, SCN);
    let mut abort = api.delete(ABORT, "Ends a transaction without its writes");
    abort.problems(&[ProblemKind::NotWritableHere, ProblemKind::TransactionNotFound]).answers_empty(204);
}

async fn run(
    State(transactions): State<MaybeTransactions>,
    Extension(sender): Extension<Principal>,
    Extension(clusters): Extension<MaybeClusters>,
    Extension(files): Extension<MaybeFiles>,
    Parameters(WaitParameters { wait }): Parameters<WaitParameters>,
    request: Request,
) -> Result<Response, ProblemResponse> {
    let (head, body) = request.into_parts();
    let key = idempotency_key(&head.headers)?;
    let body = Body::read(&head.headers, body, TRANSACTION_BYTES_MAX, "a transaction")
        .await?
        .checking_json(TransactionBody::check_fields);
    let convert = |value| Transaction::try_from(TransactionBody::from_value(value)?);
    let Parsed { value: transaction, memory: _until_answered } = body.converted(&[media::JSON], convert).await?;
    check_rights(&sender, &transaction, transactions.at_core().is_ok())?;
    let writes = Vec::from_iter(transaction.actions().iter().filter_map(|(at, action)| {
        let Action::Write(request) = action else { return None };
        Some((at, &request.write))
    }));
    let waiter = clusters.prepare(wait, Vec::from_iter(writes.iter().map(|(at, _)| *at))).await?;
    files.request_copies(Some(&sender), &writes).await?;
    let Marked { result, is_repeated } = transactions.run(&sender, transaction, key, wait).await?;
    let response = async {
        let (done, is_complete) = result?;
        waiter.wait().await?;
        committed(&done, is_complete).await
    };
    Ok(Marked { result: response.await, is_repeated }.into_response())
}

/// A core node checks selectors when it evaluates the transaction.
fn check_rights(sender: &Principal, transaction: &Transaction, is_core: bool) -> Result<(), Problem> {
    let mut needed = transaction.actions().iter().map(|(at, action)| match action {
        Action::Read | Action::Check(_) => Right::to_read(at.collection.clone(), &at.key),
        Action::Write(_) => Right::to_write(at.collection.clone(), &at.key),
    });
    let passes = |right: &Right| if is_core { sender.rights.may_include(right) } else { sender.rights.include(right) };
    needed.find(|right| !passes(right)).map_or(Ok(()), |right| Err(sender.lacks(&right)))
}

async fn begin(
    State(transactions): State<MaybeTransactions>,
    Extension(sender): Extension<Principal>,
    Parameters(NoParameters {}): Parameters<NoParameters>,
    OptionalJsonBody(body): OptionalJsonBody<BeginBody>,
) -> Result<Json<BegunBody>, ProblemResponse> {
    let id = transactions.at_core()?.begin(&sender, body.locking()?).await?;
    Ok(Json(BegunBody { transaction: id.to_string() }))
}

impl BeginBody {
    /// `None` for a transaction without locks.
    fn locking(self) -> Result<Option<Locking>, Problem> {
        let Self { lock, documents, age_ms } = self;
        if !lock && (!documents.is_empty() || age_ms > 0) {
            return Err(Problem::new(ProblemKind::Malformed, "documents and age_ms are for locks: add \"lock\": true"));
        }
        if documents.len() > LOCKED_AT_ONCE_MAX {
            let detail = format!("documents has {} names, the limit is {LOCKED_AT_ONCE_MAX}", documents.len());
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        let documents = addresses("documents", documents).collect::<Result<_, _>>()?;
        Ok(lock.then_some(Locking { documents, age: Duration::from_millis(age_ms.into()) }))
    }
}

async fn commit(
    State(transactions): State<MaybeTransactions>,
    Extension(sender): Extension<Principal>,
    Extension(clusters): Extension<MaybeClusters>,
    Named(id): Named<TransactionId>,
    Parameters(WaitParameters { wait }): Parameters<WaitParameters>,
    OptionalJsonBody(NoParameters {}): OptionalJsonBody<NoParameters>,
) -> Result<Response, ProblemResponse> {
    let waiter = clusters.prepare(wait, []).await?;
    let Marked { result: done, is_repeated } = transactions.at_core()?.commit_marked(&sender, id).await?;
    let written = done.documents.iter().filter(|(_, document)| document.change.is_some()).map(|(at, _)| at);
    let waiter = waiter.with(written);
    waiter.wait().await?;
    Ok(Marked { result: committed(&done, true).await, is_repeated }.into_response())
}

async fn abort(
    State(transactions): State<MaybeTransactions>,
    Extension(sender): Extension<Principal>,
    Named(id): Named<TransactionId>,
) -> Result<StatusCode, ProblemResponse> {
    transactions.at_core()?.abort(&sender, id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Parses the header `Idempotency-Key`.
pub(crate) fn idempotency_key(all: &HeaderMap) -> Result<Option<IdempotencyKey>, Problem> {
    let mut values = all.get_all(headers::IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::new(ProblemKind::Malformed, "the header Idempotency-Key must appear only once"));
    }
    Ok(Some(String::from_utf8_lossy(value.as_bytes()).parse()?))
}

async fn committed(done: &Committed, is_complete: bool) -> Result<Response, ProblemResponse> {
    let (body, scn) = (after_write(CommittedBody::json_with(done, is_complete)).await, &done.scn);
    let scn = (!scn.is_empty()).then_some([(headers::SCN, header_value(&headers::SCN, scn)?)]);
    Ok(([(CONTENT_TYPE, media::JSON)], scn, body).into_response())
}
