//! Runs a query on the rows of all shards, while writes go on.
//!
//! A query shows one moment of each shard. But indexes hold only the present, and a document can move behind a running scan.
//! So a query with an index has two phases:
//!
//! 1. It scans the index, and skips the documents that have changed since its moment.
//! 2. It reads the change feed from its moment to the very end, and matches these documents as they were at the moment.
//!
//! A count or group must see each document once, and may not read the documents at all. So it freezes the entries that it needs, and
//! the second phase comes first: the changed documents replace their entries.
//!
//! This also serves reads of the past. If too much has changed since then, the query scans the collection instead.

mod moment;
#[cfg(test)]
mod tests;

use skerry_model::DocumentKey;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_query::limits::{EXAMINED_BYTES_MAX, EXAMINED_ROWS_MAX};
use skerry_query::{Answer, Candidates, Execution, Found, Query, Scanned, Source};
use skerry_store::KeyRange;

pub use self::moment::ShardMoment;
use crate::shard::catalog::indexes::{DeclaredIndex, IndexId};
use crate::shard::keys::index::{self, IndexPhase, IndexStates};
use crate::shard::mistake::Mistake;
use crate::shard::read;

/// Reads the answer to a query in steps of bounded size.
pub struct QueryReader {
    query: Query,
    execution: Execution,
    source: Shards,
    phase: Phase,
    /// The rows and bytes that the second phase has read.
    merged: (usize, usize),
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Scanning,
    /// The changes of this shard are next.
    Merging(usize),
}

struct Shards {
    moments: Vec<ShardMoment>,
    states: Vec<IndexStates>,
    /// The indexes that are complete in all shards.
    ready: Vec<IndexId>,
}

impl QueryReader {
    /// Plans the query. `moments` has one item for each shard.
    pub fn new(query: Query, declared: &[DeclaredIndex], moments: Vec<ShardMoment>) -> Result<Self, Problem> {
        let mut moments: Vec<_> = moments.into_iter().map(|moment| moment.for_query(&query)).collect();
        let states: Vec<_> =
            moments.iter().map(ShardMoment::index_states).collect::<Result<_, _>>().map_err(unreadable)?;
        let is_ready = |id| states.iter().all(|states| states.get(&id).is_some_and(|it| it.phase == IndexPhase::Ready));
        let (usable, awaited): (Vec<_>, Vec<_>) =
            declared.iter().partition(|it| is_ready(it.id) && !it.index.has_outdated_words());
        let (ready, indexes): (Vec<_>, Vec<_>) = usable.iter().map(|it| (it.id, it.index.clone())).unzip();
        let shards = moments.len();
        let plan = |indexes: &[_]| {
            Execution::on_snapshot(&query, indexes, shards)
                .awaiting(awaited.iter().map(|it| it.index.clone()).collect())
        };
        let mut execution = plan(&indexes);
        let mut phase = Phase::Scanning;
        if query.aggregates() {
            let keys = |(at, range): (usize, skerry_query::KeyRange)| {
                KeyRange::new(index::entry_key(ready[at], &range.start)..index::entry_key(ready[at], &range.end))
            };
            let entries: Vec<_> = execution.index_ranges().into_iter().map(keys).collect();
            if !entries.is_empty() && moments.iter_mut().all(|moment| moment.freeze(&entries)) {
                phase = Phase::Merging(0);
            } else {
                execution = plan(&[]);
            }
        }
        Ok(Self { query, execution, source: Shards { moments, states, ready }, phase, merged: (0, 0) })
    }

    /// Returns whether the answer is complete.
    ///
    /// # Errors
    /// Also `past-horizon`, if versions of the query's moment have been deleted meanwhile.
    pub fn step(&mut self) -> Result<bool, Problem> {
        let is_done = self.advance();
        for moment in &self.source.moments {
            if !moment.is_kept().map_err(unreadable)? {
                let detail = "the versions of this moment are deleted by now: begin again without a cursor, or choose a later moment";
                return Err(Problem::new(ProblemKind::PastHorizon, detail));
            }
        }
        is_done
    }

