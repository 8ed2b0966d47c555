//! Transactions, from the side of a client.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method};
use backon::{BackoffBuilder as _, ExponentialBuilder, Retryable as _};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use skerry_model::problem::{Outcome, ProblemKind};
use skerry_model::request::{Address, Conditions};
use skerry_model::transaction::{IdempotencyKey, TransactionId};
use skerry_model::{CollectionName, Nonce};
use tokio::time::Instant;

use super::exchange::Request;
use super::{Client, Error, collection_path, document_path};
use crate::bodies::{OpenRestore, OpenRestores};
use crate::limits::{
    CATALOG_TIMEOUT, LOCKED_AT_ONCE_MAX, RETRY_DELAY_MAX, RETRY_DELAY_MIN, TRANSACTION_PAUSES_MAX,
    TRANSACTION_REPEATS_MAX, TRANSACTION_RESTART_TIME,
};
use crate::transactions::routes::{BEGIN, RUN};
use crate::transactions::{BeginBody, BegunBody, CommittedBody, Marked, TransactionBody};
use crate::wire::{headers, media};

/// A transaction in several requests. It sees its own writes, and the documents of others as of one moment.
#[derive(Debug, Clone)]
pub struct OpenTransaction {
    client: Client,
    id: TransactionId,
    /// The documents that it has asked for.
    used: Arc<Mutex<BTreeSet<Address>>>,
}

/// How one run of a transaction has failed.
enum RunError {
    NoEffect(Error),
    MayHaveCommitted(Error),
}

impl Client {
    /// Runs a transaction in one request. With a key, the client sends the request again if it gets no certain answer,
    /// also to other nodes. The transaction takes effect at most once.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `precondition-failed` names the document whose condition does not hold.
    pub async fn run(
        &self,
        transaction: &TransactionBody,
        key: Option<&IdempotencyKey>,
    ) -> Result<CommittedBody, Error> {
        Ok(self.run_marked(transaction, key).await?.result)
    }

    /// Like [`Self::run`], and says whether an earlier request with this key has committed the transaction.
    ///
    /// # Errors
    /// As for [`Self::run`].
    pub async fn run_marked(
        &self,
        transaction: &TransactionBody,
        key: Option<&IdempotencyKey>,
    ) -> Result<Marked<CommittedBody>, Error> {
        let request = Request::new(Method::POST, self.waiting(RUN.to_owned())).json(transaction);
        let request = if transaction.write.is_empty() { request.without_effect() } else { request };
        let Some(key) = key else { return self.send(request).await?.json().map(Marked::first) };
        let key = HeaderValue::from_str(key.as_str()).expect("a key has only printable ASCII characters");
        self.commit_patiently(&request.header(headers::IDEMPOTENCY_KEY, key)).await
    }

    /// Runs `work` in a transaction and commits it. If the transaction ends without an effect, for example because a
    /// document has changed, `work` runs again, now with locks. So `work` should do nothing outside the transaction.
    /// If `work` returns an error, the transaction is aborted. To return a refusal of your own, put it into `T`.
    ///
    /// ```no_run
    /// # use skerry_api::client::{Client, Error};
    /// # use skerry_model::request::Address;
    /// # async fn rename(client: &Client, old: &Address, new: &Address) -> Result<(), Error> {
    /// client
    ///     .transaction(|transaction| async move {
    ///         let Some(document) = transaction.get(old).await? else { return Ok(()) };
    ///         transaction.put(new, &document).await?;
    ///         transaction.delete(old).await
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `work`. Or that of the last run, after [`TRANSACTION_RESTART_TIME`] or [`TRANSACTION_PAUSES_MAX`]
    /// pauses.
    pub async fn transaction<T, F>(&self, mut work: impl FnMut(OpenTransaction) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (began, mut pauses) = (Instant::now(), pauses(TRANSACTION_PAUSES_MAX).build());
        let (mut options, mut used_before) = (BeginBody::default(), BTreeSet::new());
        loop {
            let used = Arc::default();
            let error = match self.run_once(&options, &used, &mut work).await {
                Ok(done) => return Ok(done),
                Err(RunError::MayHaveCommitted(error)) => return Err(error),
                Err(RunError::NoEffect(error)) => error,
            };
            let may_succeed = has_lost_to_others(&error) || is_lost(&error) || is_temporary(&error);
            if !may_succeed || began.elapsed() >= TRANSACTION_RESTART_TIME {
                return Err(error);
            }
            // The next run waits its turn if locks help. They do not help with a document that the sender may only read.
            let waits_its_turn = match kind(&error) {
                Some(ProblemKind::Changed) => !options.lock,
                other => other == Some(ProblemKind::Deadlock),
            };
            if !waits_its_turn {
                let Some(pause) = pauses.next() else { return Err(error) };
                tokio::time::sleep(pause).await;
            }
            if options.lock || has_lost_to_others(&error) {
                // This run may have ended before it asked for all its documents, so those of the run before count too.
                let used = std::mem::take(&mut *used.lock());
                let documents = used.union(&used_before).take(LOCKED_AT_ONCE_MAX).map(ToString::to_string).collect();
                let age_ms = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
                (options, used_before) = (BeginBody { lock: true, documents, age_ms }, used);
            }
        }
    }

