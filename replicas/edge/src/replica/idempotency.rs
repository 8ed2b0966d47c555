//! Idempotency keys. The response to a request is staged with its writes, so one fsync stores both.
//!
//! Keys expire by running time. A device without a clock learns the time at its first sync, and that jump must not delete
//! the keys of requests that are being repeated.

use std::collections::BTreeMap;

use serde::Serialize;
use skerry_model::env::Clock;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::transaction::{Action, CommittedDocument, IdempotencyKey, Transaction};
use skerry_model::{Nonce, cbor};
use skerry_store::Limit;

use super::kept::RunningTime;
use super::outbox::EVERYTHING;
use super::{Answer, Error, Receipt, Replica, RequestError, Transacted, stored_value};
use crate::keys::response::{AGES, ROWS, Remembered, ResponseView, StoredResponse, VIEWS};
use crate::keys::transaction::Positions;
use crate::limits;
use crate::table::Table;

#[derive(Clone, Copy)]
pub(super) struct ResponseAges {
    running: RunningTime,
    /// No row is older. `None` if there is no row.
    oldest_ms: Option<u64>,
}

impl ResponseAges {
    pub(super) fn load(table: &Table, clock: &dyn Clock) -> Result<Self, Error> {
        Ok(Self { running: RunningTime::load(table, &AGES, clock)?, oldest_ms: Some(0) })
    }
}

impl Replica {
    /// Like [`Replica::transact`], with an idempotency key that belongs to `sender`. For [`limits::RESPONSE_KEPT_MS`], the
    /// same transaction gets the first response, also a final refusal, and has no second effect. A transaction without writes
    /// ignores the key.
    ///
    /// # Errors
    /// [`RequestError`]; its kind is `key-reused` if the key was used for another transaction.
    pub fn transact_once(
        &mut self,
        sender: &str,
        key: &IdempotencyKey,
        transaction: &Transaction,
    ) -> Result<Transacted, RequestError> {
        match self.stored_response(sender, key, transaction)? {
            Some(stored) => Ok(stored?),
            None => self.transact_and_remember(sender, key, transaction),
        }
    }

    pub(crate) fn stored_response(
        &self,
        sender: &str,
        key: &IdempotencyKey,
        transaction: &Transaction,
    ) -> Result<Option<Answer<Transacted>>, RequestError> {
        let name = hash(&(sender, key.as_str()));
        let stored = stored_value(&self.table, &ROWS, name)?.filter(|_| has_writes(transaction));
        let Some(Remembered::Response { request, result }) = stored else { return Ok(None) };
        if request != hash(transaction) {
            let detail = "this Idempotency-Key was used for another request at this edge: use a new key";
            return Err(Problem::new(ProblemKind::KeyReused, detail).into());
        }
        let StoredResponse { documents: outcomes, receipt, is_incomplete, viewed: _ } = match result {
            Ok(response) => response,
            Err(refusal) => return Ok(Some(Err(refusal))),
        };
        let mut documents = BTreeMap::new();
        for (at, (stamp, change, inline)) in transaction.actions().keys().zip(outcomes) {
            let view = match inline {
                Some(_) if self.is_erased(at)? => None,
                Some(view) => Some(view),
                None => stored_value(&self.table, &VIEWS, (hash(at), name))?.map(|row| row.view),
            };
            documents.insert(at.clone(), CommittedDocument { stamp, change, view });
        }
        Ok(Some(Ok(Transacted { documents, receipt: Receipt(receipt), is_repeated: true, complete: !is_incomplete })))
    }

