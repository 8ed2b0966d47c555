//! The HTTP contract of transactions: their bodies, their routes, and the trait behind the routes. Only core nodes run
//! transactions. Edges have the same routes, and refuse them.

pub(crate) mod bodies;
pub(crate) mod parse;
pub(crate) mod routes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::response::{IntoResponse, Response};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Moment, Read, WriteRequest, Written};
use skerry_model::transaction::{Committed, IdempotencyKey, Transaction, TransactionId};

pub use self::bodies::{BeginBody, BegunBody, CommittedBody, DocumentBody, TransactionBody, WriteBody};
use crate::access::Principal;
use crate::wire::headers;

/// How a transaction takes locks. Others wait to write the documents that it has used, until it ends.
#[derive(Debug, Clone, Default)]
pub struct Locking {
    /// These are locked together with the first document that the transaction uses.
    pub documents: BTreeSet<Address>,
    /// The time that earlier runs of the transaction have taken. Without it, every new run would be the youngest
    /// transaction, and could lose deadlocks for ever.
    pub age: Duration,
}

/// The result of a request that can be repeated.
#[derive(Debug, Clone, PartialEq)]
pub struct Marked<T> {
    /// The result, which may be a refusal.
    pub result: T,
    /// Whether this is the stored result of an earlier request. Then this request has had no effect.
    pub is_repeated: bool,
}

impl<T> Marked<T> {
    /// The result of this request itself.
    pub const fn first(result: T) -> Self {
        Self { result, is_repeated: false }
    }

    /// Converts the result, and keeps the mark.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Marked<U> {
        Marked { result: convert(self.result), is_repeated: self.is_repeated }
    }
}

impl<T: IntoResponse> IntoResponse for Marked<T> {
    fn into_response(self) -> Response {
        (self.is_repeated.then_some([(headers::REPLAYED, "true")]), self.result).into_response()
    }
}

/// Runs transactions. A transaction and an idempotency key belong to their sender: other senders do not find them. The
/// caller has checked the sender's rights to the documents.
#[async_trait]
pub trait Transactions: Send + Sync + 'static {
    /// Runs a transaction in one request.
    async fn run(
        &self,
        sender: &Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
    ) -> Result<Committed, Problem>;

    /// Like [`Self::run`], and says whether the result is a stored one.
    async fn run_marked(
        &self,
        sender: &Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
    ) -> Marked<Result<Committed, Problem>> {
        Marked::first(self.run(sender, transaction, key).await)
    }

    /// Begins a transaction in several requests, with or without locks.
    async fn begin(&self, sender: &Principal, locking: Option<Locking>) -> Result<TransactionId, Problem>;

    /// Reads a document, with the writes of the transaction.
    async fn read(&self, sender: &Principal, id: TransactionId, at: Address) -> Result<Read, Problem>;

    /// Adds a write. Others see it after the commit.
    async fn write(
        &self,
        sender: &Principal,
        id: TransactionId,
        at: Address,
        request: WriteRequest,
    ) -> Result<Written, Problem>;

    /// Commits the transaction. If it has committed writes before, the answer is the same as then.
    async fn commit(&self, sender: &Principal, id: TransactionId) -> Result<Committed, Problem>;

    /// Like [`Self::commit`], and says whether the result is a stored one.
    async fn commit_marked(&self, sender: &Principal, id: TransactionId) -> Result<Marked<Committed>, Problem> {
        self.commit(sender, id).await.map(Marked::first)
    }

    /// Ends the transaction without its writes.
    async fn abort(&self, sender: &Principal, id: TransactionId) -> Result<(), Problem>;

    /// Checks the header `Skerry-Scn` of a read.
    ///
    /// # Errors
    /// A problem if the SCN is malformed, lies in the future, or belongs to another timeline.
    fn check_scn(&self, scn: &Moment) -> Result<(), Problem>;
}

/// The transactions of a server. `None` at an edge.
#[derive(Clone)]
pub(crate) struct MaybeTransactions(pub(crate) Option<Arc<dyn Transactions>>);

impl MaybeTransactions {
    pub(crate) fn at_core(&self) -> Result<&dyn Transactions, Problem> {
        self.0.as_deref().ok_or_else(|| {
            let detail = "an edge has no transactions and no idempotency keys: send the request to a core node";
            Problem::new(ProblemKind::NotWritableHere, detail)
        })
    }
}
