//! Reads the change feed of an edge in pages: a copy of all documents if the reader wants one, then the documents that the
//! change log (`change_log.rs`) names.
//!
//! An edge keeps no old versions, so each page shows its documents as they are in one snapshot. A later change is in the
//! log again. So a reader that reaches the end of the log has exactly the documents of that last snapshot.
//!
//! A cursor also names the newest record of its snapshot. An older copy of the folder lacks that record, and refuses it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skerry_model::CollectionName;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Read, SCAN_BYTES_TARGET, VersionState};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::known::ClusterView;
use super::shown::Shown;
use super::{Error, Reader, RequestError};
use crate::keys::DocumentId;
use crate::keys::change_log::ROWS;
use crate::keys::document::{self, Presence};
use crate::limits::{CHANGE_LOG_STEP_BYTES, FEED_PAGE_DOCUMENTS_MAX};

/// Selects the documents of a change feed, and where it begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeedRequest {
    /// `None` for all collections.
    pub collection: Option<CollectionName>,
    /// The beginning of the keys.
    pub prefix: String,
    /// Where the feed begins.
    pub since: Since,
}

/// Where a change feed begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Since {
    /// With the next change.
    #[default]
    Now,
    /// With all documents.
    Start,
    /// Behind the page that had this cursor.
    Cursor(String),
}

/// The next documents of a change feed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FeedPage {
    /// Each document as it is now. Versions in between are left out.
    pub changes: Vec<(Address, FeedDocument)>,
    /// Where a reader continues that has stored this page.
    pub cursor: String,
    /// Whether the pages so far show the edge at one moment, between two commits.
    pub caught_up: bool,
    /// Whether that moment is also one of the core, so that it has whole transactions. `false` unless `caught_up`.
    pub complete: bool,
}

/// A document in a change feed.
#[derive(Debug, Clone)]
pub enum FeedDocument {
    /// The document exists.
    Present(Box<Read>),
    /// The document was deleted, or the write that created it was stranded.
    Deleted(VersionState),
    /// Its collection was deleted.
    CollectionDeleted,
    /// The subscription no longer includes the document. The core may still have it.
    Unsubscribed,
}

/// The offset of a record, and how many of its documents were read.
type LogPosition = (u64, usize);

#[derive(Serialize, Deserialize)]
struct Cursor {
    /// The offset and the nonce of the newest record in the snapshot.
    newest: (u64, [u8; 8]),
    read: LogPosition,
    stage: Stage,
}

#[derive(Serialize, Deserialize)]
enum Stage {
    Copy { after: Option<Address> },
    Log,
}

struct PageBuilder<'a> {
    request: &'a FeedRequest,
    known: Arc<ClusterView>,
    rows: Box<dyn OrderedStore>,
    changes: Vec<(Address, FeedDocument)>,
    bytes: usize,
}

impl Reader {
    /// The next page of the change feed. It is empty, and has the same cursor again, while there is nothing to read. Call
    /// [`super::Replica::begin_change_log`] and commit first.
    ///
    /// # Errors
    /// [`RequestError`]; its kind is `cursor-gone` when the reader must begin again.
    pub fn feed(&self, request: &FeedRequest) -> Result<FeedPage, RequestError> {
        let (known, rows) = self.snapshot()?;
        let (mut cursor, end) = begin(request, &known, rows.as_ref())?;
        let mut page = PageBuilder { request, known, rows, changes: Vec::new(), bytes: 0 };
        match &cursor.stage {
            Stage::Copy { after } => cursor.stage = page.copy(after.as_ref())?,
            Stage::Log if Some(cursor.read) == end => {}
            Stage::Log => cursor.read = page.follow_log(cursor.read)?,
        }
        let caught_up = matches!(cursor.stage, Stage::Log) && Some(cursor.read) == end;
        let complete = caught_up && page.known.complete.as_ref() == Some(&page.known.subscription);
        Ok(FeedPage { changes: page.changes, cursor: cursor.encode(), caught_up, complete })
    }

    /// Checks a request, and returns the cursor at which its feed begins.
    pub(crate) fn feed_cursor(&self, request: &FeedRequest) -> Result<String, RequestError> {
        let (known, rows) = self.snapshot()?;
        Ok(begin(request, &known, rows.as_ref())?.0.encode())
    }
}

impl Cursor {
    fn encode(&self) -> String {
        let mut bytes = Vec::new();
        postcard::to_extend(self, &mut bytes).expect("plain data serializes");
        hex::encode(bytes)
    }
}

/// The cursor of a request in this snapshot, and the end of the log unless that is behind the documents.
fn begin(
    request: &FeedRequest,
    known: &ClusterView,
    rows: &dyn OrderedStore,
) -> Result<(Cursor, Option<LogPosition>), RequestError> {
    known.home()?;
    // A cursor stays valid after its collection is deleted.
    if let (Some(name), Since::Now | Since::Start) = (&request.collection, &request.since) {
        known.collection(name)?;
    }
    let (key, row) = rows.last(&ROWS.all())?.ok_or_else(|| gone("this edge has no change log"))?;
    let (offset, record) = (ROWS.decode_key(&key)?, ROWS.decode(&row)?);
    let newest = (offset, record.nonce);
    let end = (offset, record.changed.iter().map(|(_, keys)| keys.len()).sum());
    let cursor = match &request.since {
        Since::Now => Cursor { newest, read: end, stage: Stage::Log },
        Since::Start => Cursor { newest, read: end, stage: Stage::Copy { after: None } },
        Since::Cursor(text) => Cursor { newest, ..checked_cursor(text, rows, record.floor)? },
    };
    Ok((cursor, (!record.is_behind).then_some(end)))
}

