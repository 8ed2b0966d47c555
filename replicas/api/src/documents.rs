//! The trait behind the document routes. Core nodes and edges implement [`Documents`] and serve the same routes.

use std::future::Future;

use futures::TryFutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt};
use skerry_channel::user::User;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::ConflictReport;
use skerry_model::{CollectionName, DocumentKey};
// Programs for release 0.1.0 import these from here.
#[doc(hidden)]
pub use skerry_model::request::{
    Address, Conditions, Conflicts, Consistency, ETag, Listed, Match, OpenConflict, Page, Read, SCAN_BYTES_TARGET,
    SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX, Scan, Stamp, WriteRequest, Written,
};

use crate::limits::BULK_WRITES_IN_FLIGHT_MAX;

/// The earlier name of [`skerry_model::request::VersionState`].
#[deprecated(note = "use `skerry_model::request::VersionState`")]
pub type State = skerry_model::request::VersionState;

/// The earlier name of [`skerry_model::request::DocumentChange`].
#[deprecated(note = "use `skerry_model::request::DocumentChange`")]
pub type Change = skerry_model::request::DocumentChange;

/// Reads single documents. Everything that implements [`Documents`] does so.
pub trait DocumentReader: Send + Sync + 'static {
    /// Reads a document, see [`Documents::get`].
    fn read(&self, at: Address, consistency: Consistency) -> impl Future<Output = Result<Read, Problem>> + Send;
}

impl<D: Documents> DocumentReader for D {
    fn read(&self, at: Address, consistency: Consistency) -> impl Future<Output = Result<Read, Problem>> + Send {
        self.get(at, consistency)
    }
}

/// Reads and writes documents. Dropping a returned future does not undo an operation that has begun.
pub trait Documents: Send + Sync + 'static {
    /// Reads a document. When it does not exist, the answer is a problem of kind `document-not-found`.
    fn get(&self, at: Address, consistency: Consistency) -> impl Future<Output = Result<Read, Problem>> + Send;

    /// Writes a document. The answer comes when the write is durable: committed by the core, or fsynced at an edge.
    fn write(&self, at: Address, request: WriteRequest) -> impl Future<Output = Result<Written, Problem>> + Send;

    /// Like [`Self::write`]. A server that keeps a history names the user in it.
    fn write_as(
        &self,
        _user: Option<User>,
        at: Address,
        request: WriteRequest,
    ) -> impl Future<Output = Result<Written, Problem>> + Send {
        self.write(at, request)
    }

    /// Writes different documents of one collection, and returns a result for each, in the same order. Each write
    /// succeeds or fails by itself.
    fn write_bulk(
        &self,
        collection: CollectionName,
        writes: Vec<(DocumentKey, WriteRequest)>,
    ) -> impl Future<Output = Vec<Result<Written, Problem>>> + Send {
        write_concurrently(|at, request| self.write_as(None, at, request), collection, writes)
    }

    /// Lists one page of the documents in a collection.
    fn scan(&self, collection: CollectionName, scan: Scan) -> impl Future<Output = Result<Page, Problem>> + Send;

    /// Lists the open conflicts of a document.
    fn conflicts(
        &self,
        at: Address,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Conflicts, Problem>> + Send;

    /// Like [`Self::conflicts`], with the resolver's questions and the users of the candidates.
    fn conflict_report(
        &self,
        at: Address,
        consistency: Consistency,
    ) -> impl Future<Output = Result<ConflictReport, Problem>> + Send {
        self.conflicts(at, consistency).map_ok(Into::into)
    }
}

/// Concurrent writes share their log records (group commit).
pub(crate) async fn write_concurrently<F: Future<Output = Result<Written, Problem>>>(
    write: impl Fn(Address, WriteRequest) -> F,
    collection: CollectionName,
    writes: Vec<(DocumentKey, WriteRequest)>,
) -> Vec<Result<Written, Problem>> {
    let mut results = vec![None; writes.len()];
    let (mut waiting, mut running) = (writes.into_iter().enumerate(), FuturesUnordered::new());
    // Without a leader, each further write would wait for its own timeout.
    let mut is_available = true;
    loop {
        while is_available
            && running.len() < BULK_WRITES_IN_FLIGHT_MAX
            && let Some((position, (key, request))) = waiting.next()
        {
            let writing = write(Address { collection: collection.clone(), key }, request);
            running.push(async move { (position, writing.await) });
        }
        let Some((position, result)) = running.next().await else { break };
        is_available &= !matches!(&result, Err(problem) if problem.kind == ProblemKind::Unavailable);
        results[position] = Some(result);
    }
    let skipped = || {
        Err(Problem::unavailable(Outcome::NotProposed, "the cluster was unavailable for an earlier write: try again"))
    };
    results.into_iter().map(|result| result.unwrap_or_else(skipped)).collect()
}
