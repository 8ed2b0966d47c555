//! Long polls of edges that hold only some documents. Without this module, each of them would read every new entry of the
//! feed, only to find that it is about another document.
//!
//! One task for each shard reads the new entries once, and wakes the polls whose subscription covers an entry. A woken poll
//! skips the earlier entries. For selectors, the task reads the version of an entry and the previous one.
//! Other polls are answered after a delay, so that their cursors move.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use skerry_channel::selection::Scope;
use skerry_channel::subscription::Entry;
use skerry_model::document::View;
use skerry_model::{CollectionName, DocumentKey, VersionId};
use skerry_query::SelectorIndex;
use skerry_store::OrderedStore;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};

use super::SyncService;
use super::feed::Feed;
use crate::node::{Node, Shard};
use crate::shard::keys::feed;
use crate::shard::read;
use crate::sync::limits::HELD_FOR_EACH_POLL;

/// For each shard, the last entry of the feed that is known not to concern a poll.
pub(super) type Skipped = Vec<Option<VersionId>>;

/// The polls that wait at one node.
#[derive(Default)]
pub(super) struct Watchers {
    state: Mutex<WatcherState>,
    /// Changes when a poll begins to wait and no other one does.
    began: watch::Sender<()>,
}

#[derive(Default)]
struct WatcherState {
    next_id: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Skipped>>,
    /// The polls under each entry of their subscriptions.
    by_prefix: BTreeMap<CollectionName, BTreeMap<String, BTreeSet<u64>>>,
    /// The polls under each selector, whatever its prefix is.
    by_selector: BTreeMap<CollectionName, SelectorIndex>,
    /// How far the feed of each shard has been read. Valid only while a poll waits.
    read: Vec<FeedProgress>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FeedProgress {
    /// No entry has been read. The feed ended here when the first poll began to wait.
    Began(VersionId),
    Entry(VersionId),
}

impl FeedProgress {
    fn position(self) -> VersionId {
        let (Self::Began(position) | Self::Entry(position)) = self;
        position
    }
}

impl WatcherState {
    /// Adds a poll. `ends` gives the present end of each shard's feed.
    fn add(&mut self, scopes: &[Scope], ends: impl FnOnce() -> Vec<VersionId>) -> (u64, oneshot::Receiver<Skipped>) {
        if self.waiting.is_empty() {
            self.read = ends().into_iter().map(FeedProgress::Began).collect();
        }
        let (id, (sender, woken)) = (self.next_id, oneshot::channel());
        self.next_id += 1;
        self.waiting.insert(id, sender);
        for Scope { entry: Entry { collection, prefix }, selector } in scopes {
            if selector.is_empty() {
                self.by_prefix.entry(collection.clone()).or_default().entry(prefix.clone()).or_default().insert(id);
            } else {
                self.by_selector.entry(collection.clone()).or_default().insert(id, selector);
            }
        }
        (id, woken)
    }

    fn remove(&mut self, id: u64, scopes: &[Scope]) {
        self.waiting.remove(&id);
        for Scope { entry: Entry { collection, prefix }, selector } in scopes {
            if let Some(index) = self.by_selector.get_mut(collection) {
                index.remove(id, selector);
                if index.is_empty() {
                    self.by_selector.remove(collection);
                }
            }
            let Some(prefixes) = self.by_prefix.get_mut(collection) else { continue };
            if prefixes.get_mut(prefix).is_some_and(|polls| polls.remove(&id) && polls.is_empty()) {
                prefixes.remove(prefix);
            }
            if prefixes.is_empty() {
                self.by_prefix.remove(collection);
            }
        }
    }

    /// Where the task of a shard goes on reading. `None` if no poll waits.
    fn position(&self, shard: usize) -> Option<VersionId> {
        self.read.get(shard).filter(|_| !self.waiting.is_empty()).map(|read| read.position())
    }

    /// Takes the next entry of a shard's feed. `document` is `None` if its collection was deleted. Without the `views` before and
    /// after the entry, it may concern any selector.
    fn take_entry(
        &mut self,
        shard: usize,
        version: VersionId,
        document: Option<(&CollectionName, &DocumentKey)>,
        views: Option<&[View]>,
    ) {
        if let Some((collection, key)) = document {
            let mut concerned = self.take_concerned(collection, key.as_str());
            match (self.by_selector.get(collection), views) {
                (Some(index), Some(views)) => concerned.extend(views.iter().flat_map(|view| index.matching(key, view))),
                (Some(index), None) => concerned.extend(index.ids()),
                (None, _) => {}
            }
            concerned.into_iter().for_each(|id| self.wake(id));
        }
        self.read[shard] = FeedProgress::Entry(version);
    }

