//! Decides which live queries must run again after a document has changed.
//!
//! A change concerns a query if the document is in its result, or now matches and sorts into it. While a query runs, its
//! result is not known yet. So changed keys are remembered from [`Registry::begin`] on, and compared at [`Registry::end`].
//! Keys are kept as hashes: a collision only causes a needless run.
//!
//! A query with groups does not remember its documents, so each change under its prefix concerns it.

mod candidates;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use siphasher::sip::SipHasher13;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionName, DocumentKey};

use self::candidates::Candidates;
use crate::cursor::Cursor;
use crate::filter::Matcher;
use crate::json::Json;
use crate::limits::{LIVE_CHANGES_MAX, LIVE_MATCH_WORK, LIVE_QUERIES_MAX};
use crate::{FoundPage, Query};

/// A live query within its registry. Ids are not used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LiveId(u64);

/// The live queries of a node or edge, each with a `T` that wakes its reader.
#[derive(Debug)]
pub struct Registry<T> {
    queries: BTreeMap<LiveId, LiveQuery<T>>,
    collections: BTreeMap<CollectionName, Watched>,
    added: u64,
}

#[derive(Debug)]
struct LiveQuery<T> {
    query: Query,
    waker: T,
    /// The keys of the result, and the first key behind it.
    keys: BTreeSet<u64>,
    /// The last position of the result, if more documents match and the query is not running.
    last: Option<Vec<u8>>,
}

/// The live queries of one collection.
#[derive(Debug, Default)]
struct Watched {
    queries: usize,
    candidates: Candidates,
    by_key: BTreeSet<(u64, LiveId)>,
    grouping: BTreeSet<LiveId>,
    /// The running queries, each with the value of `changes` when it began.
    running: BTreeMap<LiveId, u64>,
    changes: u64,
    /// The keys of the latest changes while a query runs, newest first.
    recent: VecDeque<u64>,
}

impl<T> Default for Registry<T> {
    fn default() -> Self {
        Self { queries: BTreeMap::new(), collections: BTreeMap::new(), added: 0 }
    }
}

impl<T> Registry<T> {
    /// Adds a live query and begins its first run.
    ///
    /// # Errors
    /// Those of [`Query::check_live`], and [`ProblemKind::Overloaded`] beyond [`LIVE_QUERIES_MAX`].
    pub fn add(&mut self, query: &Query, waker: T) -> Result<LiveId, Problem> {
        query.check_live()?;
        if self.len() >= LIVE_QUERIES_MAX {
            let detail =
                format!("the limit of {LIVE_QUERIES_MAX} live queries is reached: close one, or try again later");
            return Err(Problem::new(ProblemKind::Overloaded, detail));
        }
        self.add_admitted(query, waker)
    }

    /// Like [`Self::add`], for a caller that limits the number of live queries itself.
    #[doc(hidden)]
    pub fn add_admitted(&mut self, query: &Query, waker: T) -> Result<LiveId, Problem> {
        query.check_live()?;
        self.added += 1;
        let id = LiveId(self.added);
        let watched = self.collections.entry(query.collection().clone()).or_default();
        watched.queries += 1;
        watched.candidates.add(id, &query.0.constraints);
        watched.grouping.extend(query.has_groups().then_some(id));
        self.queries.insert(id, LiveQuery { query: query.clone(), waker, keys: BTreeSet::new(), last: None });
        self.begin(id);
        Ok(id)
    }

    /// Removes a live query.
    pub fn remove(&mut self, id: LiveId) -> Option<T> {
        let live = self.queries.remove(&id)?;
        let watched = self.collections.get_mut(live.query.collection())?;
        watched.end_run(id, &live.keys, &BTreeSet::new());
        watched.candidates.remove(id, &live.query.0.constraints);
        watched.grouping.remove(&id);
        watched.queries -= 1;
        if watched.queries == 0 {
            self.collections.remove(live.query.collection());
        }
        Some(live.waker)
    }

