//! Caches the small rows that nearly every request reads, and also their absence. Each read of the keyspace hands the tasks of a
//! tokio worker to another thread, which costs more than such a request.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::ShardStore;
use crate::limits::{HOT_CACHES_IN_OVERLAY, ROW_OVERHEAD_BYTES};
use crate::{Batch, Error};

#[derive(Default)]
pub(super) struct HotRows {
    rows: BTreeMap<Box<[u8]>, HotRow>,
    /// The first bytes of their keys, so that an install looks up few of its rows.
    kinds: BTreeSet<u8>,
    /// Of all fills since the cache was last emptied.
    bytes: usize,
    fills: u64,
}

#[derive(PartialEq)]
enum HotRow {
    /// The fill with this number reads the row. An install removes the mark, so an outdated value is never kept.
    Filling(u64),
    Known(Option<Bytes>),
}

impl HotRows {
    fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        if let HotRow::Known(value) = self.rows.get(key)? { Some(value) } else { None }
    }

    fn begin_fill(&mut self, key: &[u8], bytes_max: usize) -> u64 {
        if self.bytes > bytes_max {
            *self = Self { fills: self.fills, ..Self::default() };
        }
        self.fills += 1;
        self.bytes += key.len() + ROW_OVERHEAD_BYTES;
        self.kinds.extend(key.first());
        self.rows.insert(key.into(), HotRow::Filling(self.fills));
        self.fills
    }

    fn end_fill(&mut self, key: &[u8], fill: u64, value: Option<&[u8]>) {
        if let Some(row) = self.rows.get_mut(key).filter(|row| **row == HotRow::Filling(fill)) {
            // A copy, because the value is a part of a whole block or record.
            *row = HotRow::Known(value.map(Bytes::copy_from_slice));
            self.bytes += value.map_or(0, <[u8]>::len);
        }
    }

    /// The caller holds the overlay's lock, so readers see the batch whole.
    pub(super) fn invalidate(&mut self, batch: &Batch) {
        for (key, _) in batch.rows().filter(|(key, _)| self.kinds.contains(&key[0])) {
            self.rows.remove(&key[..]);
        }
    }
}

impl ShardStore {
    pub(super) fn cached_row(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if let Some(value) = self.shard.hot.lock().get(key) {
            return Ok(value.clone());
        }
        // The list is locked while a keyspace is created, which waits for the disk.
        let shards = self.shared.shards.try_lock().map_or(1, |shards| shards.len().max(1));
        let bytes_max = self.shared.overlay_bytes_max / HOT_CACHES_IN_OVERLAY / shards;
        let fill = self.shard.hot.lock().begin_fill(key, bytes_max);
        let value = self.get(key)?;
        self.shard.hot.lock().end_fill(key, fill, value.as_deref());
        Ok(value)
    }

    /// Prepares [`get_hot`](crate::OrderedStore::get_hot), in one batch with the reads of other requests. An error is left to that call.
    #[doc(hidden)]
    pub async fn prefetch(&self, mut keys: Vec<Bytes>) {
        keys.retain(|key| self.shard.hot.lock().get(key).is_none());
        keys.retain(|key| self.shard.overlay.read().get(key).is_none());
        if !keys.is_empty() {
            self.read(move |rows| keys.iter().for_each(|key| drop(rows.cached_row(key)))).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_from_before_an_install_is_never_kept() {
        let (mut hot, mut install) = (HotRows::default(), Batch::new());
        install.put("k", "new");
        let slow = hot.begin_fill(b"k", usize::MAX);
        hot.invalidate(&install);
        let later = hot.begin_fill(b"k", 0);
        hot.end_fill(b"k", slow, Some(b"old"));
        assert_eq!(hot.get(b"k"), None);
        hot.end_fill(b"k", later, Some(b"new"));
        assert_eq!(hot.get(b"k"), Some(&Some("new".into())));
        hot.invalidate(&install);
        assert_eq!(hot.get(b"k"), None);
    }
}
