//! The change feed for clients: every version of every document, in the order of its shard. It can begin with a copy of
//! all documents at one SCN.
//!
//! All shards are read up to one cut. A position with `resolved` then marks that no transaction is sent in part.

mod reader;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_api::limits::PAGE_BYTES_MAX;
use skerry_api::memory::{ANSWERS, Reserved};
use skerry_api::routes::SelectedDocuments;
use skerry_channel::authority::Scope;
use skerry_channel::rights::Rights;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Consistency, ETag, Listed, Moment, SCAN_BYTES_TARGET, SCAN_LIMIT_MAX, Scan};
use skerry_model::{CollectionName, DocumentKey, Origin, Scn, ShardId, Timeline, VersionId, cbor};
use skerry_store::ShardStore;
use tokio::time::{Instant, timeout, timeout_at};

use self::reader::Reader;
use super::DocumentService;
use crate::env::executor::compute;
use crate::evaluate::storage_problem;
use crate::node::Node;
use crate::shard::DocumentId;
use crate::shard::keys::horizon;
use crate::shard::read::Error;

/// The documents whose changes a client wants.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// `None` for all collections.
    pub collection: Option<CollectionName>,
    /// The beginning of their keys.
    pub prefix: String,
}

impl Filter {
    fn covers(&self, collection: &CollectionName) -> bool {
        self.collection.as_ref().is_none_or(|wanted| wanted == collection)
    }
}

/// A line of the feed.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Line {
    Change(Box<Change>),
    Position {
        /// Everything up to this SCN has been sent, and nothing later.
        #[serde(skip_serializing_if = "Option::is_none")]
        resolved: Option<String>,
        /// Where a client continues that has stored all lines before this one.
        cursor: String,
    },
}

/// A version of a document.
#[derive(Debug, Serialize)]
pub struct Change {
    collection: CollectionName,
    key: DocumentKey,
    etag: ETag,
    /// SCN, writer and time are left out in the copy at the beginning.
    #[serde(skip_serializing_if = "Option::is_none")]
    scn: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<Origin>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<i64>,
    /// `null` if the version deleted the document.
    value: Option<Map<String, Value>>,
    /// Whether the document was deleted with its collection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    collection_deleted: bool,
    /// Whether the version has taken the document out of the reader's rights.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unsubscribed: bool,
}

/// Where a client continues. In answers it is hexadecimal CBOR.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Cursor {
    timeline: Timeline,
    place: Place,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    deleting: Deleting,
}

/// For each shard that is in the middle of a deleted collection, the last document that was read.
type Deleting = BTreeMap<ShardId, DocumentId>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Place {
    /// In the copy of all documents at an SCN.
    Copy {
        scn: Scn,
        /// The collection that is being copied, with the cursor of its next page. `None` before the first one.
        at: Option<(CollectionName, Option<String>)>,
    },
    /// For each shard, the last version that was sent or left out.
    Feed(Vec<VersionId>),
}

/// The feed of one client.
pub struct Changes {
    documents: DocumentService,
    filter: Filter,
    selected: Option<Selected>,
    place: Place,
    deleting: Deleting,
    /// The SCN up to which all shards are being read.
    cut: Option<Scn>,
    /// Whether the client is told when the next cut is reached.
    owes_mark: bool,
    resolve: Option<Resolve>,
    /// The client gets a position at this time, if it hears nothing else before.
    speak_at: Instant,
}

/// The rights of a reader that depend on the documents, and the service that lists within them.
struct Selected {
    rights: Arc<Rights>,
    documents: Arc<dyn SelectedDocuments>,
}

/// Tells a client regularly up to which SCN it has everything.
struct Resolve {
    every: Duration,
    next: Instant,
}

/// The next lines of a feed, and the memory that they may use.
pub struct Batch {
    pub lines: Vec<Line>,
    pub reserved: Reserved,
}

/// The feed sends a position after this time without changes. Otherwise a proxy could take the connection for dead, and
/// the cursor of a client would become too old.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The pause between two looks for changes.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// How long the feed waits for a cut, before it sends the changes of each shard as far as they are known.
const CUT_PATIENCE: Duration = Duration::from_secs(1);

async fn cut_in_time(node: &Node, at_least: Scn) -> Option<Scn> {
    timeout(CUT_PATIENCE, node.await_cut(at_least)).await.ok()?.ok()
}