    /// Call this before a run takes its moment.
    pub fn begin(&mut self, id: LiveId) {
        if let Some((live, watched)) = self.get(id) {
            live.last = None;
            watched.running.insert(id, watched.changes);
        }
    }

    /// Takes the result of a run. Returns true if one of its documents has changed meanwhile, so the query must run again.
    pub fn end(&mut self, id: LiveId, page: &FoundPage) -> bool {
        let Some((live, watched)) = self.get(id) else { return false };
        let (last, next) =
            page.cursor.as_deref().and_then(Cursor::decode).map(|cursor| (cursor.position, cursor.next)).unzip();
        let keys = page.documents.iter().map(|found| &found.key).chain(&next).map(hash).collect();
        let is_stale = watched.end_run(id, &live.keys, &keys);
        (live.keys, live.last) = (keys, last);
        is_stale
    }

    /// The wakers of the queries that must run again. Call it once the change is readable. A deleted document has no view.
    pub fn changed(&mut self, collection: &CollectionName, key: &DocumentKey, view: Option<&View>) -> Vec<&T> {
        let Some(watched) = self.collections.get_mut(collection) else { return Vec::new() };
        let mut ids = watched.record_change(hash(key));
        ids.extend(watched.grouping.iter().filter(|id| key.as_str().starts_with(self.queries[id].query.prefix())));
        if let Some(view) = view {
            for id in watched.candidates.of(key.as_str(), Json(view.bytes())) {
                let LiveQuery { query, last, .. } = &self.queries[&id];
                if !ids.contains(&id)
                    && query.0.matches(&mut Matcher::new(LIVE_MATCH_WORK), key.as_str(), view) != Some(false)
                    && last.as_ref().is_none_or(|last| query.0.position(key.as_str(), view) <= *last)
                {
                    ids.insert(id);
                }
            }
        }
        ids.iter().map(|id| &self.queries[id].waker).collect()
    }

    /// The wakers of all queries.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.queries.values().map(|live| &live.waker)
    }

    /// Whether a collection has a live query.
    #[must_use]
    pub fn watches(&self, collection: &CollectionName) -> bool {
        self.collections.contains_key(collection)
    }

    /// The number of live queries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.queries.len()
    }

    /// Whether there is no live query.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queries.is_empty()
    }

    fn get(&mut self, id: LiveId) -> Option<(&mut LiveQuery<T>, &mut Watched)> {
        let live = self.queries.get_mut(&id)?;
        let watched = self.collections.get_mut(live.query.collection())?;
        Some((live, watched))
    }
}

impl Watched {
    /// Returns the queries that have the key in their result.
    fn record_change(&mut self, key: u64) -> BTreeSet<LiveId> {
        self.changes += 1;
        if !self.running.is_empty() {
            self.recent.truncate(LIVE_CHANGES_MAX - 1);
            self.recent.push_front(key);
        }
        self.by_key.range((key, LiveId(0))..=(key, LiveId(u64::MAX))).map(|(_, id)| *id).collect()
    }

    /// Replaces the keys of a result. Returns whether one of the new keys may have changed during the run.
    fn end_run(&mut self, id: LiveId, old: &BTreeSet<u64>, new: &BTreeSet<u64>) -> bool {
        for key in old.difference(new) {
            self.by_key.remove(&(*key, id));
        }
        self.by_key.extend(new.difference(old).map(|key| (*key, id)));
        let missed =
            self.running.remove(&id).map_or(0, |began| usize::try_from(self.changes - began).unwrap_or(usize::MAX));
        let is_stale = missed > self.recent.len() || self.recent.iter().take(missed).any(|key| new.contains(key));
        if self.running.is_empty() {
            self.recent = VecDeque::new();
        }
        is_stale
    }
}

fn hash(key: &DocumentKey) -> u64 {
    SipHasher13::new().hash(key.as_str().as_bytes())
}