    /// Begins a transaction, runs `work` in it, and commits or aborts it. Adds the documents that it asks for to `used`.
    async fn run_once<T, F>(
        &self,
        options: &BeginBody,
        used: &Arc<Mutex<BTreeSet<Address>>>,
        work: impl FnOnce(OpenTransaction) -> F,
    ) -> Result<T, RunError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let open = self.begin(options).await.map_err(RunError::NoEffect)?;
        let done = match work(OpenTransaction { used: Arc::clone(used), ..open.clone() }).await {
            Ok(done) => done,
            Err(error) => {
                if !has_lost_to_others(&error) {
                    // If this fails too, the node ends the transaction after a while.
                    drop(open.abort().await);
                }
                return Err(RunError::NoEffect(error));
            }
        };
        match open.commit().await {
            Ok(_) => Ok(done),
            Err(error) if has_lost_to_others(&error) || is_lost(&error) => Err(RunError::NoEffect(error)),
            Err(error) => Err(RunError::MayHaveCommitted(error)),
        }
    }

    /// Begins a transaction in several requests.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn begin(&self, options: &BeginBody) -> Result<OpenTransaction, Error> {
        let answer = self.send(Request::new(Method::POST, BEGIN.to_owned()).json(options).without_effect()).await?;
        let id = answer.json::<BegunBody>()?.transaction.parse().map_err(|error| answer.not_understood(error))?;
        Ok(OpenTransaction { client: self.clone(), id, used: Arc::default() })
    }

    /// The collections that are being restored. An older server names none.
    ///
    /// # Errors
    /// [`Error`].
    #[doc(hidden)]
    pub async fn open_restores(&self) -> Result<Vec<CollectionName>, Error> {
        match self.send(Request::get("/v1/restores".to_owned())).await {
            Err(error) if is_unknown_route(&error) => Ok(Vec::new()),
            answer => Ok(answer?.json::<OpenRestores>()?.restores),
        }
    }

    /// The id of the open restore of a collection. An older server names none.
    ///
    /// # Errors
    /// [`Error`]; a problem if no restore of the collection can begin in this cluster.
    #[doc(hidden)]
    pub async fn restore_of(&self, name: &CollectionName) -> Result<Option<Nonce>, Error> {
        let answer = match self.send(Request::get(format!("{}/restore", collection_path(name)))).await {
            Err(error) if is_unknown_route(&error) => return Ok(None),
            answer => answer?,
        };
        answer.json::<OpenRestore>()?.id.map(|id| id.parse().map_err(|error| answer.not_understood(error))).transpose()
    }

    /// Keeps transactions from committing on a collection, until [`Self::end_restore`]. `id` is a random number.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn begin_restore(&self, name: &CollectionName, id: Nonce) -> Result<(), Error> {
        let path = format!("{}/restore?id={id}", collection_path(name));
        self.send(Request::new(Method::PUT, path).timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    /// Ends the restore with this id, or without an id any restore of the collection.
    ///
    /// # Errors
    /// [`Error`]; a problem of kind `refused` if this restore was ended before, or another one has begun.
    pub async fn end_restore(&self, name: &CollectionName, id: Option<Nonce>) -> Result<(), Error> {
        let query = id.map(|id| format!("?id={id}")).unwrap_or_default();
        let path = format!("{}/restore{query}", collection_path(name));
        self.send(Request::new(Method::DELETE, path).timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    /// Sends a request that can safely be repeated, until the answer is certain.
    async fn commit_patiently(&self, request: &Request) -> Result<Marked<CommittedBody>, Error> {
        let deadline = self.timeout.map(|timeout| Instant::now() + timeout);
        let has_time = || deadline.is_none_or(|deadline| Instant::now() < deadline);
        // A later error may say that its own request had no effect, although an earlier request had one.
        let mut uncertain = None;
        let sent = (|| self.send_once(request, deadline)).retry(pauses(TRANSACTION_REPEATS_MAX));
        let sent = sent.when(|error| is_temporary(error) && has_time()).notify(|error, _| {
            if is_uncertain(error) {
                self.prefer_next_node();
                uncertain = Some(error.to_string());
            }
        });
        match (sent.await, uncertain) {
            (Err(error), Some(reason)) if is_temporary(&error) => Err(Error::Uncertain { reason }),
            (Err(error), _) => Err(error),
            (Ok(answer), _) => {
                Ok(Marked { result: answer.json()?, is_repeated: answer.text(&headers::REPLAYED)?.is_some() })
            }
        }
    }
}

impl OpenTransaction {
    /// The id, as it appears in `?transaction=`.
    #[must_use]
    pub const fn id(&self) -> TransactionId {
        self.id
    }

    /// Reads a document. `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error`]. A problem of kind `changed` or `deadlock` ends the transaction. That is so for writes too.
    pub async fn get(&self, at: &Address) -> Result<Option<Map<String, Value>>, Error> {
        match self.client.send(self.request(Method::GET, at, "")).await {
            Err(error) if kind(&error) == Some(ProblemKind::DocumentNotFound) => Ok(None),
            answer => answer?.json().map(Some),
        }
    }

    /// Creates a document, or replaces its content.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn put(&self, at: &Address, document: &Map<String, Value>) -> Result<(), Error> {
        self.write(self.request(Method::PUT, at, "").json(document)).await
    }

    /// Applies a JSON merge patch (RFC 7396) to a document.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn patch(&self, at: &Address, patch: &Map<String, Value>) -> Result<(), Error> {
        let request = self.request(Method::PATCH, at, "").json(patch);
        self.write(request.header(CONTENT_TYPE, HeaderValue::from_static(media::MERGE_PATCH))).await
    }

    /// Applies an operation that the policy of the collection defines.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn operate(&self, at: &Address, operation: &Value) -> Result<(), Error> {
        self.write(self.request(Method::POST, at, "/operations").json(operation)).await
    }

    /// Deletes a document.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete(&self, at: &Address) -> Result<(), Error> {
        self.write(self.request(Method::DELETE, at, "")).await
    }

    /// Commits the transaction. The request is repeated until its answer is certain, also at other nodes.
    ///
    /// # Errors
    /// [`Error`]. After a problem of kind `changed` or `transaction-not-found`, the transaction has had no effect.
    pub async fn commit(&self) -> Result<CommittedBody, Error> {
        let path = self.client.waiting(format!("{RUN}/{}/commit", self.id));
        Ok(self.client.commit_patiently(&Request::new(Method::POST, path)).await?.result)
    }

    /// Ends the transaction without its writes.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn abort(&self) -> Result<(), Error> {
        self.client.send(Request::new(Method::DELETE, format!("{RUN}/{}", self.id)).without_effect()).await.map(drop)
    }

    fn request(&self, method: Method, at: &Address, suffix: &str) -> Request {
        self.used.lock().insert(at.clone());
        Request::new(method, format!("{}{suffix}?transaction={}", document_path(at), self.id)).without_effect()
    }

    async fn write(&self, request: Request) -> Result<(), Error> {
        self.client.write(request, &Conditions::default()).await.map(drop)
    }
}

