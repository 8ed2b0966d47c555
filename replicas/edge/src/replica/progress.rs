//! How far the core has come with this edge's changes to a document.

use skerry_model::VersionId;
use skerry_model::request::Address;

use super::{Error, PendingPhase, Replica, RequestError};
use crate::keys::{self, DocumentId};

/// Where this edge's own changes to a document are. Changes that are not counted here are in the core, or were
/// discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Changes that are stored durably at this edge, on which there is no verdict of the core yet.
    pub stored: usize,
    /// Changes that the core has committed, but that the feed has not brought back yet.
    pub acknowledged: usize,
    /// Stranded changes, which wait for a person.
    pub stranded: usize,
    /// Whether readers see a provisional view.
    pub provisional: bool,
    /// The newest version of the core at this edge; `None` if there is none.
    pub published: Option<VersionId>,
}

impl Replica {
    /// How far the core has come with this edge's changes to a document.
    ///
    /// # Errors
    /// [`RequestError`]; `Refused` when there is no such collection.
    pub fn progress(&self, at: &Address) -> Result<Progress, RequestError> {
        let collection = self.known.collection(&at.collection)?.id;
        let place = DocumentId { collection, key: at.key.clone() };
        let pending = self.outbox.of(&place);
        let stored = pending.iter().filter(|pending| pending.phase == PendingPhase::Waiting).count();
        let mut stranded = 0;
        self.table.for_each(keys::stranded::ROWS.all(), |_, row| {
            stranded += usize::from(keys::stranded::ROWS.decode(&row)?.entry.place()? == place);
            Ok::<_, Error>(())
        })?;
        let document = self.stored(&place)?;
        Ok(Progress {
            stored,
            acknowledged: pending.len() - stored,
            stranded,
            provisional: document.provisional.is_some(),
            published: document.head.map(|head| head.version),
        })
    }
}
