//! The merge state of published documents. A merge costs as much as the document is large. So deltas from the feed are
//! stored beside the saved document, and merged only when the document is needed or has many of them.

use skerry_channel::message;
use skerry_model::engine::{self, Delta, Engine, MergeDocument, Version};

use super::stored::StoredDocument;
use super::{Error, Replica, stored_value};
use crate::keys::document::HistoryPlace;
use crate::keys::head::Head;
use crate::keys::history::{History, Saved};
use crate::keys::{self, DocumentId};
use crate::limits;

impl History {
    pub(super) fn of(document: &dyn MergeDocument) -> Self {
        Self { saved: Some(Saved { document: document.save(), seen: document.version() }), deltas: Vec::new() }
    }

    fn delta_bytes(&self) -> usize {
        self.deltas.iter().map(|delta| delta.0.len()).sum()
    }

    /// Adds deltas at the end.
    pub(super) fn with_deltas(mut self, deltas: &[Delta]) -> Self {
        self.deltas.extend_from_slice(deltas);
        self
    }

    /// Whether there are so many unmerged deltas that they must be merged now.
    pub(super) fn is_long(&self) -> bool {
        self.is_longer_than(limits::DELTAS_APART_MAX)
    }

    pub(super) fn is_longer_than(&self, deltas: usize) -> bool {
        self.deltas.len() > deltas || self.delta_bytes() > limits::DELTAS_APART_BYTES_MAX
    }

    /// Whether a delta is among the unmerged ones.
    pub(super) fn has_unmerged(&self, delta: &Delta) -> bool {
        self.deltas.contains(delta)
    }

    /// The version of the document; `None` if it can only be found by merging.
    pub(super) fn seen(&self, engine: &dyn Engine) -> Option<Version> {
        engine.version_of(self.saved.as_ref().map(|saved| &saved.seen), &self.deltas)
    }

    /// Loads the saved document and merges the deltas.
    pub(super) fn load(&self, engine: &dyn Engine) -> Result<Box<dyn MergeDocument>, engine::Error> {
        let mut document =
            self.saved.as_ref().map_or_else(|| Ok(engine.empty()), |saved| engine.load(&saved.document))?;
        if !self.deltas.is_empty() {
            document.merge_all(&self.deltas)?;
        }
        Ok(document)
    }
}

impl From<&message::SavedDocument> for History {
    /// From a document that the core has sent in saved form.
    fn from(message::SavedDocument { document, seen }: &message::SavedDocument) -> Self {
        let saved = Saved { document: document.clone(), seen: seen.clone() };
        Self { saved: Some(saved), deltas: Vec::new() }
    }
}

impl Replica {
    pub(super) fn history(&self, place: &DocumentId, stored: &StoredDocument) -> Result<History, Error> {
        let place = match (&stored.head, &stored.history) {
            (None, _) => return Ok(History::default()),
            (Some(_), HistoryPlace::Inline(history)) => return Ok(history.clone()),
            (Some(head), HistoryPlace::OwnRows) => place.at_epoch(head.epoch),
        };
        let saved = stored_value(&self.table, &keys::history::ROWS, &place)?;
        let deltas = stored_value(&self.table, &keys::deltas::ROWS, &place)?.unwrap_or_default();
        Ok(History { saved, deltas })
    }

    /// Gives a document its next published version. `only_adds` says that `history` is the stored one with more deltas.
    pub(super) fn set_published(
        &mut self,
        place: &DocumentId,
        stored: &mut StoredDocument,
        head: Head,
        history: History,
        only_adds: bool,
    ) {
        let bytes = history.delta_bytes() + history.saved.as_ref().map_or(0, |saved| saved.document.len());
        let is_short = bytes <= limits::INLINE_HISTORY_BYTES_MAX;
        if is_short || !only_adds {
            self.forget_history(place, stored);
        }
        stored.history = if is_short {
            HistoryPlace::Inline(history)
        } else {
            let place = place.at_epoch(head.epoch);
            if let Some(saved) = history.saved.filter(|_| stored.history != HistoryPlace::OwnRows) {
                self.table.put(keys::history::ROWS.key(&place), keys::history::ROWS.encode(&saved));
            }
            self.table.put(keys::deltas::ROWS.key(&place), keys::deltas::ROWS.encode(&history.deltas));
            HistoryPlace::OwnRows
        };
        if head.view.is_none() {
            self.queue_tombstone(head.version.scn.millis(), place.clone(), head.version);
        }
        stored.head = Some(head);
    }

    /// Makes a document read-only at this edge for a reason, or writable again if there is none.
    pub(super) fn withhold(&mut self, place: &DocumentId, reason: Option<String>) {
        match reason {
            Some(reason) => {
                tracing::warn!(
                    collection = place.collection.get(), key = %place.key, reason,
                    "a document can be read but not written at this edge"
                );
                self.table.put(keys::withheld::ROWS.key(place), keys::withheld::ROWS.encode(&reason));
                self.withheld.insert(place.clone(), reason);
            }
            None => {
                if self.withheld.remove(place).is_some() {
                    self.table.delete(keys::withheld::ROWS.key(place));
                }
            }
        }
    }

    pub(super) fn forget_history(&mut self, place: &DocumentId, stored: &mut StoredDocument) {
        if let (HistoryPlace::OwnRows, Some(head)) = (std::mem::take(&mut stored.history), &stored.head) {
            self.table.delete(keys::history::ROWS.key(place.at_epoch(head.epoch)));
            self.table.delete(keys::deltas::ROWS.key(place.at_epoch(head.epoch)));
        }
    }

    /// Takes the published version and its history from a document.
    pub(super) fn forget_published(&mut self, place: &DocumentId, stored: &mut StoredDocument) {
        self.forget_history(place, stored);
        stored.head = None;
        self.withhold(place, None);
    }
}