fn pauses(count: usize) -> ExponentialBuilder {
    ExponentialBuilder::default().with_min_delay(RETRY_DELAY_MIN).with_max_delay(RETRY_DELAY_MAX).with_max_times(count)
}

fn kind(error: &Error) -> Option<ProblemKind> {
    error.problem().map(|problem| problem.kind)
}

/// Whether the transaction has ended because others use its documents.
fn has_lost_to_others(error: &Error) -> bool {
    matches!(kind(error), Some(ProblemKind::Changed | ProblemKind::Deadlock))
}

/// Whether the transaction has ended because its node has restarted, or has waited too long for the next request.
fn is_lost(error: &Error) -> bool {
    kind(error) == Some(ProblemKind::TransactionNotFound)
}

/// Whether the request may have had its effect.
fn is_uncertain(error: &Error) -> bool {
    // A proxy answers without a problem document if it gets no answer itself.
    matches!(error, Error::Interrupted { .. } | Error::TimedOut { .. } | Error::NotUnderstood { .. })
        || error.problem().is_some_and(|problem| problem.outcome == Some(Outcome::Unknown))
}

/// Whether the same request may succeed later.
/// A server demands the right `admin` for a route that it does not know.
pub(super) fn is_unknown_route(error: &Error) -> bool {
    let kinds = [ProblemKind::RouteNotFound, ProblemKind::MethodNotAllowed, ProblemKind::NotAllowed];
    error.problem().is_some_and(|problem| kinds.contains(&problem.kind))
}

fn is_temporary(error: &Error) -> bool {
    if error.problem().is_some_and(|problem| problem.outcome == Some(Outcome::Here)) {
        return false;
    }
    is_uncertain(error)
        || matches!(error, Error::Unreachable { .. })
        || matches!(kind(error), Some(ProblemKind::Unavailable | ProblemKind::Overloaded | ProblemKind::Locked))
}
