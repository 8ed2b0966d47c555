//! Tells a writer what the core has decided. The edge stores nothing for an accepted write: it is accepted if it is neither
//! waiting nor stranded, and nobody has retried or discarded it.

use skerry_channel::message::Refusal;

use super::{Error, Replica, StrandedId};
use crate::keys::response::Remembered;
use crate::keys::transaction::Positions;

/// Names the writes of one request, also after a rebase or a restart. It is valid until a day after they were retried or
/// discarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt(pub(super) Vec<Positions>);

/// What has become of a write or a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CoreVerdict {
    /// It is stored at this edge, and the core has not decided yet.
    Pending,
    /// The core has committed it, or it changes nothing there.
    Accepted,
    /// It waits for a person.
    Stranded {
        /// Its id in the list of stranded changes.
        id: StrandedId,
        /// The cause.
        refusal: Refusal,
    },
    /// It was stranded, and a person has discarded it.
    Discarded,
}

impl Replica {
    /// The verdict on a request. After a retry, it is the verdict on the new changes.
    ///
    /// # Errors
    /// [`Error`].
    pub fn verdict(&self, receipt: &Receipt) -> Result<CoreVerdict, Error> {
        let mut verdicts = receipt.0.iter().map(|positions| self.verdict_at(*positions));
        verdicts.find(|verdict| !matches!(verdict, Ok(CoreVerdict::Accepted))).unwrap_or(Ok(CoreVerdict::Accepted))
    }

    /// While this number stays the same, each pending request stays pending.
    pub(crate) fn ended_waits(&self) -> u64 {
        self.outbox.ended_waits
    }

    /// The position that the next change gets in the outbox.
    pub(crate) fn next_position(&self) -> u64 {
        self.tally.next_position
    }

    pub(crate) fn has_unsent_before(&self, position: u64) -> bool {
        self.shards.keys().filter_map(|shard| self.outbox.first_waiting(*shard)).any(|slot| slot.position < position)
    }

    fn verdict_at(&self, mut positions: Positions) -> Result<CoreVerdict, Error> {
        loop {
            if let Some(&slot) = self.outbox.waiting_at(positions).first()
                && !(self.outbox.is_outdated(slot) && self.outbox.entry(&self.table, slot)?.is_placeholder())
            {
                return Ok(CoreVerdict::Pending);
            }
            if let Some((slot, row)) = self.stranded_at(positions)?.into_iter().find(|(_, row)| !row.is_unlisted) {
                return Ok(CoreVerdict::Stranded { id: slot.into(), refusal: row.refusal });
            }
            match self.decision(positions)? {
                Some(Remembered::Retried(new)) => positions = new,
                Some(Remembered::Discarded) => return Ok(CoreVerdict::Discarded),
                Some(Remembered::Response { .. }) | None => return Ok(CoreVerdict::Accepted),
            }
        }
    }
}
