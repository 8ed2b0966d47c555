//! The trait behind the document routes. Core nodes and edges implement [`Documents`] and serve the same routes.

use std::future::Future;

use skerry_model::CollectionName;
use skerry_model::problem::Problem;
// Programs for release 0.1.0 import these from here.
#[doc(hidden)]
pub use skerry_model::request::{
    Address, Conditions, Conflicts, Consistency, ETag, Listed, Match, OpenConflict, Page, Read, SCAN_BYTES_TARGET,
    SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX, Scan, Stamp, WriteRequest, Written,
};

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

    /// Lists one page of the documents in a collection.
    fn scan(&self, collection: CollectionName, scan: Scan) -> impl Future<Output = Result<Page, Problem>> + Send;

    /// Lists the open conflicts of a document.
    fn conflicts(
        &self,
        at: Address,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Conflicts, Problem>> + Send;
}