    /// Removes all prefixes of a key from the index, and returns their polls.
    fn take_concerned(&mut self, collection: &CollectionName, mut key: &str) -> Vec<u64> {
        let Some(prefixes) = self.by_prefix.get_mut(collection) else { return Vec::new() };
        let mut concerned = Vec::new();
        // A prefix of the key sorts before the key, and is also a prefix of everything between the two.
        while let Some((before, _)) = prefixes.range::<str, _>((Bound::Unbounded, Bound::Included(key))).next_back() {
            let common = before.chars().zip(key.chars()).take_while(|(one, other)| one == other);
            key = &key[..common.map(|(character, _)| character.len_utf8()).sum()];
            concerned.extend(prefixes.remove(key).into_iter().flatten());
        }
        concerned
    }

    fn wake(&mut self, id: u64) {
        let skipped = |read: &FeedProgress| match read {
            FeedProgress::Began(_) => None,
            FeedProgress::Entry(version) => Some(*version),
        };
        if let Some(poll) = self.waiting.remove(&id) {
            // Sending fails only if the poll is ending.
            drop(poll.send(self.read.iter().map(skipped).collect()));
        }
    }

    fn wake_all(&mut self) {
        while let Some((&id, _)) = self.waiting.first_key_value() {
            self.wake(id);
        }
    }
}

/// One poll among the [`Watchers`], until it is dropped.
pub(super) struct Watcher<'a> {
    watchers: &'a Watchers,
    scopes: &'a [Scope],
    id: u64,
    woken: oneshot::Receiver<Skipped>,
}

impl Watchers {
    /// Begins to watch for changes to these documents. The caller must then read the feeds to their ends.
    pub(super) fn watch<'a>(&'a self, node: &Node, scopes: &'a [Scope]) -> Watcher<'a> {
        let (id, woken) = self.state.lock().add(scopes, || {
            self.began.send_replace(());
            node.shards().iter().map(|shard| shard.state.progress().feed_end()).collect()
        });
        Watcher { watchers: self, scopes, id, woken }
    }
}

impl Watcher<'_> {
    /// Waits for a change that concerns this poll, but only for a while. The more polls wait, the longer that is.
    pub(super) async fn hold(mut self, deadline: Instant) -> Skipped {
        let polls = u32::try_from(self.watchers.state.lock().waiting.len()).unwrap_or(u32::MAX);
        let held = Instant::now() + HELD_FOR_EACH_POLL * polls;
        if let Ok(skipped) = timeout_at(deadline.min(held), &mut self.woken).await {
            return skipped.unwrap_or_default();
        }
        self.watchers.state.lock().wake(self.id);
        self.woken.try_recv().unwrap_or_default()
    }
}

impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        self.watchers.state.lock().remove(self.id, self.scopes);
    }
}