impl PageBuilder<'_> {
    fn wants(&self, collection: &CollectionName) -> bool {
        self.request.collection.as_ref().is_none_or(|wanted| wanted == collection)
    }

    fn is_full(&self) -> bool {
        self.changes.len() >= FEED_PAGE_DOCUMENTS_MAX || self.bytes >= SCAN_BYTES_TARGET
    }

    fn copy(&mut self, after: Option<&Address>) -> Result<Stage, Error> {
        let known = Arc::clone(&self.known);
        for collection in known.collections() {
            if !self.wants(&collection.name) || after.is_some_and(|after| after.collection > collection.name) {
                continue;
            }
            let visible = (collection.id, Presence::Visible);
            let mut left =
                KeyRange::prefix([&document::ROWS.prefix(&visible), self.request.prefix.as_bytes()].concat());
            if let Some(after) = after.filter(|after| after.collection == collection.name) {
                left = left.behind(document::ROWS.key((visible, after.key.clone())), Direction::Forward);
            }
            let limit =
                Limit { rows: FEED_PAGE_DOCUMENTS_MAX - self.changes.len(), bytes: SCAN_BYTES_TARGET - self.bytes };
            let rows = self.rows.scan(&left, limit, Direction::Forward)?;
            for (key, row) in &rows {
                let at = Address { collection: collection.name.clone(), key: document::decode_key(key)?.key };
                self.add(at, Shown::decode(row)?);
            }
            if limit.is_reached_by(&rows) {
                return Ok(Stage::Copy { after: self.changes.last().map(|(at, _)| at.clone()) });
            }
        }
        Ok(Stage::Log)
    }

    /// Adds the documents that the log names behind the position `read`, and returns the new position.
    fn follow_log(&mut self, mut read: LogPosition) -> Result<LogPosition, Error> {
        // The first record may have been read to its end, so it must not use up the limit.
        let key = ROWS.key(read.0);
        let first = self.rows.get(&key)?.map(|row| (key.clone(), row));
        let later = ROWS.all().behind(key, Direction::Forward);
        let later = self.rows.scan(&later, Limit::bytes(CHANGE_LOG_STEP_BYTES), Direction::Forward)?;
        let mut added = BTreeSet::new();
        for (key, row) in first.into_iter().chain(later) {
            let record = ROWS.decode(&row)?;
            read = read.max((ROWS.decode_key(&key)?, 0));
            let all = record.changed.iter().flat_map(|(name, keys)| keys.iter().map(move |key| (name, key)));
            for (name, key) in all.skip(read.1) {
                if self.is_full() {
                    return Ok(read);
                }
                read.1 += 1;
                let at = Address { collection: name.clone(), key: key.clone() };
                if self.wants(name) && key.as_str().starts_with(&self.request.prefix) && added.insert(at.clone()) {
                    let place =
                        self.known.collection(name).map(|known| DocumentId { collection: known.id, key: key.clone() });
                    let shown = place.map_or(Ok(None), |place| Shown::find(&place, |key| self.rows.get(key)))?;
                    self.add(at, shown);
                }
            }
        }
        Ok(read)
    }

    fn add(&mut self, at: Address, shown: Option<Shown>) {
        let view = shown.as_ref().and_then(|shown| shown.view.as_ref());
        self.bytes += at.key.as_str().len() + view.map_or(0, |view| view.bytes().len());
        let document = match (self.known.collection(&at.collection), shown) {
            (Err(_), _) => FeedDocument::CollectionDeleted,
            (Ok(collection), Some(shown)) => match shown.read(&self.known, collection) {
                Some(read) => FeedDocument::Present(Box::new(read)),
                None => FeedDocument::Deleted(shown.state),
            },
            (Ok(_), None) if !self.known.subscription.covers(&at.collection, &at.key) => FeedDocument::Unsubscribed,
            (Ok(_), None) if self.known.is_selected_by_content(&at.collection, &at.key) => FeedDocument::Unsubscribed,
            (Ok(_), None) => FeedDocument::Deleted(VersionState::Committed),
        };
        self.changes.push((at, document));
    }
}

fn checked_cursor(text: &str, rows: &dyn OrderedStore, floor: u64) -> Result<Cursor, RequestError> {
    let bytes = hex::decode(text).unwrap_or_default();
    let cursor = match postcard::take_from_bytes::<Cursor>(&bytes) {
        Ok((cursor, [])) if cursor.read.0 <= cursor.newest.0 => cursor,
        _ => return Err(Problem::new(ProblemKind::Malformed, "since must be start, or a cursor of this edge").into()),
    };
    if cursor.read.0 < floor {
        return Err(
            gone("too much has changed since this cursor, or the edge follows a restored or another core").into()
        );
    }
    let record = rows.get(&ROWS.key(cursor.newest.0))?.map(|row| ROWS.decode(&row)).transpose()?;
    if record.is_none_or(|record| record.nonce != cursor.newest.1) {
        return Err(gone("the cursor is of another edge, or of another copy of its folder").into());
    }
    Ok(cursor)
}

fn gone(reason: &str) -> Problem {
    Problem::new(ProblemKind::CursorGone, format!("{reason}: discard your copy, and begin again with since=start"))
}
