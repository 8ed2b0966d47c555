//! Runs a query in bounded steps.
//!
//! There are no statistics, so the planner cannot know whether a selective index or one with the right order is cheaper.
//! Therefore the plans take turns, unless one dominates the others. They add to the same result, which is complete as soon as
//! one plan has ended. Each plan has its own budget, so an index does not make a query fail that a scan can answer.
//!
//! A sum would count a document twice if two plans found it. So each plan has its own groups, and the first plan to end has the answer.

mod intersection;
mod merge;
mod run;

use std::collections::{BTreeSet, VecDeque};

use skerry_model::DocumentKey;
use skerry_model::problem::{Problem, ProblemKind};

use self::merge::Merge;
use self::run::{Budget, Run, Stop, hash};
use crate::filter::Matcher;
use crate::group::GroupTable;
use crate::json::{Json, JsonType};
use crate::limits::{
    EXAMINED_BYTES_MAX, EXAMINED_ROWS_MAX, INDEX_FIELDS_MAX, MATCH_WORK_MAX, RIVAL_INDEXES_MAX, SAMPLE_ROWS,
};
use crate::page::PageBuilder;
use crate::path::Path;
use crate::plan::{self, Plan};
use crate::{Answer, Candidate, Count, Explanation, Found, Index, KeyRange, Query, Source};

/// One run of a query. Call [`Self::step`] until it returns true, then [`Self::finish`].
#[derive(Debug)]
pub struct Execution {
    whole: Query,
    /// The branch of the whole query that runs now.
    query: Query,
    later_branches: Vec<Query>,
    indexes: Vec<Index>,
    /// The indexes that cannot be used yet.
    awaited: Vec<Index>,
    shards: usize,
    /// The plans that have not had a turn yet, the most promising first.
    waiting: Vec<Plan>,
    /// The first one has the turn.
    runs: VecDeque<Run>,
    /// The plans that have begun and make those that they dominate needless.
    begun: Vec<Plan>,
    indexes_begun: usize,
    /// The indexes that have completed a branch.
    used_indexes: Vec<usize>,
    is_done: bool,
    matches: Matches,
    late_matcher: Matcher,
    /// Hashes of the keys from [`Self::replace`].
    replaced: BTreeSet<u128>,
    examined: usize,
    /// The paths of equalities at which sampled documents had arrays, for suggesting an index.
    arrays: BTreeSet<Path>,
}

#[derive(Debug)]
enum Matches {
    Page(PageBuilder),
    /// The groups of the replaced documents and the finished branches. At the end also the JSON of the first groups.
    Groups(GroupTable, Vec<u8>),
    /// Hashes of keys, for a count that may be offered a document twice.
    DistinctCount(BTreeSet<u128>),
}

impl Execution {
    /// Plans a query over the indexes that are ready in all shards. For groups, their entries must not change meanwhile.
    #[must_use]
    pub fn new(query: &Query, ready: &[Index], shards: usize) -> Self {
        let mut execution = Self::on_snapshot(query, ready, shards);
        if query.0.counts && execution.waiting.len() + execution.later_branches.len() > 1 {
            execution.matches = Matches::DistinctCount(BTreeSet::new());
        }
        execution
    }

    /// The same for a source that does not change during a count, which then may examine any number of entries.
    #[doc(hidden)]
    #[must_use]
    pub fn on_snapshot(query: &Query, ready: &[Index], shards: usize) -> Self {
        let mut later_branches = query.0.branches.clone();
        let first = later_branches.pop().unwrap_or_else(|| query.clone());
        let waiting = plan::plans(&first.0, ready);
        let matches = match &query.0.aggregation {
            None => Matches::Page(PageBuilder::default()),
            Some(aggregation) => Matches::Groups(GroupTable::new(aggregation), Vec::new()),
        };
        Self {
            whole: query.clone(),
            query: first,
            later_branches,
            indexes: ready.to_vec(),
            awaited: Vec::new(),
            shards,
            waiting,
            runs: VecDeque::new(),
            begun: Vec::new(),
            indexes_begun: 0,
            used_indexes: Vec::new(),
            is_done: false,
            matches,
            late_matcher: Matcher::new(MATCH_WORK_MAX),
            replaced: BTreeSet::new(),
            examined: 0,
            arrays: BTreeSet::new(),
        }
    }

    /// Names the indexes that are not built yet. A search that needs one of them may examine any number of documents, so
    /// that it still has its answer during an upgrade. The server limits its time instead.
    #[doc(hidden)]
    #[must_use]
    pub fn awaiting(self, awaited: Vec<Index>) -> Self {
        Self { awaited, ..self }
    }

