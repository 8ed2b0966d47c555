//! Mutual exclusion between the writers of a document, on its leader.
//!
//! A writer holds the **latch** of a document while it evaluates and proposes. That takes a short time. A transaction can
//! keep other writers out for longer with a **lock** (`locks.rs`). Nobody holds a latch while waiting for a lock, except a
//! push for a limited time.
//!
//! Latches are taken in the order of the documents. Pushes and transactions can span plugins, and follow [`plugin_order`]
//! first. That order changes with the catalog, so these two wait only for a limited time.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionId, PluginDigest, ShardId};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::DocumentService;
use super::locks::{LockState, LockTable};
use super::write_path::Footprint;
use crate::documents::limits::{DOCUMENT_QUEUE_MAX, LOCK_WAIT_STEP};
use crate::env::slots::HeldSlot;
use crate::messages::transaction::LockOwner;
use crate::node::intents::WaitCounts;
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;

/// The locks of one shard on this node.
#[derive(Default)]
pub struct ShardLocks {
    pub table: Mutex<LockTable>,
    /// Notified when the table may have got its first owner.
    pub(crate) used: Notify,
    pub waits: WaitCounts,
    /// Counts the owners that this node has made.
    owners: AtomicU64,
}

/// How a writer waits for its latches.
#[derive(Clone, Copy)]
pub(crate) enum Latching {
    /// Queues for the locks of transactions too, for at most [`LOCK_WAIT_STEP`].
    Plain,
    /// Fails at once at a lock that is not the owner's: a transaction must not wait for locks while it has intents.
    Transaction {
        owner: Option<LockOwner>,
        /// If all transactions latched their reads, a document that everybody reads would let one through at a time.
        latches_reads: bool,
    },
}

/// The right to write some documents. It ends when this is dropped.
pub(super) struct Latches {
    _slots: Vec<HeldSlot<DocumentId>>,
    _locks: Option<OwnLocks>,
}

/// Locks of a writer on this node.
struct OwnLocks {
    locks: Arc<ShardLocks>,
    owner: LockOwner,
}

impl Drop for OwnLocks {
    fn drop(&mut self) {
        self.locks.release(self.owner);
    }
}

impl ShardLocks {
    /// Whether somebody other than `own` holds the lock of one of these documents. Call it while you hold their latches.
    pub(crate) fn meets(&self, documents: &BTreeSet<DocumentId>, own: Option<LockOwner>) -> bool {
        let table = self.table.lock();
        !table.is_empty() && documents.iter().any(|document| table.is_locked(document, own))
    }

    /// Takes the locks of documents in their order. Returns `false` if the owner still waits after [`LOCK_WAIT_STEP`]. It
    /// keeps its place in the queue then. `expires` is when its locks end unless it renews them.
    ///
    /// # Errors
    /// A problem of the kind `deadlock` or `overloaded`.
    pub(crate) async fn acquire(
        &self,
        owner: LockOwner,
        documents: &BTreeSet<DocumentId>,
        expires: Option<Instant>,
    ) -> Result<bool, Problem> {
        let until = Instant::now() + LOCK_WAIT_STEP;
        self.used.notify_one();
        for document in documents {
            loop {
                let state = {
                    let mut table = self.table.lock();
                    let state = table.acquire(owner, document, Instant::now());
                    expires.into_iter().for_each(|expires| table.renew(owner, expires));
                    state
                };
                match state {
                    LockState::Held => break,
                    LockState::Queued(wake) if timeout_at(until, wake.notified()).await.is_err() => return Ok(false),
                    LockState::Queued(_) => {}
                    LockState::Full => {
                        let detail =
                            format!("{DOCUMENT_QUEUE_MAX} requests wait for the same lock, the limit: try again");
                        return Err(Problem::new(ProblemKind::Overloaded, detail));
                    }
                    LockState::Victim => {
                        let detail = "this transaction and others waited for each other's locks, and it was the youngest: \
                                      nothing was written, begin again";
                        return Err(Problem::new(ProblemKind::Deadlock, detail));
                    }
                }
            }
        }
        Ok(true)
    }

    pub(crate) fn release(&self, owner: LockOwner) {
        let waited = self.table.lock().release(owner, Instant::now());
        waited.into_iter().for_each(|waited| self.waits.count(waited));
    }
}

impl DocumentService {
    pub fn locks(&self, shard: ShardId) -> &Arc<ShardLocks> {
        &self.locks[usize::from(shard.get())]
    }

    /// A new owner of locks, which differs from all others in the cluster.
    pub(crate) fn lock_owner(&self, is_client: bool) -> LockOwner {
        let number = self.locks[0].owners.fetch_add(1, Ordering::Relaxed);
        LockOwner { began_ms: self.node.clock().now_ms(), node: self.node.id(), number, is_client }
    }

    /// Fails with a problem of the kind `locked`.
    pub(super) async fn latch(
        &self,
        shard: ShardId,
        footprint: &Footprint,
        latching: Latching,
    ) -> Result<Latches, Problem> {
        let Footprint { writes, reads } = footprint;
        let Latching::Transaction { owner, latches_reads } = latching else {
            return self.latch_in_queue(shard, writes).await;
        };
        let slots = if latches_reads {
            self.hold_by_plugin(&(writes | reads)).await
        } else {
            // Writers that wait already come first. Otherwise the intents of readers could keep them waiting for ever.
            for document in reads {
                drop(self.hold(document.clone()).await);
            }
            self.hold_by_plugin(writes).await
        };
        if self.locks(shard).meets(writes, owner) { Err(locked()) } else { Ok(Latches { _slots: slots, _locks: None }) }
    }

    async fn hold_by_plugin(&self, documents: &BTreeSet<DocumentId>) -> Vec<HeldSlot<DocumentId>> {
        let (catalog, mut ordered) = (self.node.catalog_shard().state.catalog(), Vec::from_iter(documents));
        ordered.sort_by_cached_key(|id| plugin_order(&catalog, id.0));
        let mut held = Vec::with_capacity(ordered.len());
        for id in ordered {
            held.push(self.hold(id.clone()).await);
        }
        held
    }

    async fn latch_in_queue(&self, shard: ShardId, documents: &BTreeSet<DocumentId>) -> Result<Latches, Problem> {
        let (slots, locks) = (self.hold_all(documents).await, self.locks(shard));
        if !locks.meets(documents, None) {
            return Ok(Latches { _slots: slots, _locks: None });
        }
        drop(slots);
        // With a place in the queue, the writer cannot be overtaken for ever.
        let own = OwnLocks { locks: Arc::clone(locks), owner: self.lock_owner(false) };
        if !locks.acquire(own.owner, documents, None).await? {
            return Err(locked());
        }
        Ok(Latches { _slots: self.hold_all(documents).await, _locks: Some(own) })
    }
}

/// Collections without a plugin come last, so that nobody holds their latches while it waits behind a plugin.
pub(crate) fn plugin_order(catalog: &Catalog, collection: CollectionId) -> Reverse<Option<PluginDigest>> {
    Reverse(catalog.digests(collection).next())
}

pub(crate) fn locked() -> Problem {
    Problem::new(ProblemKind::Locked, "a transaction has locked the document, and nothing was written: try again")
}
