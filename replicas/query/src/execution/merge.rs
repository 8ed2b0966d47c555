//! Merges the ranges of one plan, from all shards, into one sequence of rows.
//!
//! Each row has a *floor*: the encoded values of those leading sort fields that the plan reads in order. No later row has a
//! position below it. Overflow entries and rows of a plan without order have the empty floor, so none of them is left out.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use skerry_model::problem::Problem;

use super::intersection::Intersection;
use crate::json::Json;
use crate::limits::{BATCH_ROWS_MAX, ENTRIES_PER_DOCUMENT, READ_AHEAD_ROWS, ROW_WORK};
use crate::plan::Plan;
use crate::query::Compiled;
use crate::{Candidate, Index, KeyRange, Source, order};

#[derive(Debug)]
pub(super) enum Row {
    Entry { shard: usize, entry: Vec<u8> },
    Document(Candidate),
}

#[derive(Debug)]
pub(super) struct Merge {
    pub(super) plan: Plan,
    /// Whether the plan can read more rows than its constraints suggest: overflow entries, or several entries of a document.
    pub(super) has_extra_rows: bool,
    /// Whether a document can have several rows.
    pub(super) repeats: bool,
    /// The entries that were read without becoming a row.
    pub(super) passed: usize,
    intersection: Option<Intersection>,
    /// `false` until the intersection has chosen the ranges.
    is_open: bool,
    shards: usize,
    /// The index columns of the leading sort fields, as far as the index has them.
    columns: Vec<usize>,
    streams: Vec<Stream>,
    /// The unfinished streams, by the floor of their next row. A stream that must read first keeps its last floor.
    heap: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

#[derive(Debug)]
struct Stream {
    shard: usize,
    ranges: VecDeque<KeyRange>,
    rows: VecDeque<Row>,
    /// The size of the next read. It doubles with each read.
    batch: usize,
}

impl Merge {
    pub(super) fn new(query: &Compiled, plan: Plan, shards: usize, source: &mut dyn Source) -> Self {
        let index = plan.index.as_ref();
        let intersected = index.filter(|_| plan.intersects() == Some(true));
        let mut merge = Self {
            has_extra_rows: false,
            repeats: false,
            passed: 0,
            columns: query.order.iter().map_while(|field| index?.1.column_of(&field.path)).collect(),
            intersection: intersected.map(|(at, _)| Intersection::new(*at, plan.term_ranges(query), shards)),
            is_open: false,
            shards,
            heap: BinaryHeap::new(),
            streams: Vec::new(),
            plan,
        };
        if merge.intersection.is_none() {
            merge.open(query, &merge.plan.ranges(query), source);
        }
        merge
    }

    fn open(&mut self, query: &Compiled, ranges: &[KeyRange], source: &mut dyn Source) {
        let Self { plan, shards, streams, .. } = self;
        // A little more than an even share of the page spares most streams a second seek.
        let share = (query.limit + 1).div_ceil((*shards * ranges.len()).max(1));
        let batch = if plan.ordered > 0 { share + share.isqrt() + 1 } else { BATCH_ROWS_MAX };
        for shard in 0..*shards {
            let stream = |ranges: Vec<KeyRange>| Stream { shard, ranges: ranges.into(), rows: VecDeque::new(), batch };
            if let Some((index, _)) = plan.index {
                let overflow = source.may_overflow(shard, index).then(Index::overflow_range);
                streams.extend(overflow.into_iter().chain(ranges.iter().cloned()).map(|range| stream(vec![range])));
            } else {
                streams.push(stream(ranges.to_vec()));
            }
        }
        self.has_extra_rows = plan.words.is_none()
            && ranges.len() > 1
            && plan.index.as_ref().is_some_and(|(_, index)| index.multikey.is_some());
        self.repeats = self.has_extra_rows || plan.words.is_some();
        self.heap = (0..streams.len()).map(|stream| Reverse((Vec::new(), stream))).collect();
        self.is_open = true;
    }

    /// The floor of all remaining rows. `None` if there are none.
    pub(super) fn floor(&self) -> Option<&[u8]> {
        if self.is_open { self.heap.peek().map(|Reverse((floor, _))| floor.as_slice()) } else { Some(&[]) }
    }

