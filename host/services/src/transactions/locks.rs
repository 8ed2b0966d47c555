//! Takes locks for a transaction that this node runs. The leaders keep the locks (`host/services/src/documents/locks.rs`), as
//! long as this node renews them.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_model::ShardId;
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::plan::Plan;
use super::{TransactionService, unexpected_reply};
use crate::documents::latches::locked;
use crate::messages::transaction::{DocumentPlan, LockOwner, TransactionReply, TransactionRequest};
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::transactions::limits::{LOCK_LEASE, LOCK_RENEWED_EVERY};

/// The locks of one transaction. Dropping this releases them.
pub(super) struct HeldLocks {
    owner: LockOwner,
    shards: BTreeSet<ShardId>,
    released: CancellationToken,
    _release: DropGuard,
}

impl HeldLocks {
    pub(super) fn new(owner: LockOwner) -> Self {
        let released = CancellationToken::new();
        Self { owner, shards: BTreeSet::new(), _release: released.clone().drop_guard(), released }
    }

    pub(super) const fn owner(&self) -> LockOwner {
        self.owner
    }
}

/// When a lock that is taken or renewed now ends.
pub(super) fn end_of_lease() -> Instant {
    Instant::now() + LOCK_LEASE
}

impl TransactionService {
    /// Locks some documents of a transaction that holds no locks.
    pub(super) async fn lock_all(
        &self,
        plan: &Plan,
        is_wanted: fn(&DocumentPlan) -> bool,
        give_up: Instant,
    ) -> Result<HeldLocks, Problem> {
        let mut locks = HeldLocks::new(self.0.documents.lock_owner(false));
        self.lock_more(&mut locks, plan, is_wanted, give_up).await?;
        Ok(locks)
    }

    /// Locks some documents of a plan, in the order that everybody keeps. After an error the owner may still be in a
    /// queue, so `locks` must be dropped.
    ///
    /// # Errors
    /// A problem of the kind `deadlock`, or of the kind `locked` at the time `give_up`.
    pub(super) async fn lock_more(
        &self,
        locks: &mut HeldLocks,
        plan: &Plan,
        is_wanted: fn(&DocumentPlan) -> bool,
        give_up: Instant,
    ) -> Result<(), Problem> {
        for part in plan.parts() {
            let wanted: Vec<_> =
                part.documents.iter().filter(|plan| is_wanted(plan)).map(|plan| plan.at.clone()).collect();
            if !wanted.is_empty() {
                self.lock_in_shard(locks, &part.shard, wanted, give_up).await?;
            }
        }
        Ok(())
    }

    async fn lock_in_shard(
        &self,
        locks: &mut HeldLocks,
        shard: &Arc<Shard>,
        documents: Vec<Address>,
        give_up: Instant,
    ) -> Result<(), Problem> {
        if locks.shards.insert(shard.id) {
            tokio::spawn(self.clone().keep_locks(Arc::clone(shard), locks.owner, locks.released.clone()));
        }
        while Instant::now() < give_up {
            match self.ask(shard, TransactionRequest::Lock(locks.owner, documents.clone())).await {
                Ok(TransactionReply::Locked(true)) => return Ok(()),
                Ok(TransactionReply::Locked(false)) => {}
                Ok(_) => return Err(unexpected_reply()),
                Err(problem) => return Err(problem),
            }
        }
        Err(locked())
    }

    /// Renews the locks of an owner in one shard until they are released. If a request fails, the lease ends them.
    async fn keep_locks(self, shard: Arc<Shard>, owner: LockOwner, released: CancellationToken) {
        let renew = async {
            loop {
                sleep(LOCK_RENEWED_EVERY).await;
                drop(timeout(LOCK_RENEWED_EVERY, self.ask(&shard, TransactionRequest::KeepLocks(owner))).await);
            }
        };
        released.run_until_cancelled(Box::pin(renew)).await;
        drop(timeout(LOCK_LEASE, self.ask(&shard, TransactionRequest::Unlock(owner))).await);
    }

    /// Locks documents as their leader. Returns whether the owner has all locks.
    pub(super) async fn lock_here(&self, shard: &Shard, owner: LockOwner, wanted: &[Address]) -> Result<bool, Refused> {
        let mut documents = BTreeSet::new();
        for at in wanted {
            documents.insert((self.0.documents.collection_here(shard, &at.collection).await?, at.key.clone()));
        }
        let is_held = self.0.documents.locks(shard.id).acquire(owner, &documents, Some(end_of_lease())).await?;
        if is_held {
            // A writer that began before the lock must finish before the owner reads.
            for document in documents {
                drop(self.0.documents.hold(document).await);
            }
        }
        Ok(is_held)
    }
}