    /// Before the first step: all entries that the query may read, by index.
    #[doc(hidden)]
    #[must_use]
    pub fn index_ranges(&self) -> Vec<(usize, KeyRange)> {
        let mut all = Vec::new();
        for Query(branch) in self.later_branches.iter().chain([&self.query]) {
            for plan in plan::plans(branch, &self.indexes) {
                if let Some((at, _)) = plan.index {
                    all.extend(
                        plan.ranges(branch).into_iter().chain([Index::overflow_range()]).map(|range| (at, range)),
                    );
                }
            }
        }
        all
    }

    /// Before the first step: ignores the source's entries and document for a key, and takes this document instead.
    #[doc(hidden)]
    pub fn replace(&mut self, key: &DocumentKey, found: Option<Found>) -> Result<(), Problem> {
        let is_new = self.replaced.insert(hash(key.as_str()));
        found.filter(|_| is_new).map_or(Ok(()), |found| self.add_unplanned(found))
    }

    /// The memory of the groups so far, in bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn group_bytes(&self) -> usize {
        self.runs.iter().map(Run::group_bytes).sum()
    }

    /// Examines about 1,000 rows or 4 MiB. Returns whether the query is done.
    ///
    /// # Errors
    /// Those of the source, and [`ProblemKind::QueryTooCostly`]. The execution cannot continue after an error.
    pub fn step(&mut self, source: &mut dyn Source) -> Result<bool, Problem> {
        if self.query.0.explains {
            return self.sample_first_documents(source).map(|()| true);
        }
        if self.is_done {
            return Ok(true);
        }
        let (mut work, mut exceeded) = (0, Budget::Rows);
        let mut next = self.runs.pop_front().or_else(|| self.begin_plan(source));
        while let Some(mut run) = next {
            let stop = self.run(&mut run, source, &mut work)?;
            if run.merge.has_extra_rows || (run.merge.repeats && matches!(stop, Stop::Exceeded(_))) {
                self.begun.retain(|plan| plan.index != run.merge.plan.index);
            }
            match stop {
                Stop::Done => {
                    self.used_indexes.extend(run.merge.plan.index.map(|(at, _)| at));
                    self.is_done = !self.begin_branch();
                    if let Some(groups) = run.groups {
                        let first =
                            if self.is_done && self.whole.has_groups() { groups.first_groups()? } else { Vec::new() };
                        self.matches = Matches::Groups(groups, first);
                    }
                    return Ok(self.is_done);
                }
                Stop::EndOfStep => {
                    self.runs.push_front(run);
                    return Ok(false);
                }
                Stop::EndOfTurn => self.runs.push_back(run),
                Stop::Exceeded(budget) => exceeded = budget,
            }
            next = self.begin_plan(source).or_else(|| self.runs.pop_front());
        }
        Err(self.too_costly(exceeded))
    }

    /// The index that completed the result, once the query is done.
    #[must_use]
    pub fn used_index(&self) -> Option<usize> {
        self.used_indexes().first().copied()
    }

    /// A query with several branches can use several indexes.
    #[doc(hidden)]
    #[must_use]
    pub fn used_indexes(&self) -> &[usize] {
        if self.is_done { &self.used_indexes } else { &[] }
    }

    /// Adds a document that the used index may have missed, because the document changed after the query's moment. Pass it
    /// as it was at that moment, once the query is done. It need not match, and may have been seen before.
    ///
    /// # Errors
    /// [`ProblemKind::QueryTooCostly`].
    pub fn offer(&mut self, found: Found) -> Result<(), Problem> {
        if self.used_index().is_some() { self.add_unplanned(found) } else { Ok(()) }
    }

    fn add_unplanned(&mut self, found: Found) -> Result<(), Problem> {
        self.examined += 1;
        let matches = self.whole.0.matches(&mut self.late_matcher, found.key.as_str(), &found.view);
        let matches = matches.ok_or_else(|| self.too_costly(Budget::MatchWork))?;
        if matches { self.add(None, Candidate::Decoded(found)) } else { Ok(()) }
    }

    /// The index entries and scanned documents that all plans have examined.
    #[must_use]
    pub fn examined(&self) -> usize {
        self.examined
    }

    /// The answer. Its cursor carries `moment` to [`Query::moment`] of the next page.
    #[must_use]
    pub fn finish(self, complete: bool, moment: Option<&str>) -> Answer {
        let query = &self.query.0;
        match self.matches {
            _ if query.explains => Answer::Explanation(Explanation {
                index: self.waiting[0].index.as_ref().map(|(_, index)| index.definition().name.clone()),
                sorts_in_memory: self.waiting[0].ordered < query.order.len(),
                suggested_index: plan::suggest(query, &query.order, &self.indexes, &self.arrays)
                    .map(|index| index.fields),
            }),
            Matches::Page(page) => Answer::Page(page.finish(query, complete, moment)),
            Matches::Groups(groups, _) if query.counts => Answer::Count(Count { count: groups.rows, complete }),
            Matches::Groups(groups, first) => Answer::Page(groups.finish(&first, complete)),
            Matches::DistinctCount(keys) => Answer::Count(Count { count: keys.len() as u64, complete }),
        }
    }

    /// Returns `false` if no branch is left.
    fn begin_branch(&mut self) -> bool {
        let Some(branch) = self.later_branches.pop() else { return false };
        (self.waiting, self.query) = (plan::plans(&branch.0, &self.indexes), branch);
        (self.runs, self.begun, self.indexes_begun) = Default::default();
        true
    }

    /// Begins the next plan that could be cheaper than those before it.
    fn begin_plan(&mut self, source: &mut dyn Source) -> Option<Run> {
        let at = self.waiting.iter().position(|plan| {
            (plan.index.is_none() || self.indexes_begun < RIVAL_INDEXES_MAX)
                && !self.begun.iter().any(|begun| begun.dominates(plan))
        })?;
        let plan = self.waiting.remove(at);
        self.indexes_begun += usize::from(plan.index.is_some());
        self.begun.push(plan.clone());
        let merge = Merge::new(&self.query.0, plan, self.shards, source);
        let groups = if let Matches::Groups(groups, _) = &self.matches { Some(groups.clone()) } else { None };
        // A count with a filter and no index has the budget of a page, so that its error suggests an index.
        let has_index = self.indexes_begun > 0 || self.waiting.iter().any(|plan| plan.index.is_some());
        let has_budget = groups.is_none() || (self.query.0.counts && !self.query.0.has_no_filter() && !has_index);
        let awaits_words = self.awaited.iter().any(|index| plan::can_search_in(&self.query.0, index));
        Some(Run::new(merge, groups, has_budget && !awaits_words))
    }

    /// Only documents tell whether a suggested field needs `[]`. Those outside the prefix may be closed to the sender.
    fn sample_first_documents(&mut self, source: &mut dyn Source) -> Result<(), Problem> {
        let range = KeyRange::with_prefix(self.query.prefix().as_bytes());
        for shard in 0..self.shards {
            for candidate in source.candidates(shard, &range, SAMPLE_ROWS.div_ceil(self.shards))?.documents {
                self.sample(&candidate);
            }
        }
        Ok(())
    }

    fn sample(&mut self, candidate: &Candidate) {
        let root = Json(candidate.view().bytes());
        let paths =
            self.query.0.constraints.equalities.iter().take(2 * INDEX_FIELDS_MAX).map(|equality| &equality.path);
        let is_array = |path: &&Path| Json(&path.value(candidate.key(), root)).kind() == JsonType::Array;
        self.arrays.extend(paths.filter(is_array).cloned());
    }

    fn too_costly(&self, budget: Budget) -> Problem {
        let cause = match budget {
            Budget::Rows => format!("the query would examine more than {EXAMINED_ROWS_MAX} documents"),
            Budget::Bytes => format!("the query would examine more than {} MiB", EXAMINED_BYTES_MAX >> 20),
            Budget::MatchWork => {
                "the filter has too many conditions or too large a regular expression for this much data".to_owned()
            }
        };
        // If an index for the order exists and was not enough, one for a range can still help.
        let orders = [self.query.0.order.as_slice(), &[]];
        let index = orders.iter().find_map(|order| plan::suggest(&self.query.0, order, &self.indexes, &self.arrays));
        let advice = match index {
            Some(index) => format!("create an index with `{}`", plan::command(&self.query.0, &index)),
            None if self.query.0.constraints.search.as_ref().is_some_and(|search| search.fields == [Path::ROOT]) => {
                "name the fields of $search, so that it can use a word index".to_owned()
            }
            None => "narrow it with a key prefix, or with an equality or a range on an indexed field".to_owned(),
        };
        Problem::new(ProblemKind::QueryTooCostly, format!("{cause}: {advice}"))
    }
}
