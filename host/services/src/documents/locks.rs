//! The locks of one shard, on its leader. A lock delays writers, not readers. Locks only save work: `apply` checks every
//! commit all the same, so they are kept in memory and end with the leader.
//!
//! Each document has a queue of owners. The first one holds the lock, and the others wait. An owner waits for one lock
//! at a time. It goes before younger transactions of clients, because an old owner often holds other locks, and keeps their
//! queues waiting too. Nobody goes before any other waiter: a client can claim any age, and must not keep plain writes out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::documents::limits::DOCUMENT_QUEUE_MAX;
use crate::messages::transaction::{LockOwner, LockWait};
use crate::shard::DocumentId;

#[derive(Default)]
pub struct LockTable {
    queues: BTreeMap<DocumentId, VecDeque<LockOwner>>,
    owners: BTreeMap<LockOwner, Claims>,
}

/// The locks of one owner.
#[derive(Default)]
struct Claims {
    /// The documents in whose queues the owner is.
    documents: BTreeSet<DocumentId>,
    /// The document for which the owner waits, and since when.
    waiting: Option<(DocumentId, Instant)>,
    /// When the locks end unless the owner renews them. `None` for an owner on this node, which always releases them.
    expires: Option<Instant>,
    is_victim: bool,
    wake: Arc<Notify>,
}

pub(crate) enum LockState {
    Held,
    /// The owner is notified when it should ask again.
    Queued(Arc<Notify>),
    /// The owner is in a deadlock, and must release its locks.
    Victim,
    /// [`DOCUMENT_QUEUE_MAX`] owners wait already.
    Full,
}

