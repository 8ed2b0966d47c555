//! Many independent writes in one request.

use std::collections::BTreeMap;

use axum::http::Method;
use skerry_model::CollectionName;
use skerry_model::problem::Problem;
use skerry_model::request::{DocumentChange, ETag};

use super::exchange::Request;
use super::{Client, Error, collection_path};
use crate::transactions::WriteBody;
use crate::wire::{BulkResultBody, BulkResultsBody};

/// A write of a bulk request that has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BulkWritten {
    /// What the write did to the document.
    pub change: DocumentChange,
    /// The version after the write; `None` if the document is deleted.
    pub etag: Option<ETag>,
}

impl Client {
    /// Sends up to [`BULK_WRITES_MAX`](crate::limits::BULK_WRITES_MAX) writes, which name different documents by their
    /// keys. Returns a result for each, in the same order. The client does not repeat a write whose result is a problem.
    ///
    /// # Errors
    /// [`Error`]. A server of release 0.2.0 or older refuses the request.
    pub async fn write_bulk(
        &self,
        collection: &CollectionName,
        writes: &[WriteBody],
    ) -> Result<Vec<Result<BulkWritten, Problem>>, Error> {
        let path = self.waiting(format!("{}/documents", collection_path(collection)));
        let request = Request::new(Method::POST, path).json(&BTreeMap::from([("write", writes)]));
        let answer = self.send(request).await?;
        let BulkResultsBody { results } = answer.json()?;
        let results: Option<Vec<_>> = results.into_iter().map(result).collect();
        let results = results.filter(|results| results.len() == writes.len());
        results.ok_or_else(|| answer.not_understood("not every write has a result"))
    }
}

fn result(BulkResultBody { change, etag, problem }: BulkResultBody) -> Option<Result<BulkWritten, Problem>> {
    match problem {
        Some(problem) => problem.into_problem().map(Err),
        None => Some(Ok(BulkWritten { change: change?, etag })),
    }
}
