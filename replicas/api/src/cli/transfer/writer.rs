//! Writes the batches of an import or a bulk change with bulk requests. Single writes take over at a server that has no bulk route, and
//! for the documents that a busy server has turned away, because the client repeats those, also at other nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt, stream};
use serde_json::Value;
use skerry_model::CollectionName;
use skerry_model::engine::Write;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, DocumentChange, WriteRequest};
use skerry_model::transaction::Action;

use super::journal::{Entry, Journal};
use super::limits::SINGLE_WRITES_IN_FLIGHT_MAX;
use super::plan::PlannedWrite;
use crate::client::{BulkWritten, Client, Error};
use crate::transactions::WriteBody;

/// `None` if another write of the batch has an error that stops the import.
pub(super) type WriteResult = Option<Result<BulkWritten, Error>>;

pub(super) struct BatchWriter<'a> {
    client: &'a Client,
    collection: &'a CollectionName,
    has_bulk_route: AtomicBool,
    pub(super) journal: Option<Journal>,
}

impl<'a> BatchWriter<'a> {
    pub(super) fn new(client: &'a Client, collection: &'a CollectionName, journal: Option<Journal>) -> Self {
        Self { client, collection, has_bulk_route: AtomicBool::new(true), journal }
    }

    /// Returns a result for each write, in the same order. Fails if the journal cannot be written.
    pub(super) async fn write(&self, planned: Vec<PlannedWrite>) -> Result<Vec<WriteResult>, super::Error> {
        let entries: Vec<_> = self.journal.iter().flat_map(|_| &planned).map(Entry::from).collect();
        let writes: Vec<_> = planned.into_iter().map(PlannedWrite::into_body).collect();
        let Some(journal) = self.journal.as_ref().filter(|_| !writes.is_empty()) else {
            return Ok(self.send(&writes).await);
        };
        let failed = |source| super::Error::Write { path: journal.path.clone(), source };
        let batch = journal.announce(&entries).map_err(failed)?;
        let results = self.send(&writes).await;
        let possible = entries.into_iter().zip(&results).filter_map(|(entry, result)| match result {
            Some(Ok(BulkWritten { change: DocumentChange::Unchanged, .. })) => None,
            Some(Ok(written)) => Some(Entry {
                after: written.etag.clone(),
                replaces: written.change != DocumentChange::Created,
                ..entry
            }),
            Some(Err(error)) if error.problem().is_some_and(|problem| problem.outcome.is_none()) => None,
            Some(Err(_)) | None => Some(entry),
        });
        journal.confirm(batch, &Vec::from_iter(possible)).map(|()| results).map_err(failed)
    }

    async fn send(&self, writes: &[WriteBody]) -> Vec<WriteResult> {
        let mut results: Vec<WriteResult> = writes.iter().map(|_| None).collect();
        if writes.len() > 1 && self.has_bulk_route.load(Ordering::Relaxed) {
            match self.client.write_bulk(self.collection, writes).await {
                Ok(written) => {
                    let written =
                        written.into_iter().map(|result| result.map_err(|problem| Error::Problem { problem }));
                    results = written
                        .map(|result| (!result.as_ref().is_err_and(Error::allows_retry)).then_some(result))
                        .collect();
                }
                Err(error) if lacks_bulk_route(&error) => self.has_bulk_route.store(false, Ordering::Relaxed),
                // Single writes tell which line is the cause, and need less of the server's memory.
                Err(error) if is_about_the_document(&error) || error.allows_retry() => {}
                Err(error) => results[0] = Some(Err(error)),
            }
        }
        let has_stopped = &AtomicBool::new(results.iter().any(stops_the_import));
        let open = stream::iter(writes.iter().zip(&mut results).filter(|(_, result)| result.is_none()));
        open.for_each_concurrent(SINGLE_WRITES_IN_FLIGHT_MAX, |(write, result)| async move {
            if !has_stopped.load(Ordering::Relaxed) {
                *result = Some(self.write_one(write).await);
                has_stopped.fetch_or(stops_the_import(result), Ordering::Relaxed);
            }
        })
        .await;
        results
    }

    async fn write_one(&self, write: &WriteBody) -> Result<BulkWritten, Error> {
        let (key, action) = write.clone().action().map_err(|problem| Error::Problem { problem })?;
        let Action::Write(WriteRequest { write, conditions, .. }) = action else { unreachable!("no check is planned") };
        let at = Address { collection: self.collection.clone(), key };
        let written = match write {
            Write::Put(document) => self.client.put(&at, &document, &conditions).await,
            Write::Patch(Value::Object(patch)) => self.client.patch(&at, &patch, &conditions).await,
            Write::Delete => self.client.delete(&at, &conditions).await,
            _ => unreachable!("no operation is planned"),
        };
        written.map(|written| BulkWritten { change: written.change, etag: written.stamp.map(|stamp| stamp.etag) })
    }
}

/// A guarded server asks for the right `admin` on a route that it does not know.
fn lacks_bulk_route(error: &Error) -> bool {
    error
        .problem()
        .is_some_and(|problem| matches!(problem.kind, ProblemKind::MethodNotAllowed | ProblemKind::NotAllowed))
}

fn stops_the_import(result: &WriteResult) -> bool {
    matches!(result, Some(Err(error)) if !is_about_the_document(error))
}

/// Whether the node refused this document only, so that others may succeed.
pub(super) fn is_about_the_document(error: &Error) -> bool {
    use ProblemKind::{HistoryFull, Malformed, PreconditionFailed, Refused, TooLarge};
    error.problem().is_some_and(|problem| {
        matches!(problem.kind, Malformed | TooLarge | HistoryFull | Refused | PreconditionFailed)
    })
}
