//! Reads and writes the row of a document. Every change of a view passes [`Replica::put_document`], which keeps the count
//! of documents and the marks of unsettled views in step with the rows.

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::message::{Collection, Document};
use skerry_model::{DocumentKey, VersionId};
use skerry_store::{Direction, KeyRange, Limit};

use super::shown::Shown;
use super::{Error, Replica};
use crate::keys::document::{self, DocumentRow, HistoryPlace, Presence};
use crate::keys::head::Head;
use crate::keys::provisional::Provisional;
use crate::keys::{self, DocumentId};
use crate::limits;
use crate::table::Table;

/// A document as it was read. Change the fields, and store it before anything else stores the same document.
#[derive(Default)]
pub(super) struct StoredDocument {
    pub(super) head: Option<Head>,
    pub(super) provisional: Option<Provisional>,
    pub(super) history: HistoryPlace,
    /// The range that has the row; `None` if there is no row.
    found_in: Option<Presence>,
    was_unsettled: bool,
}

impl StoredDocument {
    pub(super) fn read(table: &Table, place: &DocumentId) -> Result<Self, Error> {
        for presence in Presence::ALL {
            let Some(row) = table.get(&document::key(place, presence))? else { continue };
            let mut row = document::ROWS.decode(&row)?;
            return Ok(Self {
                head: row.take_head()?,
                found_in: Some(presence),
                was_unsettled: row.provisional.as_ref().is_some_and(|provisional| provisional.unsettled),
                provisional: row.provisional,
                history: row.history,
            });
        }
        Ok(Self::default())
    }

    /// Stages the row, or deletes it if the document has neither head nor provisional view. Returns the range that has it now.
    pub(super) fn stage(self, table: &mut Table, place: &DocumentId) -> Option<Presence> {
        let marks = keys::unsettled::ROWS;
        match (self.was_unsettled, self.provisional.as_ref().is_some_and(|provisional| provisional.unsettled)) {
            (false, true) => table.put(marks.key(place), marks.encode(&())),
            (true, false) => table.delete(marks.key(place)),
            (false, false) | (true, true) => {}
        }
        let row = DocumentRow::new(self.provisional, self.head, self.history);
        let presence = row.presence();
        if let Some(left) = self.found_in.filter(|found_in| Some(*found_in) != presence) {
            table.delete(document::key(place, left));
        }
        if let Some(presence) = presence {
            table.put(document::key(place, presence), document::ROWS.encode(&row));
        }
        presence
    }

    pub(super) fn shown(&self) -> Option<Shown> {
        self.provisional.clone().map(Shown::from).or_else(|| self.head.clone().map(Shown::from))
    }
}

impl Replica {
    /// A document, with the staged changes to it.
    pub(super) fn stored(&self, place: &DocumentId) -> Result<StoredDocument, Error> {
        StoredDocument::read(&self.table, place)
    }

    /// Whether no row lies between the first and the last of these documents. A first copy then looks up none of them.
    pub(super) fn has_none_among(&self, documents: &[Document]) -> Result<bool, Error> {
        let places = documents.iter().map(|document| (document.collection, &document.key));
        let (Some(first), Some(last)) = (places.clone().min(), places.max()) else { return Ok(true) };
        let [first, last] = [first, last].map(|(collection, key)| DocumentId { collection, key: key.clone() });
        for presence in Presence::ALL {
            let range = KeyRange::new(document::key(&first, presence)..=document::key(&last, presence));
            if !self.table.scan(&range, Limit::rows(1))?.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn head(&self, place: &DocumentId) -> Result<Option<Head>, Error> {
        Ok(self.stored(place)?.head)
    }

    pub(super) fn put_document(&mut self, place: &DocumentId, stored: StoredDocument) {
        let count = |presence| u64::from(presence == Some(Presence::Visible));
        let before = count(stored.found_in);
        let after = count(stored.stage(&mut self.table, place));
        self.tally.documents = (self.tally.documents + after).saturating_sub(before);
    }

    /// Deletes all that is stored of a document, except for its changes.
    pub(super) fn forget_document(&mut self, place: &DocumentId) -> Result<(), Error> {
        let mut stored = self.stored(place)?;
        self.forget_published(place, &mut stored);
        stored.provisional = None;
        self.put_document(place, stored);
        self.live.forget(place);
        self.stale.remove(place);
        self.unsettled.remove(place);
        Ok(())
    }

    /// The published versions of the first `most` documents that are `wanted`, after `after` and up to `up_to`. Deleted documents
    /// are included, but not those of deleted collections.
    pub(super) fn published_versions(
        &self,
        (after, up_to): (Option<&DocumentId>, Option<&DocumentId>),
        most: usize,
        wanted: impl Fn(&Collection, &DocumentKey) -> bool,
    ) -> Result<BTreeMap<DocumentId, VersionId>, Error> {
        let ids: BTreeSet<_> = self.known.collections().map(|collection| collection.id).collect();
        let collections = ids.into_iter().filter_map(|id| self.known.by_id(id));
        let limit = Limit { rows: limits::SCAN_STEP_ROWS, bytes: limits::SCAN_STEP_BYTES };
        let mut found = BTreeMap::new();
        for (collection, presence) in collections.flat_map(|known| Presence::ALL.map(|presence| (known, presence))) {
            let mut left = document::between((collection.id, presence), after, up_to);
            'range: while !left.is_empty() {
                let rows = self.table.scan(&left, limit)?;
                let Some((last, _)) = rows.last() else { break };
                left = left.behind(last.clone(), Direction::Forward);
                for (key, row) in rows {
                    let place = document::decode_key(&key)?;
                    if found.len() == most && found.last_key_value().is_some_and(|(last, _)| *last < place) {
                        break 'range;
                    }
                    if wanted(collection, &place.key)
                        && let Some(head) = document::ROWS.decode(&row)?.take_head()?
                    {
                        found.insert(place, head.version);
                    }
                    if found.len() > most {
                        found.pop_last();
                    }
                }
            }
            if presence == Presence::Deleted && found.len() == most {
                break;
            }
        }
        Ok(found)
    }
}
