//! Transactions: several documents change together or not at all, on any number of shards. Transactions, plain writes
//! and linearizable reads are strictly serializable.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | participant | a shard that holds a document of the transaction |
//! | coordinator | the participant with the highest number; its log decides |
//! | intent | a new version that is logged but not visible yet, or a document that the transaction has read. While it stands, nobody else writes the document |
//! | deadline | an SCN, 3 s after the first intent; from there on the attempt cannot commit |
//! | decision | a row of the coordinator which says that an attempt has committed |
//!
//! # The commit
//!
//! The node that got the request visits the leaders of the participants, lowest number first (`attempts`). Each leader
//! waits for the turn and the intents of the documents, and evaluates the writes like any others (`visit.rs`).
//!
//! 1. **Prepare**, on all participants but the coordinator: one record with the new versions, and the versions that they
//!    were computed from. If those still hold when the record is applied, it leaves intents.
//! 2. **Commit**, on the coordinator: one record that is checked in the same way, and against the deadline. It installs
//!    the coordinator's own documents and the decision. Now the client gets its answer.
//! 3. **Settle** (`settle.rs`): the leader of each other participant finds the decision in its node's replica of the
//!    coordinator. It installs the intents under the SCN of the commit.
//!
//! A transaction on one shard is only a Commit, without intents and decision. A write with an idempotency key is a transaction of one
//! document. With several shards, a request first claims its key.
//!
//! If the node gives up before the Commit, it has the intents dropped. If it dies, the leaders find intents past their
//! deadline. They ask the coordinator, which first takes its log past the deadline. Without a decision at that point,
//! the attempt is aborted for good. A node that gets no answer to its Commit asks in the same way, and never guesses.
//!
//! # Invariants
//!
//! - `apply` checks everything: versions, intents, deadline and keys (`host/shard/src/shard/apply/changes.rs`).
//! - A record has a higher SCN than every record that led to it, in any shard. So a cut through all logs at one SCN has
//!   each transaction completely or not at all. Settling adds versions below a shard's last SCN, so feeds and backups stop at the
//!   resolved SCN.
//! - Locks exist only in a leader's memory (`documents/locks.rs`). They avoid restarts, and losing one is safe.
//! - Everybody visits shards and documents in the same order, and nobody keeps intents while waiting for a lock. So only
//!   the locks of clients can form a circle (`deadlocks.rs`).
//!
//! # The other files
//!
//! `commit.rs` repeats the attempts of a client. `snapshot.rs` answers transactions that only read. `open.rs` keeps transactions of
//! several requests. `locks.rs` takes locks on their leaders. `keys.rs` makes requests repeatable. Edges
//! (`sync/joint/mod.rs`) and links (`links/groups.rs`) use the same attempts.

pub(crate) mod attempts;
mod commit;
mod compat;
pub mod deadlocks;
pub mod keys;
pub mod limits;
mod locks;
mod open;
mod plan;
#[doc(hidden)]
pub mod refused;
mod service;
mod settle;
mod snapshot;
mod visit;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use skerry_channel::authority::Scope;
use skerry_model::env::Random;
use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::memory::Share;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Conditions;
use skerry_model::{CollectionName, Nonce};
use skerry_pool::{Pool, PoolName, Size};

use self::deadlocks::Detector;
use self::open::OpenTransactions;
use crate::consensus::network::call::{PeerCall, TransactionSender};
use crate::consensus::network::message::Response;
use crate::documents::DocumentService;
use crate::messages::transaction::{TransactionReply, TransactionRequest};
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::node::{Node, Shard};
use crate::shard::catalog::CatalogStep;
use crate::shard::catalog::change::CatalogChange;
use crate::shard::catalog::restores::RestoreStep;
use crate::shard::format::Format;
use crate::shard::transaction::ShardChange;
use crate::transactions::limits::ATTEMPTS_BYTES_MAX;

/// Runs the transactions of a node's clients, and its share of all others. Cheap to clone.
#[derive(Clone)]
pub struct TransactionService(Arc<Inner>);

struct Inner {
    node: Node,
    documents: DocumentService,
    random: Arc<dyn Random>,
    /// One permit for each byte of the attempts in progress.
    attempts: Pool,
    open: OpenTransactions,
    detector: Mutex<Detector>,
    counts: TransactionCounts,
}

/// Counts since the node started.
#[derive(Debug, Default)]
pub struct TransactionCounts {
    /// The transactions that this node has run, by their outcome and the number of their shards.
    pub outcomes: Mutex<BTreeMap<(&'static str, usize), u64>>,
    /// Attempts that this node began again, because they were late or a leader did not answer.
    pub restarts: AtomicU64,
    /// Circles that this node has found as the leader of shard 0.
    pub deadlocks: AtomicU64,
    /// Transactions whose wait this node has ended because of a circle.
    pub victims: AtomicU64,
}

impl TransactionService {
    pub fn new(documents: DocumentService, random: Arc<dyn Random>) -> Self {
        let attempts_bytes = (Share::Transactions.bytes() / 2).clamp(3 * TRANSACTION_BYTES_MAX, ATTEMPTS_BYTES_MAX);
        Self(Arc::new(Inner {
            node: documents.node().clone(),
            documents,
            random,
            attempts: Pool::new(PoolName::Transactions, Size::of(attempts_bytes)),
            open: OpenTransactions::default(),
            detector: Mutex::default(),
            counts: TransactionCounts::default(),
        }))
    }

