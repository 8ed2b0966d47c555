//! Runs a query in bounded steps.
//!
//! There are no statistics, so the planner cannot know whether a selective index or one with the right order is cheaper.
//! Therefore the plans take turns, unless one dominates the others. They add to the same result, which is complete as soon as
//! one plan has ended. Each plan has its own budget, so an index does not make a query fail that a scan can answer.

mod merge;

use std::collections::{BTreeSet, VecDeque};

use siphasher::sip128::SipHasher24;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::{Problem, ProblemKind};

use self::merge::{Merge, Row};
use crate::filter::Matcher;
use crate::json::{Json, JsonType};
use crate::limits::{
    EXAMINED_BYTES_MAX, EXAMINED_ROWS_MAX, INDEX_FIELDS_MAX, MATCH_WORK_MAX, RIVAL_INDEXES_MAX, ROW_WORK, SAMPLE_ROWS,
    STEP_WORK, TURN_ROWS,
};
use crate::page::PageBuilder;
use crate::path::Path;
use crate::plan::{self, Plan};
use crate::{Answer, Count, Explanation, Found, Index, KeyRange, Query, Source, order};

/// One run of a query. Call [`Self::step`] until it returns true, then [`Self::finish`].
#[derive(Debug)]
pub struct Execution {
    whole: Query,
    /// The branch of the whole query that runs now.
    query: Query,
    later_branches: Vec<Query>,
    indexes: Vec<Index>,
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
    examined: usize,
    /// The paths of equalities at which sampled documents had arrays, for suggesting an index.
    arrays: BTreeSet<Path>,
}

#[derive(Debug)]
enum Matches {
    Page(PageBuilder),
    /// A scan alone sees each document once.
    Count(u64),
    /// Hashes of keys, which take less memory than the keys.
    DistinctCount(BTreeSet<u128>),
}

/// The progress of one plan.
#[derive(Debug)]
struct Run {
    merge: Merge,
    matcher: Matcher,
    rows: usize,
    bytes: usize,
}

/// Why a run has stopped.
enum Stop {
    EndOfStep,
    EndOfTurn,
    Done,
    Exceeded(Budget),
}

#[derive(Clone, Copy)]
enum Budget {
    Rows,
    Bytes,
    MatchWork,
}