impl LockTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// The number of owners that wait.
    pub fn waiting(&self) -> usize {
        self.owners.values().filter(|claims| claims.waiting.is_some()).count()
    }

    /// Whether somebody other than `own` holds the lock of a document.
    pub(crate) fn is_locked(&self, document: &DocumentId, own: Option<LockOwner>) -> bool {
        self.queues.get(document).and_then(VecDeque::front).is_some_and(|holder| Some(*holder) != own)
    }

    /// Puts an owner into the queue of a document, unless it is there already.
    pub(crate) fn acquire(&mut self, owner: LockOwner, document: &DocumentId, now: Instant) -> LockState {
        let claims = self.owners.entry(owner).or_default();
        if claims.is_victim {
            return LockState::Victim;
        }
        let queue = self.queues.entry(document.clone()).or_default();
        if !claims.documents.contains(document) {
            if queue.len() > DOCUMENT_QUEUE_MAX {
                return LockState::Full;
            }
            claims.documents.insert(document.clone());
            let younger = queue.iter().skip(1).rev().take_while(|waiter| waiter.is_client && **waiter > owner).count();
            queue.insert(queue.len() - younger, owner);
        }
        if queue.front() == Some(&owner) {
            return LockState::Held;
        }
        claims.waiting.get_or_insert_with(|| (document.clone(), now));
        LockState::Queued(Arc::clone(&claims.wake))
    }

    /// Sets when the locks of an owner end.
    pub(crate) fn renew(&mut self, owner: LockOwner, expires: Instant) {
        if let Some(claims) = self.owners.get_mut(&owner) {
            claims.expires = Some(expires);
        }
    }

    /// Takes an owner out of all queues. Returns how long the next holders have waited.
    pub(crate) fn release(&mut self, owner: LockOwner, now: Instant) -> Vec<Duration> {
        let Some(claims) = self.owners.remove(&owner) else { return Vec::new() };
        let mut waited = Vec::new();
        for document in claims.documents {
            let Some(queue) = self.queues.get_mut(&document) else { continue };
            queue.retain(|other| *other != owner);
            let Some(holder) = queue.front().and_then(|holder| self.owners.get_mut(holder)) else {
                self.queues.remove(&document);
                continue;
            };
            if let Some((_, since)) = holder.waiting.take_if(|(awaited, _)| *awaited == document) {
                waited.push(now - since);
                holder.wake.notify_one();
            }
        }
        waited
    }

    /// The owners that have not renewed their locks in time.
    pub(crate) fn expired(&self, now: Instant) -> Vec<LockOwner> {
        let has_expired = |claims: &Claims| claims.expires.is_some_and(|expires| expires <= now);
        self.owners.iter().filter(|(_, claims)| has_expired(claims)).map(|(owner, _)| *owner).collect()
    }

    /// The waits that have lasted at least `time`. Owners further ahead in the queue wait for the same holder and for
    /// nobody else. So every deadlock is a circle of these waits.
    pub(crate) fn long_waits(&self, time: Duration, now: Instant) -> Vec<LockWait> {
        let wait = |(waiter, claims): (&LockOwner, &Claims)| {
            let (document, _) = claims.waiting.as_ref().filter(|(_, since)| now - *since >= time)?;
            Some(LockWait { waiter: *waiter, holder: *self.queues.get(document)?.front()? })
        };
        self.owners.iter().filter_map(wait).collect()
    }

    /// Ends the wait of an owner that is in a deadlock. Returns whether it waited here and was no victim yet.
    pub(crate) fn make_victim(&mut self, owner: LockOwner) -> bool {
        let waits = |claims: &&mut Claims| claims.waiting.is_some() && !claims.is_victim;
        let Some(claims) = self.owners.get_mut(&owner).filter(waits) else { return false };
        claims.is_victim = true;
        claims.wake.notify_one();
        true
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::{CollectionId, NodeId};

    use super::*;

    fn owner(number: u64) -> LockOwner {
        LockOwner { began_ms: number, node: NodeId::new(1), number, is_client: true }
    }

    fn document(key: &str) -> DocumentId {
        (CollectionId::new(1), key.parse().unwrap())
    }

    fn holds(table: &mut LockTable, number: u64, key: &str) -> bool {
        matches!(table.acquire(owner(number), &document(key), Instant::now()), LockState::Held)
    }

    #[test]
    fn the_holder_keeps_its_lock_and_the_oldest_waiter_gets_it_next() {
        let mut table = LockTable::default();
        assert_eq!([4, 3, 2, 3].map(|number| holds(&mut table, number, "a")), [true, false, false, false]);
        assert_eq!(table.release(owner(4), Instant::now()).len(), 1);
        assert_eq!([2, 3].map(|number| holds(&mut table, number, "a")), [true, false]);
        [2, 3].into_iter().for_each(|number| drop(table.release(owner(number), Instant::now())));
        assert!(table.is_empty() && table.queues.is_empty());
    }

    #[test]
    fn an_old_transaction_does_not_overtake_a_plain_write() {
        let (mut table, plain) = (LockTable::default(), LockOwner { is_client: false, ..owner(3) });
        assert!(holds(&mut table, 2, "a"));
        table.acquire(plain, &document("a"), Instant::now());
        assert!(!holds(&mut table, 1, "a"));
        table.release(owner(2), Instant::now());
        assert!(!table.is_locked(&document("a"), Some(plain)));
    }

    #[test]
    fn the_queue_of_a_lock_is_limited() {
        let mut table = LockTable::default();
        let mut is_refused =
            |number| matches!(table.acquire(owner(number), &document("a"), Instant::now()), LockState::Full);
        assert_eq!((0..).find(|number| is_refused(*number)), Some(DOCUMENT_QUEUE_MAX as u64 + 1));
        assert!(!is_refused(1));
    }

    #[test]
    fn a_wait_names_the_present_holder() {
        let mut table = LockTable::default();
        assert_eq!([1, 2, 3].map(|number| holds(&mut table, number, "a")), [true, false, false]);
        table.release(owner(1), Instant::now());
        assert_eq!(table.long_waits(Duration::ZERO, Instant::now()), [LockWait { waiter: owner(3), holder: owner(2) }]);
        assert_eq!(table.long_waits(Duration::from_secs(3_600), Instant::now()), []);
    }

    #[test]
    fn only_an_owner_that_still_waits_becomes_a_victim() {
        let mut table = LockTable::default();
        assert_eq!([1, 2].map(|number| holds(&mut table, number, "a")), [true, false]);
        assert_eq!([1, 2, 2, 3].map(|number| table.make_victim(owner(number))), [false, true, false, false]);
        assert!(matches!(table.acquire(owner(2), &document("a"), Instant::now()), LockState::Victim));
    }
}
