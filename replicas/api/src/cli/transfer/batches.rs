//! Groups the lines of an import into batches, and decides when the next one may be sent. Knows no I/O.
//!
//! Invariant: no key is in flight twice. So the last line with a key wins, even if writes are repeated.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use skerry_files::{Record, RecordError};
use skerry_model::DocumentKey;

use super::limits::{
    BATCH_BYTES_MAX, BATCH_LINES_MIN, BATCH_TIME_TARGET, BATCHES_IN_FLIGHT_MAX, IN_FLIGHT_BYTES_MAX, REFUSED_MAX,
};
use super::plan::{PlannedWrite, Seen};
use crate::limits::BULK_WRITES_MAX;

/// Consecutive lines of the input.
#[derive(Default)]
pub(super) struct Batch {
    /// The number of each line, and its key if it is valid.
    pub(super) lines: Vec<(u64, Result<DocumentKey, RecordError>)>,
    /// A put for each valid line.
    pub(super) writes: Vec<PlannedWrite>,
}

impl Batch {
    /// Takes the plan for each valid line, and returns the writes. A line without a write becomes invalid.
    pub(super) fn accept(&mut self, planned: Vec<Result<PlannedWrite, RecordError>>) -> Vec<PlannedWrite> {
        let valid = self.lines.iter_mut().map(|(_, key)| key).filter(|key| key.is_ok());
        valid.zip(planned).filter_map(|(key, write)| write.map_err(|error| *key = Err(error)).ok()).collect()
    }
}

#[derive(Default)]
pub(super) struct Batcher {
    waiting: VecDeque<Record>,
    waiting_bytes: usize,
    /// The size and the keys of each batch in flight, the oldest first.
    in_flight: VecDeque<(usize, BTreeSet<DocumentKey>)>,
    lines_max: usize,
    invalid: u64,
}

impl Batcher {
    pub(super) fn new() -> Self {
        Self { lines_max: BATCH_LINES_MIN, ..Self::default() }
    }

    /// Whether the waiting lines do not fill a batch.
    pub(super) fn wants_lines(&self) -> bool {
        self.waiting.len() < self.lines_max && self.waiting_bytes < BATCH_BYTES_MAX
    }

    pub(super) fn add(&mut self, lines: Vec<Record>) {
        self.waiting_bytes += lines.iter().map(|line| line.bytes).sum::<usize>();
        self.waiting.extend(lines);
    }

    /// The next batch, if one may be sent now.
    pub(super) fn take(&mut self) -> Option<Batch> {
        let bytes: usize = self.in_flight.iter().map(|(bytes, _)| bytes).sum();
        if self.in_flight.len() == BATCHES_IN_FLIGHT_MAX || bytes >= IN_FLIGHT_BYTES_MAX {
            return None;
        }
        let (mut batch, mut keys, mut bytes) = (Batch::default(), BTreeSet::new(), 0);
        while let Some(line) = self.waiting.front() {
            let is_full = batch.lines.len() == self.lines_max || bytes + line.bytes > BATCH_BYTES_MAX;
            if (is_full && !batch.lines.is_empty()) || self.invalid == REFUSED_MAX {
                break;
            }
            if let Ok((key, _)) = &line.content
                && (self.in_flight.iter().any(|(_, keys)| keys.contains(key)) || !keys.insert(key.clone()))
            {
                break;
            }
            bytes += line.bytes;
            let Record { line, content, .. } = self.waiting.pop_front().expect("it is the front");
            self.invalid += u64::from(content.is_err());
            let key = content.map(|(key, document)| {
                batch.writes.push(PlannedWrite::new(key.clone(), Seen::Anything, Some(document)));
                key
            });
            batch.lines.push((line, key));
        }
        if batch.lines.is_empty() {
            return None;
        }
        self.waiting_bytes -= bytes;
        self.in_flight.push_back((bytes, keys));
        Some(batch)
    }

    /// Notes that the oldest batch in flight has its results, and adapts the size of the next ones to its duration.
    pub(super) fn finish(&mut self, batch: &Batch, took: Duration) {
        self.in_flight.pop_front();
        let lines = batch.lines.len();
        let lines = if took < BATCH_TIME_TARGET { self.lines_max.max(2 * lines) } else { lines / 2 };
        self.lines_max = lines.clamp(BATCH_LINES_MIN, BULK_WRITES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batcher(records: impl IntoIterator<Item = Record>) -> Batcher {
        let mut batcher = Batcher::new();
        batcher.add(records.into_iter().collect());
        batcher
    }

    fn document(id: usize, bytes: usize) -> Record {
        Record { line: 1, bytes, content: Ok((id.to_string().parse().unwrap(), serde_json::Map::new())) }
    }

    /// The numbers of lines in all batches that may be sent now.
    fn sizes(batcher: &mut Batcher) -> Vec<usize> {
        std::iter::from_fn(|| batcher.take()).map(|batch| batch.lines.len()).collect()
    }

    #[test]
    fn a_repeated_key_waits_for_its_earlier_line() {
        let mut batcher = batcher([1, 2, 1, 3].map(|id| document(id, 0)));
        let first = batcher.take().unwrap();
        assert!(first.lines.len() == 2 && batcher.take().is_none());
        batcher.finish(&first, Duration::ZERO);
        let keys: Vec<_> = batcher.take().unwrap().writes.into_iter().map(|write| write.key.to_string()).collect();
        assert_eq!(keys, ["1", "3"]);
    }

    #[test]
    fn batches_and_bytes_in_flight_are_limited() {
        for (bytes, expected) in [(0, &[16, 16, 16][..]), (50 << 10, &[2, 2, 2]), (1 << 20, &[1, 1])] {
            let mut batcher = batcher((0..70).map(|id| document(id, if id < 8 { bytes } else { 0 })));
            assert_eq!(sizes(&mut batcher), expected);
            assert!(!batcher.wants_lines());
        }
    }

    #[test]
    fn batches_grow_until_the_server_is_slow() {
        let mut batcher = batcher((0..5_000).map(|id| document(id, 0)));
        let sizes = [0, 0, 0, 0, 0, 0, 0, 1, 1, 0].map(|seconds| {
            let batch = batcher.take().unwrap();
            batcher.finish(&batch, Duration::from_secs(seconds));
            batch.lines.len()
        });
        assert_eq!(sizes, [16, 32, 64, 128, 256, 512, 1_000, 1_000, 500, 250]);
    }

    #[test]
    fn no_line_is_sent_after_too_many_invalid_ones() {
        let invalid = || Record { line: 1, bytes: 0, content: Err(RecordError::TooLong) };
        let mut batcher = batcher((0..30).map(|id| if id < 20 { invalid() } else { document(id, 0) }));
        assert_eq!(sizes(&mut batcher), [16, 4]);
    }
}
