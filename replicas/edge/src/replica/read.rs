//! Reads. They use only committed rows, directly from the database, so no read waits for a write or an fsync.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use skerry_channel::message::Collection;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Listed, Page, Read, SCAN_BYTES_TARGET, Scan};
use skerry_model::{CollectionId, CollectionName, DocumentKey};
use skerry_store::{Direction, KeyRange, Limit, LogDb, Row};

use super::known::{ClusterView, SharedClusterView};
use super::shown::Shown;
use super::{Answer, Error, RequestError};
use crate::keys::{DocumentId, head, provisional};

/// Reads documents of an edge from any thread. Each call may access the disk.
#[derive(Clone)]
pub struct Reader {
    database: Arc<dyn LogDb>,
    known: SharedClusterView,
}

impl Reader {
    pub(super) fn new(database: Arc<dyn LogDb>, known: SharedClusterView) -> Self {
        Self { database, known }
    }

    pub(crate) fn known(&self) -> Arc<ClusterView> {
        self.known.read().clone()
    }

    /// Reads again if the ids of the collections have got another meaning meanwhile.
    fn with_known<T>(&self, read: impl Fn(&ClusterView) -> T) -> T {
        loop {
            let known = self.known();
            let found = read(&known);
            if self.known.read().home == known.home {
                return found;
            }
        }
    }

    /// Reads a document.
    ///
    /// # Errors
    /// [`RequestError`]; `Refused` when there is no such document.
    pub fn get(&self, at: &Address) -> Result<Read, RequestError> {
        self.with_known(|known| self.get_in(known, at))
    }

    fn get_in(&self, known: &ClusterView, at: &Address) -> Result<Read, RequestError> {
        let collection = known.collection(&at.collection)?;
        let place = DocumentId { collection: collection.id, key: at.key.clone() };
        let read = self.shown(&place)?.and_then(|shown| shown.read(known, collection));
        let read = read.ok_or_else(|| {
            if known.subscription.covers(&at.collection, &at.key) {
                return document_not_found(at);
            }
            let detail = format!(
                "the subscription of this edge does not include {} in {}: read it at {}",
                at.key, at.collection, known.core
            );
            Problem::new(ProblemKind::DocumentNotFound, detail)
        })?;
        Ok(read)
    }

    /// A document as readers see it. The provisional row is read first. If a commit between the two reads replaces it
    /// by a newer head, the reader still sees one of the two, because a head that is read second is never older than
    /// the provisional row.
    fn shown(&self, place: &DocumentId) -> Result<Option<Shown>, Error> {
        if let Some(row) = self.database.get(&provisional::ROWS.key(place))? {
            return Ok(Some(provisional::ROWS.decode(&row)?.into()));
        }
        let row = self.database.get(&head::ROWS.key(place))?;
        Ok(row.map(|row| head::ROWS.decode(&row)).transpose()?.map(Shown::from))
    }

    /// A page of a collection's documents, in the order of their keys.
    ///
    /// # Errors
    /// The same as [`Reader::get`].
    pub fn scan(&self, name: &CollectionName, scan: &Scan) -> Result<Page, RequestError> {
        self.with_known(|known| {
            let collection = known.collection(name)?;
            let after = scan.cursor.as_deref().map(decode_cursor).transpose()?;
            Ok(self.page(known, collection, scan, after)?)
        })
    }

    fn page(
        &self,
        known: &ClusterView,
        collection: &Collection,
        scan: &Scan,
        mut after: Option<DocumentKey>,
    ) -> Result<Page, Error> {
        let limit = usize::try_from(scan.limit).unwrap_or(usize::MAX).max(1);
        let (mut documents, mut bytes) = (Vec::new(), 0);
        loop {
            let step = self.step(collection.id, &scan.prefix, after.as_ref(), limit - documents.len())?;
            for (key, shown) in step.shown {
                after = Some(key.clone());
                if let (Some(view), Some(etag)) = (shown.view.clone(), shown.etag(known)) {
                    bytes += view.bytes().len();
                    documents.push(Listed { key, etag, conflicts: shown.conflicts, view });
                }
                if documents.len() >= limit || bytes >= SCAN_BYTES_TARGET {
                    return Ok(Page { documents, cursor: after.as_ref().map(encode_cursor) });
                }
            }
            match step.end {
                Some(end) => after = Some(end),
                None => return Ok(Page { documents, cursor: None }),
            }
        }
    }

    /// The next documents, including deleted ones, up to the last key for which both kinds of rows have been read.
    fn step(
        &self,
        collection: CollectionId,
        prefix: &str,
        after: Option<&DocumentKey>,
        rows: usize,
    ) -> Result<PageStep, Error> {
        let limit = Limit { rows: rows.max(1), bytes: SCAN_BYTES_TARGET };
        let read = |start: Bytes| {
            let mut range = KeyRange::prefix([&start, prefix.as_bytes()].concat());
            if let Some(after) = after {
                range = range.behind([&start, after.as_str().as_bytes()].concat().into(), Direction::Forward);
            }
            self.database.scan(&range, limit, Direction::Forward)
        };
        // Provisional rows come first, as in `shown`.
        let provisional_rows = read(provisional::ROWS.prefix(&collection))?;
        let head_rows = read(head::ROWS.prefix(&collection))?;
        let last = |rows: &[Row]| rows.last().filter(|_| limit.is_reached_by(rows)).map(|(key, _)| key.clone());
        let ends = [
            last(&provisional_rows).map(|key| provisional::ROWS.decode_key(&key)).transpose()?,
            last(&head_rows).map(|key| head::ROWS.decode_key(&key)).transpose()?,
        ];
        let end = ends.into_iter().flatten().map(|place| place.key).min();
        let mut shown = BTreeMap::new();
        for (key, value) in head_rows {
            shown.insert(head::ROWS.decode_key(&key)?.key, Shown::from(head::ROWS.decode(&value)?));
        }
        for (key, value) in provisional_rows {
            shown.insert(provisional::ROWS.decode_key(&key)?.key, Shown::from(provisional::ROWS.decode(&value)?));
        }
        let within = |key: &DocumentKey| end.as_ref().is_none_or(|end| key <= end);
        Ok(PageStep { shown: shown.into_iter().filter(|(key, _)| within(key)).collect(), end })
    }
}

struct PageStep {
    shown: Vec<(DocumentKey, Shown)>,
    /// The last key for which both kinds of rows have been read; `None` at the end of the collection.
    end: Option<DocumentKey>,
}

pub(super) fn document_not_found(at: &Address) -> Problem {
    Problem::new(ProblemKind::DocumentNotFound, format!("there is no document {} in {}", at.key, at.collection))
}

fn encode_cursor(key: &DocumentKey) -> String {
    hex::encode(key.as_str())
}

fn decode_cursor(cursor: &str) -> Answer<DocumentKey> {
    let refused = || Problem::new(ProblemKind::Malformed, "the cursor is not one of this edge: begin without a cursor");
    let bytes = hex::decode(cursor).map_err(|_| refused())?;
    let text = String::from_utf8(bytes).map_err(|_| refused())?;
    DocumentKey::new(text).map_err(|_| refused())
}