    /// The index that a complete answer relies on. The caller must check that no shard has dropped it meanwhile.
    #[must_use]
    pub fn used_index(&self) -> Option<IndexId> {
        self.execution.used_index().map(|at| self.source.ready[at])
    }

    /// All of them, for a query with several branches.
    #[doc(hidden)]
    pub fn used_indexes(&self) -> impl Iterator<Item = IndexId> {
        self.execution.used_indexes().iter().map(|at| self.source.ready[*at])
    }

    /// The memory of the groups so far, in bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn group_bytes(&self) -> usize {
        self.execution.group_bytes()
    }

    /// The cursor of the answer carries `moment` to the next page.
    #[must_use]
    pub fn finish(self, moment: Option<&str>) -> Answer {
        self.finish_as(true, moment)
    }

    /// The same for a result that may not be complete.
    #[doc(hidden)]
    #[must_use]
    pub fn finish_as(self, is_complete: bool, moment: Option<&str>) -> Answer {
        self.execution.finish(is_complete, moment)
    }

    fn advance(&mut self) -> Result<bool, Problem> {
        match self.phase {
            Phase::Merging(shard) => self.merge_changes(shard),
            Phase::Scanning => match self.execution.step(&mut self.source) {
                Ok(true) if self.query.aggregates() => Ok(true),
                Ok(true) if self.used_index().is_some() && !Mistake::ChangesUnmerged.is_made() => self.merge_changes(0),
                Err(problem)
                    if problem.kind == ProblemKind::QueryTooCostly
                        && self.has_too_many_changes()
                        && !self.query.has_groups() =>
                {
                    let detail = "too much has been written since this moment to use an index, and the collection is too \
                                  large to scan: choose a later moment, or add a prefix";
                    Err(Problem::new(problem.kind, detail))
                }
                is_done => is_done,
            },
        }
    }

    fn merge_changes(&mut self, first: usize) -> Result<bool, Problem> {
        for shard in first..self.source.moments.len() {
            let changes = self.source.moments[shard].next_changes(self.query.prefix()).map_err(unreadable)?;
            self.merged = (self.merged.0 + changes.rows, self.merged.1 + changes.bytes);
            for (key, found) in changes.documents {
                if self.query.aggregates() {
                    self.execution.replace(&key, found)?;
                } else if let Some(found) = found {
                    self.execution.offer(found)?;
                }
            }
            if changes.has_more {
                self.phase = Phase::Merging(shard);
                if self.has_too_many_changes() {
                    self.execution = Execution::on_snapshot(&self.query, &[], self.source.moments.len());
                    self.phase = Phase::Scanning;
                }
                return Ok(false);
            }
        }
        if self.query.aggregates() {
            self.phase = Phase::Scanning;
            return self.advance();
        }
        Ok(true)
    }

    fn has_too_many_changes(&self) -> bool {
        self.merged.0 > EXAMINED_ROWS_MAX || self.merged.1 > EXAMINED_BYTES_MAX
    }
}

impl Source for Shards {
    fn entries(
        &mut self,
        shard: usize,
        index: usize,
        range: &skerry_query::KeyRange,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, Problem> {
        self.moments[shard].entries(self.ready[index], range, limit).map_err(unreadable)
    }

    fn document(&mut self, shard: usize, key: &DocumentKey) -> Result<Option<Found>, Problem> {
        self.moments[shard].document(key).map_err(unreadable)
    }

    fn scan(&mut self, shard: usize, range: &skerry_query::KeyRange, limit: usize) -> Result<Scanned, Problem> {
        self.candidates(shard, range, limit)?.decode()
    }

    fn candidates(
        &mut self,
        shard: usize,
        range: &skerry_query::KeyRange,
        limit: usize,
    ) -> Result<Candidates, Problem> {
        self.moments[shard].scan(range, limit).map_err(unreadable)
    }

    /// The count is from after the moment, so it includes all unchanged documents.
    fn may_overflow(&mut self, shard: usize, index: usize) -> bool {
        self.states[shard][&self.ready[index]].overflow > 0
    }
}

fn unreadable(error: read::Error) -> Problem {
    super::storage_problem(&error)
}