impl SyncService {
    /// Reads the new entries of a shard's feed while polls wait. Runs until the node stops.
    pub async fn wake_polls(self, shard: Arc<Shard>) {
        let (mut progress, mut began) = (shard.state.watch(), self.watchers.began.subscribe());
        let (at, mut catalog) = (usize::from(shard.id.get()), progress.borrow().catalog);
        loop {
            began.mark_unchanged();
            let reached = *progress.borrow_and_update();
            if std::mem::replace(&mut catalog, reached.catalog) != catalog {
                self.watchers.state.lock().wake_all();
            }
            let position = self.watchers.state.lock().position(at);
            let changed = match position {
                None => began.changed().await,
                Some(after) if self.read_for_polls(&shard, after) => {
                    tokio::task::yield_now().await;
                    Ok(())
                }
                Some(_) => progress.changed().await,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Reads some entries after a position. Returns `false` if there are none.
    fn read_for_polls(&self, shard: &Shard, after: VersionId) -> bool {
        let (at, progress) = (usize::from(shard.id.get()), shard.state.progress());
        let (catalog, rows) = (shard.state.catalog(), shard.state.store());
        let entries = Feed::new(&rows, &catalog, progress).entries_after(after);
        let selected: BTreeSet<_> = self.watchers.state.lock().by_selector.keys().cloned().collect();
        let is_selected = |id| catalog.collection_by_id(id).is_some_and(|(name, _)| selected.contains(name));
        let all = entries.iter().flatten().flatten();
        let views: Vec<_> =
            all.map(|(version, entry)| is_selected(entry.collection).then(|| views(&rows, *version, entry))?).collect();
        let mut state = self.watchers.state.lock();
        // All polls have ended meanwhile, and others may have begun at a later position.
        if state.position(at) != Some(after) {
            return true;
        }
        // Each poll then reads the feed itself, and reports to its edge what is wrong.
        let Ok(Some(entries)) = entries else {
            state.wake_all();
            return false;
        };
        for ((version, entry), views) in entries.iter().zip(views) {
            let collection = catalog.collection_by_id(entry.collection);
            state.take_entry(at, *version, collection.map(|(name, _)| (name, &entry.key)), views.as_deref());
        }
        !entries.is_empty()
    }
}

/// The views before and after a feed entry, unless they cannot be read.
fn views(rows: &dyn OrderedStore, version: VersionId, entry: &feed::Entry) -> Option<Vec<View>> {
    let mut views = Vec::new();
    for version in entry.previous.into_iter().chain([version]) {
        views.extend(
            read::stored_version_at(rows, entry.collection, &entry.key, version)
                .ok()?
                .filter(|it| it.id == version)?
                .view,
        );
    }
    Some(views)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use skerry_model::Scn;

    use super::*;

    fn version(scn: u64) -> VersionId {
        VersionId::last_of(Scn::from_bits(scn))
    }

    fn write(state: &mut WatcherState, shard: usize, scn: u64, document: &str) {
        let (collection, key) = document.split_once('/').unwrap();
        state.take_entry(shard, version(scn), Some((&collection.parse().unwrap(), &key.parse().unwrap())), None);
    }

    #[test]
    fn a_poll_skips_the_entries_before_the_one_that_concerns_it() {
        let mut state = WatcherState::default();
        let (_, mut woken) = state.add(&["orders/shop-1/".parse().unwrap()], || vec![version(1); 3]);
        write(&mut state, 0, 2, "orders/shop-2/a");
        write(&mut state, 1, 3, "items/shop-1/a");
        assert!(woken.try_recv().is_err());
        write(&mut state, 0, 4, "orders/shop-1/a");
        write(&mut state, 1, 5, "items/b");
        assert_eq!(woken.try_recv().unwrap(), [Some(version(2)), Some(version(3)), None]);
        assert_eq!(state.position(0), None);
    }

    #[test]
    fn a_poll_wakes_when_a_document_enters_or_leaves_its_selector() {
        let mut state = WatcherState::default();
        let scopes = ["ann", "bob", "cy"].map(|name| [format!("orders:to={name}").parse().unwrap()]);
        let mut polls = scopes.each_ref().map(|scopes| state.add(scopes, || vec![version(1)]));
        let views = ["ann", "bob"].map(|name| View::from_canonical(format!(r#"{{"to":"{name}"}}"#).into()));
        state.take_entry(0, version(2), Some((&"orders".parse().unwrap(), &"1".parse().unwrap())), Some(&views));
        assert_eq!(polls.each_mut().map(|(_, woken)| woken.try_recv().is_ok()), [true, true, false]);
        write(&mut state, 0, 3, "orders/2");
        assert_eq!(polls[2].1.try_recv().unwrap(), [Some(version(2))]);
        polls.iter().zip(&scopes).for_each(|((id, _), scopes)| state.remove(*id, scopes));
        assert!(state.by_selector.is_empty());
    }

    proptest! {
        #[test]
        fn exactly_the_polls_with_a_prefix_of_the_key_are_woken(
            prefixes in proptest::collection::vec("[aäö]{0,3}", 1..12),
            keys in proptest::collection::vec("[aäö]{1,4}", 1..4),
        ) {
            let mut state = WatcherState::default();
            let entries: Vec<[Scope; 1]> = prefixes.iter().map(|prefix| [format!("c/{prefix}").parse().unwrap()]).collect();
            let mut polls: Vec<_> = entries.iter().map(|entries| state.add(entries, || vec![version(0)])).collect();
            (1..).zip(&keys).for_each(|(scn, key)| write(&mut state, 0, scn, &format!("c/{key}")));
            for ((id, woken), entries) in polls.iter_mut().zip(&entries) {
                prop_assert_eq!(woken.try_recv().is_ok(), keys.iter().any(|key| key.starts_with(&entries[0].entry.prefix)));
                state.remove(*id, entries);
            }
            prop_assert!(state.waiting.is_empty() && state.by_prefix.is_empty());
        }
    }
}