    fn transact_and_remember(
        &mut self,
        sender: &str,
        key: &IdempotencyKey,
        transaction: &Transaction,
    ) -> Result<Transacted, RequestError> {
        let name = hash(&(sender, key.as_str()));
        let outcome = self.transact(transaction);
        let result = match &outcome {
            _ if !has_writes(transaction) => return outcome,
            Ok(Transacted { documents, receipt, complete, .. }) => {
                let mut viewed = Vec::new();
                for (at, document) in documents {
                    let Some(view) = document.view.clone() else { continue };
                    viewed.push(hash(at));
                    self.table.put(VIEWS.key((hash(at), name)), VIEWS.encode(&ResponseView { at: at.clone(), view }));
                }
                let documents = documents.values().map(|it| (it.stamp.clone(), it.change, None)).collect();
                Ok(StoredResponse { documents, receipt: receipt.0.clone(), is_incomplete: !complete, viewed })
            }
            Err(RequestError::Refused(problem)) if !is_temporary(problem) => Err(problem.clone()),
            Err(_) => return outcome,
        };
        self.remember(name, &Remembered::Response { request: hash(transaction), result });
        outcome
    }

    /// Without this row, a stranded write that was retried or discarded would look accepted to a repeated request.
    pub(super) fn remember_decision(&mut self, stranded: Positions, decision: &Remembered) {
        self.remember(hash(&stranded), decision);
    }

    pub(super) fn decision(&self, stranded: Positions) -> Result<Option<Remembered>, Error> {
        stored_value(&self.table, &ROWS, hash(&stranded))
    }

    fn remember(&mut self, name: Nonce, row: &Remembered) {
        let now_ms = self.responses.running.now_ms(self.clock.as_ref());
        self.responses.oldest_ms.get_or_insert(now_ms);
        self.table.put(ROWS.key(name), ROWS.encode(row));
        self.table.put(AGES.key((now_ms, name)), AGES.encode(&()));
    }

    /// The responses keep their outcomes, so a repeated request still has no second effect.
    pub(super) fn remove_from_responses(&mut self, at: &Address) -> Result<(), Error> {
        for (key, _) in self.table.scan(&VIEWS.within(&hash(at)), EVERYTHING)? {
            self.table.delete(key);
        }
        Ok(())
    }

    /// Deletes some expired responses. Returns `true` if there may be more.
    pub(super) fn delete_old_responses(&mut self) -> Result<bool, Error> {
        let now_ms = self.responses.running.now_ms(self.clock.as_ref());
        let is_old = |at: u64| now_ms.saturating_sub(at) >= limits::RESPONSE_KEPT_MS;
        let Some(oldest) = self.responses.oldest_ms.take_if(|oldest| is_old(*oldest)) else { return Ok(false) };
        let range = AGES.all().starting_at(AGES.prefix(&oldest));
        for (key, _) in self.table.scan(&range, Limit::rows(limits::UPKEEP_STEPS_MAX))? {
            let (at, name) = AGES.decode_key(&key)?;
            self.responses.oldest_ms = Some(at);
            if !is_old(at) {
                return Ok(false);
            }
            if let Some(Remembered::Response { result: Ok(response), .. }) = stored_value(&self.table, &ROWS, name)? {
                response.viewed.into_iter().for_each(|document| self.table.delete(VIEWS.key((document, name))));
            }
            self.table.delete(key);
            self.table.delete(ROWS.key(name));
        }
        Ok(self.responses.oldest_ms.is_some())
    }
}

pub(crate) fn has_writes(transaction: &Transaction) -> bool {
    transaction.actions().values().any(|action| matches!(action, Action::Write(_)))
}

/// Whether the same request may succeed later.
fn is_temporary(problem: &Problem) -> bool {
    matches!(
        problem.kind,
        ProblemKind::Internal | ProblemKind::NotWritableHere | ProblemKind::Overloaded | ProblemKind::Unavailable
    )
}

fn hash(value: &impl Serialize) -> Nonce {
    let (mut hasher, mut bytes) = (blake3::Hasher::new(), [0; 16]);
    hasher.update(&cbor::encode(value));
    hasher.finalize_xof().fill(&mut bytes);
    Nonce::from_bytes(bytes)
}
