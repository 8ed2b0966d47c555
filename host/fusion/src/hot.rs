//! A sample of the documents that keep reads and writes waiting. The directory knows only slots, so the names are noted
//! where somebody has waited.

use std::time::Duration;

use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use serde::{Deserialize, Serialize};
use skerry_model::request::Address;

use super::ReaderId;
use crate::limits::{HOT_DOCUMENTS_LISTED, HOT_DOCUMENTS_MAX, HOT_DOCUMENTS_MEMORY};

/// How long the reads and writes of a document have waited lately.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waits {
    /// Writes that waited until other nodes no longer read the document.
    pub writes: u64,
    pub written_after: Duration,
    /// The node that the last of these writes waited for.
    pub reader: Option<ReaderId>,
    /// Reads that had to ask the leader.
    pub reads: u64,
    pub read_after: Duration,
    /// When the last of them waited.
    #[serde(skip)]
    last: Duration,
}

impl Waits {
    pub fn total(&self) -> Duration {
        self.written_after + self.read_after
    }
}

/// The documents for which a read or a write has waited on this node.
pub struct HotDocuments(Mutex<Cache<Address, Waits>>);

impl Default for HotDocuments {
    fn default() -> Self {
        Self(Mutex::new(Cache::new(HOT_DOCUMENTS_MAX)))
    }
}

impl HotDocuments {
    /// A write to this document has waited for a reader.
    pub fn write_waited(&self, at: Address, reader: ReaderId, time: Duration, now: Duration) {
        self.note(at, now, |waits| {
            (waits.writes, waits.written_after) = (waits.writes + 1, waits.written_after + time);
            waits.reader = Some(reader);
        });
    }

    /// A read of this document has waited for the leader.
    pub fn read_waited(&self, at: Address, time: Duration, now: Duration) {
        self.note(at, now, |waits| (waits.reads, waits.read_after) = (waits.reads + 1, waits.read_after + time));
    }

    fn note(&self, at: Address, now: Duration, add: impl FnOnce(&mut Waits)) {
        // A sample is enough, so nobody waits for the lock.
        let Some(mut documents) = self.0.try_lock() else { return };
        let known = documents.get(&at).copied().filter(|waits| waits.is_recent(now));
        let mut waits = known.unwrap_or_default();
        add(&mut waits);
        waits.last = now;
        documents.insert(at, waits);
    }

    /// The documents with the longest waits, the longest first.
    pub fn list(&self, now: Duration) -> Vec<(Address, Waits)> {
        let documents = self.0.lock();
        let recent = documents.iter().filter(|(_, waits)| waits.is_recent(now));
        let mut list: Vec<_> = recent.map(|(at, waits)| (at.clone(), *waits)).collect();
        list.sort_unstable_by(|(one, waits), (other, more)| (more.total(), one).cmp(&(waits.total(), other)));
        list.truncate(HOT_DOCUMENTS_LISTED);
        list
    }
}

impl Waits {
    fn is_recent(&self, now: Duration) -> bool {
        now < self.last + HOT_DOCUMENTS_MEMORY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_waits_are_listed_and_old_ones_forgotten() {
        let (hot, second) = (HotDocuments::default(), Duration::from_secs(1));
        let at = |key: &str| Address { collection: "items".parse().unwrap(), key: key.parse().unwrap() };
        let listed = |now| hot.list(now).iter().map(|(at, _)| at.key.to_string()).collect::<Vec<_>>();
        hot.read_waited(at("old"), second, Duration::ZERO);
        hot.read_waited(at("a"), second, HOT_DOCUMENTS_MEMORY - second);
        hot.read_waited(at("b"), second, HOT_DOCUMENTS_MEMORY - second);
        hot.read_waited(at("b"), second, HOT_DOCUMENTS_MEMORY - second);
        assert_eq!(listed(HOT_DOCUMENTS_MEMORY - second), ["b", "a", "old"]);
        assert_eq!(listed(HOT_DOCUMENTS_MEMORY), ["b", "a"]);
        (0..2 * HOT_DOCUMENTS_MAX).for_each(|key| hot.read_waited(at(&key.to_string()), second, HOT_DOCUMENTS_MEMORY));
        assert!(hot.0.lock().len() <= HOT_DOCUMENTS_MAX);
    }
}
