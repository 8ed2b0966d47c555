//! Transactions: several writes that the edge stores in one commit, and that the core accepts or refuses together.
//!
//! All writes are evaluated before the first one is staged, so a refusal leaves nothing to undo. Their changes, the
//! *members*, are ordinary changes in the hash chains of their shards. They have consecutive positions, and each names them
//! all. `joint.rs` sends them, and `rebase/whole.rs` strands them together.
//!
//! The row of a transaction has its size. If fewer members are waiting, the edge sends them as *incomplete*, and the core
//! never merges them. So a wrong conclusion in one shard cannot put half a transaction into the core.

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::limits::{PUSH_CHANGES_MAX, TRANSACTION_FRAMES_BYTES_MAX};
use skerry_model::document::View;
use skerry_model::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_DOCUMENTS_MAX};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, DocumentChange, Written};
use skerry_model::transaction::{Action, CommittedDocument, Transaction};

use super::write::{PreparedChange, PreparedWrite};
use super::{Answer, Error, PendingPhase, Receipt, Replica, RequestError, stored_value};
use crate::keys::transaction::{Positions, ROWS};
use crate::keys::{DocumentId, OutboxSlot};
use crate::limits::{TRANSACTION_CACHED_BYTES_MAX, TRANSACTION_VIEWS_BYTES_MAX};

const _: () = assert!(TRANSACTION_DOCUMENTS_MAX <= PUSH_CHANGES_MAX);

/// The response to a transaction at an edge.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Transacted {
    /// All documents of the transaction.
    pub documents: BTreeMap<Address, CommittedDocument>,
    /// Names its writes, to ask for the verdict of the core.
    pub receipt: Receipt,
    /// Whether this is the stored response to an earlier request with the same idempotency key.
    pub is_repeated: bool,
    /// `false` if the documents that it has read may be of several moments of the core, as for a query.
    pub complete: bool,
}

/// A transaction that has been evaluated, but not staged.
#[derive(Default)]
struct PreparedTransaction {
    changes: Vec<(Address, Box<PreparedChange>)>,
    unchanged: BTreeMap<Address, CommittedDocument>,
    /// The earlier changes because of which a write has nothing to change.
    awaited: BTreeSet<Positions>,
    frame_bytes: usize,
    written_bytes: usize,
    read_bytes: usize,
    cached_bytes: usize,
}

impl Replica {
    /// Reads and writes several documents: all writes are staged, or none. Conditions are checked against the documents
    /// of this edge. Answer the client only after [`Replica::commit`] has returned.
    ///
    /// # Errors
    /// [`RequestError`]. A refusal names its document.
    pub fn transact(&mut self, transaction: &Transaction) -> Result<Transacted, RequestError> {
        let prepared = self.prepare_together(|replica| {
            let mut prepared = PreparedTransaction::default();
            for (at, action) in transaction.actions() {
                replica.prepare_action(at, action, &mut prepared).map_err(|error| error.about(at))?;
                check_frames(prepared.frame_bytes)?;
                check_size("written documents", prepared.written_bytes, TRANSACTION_VIEWS_BYTES_MAX)?;
                check_size("read documents", prepared.read_bytes, TRANSACTION_BYTES_MAX)?;
            }
            Ok(prepared)
        })?;
        let PreparedTransaction { changes, unchanged: mut documents, awaited, .. } = prepared;
        let mut read = transaction.actions().iter().filter(|(_, action)| !matches!(action, Action::Write(_)));
        let may_be_elsewhere = |at: &Address| {
            self.known.is_selected_by_content(&at.collection, &at.key)
                && documents.get(at).is_none_or(|read| read.stamp.is_none())
        };
        let complete = read.all(|(at, _)| {
            self.shows_one_moment() && self.subscribed.held.covers(&at.collection, &at.key) && !may_be_elsewhere(at)
        });
        let positions = self.begin_transaction(changes.len())?;
        for (at, change) in changes {
            let Written { change, stamp, .. } = self.stage_change(*change, positions)?;
            documents.insert(at, CommittedDocument { stamp, change: Some(change), view: None });
        }
        Ok(Transacted {
            documents,
            receipt: Receipt(positions.into_iter().chain(awaited).collect()),
            is_repeated: false,
            complete,
        })
    }