    #[must_use]
    pub fn counts(&self) -> &TransactionCounts {
        &self.0.counts
    }

    /// The collections that are being restored, as far as this node knows.
    #[doc(hidden)]
    #[must_use]
    pub fn open_restores(&self) -> Vec<CollectionName> {
        self.0.node.catalog_shard().state.catalog().restores.open().keys().cloned().collect()
    }

    /// The id of the open restore of a collection. Fails if this cluster may not restore it.
    #[doc(hidden)]
    pub async fn restore_of(&self, name: &CollectionName) -> Result<Option<Nonce>, Problem> {
        let catalog = self.0.node.newest_catalog().await?;
        catalog.links.check_restore(name, known(&catalog, name)?, self.0.node.timeline())?;
        Ok(catalog.restores.open().get(name).copied())
    }

    /// Begins or ends the restore of a collection. While it runs, no transaction commits on the collection.
    pub async fn steer_restore(&self, name: CollectionName, step: RestoreStep) -> Result<(), Problem> {
        let node = &self.0.node;
        node.await_format(Format::RESOLVERS, "restores of a collection without --into").await?;
        let change = CatalogStep::Restore { name: name.clone(), step };
        match step {
            RestoreStep::Begin(_) => self.begin_restore(&name, change.into()).await,
            RestoreStep::Finish(_) | RestoreStep::Abandon => node.change_catalog(change).await,
        }
    }

    /// Logs a change that begins the restore of a collection, and waits until no transaction can commit on it.
    #[doc(hidden)]
    pub async fn begin_restore(&self, name: &CollectionName, change: CatalogChange) -> Result<(), Problem> {
        let node = &self.0.node;
        let catalog = node.newest_catalog().await?;
        if let Some(collection) = catalog.collection(name) {
            catalog.links.check_restore(name, collection, node.timeline())?;
        }
        node.take_step(change, &Conditions::default()).await?;
        // A transaction that has left its intents before the step can still commit.
        for shard in node.shards() {
            node.await_scn(shard, shard.state.progress().scn).await?;
        }
        Ok(())
    }

    /// Answers a request as the leader of a shard.
    #[doc(hidden)]
    pub fn answer_here_within<'a>(
        &'a self,
        shard: &'a Shard,
        sender: TransactionSender,
        request: TransactionRequest,
    ) -> BoxFuture<'a, Result<TransactionReply, Refused>> {
        // Boxed, because the future is large and deeply nested.
        Box::pin(self.answer(shard, sender, request))
    }

    async fn answer(
        &self,
        shard: &Shard,
        sender: TransactionSender,
        request: TransactionRequest,
    ) -> Result<TransactionReply, Refused> {
        let Inner { node, documents, .. } = &*self.0;
        node.ensure_leads(shard).await?;
        Ok(match request {
            TransactionRequest::Visit(visit) => {
                TransactionReply::Visited(self.visit_here(shard, &visit, &sender).await?)
            }
            TransactionRequest::Refuse(key, problem) => {
                TransactionReply::Stored(self.refuse_here(shard, key, problem).await?)
            }
            TransactionRequest::Drop(intents) => {
                node.propose_change(shard, ShardChange::Drop(intents)).await?;
                TransactionReply::Done
            }
            TransactionRequest::Decide(attempt) => TransactionReply::Decided(self.decide_here(shard, &attempt).await?),
            TransactionRequest::Lock(owner, documents) => {
                TransactionReply::Locked(self.lock_here(shard, owner, &documents).await?)
            }
            TransactionRequest::KeepLocks(owner) => {
                documents.locks(shard.id).table.lock().renew(owner, locks::end_of_lease());
                TransactionReply::Done
            }
            TransactionRequest::Unlock(owner) => {
                documents.locks(shard.id).release(owner);
                TransactionReply::Done
            }
            TransactionRequest::Waits(of, waits) => TransactionReply::Victims(self.find_victims(of, waits)),
        })
    }

    /// Has the leader of a shard answer a request that reads and writes no document.
    async fn ask(&self, shard: &Shard, request: TransactionRequest) -> Result<TransactionReply, Problem> {
        self.ask_within(shard, TransactionSender { scope: Scope::Core, consumes: None, decider: None }, request).await
    }

    async fn ask_within(
        &self,
        shard: &Shard,
        sender: TransactionSender,
        request: TransactionRequest,
    ) -> Result<TransactionReply, Problem> {
        let here = || self.answer_here_within(shard, sender.clone(), request.clone());
        let answer = |response| match response {
            Response::Transaction(reply) => Some(*reply),
            _ => None,
        };
        let asked = || PeerCall::Transaction { sender: sender.clone(), request: request.clone() };
        self.0.node.call_at_leader(shard, (request.lane(), PROPOSAL_TIMEOUT), here, asked, answer).await
    }

    /// Waits until the cluster writes a format that has transactions. A new cluster does so once all its nodes have met.
    async fn await_format(&self) -> Result<(), Problem> {
        self.0.node.await_format(Format::TRANSACTIONS, "transactions and idempotency keys").await
    }
}

/// The problem for a reply that does not fit its request.
fn unexpected_reply() -> Problem {
    Problem::unavailable(Outcome::Unknown, "another node gave an answer that does not fit the request: try again")
}
