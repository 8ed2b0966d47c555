//! The queues of waiting writes, one for each document.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use skerry_channel::authority::Authority;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{WriteRequest, Written};
use skerry_pool::Tenant;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::documents::limits::{DOCUMENT_QUEUE_BYTES_MAX, DOCUMENT_QUEUE_MAX};
use crate::node::refused::Refused;
use crate::shard::DocumentId;

/// The answer to a client's write.
pub(super) type WriteAnswer = Result<Written, Refused>;

/// Writes that wait for one document.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<QueuedWrite>,
    bytes: usize,
}

impl Queue {
    /// Why a write of this size does not fit. `None` if it does.
    fn lack_of_room(&self, bytes: usize) -> Option<String> {
        if self.waiting.len() >= DOCUMENT_QUEUE_MAX {
            return Some(format!("{DOCUMENT_QUEUE_MAX} writes wait for this document, which is the limit: try again"));
        }
        // A single write may be as large as a document.
        let max = DOCUMENT_QUEUE_BYTES_MAX;
        let is_full = !self.waiting.is_empty() && self.bytes + bytes > max;
        is_full.then(|| format!("writes of {} bytes wait for this document, the limit is {max}: try again", self.bytes))
    }
}

pub(super) struct QueuedWrite {
    pub(super) request: WriteRequest,
    pub(super) authority: Authority,
    pub(super) tenant: Tenant,
    pub(super) queued: Instant,
    pub(super) answer: oneshot::Sender<WriteAnswer>,
    /// How much the write counts towards the limit of its queue.
    pub(super) bytes: usize,
}

/// The queues of all documents. A queue exists only while a write waits in it or is evaluated.
#[derive(Default)]
pub(super) struct Queues(Mutex<BTreeMap<DocumentId, Queue>>);

impl Queues {
    /// Queues a write, or refuses it if the queue is full. Returns whether the queue is new. Then the caller must start a
    /// task that works on it.
    pub(super) fn enqueue(&self, place: DocumentId, write: QueuedWrite) -> bool {
        let mut queues = self.0.lock();
        let (idle, queue) = match queues.entry(place) {
            std::collections::btree_map::Entry::Vacant(vacant) => (true, vacant.insert(Queue::default())),
            std::collections::btree_map::Entry::Occupied(occupied) => (false, occupied.into_mut()),
        };
        if let Some(detail) = queue.lack_of_room(write.bytes) {
            // A client that went away needs no answer.
            let _ = write.answer.send(Err(Problem::new(ProblemKind::Overloaded, detail).into()));
        } else {
            queue.bytes += write.bytes;
            queue.waiting.push_back(write);
        }
        idle
    }

    pub(super) fn has(&self, place: &DocumentId) -> bool {
        self.0.lock().contains_key(place)
    }

    /// Deletes the queue of a document if it is empty. The next write then begins a new one. Returns whether it did.
    pub(super) fn end_if_empty(&self, place: &DocumentId) -> bool {
        let mut queues = self.0.lock();
        let is_empty = queues.get(place).is_none_or(|queue| queue.waiting.is_empty());
        if is_empty {
            queues.remove(place);
        }
        is_empty
    }

    /// Takes all writes that wait for a document.
    pub(super) fn dequeue(&self, place: &DocumentId) -> Vec<QueuedWrite> {
        self.0.lock().get_mut(place).map(std::mem::take).unwrap_or_default().waiting.into()
    }

    /// Puts writes that were taken but not evaluated back at the front of the queue.
    pub(super) fn requeue(&self, place: &DocumentId, rest: Vec<QueuedWrite>) {
        let mut queues = self.0.lock();
        let queue = queues.entry(place.clone()).or_default();
        for waiting in rest.into_iter().rev() {
            queue.bytes += waiting.bytes;
            queue.waiting.push_front(waiting);
        }
    }
}

impl QueuedWrite {
    /// A copy of what the evaluation needs.
    pub(super) fn for_evaluation(&self) -> (WriteRequest, Authority) {
        (self.request.clone(), self.authority.clone())
    }
}