    fn prepare_action(
        &mut self,
        at: &Address,
        action: &Action,
        all: &mut PreparedTransaction,
    ) -> Result<(), RequestError> {
        let size = |view: Option<&View>| view.map_or(0, |view| view.bytes().len());
        let unchanged = match action {
            Action::Read => self.read_staged(at)?,
            Action::Check(conditions) => {
                let document = self.read_staged(at)?;
                conditions.check(document.stamp.as_ref().map(|stamp| &stamp.etag))?;
                CommittedDocument { view: None, ..document }
            }
            Action::Write(request) => match self.prepare_write(at, request)? {
                PreparedWrite::Unchanged(place, stamp) => {
                    if let Some(last) = self.outbox.last_of(&place).filter(|last| last.phase == PendingPhase::Waiting) {
                        all.awaited.insert(self.positions_of(last.slot)?);
                    }
                    CommittedDocument { stamp, change: Some(DocumentChange::Unchanged), view: None }
                }
                PreparedWrite::Changed(mut change) => {
                    self.use_sequence(change.target.shard);
                    let published = change.stored.head.as_ref().and_then(|head| head.view.as_ref());
                    all.frame_bytes += change.entry.change.len();
                    all.written_bytes += size(change.outcome.viewed.view.as_ref()).max(size(published));
                    all.cached_bytes += change.cached.as_ref().map_or(0, |document| document.memory_bytes());
                    change
                        .cached
                        .take_if(|_| !all.changes.is_empty() && all.cached_bytes > TRANSACTION_CACHED_BYTES_MAX);
                    all.changes.push((at.clone(), change));
                    return Ok(());
                }
            },
        };
        all.read_bytes += size(unchanged.view.as_ref());
        all.unchanged.insert(at.clone(), unchanged);
        Ok(())
    }

    fn read_staged(&self, at: &Address) -> Result<CommittedDocument, RequestError> {
        let collection = self.known.collection(&at.collection)?;
        // The response must not say that such a document does not exist.
        if !self.known.subscription.covers(&at.collection, &at.key) {
            let detail = format!("the subscription of this edge does not include it: read it at {}", self.known.core);
            return Err(Problem::new(ProblemKind::NotWritableHere, detail).into());
        }
        let shown = self.stored(&DocumentId { collection: collection.id, key: at.key.clone() })?.shown();
        let stamp = shown.as_ref().and_then(|shown| shown.stamp(&self.known, collection));
        Ok(CommittedDocument { stamp, change: None, view: shown.and_then(|shown| shown.view) })
    }

    /// Runs `prepare`, which evaluates changes and uses their sequence numbers, and then gives the numbers back. Repeats
    /// it if it has taken a new incarnation, because all members need the same one.
    pub(super) fn prepare_together<T>(
        &mut self,
        prepare: impl Fn(&mut Self) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        self.view_incarnation = Some(self.identity.incarnation);
        loop {
            let (incarnation, sequences) = (self.identity.incarnation, self.next_stamp().sequences);
            let prepared = prepare(self);
            let is_same = self.identity.incarnation == incarnation;
            for (shard, sequence) in self.shards.values_mut().zip(sequences) {
                shard.next_sequence = if is_same { sequence } else { 1 };
            }
            if is_same || prepared.is_err() {
                self.view_incarnation = None;
                return prepared;
            }
        }
    }

    /// The positions of the next `size` changes, which the caller must enqueue. `None` for no change.
    pub(super) fn begin_transaction(&mut self, size: usize) -> Answer<Option<Positions>> {
        let first = self.tally.next_position;
        let positions = Positions { first, last: first + size as u64 - 1 };
        if size > 1 {
            self.check_core_takes_transactions()?;
            self.set_size(positions, size);
        }
        Ok((size > 0).then_some(positions))
    }

    pub(super) fn check_core_takes_transactions(&self) -> Answer<()> {
        if !self.identity.has_legacy_core() {
            return Ok(());
        }
        let detail = "this edge has not seen a core that takes transactions of edges: upgrade the core, and sync once";
        Err(Problem::new(ProblemKind::NotWritableHere, detail))
    }

    /// `None` if the edge has forgotten a member.
    pub(super) fn size_of(&self, transaction: Positions) -> Result<Option<usize>, Error> {
        stored_value(&self.table, &ROWS, transaction.first)
    }

    /// 0 deletes the row.
    pub(super) fn set_size(&mut self, transaction: Positions, size: usize) {
        match size {
            0 => self.table.delete(ROWS.key(transaction.first)),
            _ => self.table.put(ROWS.key(transaction.first), ROWS.encode(&size)),
        }
    }

    /// The positions of a pending change's transaction, or else its own.
    pub(super) fn positions_of(&self, slot: OutboxSlot) -> Result<Positions, Error> {
        if self.outbox.is_plain(slot) {
            return Ok(Positions { first: slot.position, last: slot.position });
        }
        Ok(self.outbox.entry(&self.table, slot)?.positions(slot))
    }
}

pub(super) fn check_frames(bytes: usize) -> Answer<()> {
    check_size("changes", bytes, TRANSACTION_FRAMES_BYTES_MAX)
}

fn check_size(parts: &str, bytes: usize, max: usize) -> Answer<()> {
    let detail = || format!("the {parts} of the transaction have more than {max} bytes, the limit: split it");
    if bytes > max { Err(Problem::new(ProblemKind::TooLarge, detail())) } else { Ok(()) }
}
