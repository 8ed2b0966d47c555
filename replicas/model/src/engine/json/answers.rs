//! Concurrent answers to one question. Equal ones count once. Of different ones, readers see the later one, although a document beats
//! a delete, and a new question asks a person again.
//!
//! Only answers that have recorded their values are compared. Those of earlier releases merge like any other writes.

use std::collections::BTreeMap;

use serde_json::Value;

use super::questions::OpenQuestion;
use super::replay::Undecided;
use super::replay::plan::ChangeSet;
use super::replay::three_way::{lookup, same, set};
use super::tree::Merger;
use crate::document;
use crate::policy::Conflict;

const DISAGREEMENT: &str = "People have answered this question in different ways.";

/// Two or more answers to one question. They are concurrent, because each has closed it.
pub(super) struct Rivals<'a> {
    path: &'a str,
    answers: Vec<Answer<'a>>,
}

struct Answer<'a> {
    change: usize,
    /// Null if the field is removed, or the document deleted. It is a claim, so no view has it.
    recorded: &'a Value,
}

/// The documents of one step of a replay.
pub(super) struct StepValues {
    pub(super) base: Option<Value>,
    pub(super) current: Option<Value>,
    pub(super) incoming: Option<Value>,
}

impl<'a> Rivals<'a> {
    pub(super) fn all(merger: &Merger<'a>) -> Vec<Self> {
        let graph = merger.graph;
        let mut by_question = BTreeMap::<_, Self>::new();
        for change in merger.scope().ones().filter(|_| graph.has_questions) {
            let Some(record) = graph.changes[change].record() else { continue };
            for (path, id) in record.answered.iter().filter(|(path, _)| path.is_empty() || merger.counts(change)) {
                let Some(recorded) = record.chosen.get(path) else { continue };
                let rivals = by_question.entry((id, path)).or_insert_with(|| Self { path, answers: Vec::new() });
                rivals.answers.push(Answer { change, recorded });
            }
        }
        by_question.into_values().filter(|rivals| rivals.answers.len() > 1).collect()
    }

    /// `None` if the answers are equal. A further answer gives another question, because nobody has seen it yet.
    pub(super) fn question(&self, merger: &Merger<'_>) -> Option<OpenQuestion> {
        let agree = self.answers.windows(2).all(|pair| same(Some(pair[0].recorded), Some(pair[1].recorded)));
        if agree {
            return None;
        }
        let causes = self.answers.iter().map(|answer| merger.graph.changes[answer.change].hash).collect();
        let candidates = self.answers.iter().map(|it| merger.candidate(it.change, it.recorded.clone())).collect();
        let conflict = Conflict { path: self.path.to_owned(), ancestor: None, candidates };
        Some(OpenQuestion::new(causes, DISAGREEMENT.to_owned(), conflict))
    }

    /// If each side of a step has one of the answers, makes the winning one part of the base. So the resolver sees no conflict there.
    /// `document_after` gives the document that a change has left.
    pub(super) fn align(
        &self,
        merger: &Merger<'_>,
        [current, incoming]: [&ChangeSet; 2],
        document_after: &dyn Fn(usize) -> Result<Option<Value>, Undecided>,
        values: &mut StepValues,
    ) -> Result<(), Undecided> {
        let rank = |change: usize| (!merger.graph.changes[change].deletes(), merger.time(change));
        let winner_in = |side: &ChangeSet, other: &ChangeSet| {
            let own = self.answers.iter().map(|answer| answer.change);
            let own = own.filter(|change| side.contains(*change) && !other.contains(*change) && merger.counts(*change));
            own.max_by_key(|change| rank(*change))
        };
        let Some((of_current, of_incoming)) = winner_in(current, incoming).zip(winner_in(incoming, current)) else {
            return Ok(());
        };
        let (winner, loser, losing_side) = match rank(of_current) > rank(of_incoming) {
            true => (of_current, of_incoming, &mut values.incoming),
            false => (of_incoming, of_current, &mut values.current),
        };
        let path = document::steps(self.path);
        let at_path = |document: &Option<Value>| lookup(document.as_ref()?, &path).cloned();
        let won = at_path(&document_after(winner)?);
        if same(at_path(losing_side).as_ref(), at_path(&document_after(loser)?).as_ref()) {
            replace(losing_side, &path, won.clone());
        }
        replace(&mut values.base, &path, won);
        Ok(())
    }
}

fn replace(document: &mut Option<Value>, path: &[String], value: Option<Value>) {
    match document {
        _ if path.is_empty() => *document = value,
        Some(document) => set(document, path, value),
        None => {}
    }
}
