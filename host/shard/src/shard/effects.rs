//! A hash over all changes that a shard's log has made to the rows. Replicas that applied the same log have the same
//! hash. If two hashes differ, one replica is damaged or runs different code, and the next snapshot or leader would
//! spread its error.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use skerry_store::Batch;

use super::limits::HASHED_STEP_BYTES;
use super::log_effect::LogRecord;

/// Number of latest records whose hashes a replica remembers: more than it applies between two promises of a peer.
pub const MARKS_MAX: usize = 16_384;

/// BLAKE3 over the previous hash, the record's index, and the rows that the record put and deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EffectHash(#[serde(with = "serde_bytes")] [u8; 32]);

impl EffectHash {
    /// The hash from a record of release 0.1.0 until the first later record. Each node [migrates](super::migration) at
    /// another entry between them.
    pub(super) const MIGRATED: Self = Self([0xff; 32]);

    /// The hash after a log entry. `record` is `None` for an entry of Raft itself.
    #[doc(hidden)]
    #[must_use]
    pub fn after_record(self, index: u64, record: Option<&LogRecord>, batch: &Batch) -> Self {
        if record.map_or(self == Self::MIGRATED, LogRecord::is_migrated) {
            Self::MIGRATED
        } else {
            self.after(index, batch)
        }
    }

    /// The hash after the record at `index`, which made the changes in `batch`.
    #[must_use]
    pub fn after(self, index: u64, batch: &Batch) -> Self {
        let mut hasher = blake3::Hasher::new();
        // BLAKE3 is several times faster on long inputs.
        let mut buffer = Vec::with_capacity(batch.memory_bytes().min(HASHED_STEP_BYTES));
        buffer.extend(self.0);
        buffer.extend(index.to_le_bytes());
        for part in batch.rows().flat_map(|(key, value)| [Some(key), value]).flatten() {
            buffer.extend((part.len() as u64).to_le_bytes());
            if buffer.len() + part.len() < HASHED_STEP_BYTES {
                buffer.extend_from_slice(part);
            } else {
                hasher.update(&buffer).update(part);
                buffer.clear();
            }
        }
        Self(*hasher.update(&buffer).finalize().as_bytes())
    }
}

/// A replica's hashes after its latest records, in order. They are only in memory, since a replica that restarts can
/// compare the next record.
#[derive(Debug, Default)]
pub struct Marks(VecDeque<(u64, EffectHash)>);

impl Marks {
    /// Remembers the hash after the record at `index`.
    pub fn note(&mut self, index: u64, effects: EffectHash) {
        self.0.push_back((index, effects));
        if self.0.len() > MARKS_MAX {
            self.0.pop_front();
        }
    }

    /// The hash after the record at `index`. `None` if it is no longer remembered.
    #[must_use]
    pub fn at(&self, index: u64) -> Option<EffectHash> {
        let found = self.0.binary_search_by_key(&index, |(at, _)| *at).ok()?;
        self.0.get(found).map(|(_, effects)| *effects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(rows: &[(&str, Option<&str>)]) -> Batch {
        let mut batch = Batch::new();
        for (key, value) in rows {
            batch.push(bytes::Bytes::copy_from_slice(key.as_bytes()), value.map(|value| value.to_owned().into()));
        }
        batch
    }

    #[test]
    fn every_difference_shows() {
        let hash = |index, rows: &[_]| EffectHash::default().after(index, &batch(rows));
        let all = [
            hash(1, &[("a", Some("b"))]),
            hash(2, &[("a", Some("b"))]),
            hash(1, &[("ab", Some(""))]),
            hash(1, &[("a", None)]),
            hash(1, &[]),
            hash(1, &[("a", Some("b"))]).after(1, &batch(&[("a", Some("b"))])),
        ];
        for (at, one) in all.iter().enumerate() {
            assert!(all[at + 1..].iter().all(|other| other != one), "{at}");
        }
    }

    #[test]
    fn marks_are_few_and_found_by_index() {
        let mut marks = Marks::default();
        let hash = |index| EffectHash::default().after(index, &Batch::new());
        let last = MARKS_MAX as u64 + 7;
        (1..=last).for_each(|index| marks.note(index, hash(index)));
        assert_eq!([marks.at(last), marks.at(8), marks.at(7)], [Some(hash(last)), Some(hash(8)), None]);
    }
}
