//! A person retries a stranded change or transaction.
//!
//! The new change does not name its original. The core notes only the last reapplied change of an incarnation, so it
//! would take the retry of an earlier one for a repeat. The edge itself must find out whether the core has the change. It does name the
//! [offer](crate::replica::offers) of the work, so that nobody at the core applies that too.

use skerry_channel::refused::with_ticket;
use skerry_model::ShardId;
use skerry_model::problem::{ERASED, Problem, ProblemKind};
use skerry_model::request::Address;

use super::classify::{Evidence, Fate, classify};
use super::strategy::{ReapplyOn, ReapplyResult, left_selection};
use crate::keys::outbox::{Operation, OutboxEntry, Withdrawal};
use crate::keys::response::Remembered;
use crate::keys::stranded::Stranded;
use crate::keys::{DocumentId, OutboxSlot};
use crate::replica::schema::too_large;
use crate::replica::stranded::RESTORED;
use crate::replica::{Replica, RequestError, Retried, StrandedId};

impl Replica {
    /// Applies the operation of a stranded change to the document as readers see it now, and puts it into the outbox as
    /// a new change. If that fails, the change stays stranded. A change that the core has after all is not applied again.
    /// The changes of a transaction are retried together, as a new transaction.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn retry_stranded(&mut self, id: StrandedId) -> Result<Retried, RequestError> {
        let (positions, members) = self.stranded_with(id)?;
        if members.iter().any(|(_, row)| row.refusal.kind == ERASED) {
            return Err(Problem::erased().into());
        }
        let is_transaction = positions.first != positions.last;
        if is_transaction && self.size_of(positions)?.is_none() {
            return Err(cannot_retry("the edge no longer has all changes of its transaction: export the others"));
        }
        let (mut in_core, mut missing) = (Vec::new(), Vec::new());
        for member in &members {
            if self.is_in_core(member.0, &member.1)? { in_core.push(member) } else { missing.push(member) }
        }
        // Only a restore can leave a part of a transaction in the core.
        if in_core.iter().any(|(_, row)| row.refusal.kind != RESTORED) {
            in_core.append(&mut missing);
        }
        let ticket = self.ticket(&members)?;
        let made = self.prepare_together(|replica| {
            let mut made = Vec::new();
            for (slot, row) in &missing {
                let place = row.entry.place()?;
                let entry = replica.prepare_retry(&place, *slot, row).and_then(|entry| match entry {
                    None => replica.check_moot(&place, slot.shard).map(|()| None),
                    made => Ok(made),
                });
                if let Some(mut entry) =
                    entry.map_err(|error| if is_transaction { error.about(&place.key) } else { error })?
                {
                    entry.change = with_ticket(entry.change, ticket).map_err(too_large)?;
                    replica.use_sequence(slot.shard);
                    made.push((slot.shard, place, entry));
                }
            }
            Ok(made)
        })?;
        let new = self.begin_transaction(made.len())?;
        for (shard, place, entry) in made {
            self.enqueue(shard, &place, entry, new)?;
            self.rebuild(&place)?;
        }
        // A placeholder still needs the row of its slot.
        in_core.retain(|(slot, _)| !self.outbox.is_outdated(*slot));
        for (slot, row) in &in_core {
            self.keep_entry(&row.entry.place()?, *slot, &row.entry)?;
        }
        if in_core.len() < members.len() {
            self.set_size(positions, 0);
        }
        self.unstrand(&members);
        let Some(new) = new else {
            self.withdraw(ticket);
            return Ok(Retried::Moot);
        };
        self.remember_decision(positions, &Remembered::Retried(new));
        Ok(Retried::MadeAgain)
    }

    /// Fails if the document cannot be written here.
    fn is_in_core(&self, slot: OutboxSlot, stranded: &Stranded) -> Result<bool, RequestError> {
        let (id, place) = (StrandedId::from(slot), stranded.entry.place()?);
        let Some(collection) = self.collection_of(stranded)? else {
            let detail = format!("the collection of change {id} was deleted: export the change and write it elsewhere");
            return Err(Problem::new(ProblemKind::CollectionNotFound, detail).into());
        };
        // The limits for other writes apply too.
        let target = self.target(&Address { collection: collection.name.clone(), key: place.key.clone() })?;
        let (_, published) = self.published(&place, target.engine.as_ref())?;
        let published = (!self.is_returning(slot.shard)).then_some(published.as_ref());
        let is_in_core = |slot, row: &Stranded| {
            self.local(slot, &row.entry)
                .map(|local| classify(&local, Evidence::Stranded(row, published)) == Fate::InCore)
        };
        // The delete of a json document leaves no trace once it is written again. But a link brings changes in their order.
        if stranded.entry.operation == Operation::Delete
            && stranded.entry.withdrawn == Some(Withdrawal::Reissued)
            && !target.engine.delta_is_everything()
            && let Some(deleted) = self.version_with(&self.local(slot, &stranded.entry)?)
            && published.is_some_and(|document| document.includes(&deleted) && document.version() != deleted)
        {
            for (later, row) in self.stranded_by_restore(slot.shard)? {
                if later.position > slot.position && row.entry.place()? == place && is_in_core(later, &row)? {
                    return Ok(true);
                }
            }
        }
        Ok(is_in_core(slot, stranded)?)
    }

    /// The new change; `None` if the operation changes nothing.
    fn prepare_retry(
        &mut self,
        place: &DocumentId,
        slot: OutboxSlot,
        stranded: &Stranded,
    ) -> Result<Option<OutboxEntry>, RequestError> {
        let is_json = self.engines.get(&place.collection).is_some_and(|engine| !engine.delta_is_everything());
        let lacks_document = is_json && self.stored(place)?.shown().is_none_or(|shown| shown.view.is_none());
        if stranded.is_deleted && lacks_document {
            return Ok(None);
        }
        if let Some(creation) = stranded.entry.lost_creation.map(|position| OutboxSlot { position, ..slot }.into())
            && self.stranded_row(creation)?.is_some()
        {
            return Err(cannot_retry(&format!("first retry or discard {creation}, which created its document")));
        }
        // The document would get the content of the earlier change, and a retry of that change would add it again.
        if lacks_document
            && matches!(
                stranded.entry.operation,
                Operation::Put { seen: Some(_), .. } | Operation::Patch { seen: Some(_), .. }
            )
            && let Some(earlier) = self.stranded_before(place, slot).last().map(StrandedId::from)
        {
            return Err(cannot_retry(&format!("first retry or discard {earlier}, an earlier change of its document")));
        }
        if let Some(engine) = self.engines.get(&place.collection).filter(|engine| engine.delta_is_everything()) {
            let document = self.scratch(place, engine.as_ref())?;
            self.skip_used_numbers(slot.shard, place, document.as_ref());
        }
        let local = self.local(slot, &stranded.entry)?;
        match self.reapply(place, &local, ReapplyOn::Present)? {
            ReapplyResult::Made(document, mut made) => {
                let collection = self.known.by_id(place.collection).expect("the change was reapplied in it");
                self.outcome(collection, &place.key, document.as_ref())?;
                if stranded.refusal.kind == RESTORED {
                    made.retry_of.get_or_insert_with(|| local.number());
                }
                Ok(Some(*made))
            }
            ReapplyResult::Moot => Ok(None),
            ReapplyResult::Stranded(refusal) => Err(cannot_retry(&refusal.detail)),
        }
    }

    /// A change that has no effect on the view may be dropped only if that view comes from the present core.
    fn check_moot(&self, place: &DocumentId, shard: ShardId) -> Result<(), RequestError> {
        if self.is_returning(shard) {
            return Err(cannot_retry(
                "the edge is still copying the restored core's documents: retry when it is in sync",
            ));
        }
        // The view consists of later changes alone, whose bases may have the values of this one.
        let is_shown = self.stored(place)?.shown().is_some_and(|shown| shown.view.is_some());
        if is_shown && self.is_selected_by_content(place) && self.head(place)?.is_none() {
            return Err(cannot_retry(&left_selection().detail));
        }
        Ok(())
    }
}

fn cannot_retry(reason: &str) -> RequestError {
    Problem::new(ProblemKind::Refused, format!("the change cannot be retried: {reason}")).into()
}
