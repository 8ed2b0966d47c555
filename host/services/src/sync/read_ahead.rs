//! Turns point reads of ascending keys into scans, as a file system reads ahead. A copy reads rows in this order, and so does
//! the feed after an import. The scans grow while their rows are used, so random reads cost little more than before.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use skerry_store::{Direction, Error, KeyRange, Limit, OrderedStore, Row};

use super::limits::{READ_AHEAD_ROW_BYTES, READ_AHEAD_ROWS_MAX, READ_AHEAD_ROWS_MIN};

/// A point read costs about as much as this many rows of a scan.
const POINT_READ_ROWS: usize = 4;

/// The rows of a shard, for one batch. A row may be as old as this reader, but is never older than one that the reader has
/// returned under the same key.
pub(crate) struct ReadAhead<'a> {
    rows: &'a dyn OrderedStore,
    /// By the kind of row, which is the first byte of its key.
    streams: Mutex<BTreeMap<u8, RowStream>>,
}

#[derive(Default)]
struct RowStream {
    ahead: VecDeque<Row>,
    /// Since the last scan: the rows that were taken from it, and those that point reads have found.
    hits: usize,
    misses: usize,
}

impl<'a> ReadAhead<'a> {
    pub(crate) fn new(rows: &'a dyn OrderedStore) -> Self {
        Self { rows, streams: Mutex::default() }
    }
}

impl OrderedStore for ReadAhead<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let Some(&kind) = key.first() else { return self.rows.get(key) };
        let mut streams = self.streams.lock();
        let stream = streams.entry(kind).or_default();
        while stream.ahead.front().is_some_and(|(next, _)| **next <= *key) {
            if let Some((_, value)) = stream.ahead.pop_front().filter(|(next, _)| **next == *key) {
                stream.hits += 1;
                return Ok(Some(value));
            }
        }
        let Some(value) = self.rows.get(key)? else { return Ok(None) };
        stream.misses += 1;
        // A scan may cost what the last one has saved, and a small share of the point reads.
        let saved = if stream.ahead.is_empty() { stream.hits * POINT_READ_ROWS } else { 0 };
        let rows = (saved + stream.misses / POINT_READ_ROWS).min(READ_AHEAD_ROWS_MAX);
        if rows >= READ_AHEAD_ROWS_MIN {
            let range = KeyRange::prefix(vec![kind]).behind(Bytes::copy_from_slice(key), Direction::Forward);
            let ahead =
                self.rows.scan(&range, Limit { rows, bytes: rows * READ_AHEAD_ROW_BYTES }, Direction::Forward)?;
            *stream = RowStream { ahead: ahead.into(), hits: 0, misses: 0 };
        }
        Ok(Some(value))
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        let found = self.rows.scan(range, limit, direction)?;
        // These rows may be newer than those that were read ahead.
        if let (Some((one, _)), Some((other, _))) = (found.first(), found.last()) {
            let kinds = one.min(other).first()..=one.max(other).first();
            self.streams.lock().retain(|kind, _| !kinds.contains(&Some(kind)));
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts its calls and the rows that they return.
    struct CountingStore {
        rows: Mutex<BTreeMap<Bytes, Bytes>>,
        counts: Mutex<(usize, usize)>,
    }

    impl OrderedStore for CountingStore {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
            let key = Bytes::copy_from_slice(key);
            Ok(self.last(&KeyRange::new(key.clone()..=key))?.map(|(_, value)| value))
        }

        fn scan(&self, range: &KeyRange, limit: Limit, _: Direction) -> Result<Vec<Row>, Error> {
            let (rows, mut counts) = (self.rows.lock(), self.counts.lock());
            let found = rows.range::<[u8], _>(range.bounds()).take(limit.rows);
            let found: Vec<_> = found.map(|(key, value)| (key.clone(), value.clone())).collect();
            *counts = (counts.0 + 1, counts.1 + found.len());
            Ok(found)
        }
    }

    fn key(number: u32) -> Bytes {
        number.to_be_bytes().to_vec().into()
    }

    /// Has the even numbers.
    fn store() -> CountingStore {
        let rows = (0..20_000).step_by(2).map(|number| (key(number), key(number))).collect();
        CountingStore { rows: Mutex::new(rows), counts: Mutex::default() }
    }

    #[track_caller]
    fn check(number_at: fn(u32) -> u32, calls_max: usize, rows_max: usize) {
        let store = store();
        let reader = ReadAhead::new(&store);
        for number in (0..2_000).map(number_at) {
            assert_eq!(reader.get(&key(number)).unwrap(), number.is_multiple_of(2).then(|| key(number)));
        }
        let (calls, rows) = *store.counts.lock();
        assert!(calls <= calls_max && rows <= rows_max, "{calls} calls, {rows} rows");
    }

    #[test]
    fn ascending_reads_become_scans_and_others_cost_little_more() {
        check(|at| 2 * at, 50, 2_600);
        check(|at| at, 1_050, 1_600);
        check(|at| at * 7_918 % 20_000, 2_100, 2_600);
        check(|at| 4_000 - 2 * at, 2_100, 2_600);
    }

    #[test]
    fn a_row_is_never_older_than_in_an_earlier_scan() {
        let store = store();
        let reader = ReadAhead::new(&store);
        (0..100).for_each(|number| drop(reader.get(&key(number))));
        store.rows.lock().insert(key(100), "new".into());
        reader.scan(&KeyRange::new(key(100)..), Limit::rows(1), Direction::Forward).unwrap();
        assert_eq!(reader.get(&key(100)).unwrap().unwrap(), "new");
    }
}
