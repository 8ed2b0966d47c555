//! Lets one plan examine its rows, until its turn or the step ends.

use std::collections::BTreeSet;

use siphasher::sip128::SipHasher24;
use skerry_model::DocumentKey;
use skerry_model::problem::{Problem, ProblemKind};

use super::merge::{Merge, Row};
use super::{Execution, Matches};
use crate::filter::Matcher;
use crate::group::GroupTable;
use crate::json::Json;
use crate::limits::{
    ENTRIES_PER_DOCUMENT, EXAMINED_BYTES_MAX, EXAMINED_ROWS_MAX, MATCH_WORK_MAX, ROW_WORK, STEP_WORK, TURN_ROWS,
};
use crate::path::Path;
use crate::{Candidate, Index, Source, order};

/// The progress of one plan.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) merge: Merge,
    pub(super) groups: Option<GroupTable>,
    /// Without a budget, only the work of each step is limited.
    has_budget: bool,
    matcher: Matcher,
    rows: usize,
    bytes: usize,
    /// Rows that were examined without their documents.
    covered: usize,
    turns: usize,
    /// Hashes of the examined keys, if the plan repeats documents.
    seen: BTreeSet<u128>,
}

/// Why a run has stopped.
pub(super) enum Stop {
    EndOfStep,
    EndOfTurn,
    Done,
    Exceeded(Budget),
}

#[derive(Clone, Copy)]
pub(super) enum Budget {
    Rows,
    Bytes,
    MatchWork,
}

impl Run {
    pub(super) fn new(merge: Merge, groups: Option<GroupTable>, has_budget: bool) -> Self {
        Self {
            merge,
            groups,
            has_budget,
            matcher: Matcher::new(MATCH_WORK_MAX),
            rows: 0,
            bytes: 0,
            covered: 0,
            turns: 0,
            seen: BTreeSet::new(),
        }
    }

    /// The memory of the groups and of the keys that they have counted.
    pub(super) fn group_bytes(&self) -> usize {
        self.groups.as_ref().map_or(0, |groups| groups.bytes + self.seen.len() * size_of::<u128>())
    }

    fn exceeded(&self) -> Option<Budget> {
        if self.seen.len() > EXAMINED_ROWS_MAX || (self.has_budget && self.rows > EXAMINED_ROWS_MAX) {
            Some(Budget::Rows)
        } else if self.has_budget && self.bytes > EXAMINED_BYTES_MAX {
            Some(Budget::Bytes)
        } else {
            (self.matcher.work() > MATCH_WORK_MAX).then_some(Budget::MatchWork)
        }
    }
}

impl Execution {
    pub(super) fn run(&mut self, run: &mut Run, source: &mut dyn Source, work: &mut usize) -> Result<Stop, Problem> {
        if !run.has_budget {
            run.matcher = Matcher::new(MATCH_WORK_MAX);
        }
        let turn_end = (run.turns + 1) * (self.query.0.limit + TURN_ROWS);
        while run
            .merge
            .floor()
            .is_some_and(|floor| !matches!(&self.matches, Matches::Page(page) if page.ends_before(floor)))
        {
            let spent = run.rows + (run.merge.passed + run.covered) / ENTRIES_PER_DOCUMENT;
            if spent >= turn_end {
                run.turns += 1;
                return Ok(Stop::EndOfTurn);
            }
            if *work >= STEP_WORK {
                return Ok(Stop::EndOfStep);
            }
            let Some(row) = run.merge.advance(&self.query.0, source, work)? else { continue };
            self.examined += 1;
            let work_before = run.matcher.work();
            if self.add_covered(run, &row)? {
                run.covered += 1;
                *work += ROW_WORK / ENTRIES_PER_DOCUMENT;
            } else {
                let candidate = self.document(run, row, source)?;
                let bytes = candidate.as_ref().map_or(0, |candidate| candidate.view().bytes().len());
                run.rows += 1;
                run.bytes += bytes;
                *work += ROW_WORK + bytes;
                if let Some(candidate) = candidate {
                    if spent + 1 == turn_end {
                        self.sample(&candidate);
                    }
                    if self.query.0.matches(&mut run.matcher, candidate.key(), candidate.view()) == Some(true) {
                        self.add(run.groups.as_mut(), candidate)?;
                    }
                }
            }
            *work = work.saturating_add(run.matcher.work() - work_before);
            if let Some(budget) = run.exceeded() {
                return Ok(Stop::Exceeded(budget));
            }
        }
        Ok(Stop::Done)
    }