    /// Either takes the next row, or reads from the source once and adds that to `work`.
    pub(super) fn advance(
        &mut self,
        query: &Compiled,
        source: &mut dyn Source,
        work: &mut usize,
    ) -> Result<Option<Row>, Problem> {
        let passed = match self.intersection.as_mut().filter(|_| !self.is_open) {
            Some(intersection) => match intersection.read(source)? {
                Some(entries) => entries + ENTRIES_PER_DOCUMENT,
                None => {
                    let ranges = intersection.take_rarest();
                    self.open(query, &ranges, source);
                    0
                }
            },
            None => match (self.next_row(query, source, work)?, &self.intersection) {
                (Some(Row::Entry { entry, .. }), Some(intersection)) if intersection.rules_out(&entry) => 1,
                (row, _) => return Ok(row),
            },
        };
        self.passed += passed;
        *work += passed * ROW_WORK / ENTRIES_PER_DOCUMENT;
        Ok(None)
    }

    fn next_row(
        &mut self,
        query: &Compiled,
        source: &mut dyn Source,
        work: &mut usize,
    ) -> Result<Option<Row>, Problem> {
        let Some(Reverse((mut floor, at))) = self.heap.pop() else { return Ok(None) };
        let row = self.streams[at].rows.pop_front();
        if row.is_none() {
            *work += self.read(query, at, source)?;
        }
        let stream = &self.streams[at];
        match stream.rows.front() {
            None if stream.ranges.is_empty() => {
                self.streams[at].rows.shrink_to_fit();
                return Ok(row);
            }
            Some(Row::Entry { entry, .. }) if Index::is_overflow(entry) => self.has_extra_rows = true,
            Some(Row::Entry { entry, .. }) => self.write_sort_values(query, entry, self.plan.ordered, &mut floor),
            Some(Row::Document(candidate)) if self.plan.ordered > 0 => {
                order::write_position(&mut floor, &query.order, candidate.key(), Json(candidate.view().bytes()));
            }
            None | Some(Row::Document(_)) => {}
        }
        self.heap.push(Reverse((floor, at)));
        Ok(row)
    }

    /// The position of an entry's document, if the entry tells it and the order of reading does not.
    pub(super) fn position(&self, query: &Compiled, entry: &[u8]) -> Option<Vec<u8>> {
        let fields = query.order.len();
        (self.plan.ordered < fields && self.columns.len() == fields && !Index::is_overflow(entry)).then(|| {
            let mut position = Vec::with_capacity(entry.len());
            self.write_sort_values(query, entry, fields, &mut position);
            position
        })
    }

    fn write_sort_values(&self, query: &Compiled, entry: &[u8], fields: usize, out: &mut Vec<u8>) {
        out.clear();
        if let (Some(words), Some((_, index)), 1..) = (&self.plan.words, &self.plan.index, self.plan.ordered) {
            order::split(entry.get(1..).unwrap_or_default())
                .skip(index.columns.len() - 2)
                .for_each(|value| out.extend_from_slice(value));
            return words.rank(out);
        }
        for (column, field) in self.columns.iter().zip(&query.order).take(fields) {
            let value = order::split(entry.get(1..).unwrap_or_default()).nth(*column).unwrap_or_default();
            order::push_encoded(out, value, field.descending);
        }
    }

    /// Refills a stream. Returns the work that its rows will not account for.
    fn read(&mut self, query: &Compiled, at: usize, source: &mut dyn Source) -> Result<usize, Problem> {
        let batch_max = match query.aggregation {
            // Without an order, one stream is read after the other.
            Some(_) => READ_AHEAD_ROWS / 2,
            None => (READ_AHEAD_ROWS / self.streams.len()).clamp(2, BATCH_ROWS_MAX),
        };
        let stream = &mut self.streams[at];
        let Some(mut range) = stream.ranges.pop_front() else { return Ok(0) };
        let (shard, limit) = (stream.shard, stream.batch.min(batch_max));
        stream.batch = 2 * limit;
        let last = if let Some((index, _)) = self.plan.index {
            let entries = source.entries(shard, index, &range, limit)?;
            let last = entries.last().filter(|_| entries.len() >= limit).cloned();
            stream.rows.extend(entries.into_iter().map(|entry| Row::Entry { shard, entry }));
            last
        } else {
            let scanned = source.candidates(shard, &range, limit)?;
            stream.rows.extend(scanned.documents.into_iter().map(Row::Document));
            scanned.last.map(|key| String::from(key).into_bytes())
        };
        let Some(last) = last else { return Ok(ROW_WORK) };
        range.resume_after(&last);
        if !range.is_empty() {
            stream.ranges.push_front(range);
        }
        let deleted = limit.saturating_sub(stream.rows.len());
        Ok((1 + deleted) * ROW_WORK)
    }
}
