//! Writes the batches of an import with bulk requests. Single writes take over at a server that has no bulk route, and
//! for the documents that a busy server has turned away, because the client repeats those, also at other nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt, stream};
use serde_json::Value;
use skerry_model::CollectionName;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Conditions};

use super::limits::SINGLE_WRITES_IN_FLIGHT_MAX;
use crate::client::{Client, Error};
use crate::transactions::WriteBody;

/// `None` if another write of the batch has an error that stops the import.
pub(super) type WriteResult = Option<Result<(), Error>>;

pub(super) struct BatchWriter<'a> {
    client: &'a Client,
    collection: &'a CollectionName,
    has_bulk_route: AtomicBool,
}

impl<'a> BatchWriter<'a> {
    pub(super) fn new(client: &'a Client, collection: &'a CollectionName) -> Self {
        Self { client, collection, has_bulk_route: AtomicBool::new(true) }
    }

    /// Returns a result for each put, in the same order.
    pub(super) async fn write(&self, puts: &[WriteBody]) -> Vec<WriteResult> {
        let mut results: Vec<WriteResult> = puts.iter().map(|_| None).collect();
        if puts.len() > 1 && self.has_bulk_route.load(Ordering::Relaxed) {
            match self.client.write_bulk(self.collection, puts).await {
                Ok(written) => {
                    let written = written
                        .into_iter()
                        .map(|result| result.map(drop).map_err(|problem| Error::Problem { problem }));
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
        let open = stream::iter(puts.iter().zip(&mut results).filter(|(_, result)| result.is_none()));
        open.for_each_concurrent(SINGLE_WRITES_IN_FLIGHT_MAX, |(put, result)| async move {
            if !has_stopped.load(Ordering::Relaxed) {
                *result = Some(self.write_one(put).await);
                has_stopped.fetch_or(stops_the_import(result), Ordering::Relaxed);
            }
        })
        .await;
        results
    }

    async fn write_one(&self, put: &WriteBody) -> Result<(), Error> {
        let WriteBody { put: Some(key), value: Some(Value::Object(document)), .. } = put else {
            unreachable!("an import has only puts")
        };
        let at = Address { collection: self.collection.clone(), key: key.parse().expect("the line is valid") };
        self.client.put(&at, document, &Conditions::default()).await.map(drop)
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