impl DocumentService {
    /// Opens the feed. `since` is `start`, a cursor, or `None` for the present moment.
    pub async fn changes(
        &self,
        filter: Filter,
        since: Option<&str>,
        resolved_every: Option<Duration>,
    ) -> Result<Changes, Problem> {
        self.node.be_in_touch().await?;
        // A cursor stays valid after its collection is deleted.
        if let (Some(name), None | Some("start")) = (&filter.collection, since) {
            crate::node::steps::known(&*self.node.newest_catalog().await?, name)?;
        }
        let now = || Scn::at_millis(self.node.clock().now_ms());
        let (place, deleting) = match since {
            Some("start") => (Place::Copy { scn: now(), at: None }, Deleting::new()),
            Some(cursor) => self.parse(cursor)?,
            None => {
                let cut = cut_in_time(&self.node, Scn::ZERO).await;
                let last = self.node.shards().iter().map(|shard| cut.unwrap_or(shard.state.progress().resolved));
                (Place::Feed(last.map(VersionId::last_of).collect()), Deleting::new())
            }
        };
        if let Place::Copy { scn, .. } = &place {
            for shard in self.node.shards() {
                self.reach_moment(shard, *scn, |horizon| horizon.deleted).await?;
            }
        }
        if let Place::Feed(after) = &place {
            for (shard, after) in self.node.shards().iter().zip(after) {
                check_kept(&shard.state.store(), *after)?;
            }
        }
        let now = Instant::now();
        let resolve = resolved_every.map(|every| Resolve { every, next: now + every });
        // Another connection may have ended in the middle of a transaction.
        let (cut, owes_mark) = (None, since.is_some());
        // The client gets a cursor at once. Without one, it would miss the changes that happen while it reconnects.
        Ok(Changes {
            documents: self.clone(),
            filter,
            selected: None,
            place,
            deleting,
            cut,
            owes_mark,
            resolve,
            speak_at: now,
        })
    }

    fn parse(&self, cursor: &str) -> Result<(Place, Deleting), Problem> {
        let malformed = || {
            let detail = "since must be a cursor of this feed, or `start` for a copy of all documents first";
            Problem::new(ProblemKind::Malformed, detail)
        };
        let bytes = hex::decode(cursor).map_err(|_| malformed())?;
        let Cursor { timeline, place, deleting } = cbor::decode(&bytes).map_err(|_| malformed())?;
        if timeline != self.node.timeline() {
            let detail = "the cluster was restored or recovered since then: begin again with since=start";
            return Err(Problem::new(ProblemKind::CursorGone, detail));
        }
        match &place {
            Place::Feed(after) if after.len() != self.node.shards().len() => Err(malformed()),
            _ => Ok((place, deleting)),
        }
    }
}

/// Refuses a position if versions after it may be deleted.
fn check_kept(rows: &ShardStore, after: VersionId) -> Result<(), Problem> {
    let horizon = horizon::read::<Error>(rows).map_err(|error| storage_problem(&error))?;
    if after.scn >= horizon.deleted {
        return Ok(());
    }
    let detail = "changes after this cursor are deleted by now: begin again with since=start";
    Err(Problem::new(ProblemKind::CursorGone, detail))
}

impl Changes {
    /// Narrows the feed to a scope.
    #[doc(hidden)]
    #[must_use]
    pub fn within(self, scope: Scope, documents: Arc<dyn SelectedDocuments>) -> Self {
        match scope {
            Scope::KeyChecked | Scope::Core => self,
            Scope::ByContent(rights) => Self { selected: Some(Selected { rights, documents }), ..self },
        }
    }

    /// Waits for the next lines. They end with the cursor after them.
    pub async fn next(&mut self) -> Result<Batch, Problem> {
        loop {
            self.choose_cut().await;
            let reserved = ANSWERS.reserve_patiently(PAGE_BYTES_MAX).await;
            let mut lines = match self.place.clone() {
                Place::Copy { scn, at } => self.copy(scn, at).await?,
                Place::Feed(after) => self.read(after).await?,
            };
            self.owes_mark |= !lines.is_empty();
            let resolved = self.take_reached_cut().filter(|_| std::mem::take(&mut self.owes_mark));
            if lines.is_empty() && resolved.is_none() && Instant::now() < self.speak_at {
                drop(reserved);
                self.wait().await;
                continue;
            }
            if lines.is_empty() {
                // A node that has lost contact must not say that nothing has changed.
                self.documents.node.be_in_touch().await?;
            }
            self.speak_at = Instant::now() + SILENCE_MAX;
            lines.push(Line::Position { resolved: resolved.map(|scn| scn.to_string()), cursor: self.cursor() });
            return Ok(Batch { lines, reserved });
        }
    }

    fn cursor(&self) -> String {
        // With selectors, this could be the key of somebody else. The next connection repeats some deletes instead.
        let deleting = if self.selected.is_some() { Deleting::new() } else { self.deleting.clone() };
        let cursor = Cursor { timeline: self.documents.node.timeline(), place: self.place.clone(), deleting };
        hex::encode(cbor::encode(&cursor))
    }

    /// Chooses the SCN up to which all shards are read next. Without one, a shard does not hold up the others.
    async fn choose_cut(&mut self) {
        let (Place::Feed(after), None) = (&self.place, self.cut) else { return };
        let mut at_least = after.iter().map(|sent| sent.scn).fold(Scn::ZERO, Scn::max);
        if let Some(resolve) = self.resolve.as_mut().filter(|resolve| resolve.next <= Instant::now()) {
            at_least = at_least.max(Scn::at_millis(self.documents.node.clock().now_ms()));
            (resolve.next, self.owes_mark) = (Instant::now() + resolve.every, true);
        }
        self.cut = cut_in_time(&self.documents.node, at_least).await;
    }

