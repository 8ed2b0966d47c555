//! Bulk writes: many independent writes to one collection in one request, with a result for each.
//!
//! An error status means that nothing was written. Once a write has begun, the status is 200, and problems are in the
//! results.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use skerry_channel::rights::Right;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, WriteRequest, Written};
use skerry_model::transaction::Action;
use skerry_model::{CollectionName, DocumentKey};

use super::{DOCUMENT_FORMATS, DOCUMENTS, Sender, Served, known};
use crate::access::Principal;
use crate::documents::{Documents, write_concurrently};
use crate::extract::{Body, Format, Named, Parameters, Parsed};
use crate::limits::{BULK_BODY_BYTES_MAX, BULK_WRITES_MAX};
use crate::openapi::OpenApi;
use crate::problem::ProblemResponse;
use crate::serve::Client;
use crate::transactions::WriteBody;
use crate::transactions::parse::{check_fields, with_writes};
use crate::wait::{Wait, WaitParameters};
use crate::wire::{BulkBody, BulkResultsBody, headers, media};
use crate::{refusals, respond};

/// The form of the body, for error messages.
const FORM: &str = r#"{"write": […]}"#;

/// A write, or the reason why it is not attempted.
type CheckedWrite = Result<(DocumentKey, WriteRequest), Problem>;

pub(super) fn describe_route(api: &mut OpenApi) {
    let mut bulk =
        api.post(DOCUMENTS, "Writes many documents; each write needs its right, and succeeds or fails by itself");
    bulk.query::<WaitParameters>().takes::<BulkBody>().takes_as(media::CBOR);
    bulk.problems(&[ProblemKind::CollectionNotFound, ProblemKind::NotWritableHere]);
    bulk.answers::<BulkResultsBody>(200).answers_as(200, media::CBOR);
}

pub(super) async fn write<D: Documents>(
    State(served): State<Arc<Served<D>>>,
    Named(collection): Named<CollectionName>,
    Parameters(WaitParameters { wait }): Parameters<WaitParameters>,
    sender: Sender,
    request: Request,
) -> Result<Response, ProblemResponse> {
    let (sender, (head, body)) = (known(sender)?, request.into_parts());
    if head.headers.contains_key(headers::IDEMPOTENCY_KEY) {
        let detail = "a bulk request takes no Idempotency-Key: give conditions to its writes, or send a transaction";
        return Err(Problem::new(ProblemKind::Malformed, detail).into());
    }
    let body = Body::read(&head.headers, body, BULK_BODY_BYTES_MAX, "a bulk request").await?;
    let body = body.checking_json(|text| check_fields(text, FORM));
    let Parsed { value: writes, memory: _until_answered } = body.converted(&[media::JSON], parse).await?;
    let writes: Vec<_> = writes.into_iter().map(|write| authorize(&sender, &collection, write)).collect();
    note_refusal(&writes, head.extensions.get());
    let results = write_checked(&served, &sender, collection, writes, wait).await?;
    let format = Format::wanted(&head.headers, DOCUMENT_FORMATS);
    let body = respond::encoded(&BulkResultsBody { results: results.into_iter().map(Into::into).collect() }, format);
    Ok(([(CONTENT_TYPE, respond::content_type(format))], respond::after_write(body).await).into_response())
}

fn parse(body: Value) -> Result<Vec<CheckedWrite>, Problem> {
    if let Some(count) = body["write"].as_array().map(Vec::len).filter(|count| *count > BULK_WRITES_MAX) {
        let detail = format!("the request has {count} writes, the limit is {BULK_WRITES_MAX}");
        return Err(Problem::new(ProblemKind::TooLarge, detail));
    }
    let BulkBody { write } = with_writes(body, FORM)?;
    // Its sender expects that the other writes depend on it.
    if let Some(at) = write.iter().position(|write| write.check.is_some()) {
        return Err(Problem::new(ProblemKind::Malformed, format!("write[{at}]: check needs a transaction")));
    }
    let writes: Vec<_> = write.into_iter().map(parse_write).collect();
    let mut keys = BTreeSet::new();
    if let Some(key) = writes.iter().flatten().map(|(key, _)| key).find(|key| !keys.insert(*key)) {
        let detail = format!("the key {:?} appears twice: send its writes in separate requests", key.as_str());
        return Err(Problem::new(ProblemKind::Malformed, detail));
    }
    Ok(writes)
}

fn parse_write(write: WriteBody) -> CheckedWrite {
    let (key, Action::Write(request)) = write.action()? else { unreachable!("a body with check is refused") };
    Ok((key, request))
}

fn authorize(sender: &Principal, collection: &CollectionName, write: CheckedWrite) -> CheckedWrite {
    let (key, request) = write?;
    let right = Right::to_write(collection.clone(), &key);
    if sender.rights.may_include(&right) { Ok((key, request)) } else { Err(sender.lacks(&right)) }
}

/// Counts the request once among the refused ones, if a write lacks its right.
fn note_refusal(writes: &[CheckedWrite], client: Option<&Client>) {
    let mut problems = writes.iter().filter_map(|write| write.as_ref().err());
    if let Some(problem) = problems.find(|problem| problem.kind == ProblemKind::NotAllowed) {
        refusals::note(problem, client.map(|client| &*client.address));
    }
}

async fn write_checked<D: Documents>(
    served: &Served<D>,
    sender: &Principal,
    collection: CollectionName,
    mut checked: Vec<CheckedWrite>,
    wait: Option<Wait>,
) -> Result<Vec<Result<Written, Problem>>, Problem> {
    for write in &mut checked {
        let Ok((key, request)) = &*write else { continue };
        let at = Address { collection: collection.clone(), key: key.clone() };
        if let Err(problem) = served.files.request_copies(Some(sender), &[(&at, &request.write)]).await {
            if problem.kind == ProblemKind::Unavailable {
                return Err(problem);
            }
            *write = Err(problem);
        }
    }
    let mut writes = Vec::with_capacity(checked.len());
    let checks: Vec<_> = checked.into_iter().map(|write| write.map(|write| writes.push(write))).collect();
    let awaited: Vec<_> = match wait {
        Some(_) => writes.iter().map(|(key, _)| Address { collection: collection.clone(), key: key.clone() }).collect(),
        None => Vec::new(),
    };
    let waiter = served.clusters.prepare(wait, &awaited).await?;
    let mut results = match served.transactions.waiting_edge(wait)? {
        Some(edge) => {
            let writes = awaited.into_iter().zip(writes).map(|(at, (_, request))| (at, request)).collect();
            edge.write_through(writes).await
        }
        None if sender.user().is_some() || served.must_know(sender) => {
            write_concurrently(|at, request| served.write(Some(sender), at, request), collection, writes).await
        }
        None => served.documents.write_bulk(collection, writes).await,
    };
    if let Some(Err(problem)) = results.first()
        && results
            .iter()
            .all(|result| result.as_ref().is_err_and(|problem| problem.kind == ProblemKind::CollectionNotFound))
    {
        return Err(problem.clone());
    }
    if let Err(problem) = waiter.wait().await {
        results.iter_mut().filter(|result| result.is_ok()).for_each(|result| *result = Err(problem.clone()));
    }
    let mut results = results.into_iter();
    Ok(checks.into_iter().map(|check| check.and_then(|()| results.next().expect("each write has a result"))).collect())
}
