//! The pending changes by document. The index is copy-on-write in parts, so a dry run copies only the parts that it changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_model::ShardId;

use crate::keys::DocumentId;

const PARTS: u64 = 1_024;

/// Stands for a document, however long its key is. 128 bits of BLAKE3 do not collide.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DocumentDigest(u64, u64);

impl DocumentDigest {
    pub(super) fn of(place: &DocumentId) -> Self {
        let hash = blake3::hash(&[&place.collection.get().to_be_bytes(), place.key.as_str().as_bytes()].concat());
        let (words, _) = hash.as_bytes().as_chunks();
        Self(u64::from_le_bytes(words[0]), u64::from_le_bytes(words[1]))
    }

    fn part(self) -> u64 {
        self.0 % PARTS
    }
}

#[derive(Clone, Copy)]
pub(super) struct IndexedChange {
    pub(super) shard: ShardId,
    pub(super) row_bytes: u32,
}

/// A document and a position.
type Key = (DocumentDigest, u64);

/// No part is empty.
#[derive(Clone, Default)]
pub(super) struct ChangeIndex(BTreeMap<u64, Arc<BTreeMap<Key, IndexedChange>>>);

impl ChangeIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, key: &Key) -> Option<&IndexedChange> {
        self.0.get(&key.0.part())?.get(key)
    }

    pub(super) fn of(&self, document: DocumentDigest) -> impl DoubleEndedIterator<Item = (&Key, &IndexedChange)> {
        self.0.get(&document.part()).into_iter().flat_map(move |part| part.range((document, 0)..=(document, u64::MAX)))
    }

    pub(super) fn insert(&mut self, key: Key, change: IndexedChange) {
        Arc::make_mut(self.0.entry(key.0.part()).or_default()).insert(key, change);
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<IndexedChange> {
        let part = Arc::make_mut(self.0.get_mut(&key.0.part())?);
        let removed = part.remove(key);
        if part.is_empty() {
            self.0.remove(&key.0.part());
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_shares_the_parts_that_it_does_not_change() {
        let (mut index, key) = (ChangeIndex::default(), |number| (DocumentDigest(number, 0), number));
        (0..3 * PARTS).for_each(|at| index.insert(key(at), IndexedChange { shard: ShardId::new(0), row_bytes: 1 }));
        let mut copy = index.clone();
        assert!(copy.remove(&key(7)).is_some() && copy.get(&key(7)).is_none() && index.get(&key(7)).is_some());
        assert_eq!(copy.0.values().filter(|part| Arc::strong_count(part) == 1).count(), 1);
    }
}
