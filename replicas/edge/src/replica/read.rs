//! Reads. They use only committed rows, directly from the database, so no read waits for a write or an fsync.

use std::sync::Arc;

use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Listed, Page, Read, SCAN_BYTES_TARGET, Scan};
use skerry_model::{CollectionName, DocumentKey};
use skerry_store::{Direction, KeyRange, Limit, LogDb, OrderedStore};

use super::known::{ClusterView, SharedClusterView};
use super::shown::Shown;
use super::{Answer, Error, RequestError};
use crate::keys::DocumentId;
use crate::keys::document::{self, Presence};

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

    /// The catalog and the rows of the same commit. Waits while a commit changes the catalog.
    pub(super) fn snapshot(&self) -> Answer<(Arc<ClusterView>, Box<dyn OrderedStore>)> {
        let known = self.known.upgradable_read();
        let lacking = || Problem::new(ProblemKind::Internal, "queries and feeds need a database with snapshots");
        Ok((Arc::clone(&known), self.database.snapshot().ok_or_else(lacking)?))
    }

    /// `None` if there is no such document or collection.
    pub(crate) fn view(&self, at: &Address) -> Result<Option<View>, Error> {
        self.with_known(|known| {
            let Ok(collection) = known.collection(&at.collection) else { return Ok(None) };
            Ok(self.shown(&DocumentId { collection: collection.id, key: at.key.clone() })?.and_then(|shown| shown.view))
        })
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

    fn shown(&self, place: &DocumentId) -> Result<Option<Shown>, Error> {
        let row = self.database.get(&document::key(place, Presence::Visible))?;
        Ok(row.map_or(Ok(None), |row| Shown::decode(&row))?)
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
        after: Option<DocumentKey>,
    ) -> Result<Page, Error> {
        let limit = usize::try_from(scan.limit).unwrap_or(usize::MAX).max(1);
        let visible = (collection.id, Presence::Visible);
        let mut left = KeyRange::prefix([&document::ROWS.prefix(&visible), scan.prefix.as_bytes()].concat());
        if let Some(after) = after {
            left = left.behind(document::ROWS.key((visible, after)), Direction::Forward);
        }
        let (mut documents, mut bytes) = (Vec::new(), 0);
        loop {
            let step = Limit { rows: limit - documents.len(), bytes: SCAN_BYTES_TARGET };
            let rows = self.database.scan(&left, step, Direction::Forward)?;
            for (key, row) in &rows {
                if let Some(shown) = Shown::decode(row)?
                    && let (Some(etag), Some(view)) = (shown.etag(known), shown.view)
                {
                    bytes += view.bytes().len();
                    documents.push(Listed {
                        key: document::decode_key(key)?.key,
                        etag,
                        conflicts: shown.conflicts.open(),
                        view,
                    });
                }
                if documents.len() >= limit || bytes >= SCAN_BYTES_TARGET {
                    return Ok(Page { cursor: documents.last().map(|last| encode_cursor(&last.key)), documents });
                }
            }
            match rows.last().filter(|_| step.is_reached_by(&rows)) {
                Some((last, _)) => left = left.behind(last.clone(), Direction::Forward),
                None => return Ok(Page { documents, cursor: None }),
            }
        }
    }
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