    /// Examines a row without its document. Returns `false` if that is not possible.
    fn add_covered(&self, run: &mut Run, row: &Row) -> Result<bool, Problem> {
        let (query, plan) = (&self.query.0, &run.merge.plan);
        let (Row::Entry { entry, .. }, Some(groups), Some((_, index))) = (row, &mut run.groups, &plan.index) else {
            return Ok(false);
        };
        if !plan.covers || run.merge.repeats || Index::is_overflow(entry) || !self.later_branches.is_empty() {
            return Ok(false);
        }
        let value_at = |path: &Path| {
            index.column_of(path).and_then(|at| order::split(entry.get(1..)?).nth(at)).unwrap_or_default()
        };
        if !(query.filter.is_empty() && query.prefix.is_empty() && self.replaced.is_empty()) {
            let key = key_of(entry)?;
            if !self.wants(key.as_str())
                || run.matcher.matches_entry(&query.filter, key.as_str(), &value_at) != Some(true)
            {
                return Ok(true);
            }
        }
        groups.add_entry(value_at).map(|()| true)
    }

    /// The document of a row, unless the row shows that the answer does not need it.
    fn document(&self, run: &mut Run, row: Row, source: &mut dyn Source) -> Result<Option<Candidate>, Problem> {
        let query = &self.query.0;
        let (shard, entry) = match row {
            Row::Document(candidate) => return Ok(self.wants(candidate.key()).then_some(candidate)),
            Row::Entry { shard, entry } => (shard, entry),
        };
        if let (Matches::Page(page), Some(position)) = (&self.matches, run.merge.position(query, &entry))
            && !page.wants(query, &position)
        {
            return Ok(None);
        }
        let key = key_of(&entry)?;
        if self.wants(key.as_str()) && (!run.merge.repeats || run.seen.insert(hash(key.as_str()))) {
            Ok(source.document(shard, &key)?.map(Candidate::Decoded))
        } else {
            Ok(None)
        }
    }

    fn wants(&self, key: &str) -> bool {
        key.starts_with(&self.query.0.prefix) && (self.replaced.is_empty() || !self.replaced.contains(&hash(key)))
    }

    /// Adds a matching document to the groups of a plan, or else to the common result.
    pub(super) fn add(&mut self, of_plan: Option<&mut GroupTable>, candidate: Candidate) -> Result<(), Problem> {
        if self.query.0.waiting.is_some_and(|wanted| wanted != candidate.conflicts().waits()) {
            return Ok(());
        }
        let key = candidate.key();
        let view = candidate.view();
        match (of_plan, &mut self.matches) {
            // A document counts in the last branch that has it.
            (Some(_), _) if self.later_branches.iter().any(|branch| branch.0.admits(key, view)) => {}
            (Some(groups), _) | (None, Matches::Groups(groups, _)) => groups.add_document(key, Json(view.bytes()))?,
            (None, Matches::Page(page)) => page.add(&self.whole.0, candidate)?,
            (None, Matches::DistinctCount(keys)) => _ = keys.insert(hash(key)),
        }
        Ok(())
    }
}

fn key_of(entry: &[u8]) -> Result<DocumentKey, Problem> {
    let damaged =
        || Problem::new(ProblemKind::Internal, "an index entry is damaged: drop the index and create it again");
    entry.get(1..).and_then(order::last_key).ok_or_else(damaged)
}

/// Takes less memory than the key.
pub(super) fn hash(key: &str) -> u128 {
    SipHasher24::new().hash(key.as_bytes()).as_u128()
}
