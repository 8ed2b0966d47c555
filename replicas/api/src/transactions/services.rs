//! The traits behind the routes of transactions.

use std::sync::Arc;

use async_trait::async_trait;
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Moment, Read, WriteRequest, Written};
use skerry_model::transaction::{Committed, IdempotencyKey, Transaction, TransactionId};

use super::Locking;
use crate::access::Principal;
use crate::wait::Wait;
use crate::wire::headers;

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
/// caller has checked the sender's rights to the documents, as far as keys decide.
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

/// Runs transactions in one request at an edge. The caller has checked the sender's rights to the documents.
pub trait EdgeTransactions: Send + Sync + 'static {
    /// Like [`Transactions::run_marked`]. The SCN of the result is empty.
    fn run<'a>(
        &'a self,
        sender: &'a Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
        waits_for_core: bool,
    ) -> BoxFuture<'a, Marked<Result<Committed, Problem>>>;

    /// Like [`Self::run`], and says whether the documents that it has read are of one moment of the core.
    #[doc(hidden)]
    fn run_with_completeness<'a>(
        &'a self,
        sender: &'a Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
        waits_for_core: bool,
    ) -> BoxFuture<'a, Marked<Result<(Committed, bool), Problem>>> {
        Box::pin(async move { complete(self.run(sender, transaction, key, waits_for_core).await) })
    }

    /// Carries out independent writes, and returns a result for each after the verdicts of the core.
    fn write_through(&self, writes: Vec<(Address, WriteRequest)>) -> BoxFuture<'_, Vec<Result<Written, Problem>>>;
}

/// The transactions of a server.
#[derive(Clone)]
pub(crate) enum MaybeTransactions {
    None,
    Core(Arc<dyn Transactions>),
    Edge(Arc<dyn EdgeTransactions>),
}

impl MaybeTransactions {
    pub(crate) fn at_core(&self) -> Result<&dyn Transactions, Problem> {
        let detail = match self {
            Self::Core(transactions) => return Ok(transactions.as_ref()),
            Self::Edge(_) => {
                "an edge has no transactions in several requests: send all writes in one POST /v1/transactions, or \
                 use a core node"
            }
            Self::None => "this server has no transactions and no idempotency keys: send the request to a core node",
        };
        Err(Problem::new(ProblemKind::NotWritableHere, detail))
    }

    /// The edge, if its writes must wait for the core.
    pub(crate) fn waiting_edge(&self, wait: Option<Wait>) -> Result<Option<&dyn EdgeTransactions>, Problem> {
        match (self, wait) {
            (Self::Edge(edge), Some(Wait::Core)) => Ok(Some(edge.as_ref())),
            (Self::None, Some(Wait::Core)) => {
                Err(Problem::new(ProblemKind::NotWritableHere, "this server cannot wait for the core"))
            }
            _ => Ok(None),
        }
    }

    /// Runs a transaction in one request. Also says whether its reads are of one moment of the core.
    pub(crate) async fn run(
        &self,
        sender: &Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
        wait: Option<Wait>,
    ) -> Result<Marked<Result<(Committed, bool), Problem>>, Problem> {
        Ok(match self {
            Self::Edge(edge) => edge.run_with_completeness(sender, transaction, key, wait == Some(Wait::Core)).await,
            Self::Core(_) | Self::None => complete(self.at_core()?.run_marked(sender, transaction, key).await),
        })
    }
}

fn complete(done: Marked<Result<Committed, Problem>>) -> Marked<Result<(Committed, bool), Problem>> {
    done.map(|result| result.map(|committed| (committed, true)))
}
