//! Turns a person's choices for open conflicts into a write.

use std::collections::BTreeMap;

use skerry_model::engine::{Settled, Settlement, Write};
use skerry_model::policy::Choice;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, Conflicts, Match, OpenConflict, WriteRequest};

use crate::bodies::Settle;

impl Settle {
    /// The write that settles conflicts of the version `open`. A choice may name a candidate by its position. So the write
    /// demands this same version, and can never mean another candidate.
    ///
    /// # Errors
    /// A problem if the version does not meet the conditions, or lacks a conflict or a candidate.
    pub fn into_write(self, open: Conflicts, conditions: &Conditions) -> Result<WriteRequest, Problem> {
        if !conditions.hold(Some(&open.etag)) {
            let detail = format!("the document is now at version {}: read its open conflicts again", open.etag.0);
            return Err(Problem::new(ProblemKind::PreconditionFailed, detail));
        }
        let conflicts = self.settle.into_iter().map(|(path, choice)| {
            let conflict = open.conflicts.iter().map(|open| &open.conflict).find(|conflict| conflict.path == path);
            let conflict = conflict.ok_or_else(|| {
                Problem::new(
                    ProblemKind::Refused,
                    format!("there is no open conflict at {path:?}: `conflicts show` lists the open ones"),
                )
            })?;
            let settled = match choice {
                Choice::Remove => Settled::Removed,
                Choice::Value(value) => Settled::Value(value),
                Choice::Candidate(place) => {
                    let chosen = usize::try_from(place).ok().and_then(|place| conflict.candidates.get(place));
                    let there = conflict.candidates.len();
                    let detail = || format!("{path} has no candidate {place}: it has {there}, counted from 0");
                    Settled::Value(chosen.ok_or_else(|| Problem::new(ProblemKind::Refused, detail()))?.value.clone())
                }
            };
            Ok((path, settled))
        });
        let conflicts = conflicts.collect::<Result<BTreeMap<_, _>, Problem>>()?;
        // The notes of a resolver stay if all its decisions stay.
        let is_kept = |open: &OpenConflict| conflicts.get(&open.conflict.path) == Some(&open.shown.clone().into());
        let notes =
            if open.conflicts.iter().filter(|open| open.by_plugin).all(is_kept) { open.notes } else { BTreeMap::new() };
        let settlement = Settlement { conflicts, notes };
        let conditions = Conditions { if_match: Some(Match::Tags(vec![open.etag])), if_none_match: None };
        Ok(WriteRequest { conditions, ..WriteRequest::new(Write::Settle(settlement)) })
    }
}