    /// The cut, if the client now has everything up to there and nothing later.
    fn take_reached_cut(&mut self) -> Option<Scn> {
        let Place::Feed(after) = &self.place else { return None };
        self.cut.take_if(|cut| after.iter().all(|sent| *sent == VersionId::last_of(*cut)))
    }

    /// Waits until a shard has applied more records, or the client must hear a position.
    async fn wait(&self) {
        tokio::time::sleep(LOOK_PAUSE).await;
        let Place::Feed(after) = &self.place else { return };
        let mut progress: Vec<_> = self.documents.node.shards().iter().map(|shard| shard.state.watch()).collect();
        let mut both = progress.iter_mut().zip(after);
        if both.any(|(progress, after)| VersionId::last_of(progress.borrow_and_update().content) > *after)
            || self.cut.is_some()
        {
            return;
        }
        let until = self.resolve.as_ref().map_or(self.speak_at, |resolve| resolve.next.min(self.speak_at));
        let changed = progress.iter_mut().map(|progress| progress.changed().boxed());
        // A new record and the end of the time both end the wait.
        drop(timeout_at(until, futures::future::select_all(changed)).await);
    }

    /// The next page of the copy.
    async fn copy(&mut self, scn: Scn, at: Option<(CollectionName, Option<String>)>) -> Result<Vec<Line>, Problem> {
        let catalog = self.documents.node.catalog_shard().state.catalog();
        let wanted = |name: &&CollectionName| {
            self.filter.covers(name)
                && self.selected.as_ref().is_none_or(|selected| selected.rights.concern(Some(*name)))
        };
        let names = || catalog.collections().map(|(name, _)| name).filter(wanted);
        let after = |known: &CollectionName| names().find(|name| *name > known).cloned();
        let (name, cursor) = match at {
            // The sender may have no right to the collection that the cursor names.
            Some((name, _)) if !wanted(&&name) => {
                let detail = "this cursor belongs to the feed of another collection: begin again with since=start";
                return Err(Problem::new(ProblemKind::Malformed, detail));
            }
            Some(at) => at,
            None => match names().next() {
                Some(first) => (first.clone(), None),
                None => {
                    self.end_copy(scn);
                    return Ok(Vec::new());
                }
            },
        };
        let moment = Consistency::AsOf(Moment(scn.to_string()));
        let scan = Scan { prefix: self.filter.prefix.clone(), limit: SCAN_LIMIT_MAX, cursor, consistency: moment };
        let page = match &self.selected {
            Some(Selected { rights, documents }) => documents.scan(rights, name.clone(), scan).await,
            None => self.documents.page(&name, &scan).await,
        };
        let (documents, cursor) = match page {
            Ok(page) => (page.documents, page.cursor),
            // The collection was created after the SCN of the copy.
            Err(problem) if problem.kind == ProblemKind::CollectionNotFound => (Vec::new(), None),
            Err(problem) => return Err(problem),
        };
        let next = match cursor {
            Some(cursor) => Some((name.clone(), Some(cursor))),
            None => after(&name).map(|next| (next, None)),
        };
        let line = |Listed { key, etag, view, .. }| {
            let (collection, value) = (name.clone(), view.object().ok());
            Line::Change(Box::new(Change {
                collection,
                key,
                etag,
                scn: None,
                origin: None,
                time: None,
                value,
                collection_deleted: false,
                unsubscribed: false,
            }))
        };
        let lines = documents.into_iter().map(line).collect();
        match next {
            Some(at) => self.place = Place::Copy { scn, at: Some(at) },
            None => self.end_copy(scn),
        }
        Ok(lines)
    }

    /// Continues with the changes after the copy.
    fn end_copy(&mut self, scn: Scn) {
        self.place = Place::Feed(vec![VersionId::last_of(scn); self.documents.node.shards().len()]);
        self.cut = Some(scn);
    }

    /// The next changes of all shards. Empty if there are none.
    async fn read(&mut self, mut after: Vec<VersionId>) -> Result<Vec<Line>, Problem> {
        let node = self.documents.node.clone();
        let mut lines = Vec::new();
        let mut bytes = 0;
        for (shard, after) in node.shards().iter().zip(&mut after) {
            if bytes >= SCAN_BYTES_TARGET {
                break;
            }
            let deleting = self.deleting.remove(&shard.id);
            let scope = self.selected.as_ref().map_or(Scope::KeyChecked, |selected| Scope::of(&selected.rights));
            let wanted = (self.filter.clone(), scope);
            let reader = Reader::new(shard, node.timeline(), wanted, (*after, self.cut), deleting);
            let read = compute(node.readers(), move || reader.read(SCAN_BYTES_TARGET - bytes)).await;
            let failed =
                || Problem::new(ProblemKind::Internal, "the changes could not be read; the log has the details");
            let found = read.ok_or_else(failed)?;
            // Versions may have been deleted while they were read.
            check_kept(&shard.state.store(), *after)?;
            let found = found.map_err(|error| storage_problem(&error))?;
            (*after, bytes) = (found.to, bytes + found.bytes);
            lines.extend(found.lines);
            self.deleting.extend(found.deleting.map(|last| (shard.id, last)));
        }
        self.place = Place::Feed(after);
        Ok(lines)
    }
}
