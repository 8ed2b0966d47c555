//! A person retries a stranded change.
//!
//! The new change does not name its original. The core notes only the last reapplied change of an incarnation, so it
//! would take the retry of an earlier one for a repeat. The edge itself must find out whether the core has the change.

use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

use super::classify::{Evidence, Fate, classify};
use super::strategy::{ReapplyOn, ReapplyResult};
use crate::keys::OutboxSlot;
use crate::replica::stranded::{RESTORED, unknown};
use crate::replica::{Replica, RequestError, Retried, StrandedId};

impl Replica {
    /// Applies the operation of a stranded change to the document as readers see it now, and puts it into the outbox as
    /// a new change. If that fails, the change stays stranded. A change that the core has after all is not applied again.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn retry_stranded(&mut self, id: StrandedId) -> Result<Retried, RequestError> {
        let stranded = self.stranded_row(id)?.ok_or_else(|| unknown(id))?;
        let (slot, place) = (OutboxSlot::from(id), stranded.entry.place()?);
        let Some(collection) = self.collection_of(&stranded)? else {
            let detail = format!("the collection of change {id} was deleted: export the change and write it elsewhere");
            return Err(Problem::new(ProblemKind::CollectionNotFound, detail).into());
        };
        // The limits for other writes apply too.
        let target = self.target(&Address { collection: collection.name.clone(), key: place.key.clone() })?;
        let (local, (_, published)) =
            (self.local(slot, &stranded.entry)?, self.published(&place, target.engine.as_ref())?);
        let published = (!self.is_returning(slot.shard)).then_some(published.as_ref());
        if classify(&local, Evidence::Stranded(&stranded, published)) == Fate::InCore {
            self.keep_entry(&place, slot, &stranded.entry)?;
            self.unstrand(id);
            return Ok(Retried::Moot);
        }
        if let Some(creation) = stranded.entry.lost_creation.map(|position| OutboxSlot { position, ..slot }.into())
            && self.stranded_row(creation)?.is_some()
        {
            return Err(cannot_retry(&format!("first retry or discard {creation}, which created its document")));
        }
        match self.reapply(&place, &local, ReapplyOn::Present)? {
            ReapplyResult::Made(document, mut made) => {
                self.outcome(&collection, &place.key, document.as_ref())?;
                if stranded.refusal.kind == RESTORED {
                    made.retry_of.get_or_insert_with(|| local.number());
                }
                self.enqueue(slot.shard, &place, &made);
                self.unstrand(id);
                self.rebuild(&place)?;
                Ok(Retried::MadeAgain)
            }
            ReapplyResult::Moot => {
                self.unstrand(id);
                Ok(Retried::Moot)
            }
            ReapplyResult::Stranded(refusal) => Err(cannot_retry(&refusal.detail)),
        }
    }
}

fn cannot_retry(reason: &str) -> RequestError {
    Problem::new(ProblemKind::Refused, format!("the change cannot be retried: {reason}")).into()
}