impl Execution {
    /// Plans a query over the indexes that are ready in all shards.
    #[must_use]
    pub fn new(query: &Query, ready: &[Index], shards: usize) -> Self {
        let mut later_branches = query.0.branches.clone();
        let first = later_branches.pop().unwrap_or_else(|| query.clone());
        let waiting = plan::plans(&first.0, ready);
        let matches = match (query.0.counts, waiting.len() + later_branches.len()) {
            (false, _) => Matches::Page(PageBuilder::default()),
            (true, 1) => Matches::Count(0),
            (true, _) => Matches::DistinctCount(BTreeSet::new()),
        };
        Self {
            whole: query.clone(),
            query: first,
            later_branches,
            indexes: ready.to_vec(),
            shards,
            waiting,
            runs: VecDeque::new(),
            begun: Vec::new(),
            indexes_begun: 0,
            used_indexes: Vec::new(),
            is_done: false,
            matches,
            late_matcher: Matcher::new(MATCH_WORK_MAX),
            examined: 0,
            arrays: BTreeSet::new(),
        }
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
            if run.merge.has_extra_rows {
                self.begun.retain(|plan| plan.index != run.merge.plan.index);
            }
            match stop {
                Stop::Done => {
                    self.used_indexes.extend(run.merge.plan.index.map(|(at, _)| at));
                    self.is_done = !self.begin_branch();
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
        if self.used_index().is_some() {
            self.examined += 1;
            let matches = self.whole.0.matches(&mut self.late_matcher, &found.key, &found.view);
            if matches.ok_or_else(|| self.too_costly(Budget::MatchWork))? {
                self.add(found);
            }
        }
        Ok(())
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
            Matches::Count(count) => Answer::Count(Count { count, complete }),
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
        Some(Run { merge, matcher: Matcher::new(MATCH_WORK_MAX), rows: 0, bytes: 0 })
    }

    fn run(&mut self, run: &mut Run, source: &mut dyn Source, work: &mut usize) -> Result<Stop, Problem> {
        while run
            .merge
            .floor()
            .is_some_and(|floor| !matches!(&self.matches, Matches::Page(page) if page.ends_before(floor)))
        {
            if *work >= STEP_WORK {
                return Ok(Stop::EndOfStep);
            }
            let Some(row) = run.merge.advance(&self.query.0, source, work)? else { continue };
            self.examined += 1;
            let found = self.document(&run.merge, row, source)?;
            let bytes = found.as_ref().map_or(0, |found| found.view.bytes().len());
            *work += ROW_WORK + bytes;
            // No index can make a count without a filter cheaper, so it has no budget.
            if let (Matches::Count(count), true) = (&mut self.matches, self.query.0.has_no_filter()) {
                *count += 1;
                continue;
            }
            (run.rows, run.bytes) = (run.rows + 1, run.bytes + bytes);
            if run.rows > EXAMINED_ROWS_MAX {
                return Ok(Stop::Exceeded(Budget::Rows));
            }
            if run.bytes > EXAMINED_BYTES_MAX {
                return Ok(Stop::Exceeded(Budget::Bytes));
            }
            let ends_turn = run.rows.is_multiple_of(self.query.0.limit + TURN_ROWS);
            if let Some(found) = found {
                if ends_turn {
                    self.sample(&found);
                }
                let work_before = run.matcher.work();
                match self.query.0.matches(&mut run.matcher, &found.key, &found.view) {
                    Some(true) => self.add(found),
                    Some(false) => {}
                    None => return Ok(Stop::Exceeded(Budget::MatchWork)),
                }
                *work += run.matcher.work() - work_before;
            }
            if ends_turn {
                return Ok(Stop::EndOfTurn);
            }
        }
        Ok(Stop::Done)
    }

    /// The document of a row, unless the row shows that the answer does not need it.
    fn document(&self, merge: &Merge, row: Row, source: &mut dyn Source) -> Result<Option<Found>, Problem> {
        let query = &self.query.0;
        let (shard, entry) = match row {
            Row::Document(found) => return Ok(Some(found)),
            Row::Entry { shard, entry } => (shard, entry),
        };
        if let (Matches::Page(page), Some(position)) = (&self.matches, merge.position(query, &entry))
            && !page.wants(query, &position)
        {
            return Ok(None);
        }
        let damaged =
            || Problem::new(ProblemKind::Internal, "an index entry is damaged: drop the index and create it again");
        let key = entry.get(1..).and_then(order::last_key).ok_or_else(damaged)?;
        if key.as_str().starts_with(&query.prefix) { source.document(shard, &key) } else { Ok(None) }
    }

    /// A source says in the number of conflicts whether they wait.
    fn add(&mut self, mut found: Found) {
        let conflicts = ConflictCount(found.conflicts);
        if self.query.0.waiting.is_some_and(|wanted| wanted != conflicts.waits()) {
            return;
        }
        found.conflicts = conflicts.open();
        match &mut self.matches {
            Matches::Page(page) => page.add(&self.query.0, found),
            Matches::Count(count) => *count += 1,
            Matches::DistinctCount(keys) => {
                keys.insert(SipHasher24::new().hash(found.key.as_str().as_bytes()).as_u128());
            }
        }
    }

    /// Only documents tell whether a suggested field needs `[]`. Those outside the prefix may be closed to the sender.
    fn sample_first_documents(&mut self, source: &mut dyn Source) -> Result<(), Problem> {
        let range = KeyRange::with_prefix(self.query.prefix().as_bytes());
        for shard in 0..self.shards {
            for found in source.scan(shard, &range, SAMPLE_ROWS.div_ceil(self.shards))?.documents {
                self.sample(&found);
            }
        }
        Ok(())
    }

    fn sample(&mut self, found: &Found) {
        let paths =
            self.query.0.constraints.equalities.iter().take(2 * INDEX_FIELDS_MAX).map(|equality| &equality.path);
        let is_array = |path: &&Path| Json(&path.value(&found.key, Json(found.view.bytes()))).kind() == JsonType::Array;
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
            None => "narrow it with a key prefix, or with an equality or a range on an indexed field".to_owned(),
        };
        Problem::new(ProblemKind::QueryTooCostly, format!("{cause}: {advice}"))
    }
}
