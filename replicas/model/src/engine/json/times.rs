//! When each value of a document was written. A late write loses against the values that are younger than it.
//!
//! The first change of an epoch writes all values again. So it records their times in a hidden field, which older releases ignore.

use std::collections::BTreeMap;

use automerge::legacy::{Key, ObjectId, OpType};
use automerge::transaction::Transaction;
use automerge::{AutomergeError, ChangeHash, ChangeMetadata, ReadDoc as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::actor::ActorKind;
use super::graph::GraphCache;
use super::limits::TIMES_GRAPH_BYTES_MAX;
use super::provenance::write_hidden;
use super::tree::{Cell, Merger, Object};
use super::walk::milliseconds;
use super::{JsonDocument, marks};
use crate::cbor;
use crate::engine::Author;
use crate::ids::{Origin, Writer};
use crate::policy::{Candidate, Chooser};

/// No document has a field with this name, see [`crate::document::is_reserved`].
const FIELD: &str = "$serde_json::private::times";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LastWrite {
    /// In milliseconds since 1970.
    pub(crate) time_ms: i64,
    /// The core stands for the writers of earlier epochs.
    pub(crate) writer: Writer,
}

/// The last write of each field and item, with its path. An object comes before its content.
#[derive(Debug, Default)]
pub(crate) struct LastWrites {
    all: Vec<(Vec<String>, LastWrite)>,
    /// The values over which a rebased write has won, with the positions of their fields in `all`.
    replaced: Vec<(usize, Candidate)>,
}

/// The times of all fields and items, in the order of [`LastWrites`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RecordedTimes {
    /// How many values in a row have the same time, and its difference to the time before them.
    #[serde(rename = "r")]
    runs: Vec<(usize, i64)>,
}

impl LastWrites {
    pub(crate) fn at(&self, path: &[String]) -> Option<&LastWrite> {
        self.all.iter().find(|(own, _)| own == path).map(|(_, last)| last)
    }

    pub(crate) fn latest(&self) -> Option<&LastWrite> {
        self.all.iter().map(|(_, last)| last).max()
    }

    /// The paths and the values of others over which the rebased writes of one writer have won.
    pub(crate) fn replaced_by(&self, writer: Origin) -> impl Iterator<Item = (&[String], &Candidate)> {
        let replaced = self.replaced.iter().map(|(at, value)| (&self.all[*at], value));
        replaced.filter(move |((_, last), _)| last.writer.name() == writer).map(|((path, _), value)| (&path[..], value))
    }

    pub(super) fn record(&self) -> RecordedTimes {
        let mut before = 0;
        let runs = self.all.chunk_by(|one, next| one.1.time_ms == next.1.time_ms).map(|run| {
            let time_ms = run[0].1.time_ms;
            (run.len(), time_ms.wrapping_sub(std::mem::replace(&mut before, time_ms)))
        });
        RecordedTimes { runs: runs.collect() }
    }
}

impl RecordedTimes {
    pub(super) fn write(&self, transaction: &mut Transaction<'_>) -> Result<(), AutomergeError> {
        if self.runs.is_empty() { Ok(()) } else { write_hidden(transaction, FIELD, self).map(drop) }
    }

    /// The time of each run.
    fn run_times(&self) -> impl Iterator<Item = i64> {
        self.runs.iter().scan(0_i64, |time_ms, (_, difference)| {
            *time_ms = time_ms.wrapping_add(*difference);
            Some(*time_ms)
        })
    }

    fn times(&self) -> impl Iterator<Item = i64> {
        self.run_times().zip(&self.runs).flat_map(|(time_ms, (count, _))| std::iter::repeat_n(time_ms, *count))
    }

    fn count(&self) -> usize {
        self.runs.iter().fold(0, |sum, (count, _)| sum.saturating_add(*count))
    }
}

/// The times that the first change of an epoch has recorded.
struct Carried {
    change: usize,
    /// By register, which stays the same when an item moves.
    times: BTreeMap<usize, i64>,
}

impl JsonDocument {
    /// Empty if the history is too large for an index, or the document cannot be read.
    pub(crate) fn last_writes(&self, chooser: Chooser<'_>) -> LastWrites {
        // A document without concurrent changes stays without an index.
        let index = || GraphCache::default().within(&self.document, TIMES_GRAPH_BYTES_MAX).ok();
        let Some(graph) = self.graph_for(chooser.into()).or_else(index) else { return LastWrites::default() };
        let merger = self.merger(None, &graph, chooser.into());
        let Ok(tree) = merger.document() else { return LastWrites::default() };
        let carried = self.carried_times(&merger);
        let mut by_change = BTreeMap::new();
        let mut all = Vec::new();
        let mut replaced = Vec::new();
        visit(&tree, &mut Vec::new(), &mut |path, cell| {
            let change = cell.shown().text().map_or_else(|| merger.first_author(cell), |text| text.latest.change);
            let mut last = by_change.entry(change).or_insert_with(|| last_write(&merger, change)).clone();
            if let Some(carried) = carried.as_ref().filter(|carried| carried.change == change) {
                last.time_ms = carried.times.get(&cell.register).copied().unwrap_or(last.time_ms);
            }
            let of_others = cell.losers.iter().rfind(|loser| loser.origin != last.writer.as_str());
            replaced.extend(of_others.map(|loser| (all.len(), loser.clone())));
            all.push((path.to_vec(), last));
        });
        LastWrites { all, replaced }
    }

    /// Whether the document may have the write that an author has made at this time, as the rebased change of another incarnation.
    /// Of earlier epochs, only the times of the surviving values are known.
    #[doc(hidden)]
    #[must_use]
    pub fn may_have_rebased(&self, author: &Author, time_ms: i64) -> bool {
        let is_rebased = |change: &ChangeMetadata<'_>| {
            milliseconds(change.timestamp) == time_ms
                && change.message.as_deref().map(marks::author) == Some(author.origin.as_str())
                && !change.actor.to_bytes().starts_with(&author.actor)
        };
        self.document.get_changes_meta(&[]).iter().any(is_rebased)
            || self.recorded_times().is_some_and(|recorded| recorded.run_times().any(|time| time == time_ms))
    }

    /// Whether the first change of this epoch has recorded the times of its values.
    pub(super) fn has_recorded_times(&self) -> bool {
        self.recorded_times().is_some()
    }

    fn recorded_times(&self) -> Option<RecordedTimes> {
        let changes = self.document.get_changes_meta(&[]);
        let first = changes.iter().find(|change| ActorKind::of(&change.actor) != ActorKind::Genesis)?;
        self.recorded_in(&first.hash)
    }

    fn recorded_in(&self, change: &ChangeHash) -> Option<RecordedTimes> {
        let operations = self.document.get_change_by_hash(change)?.decode().operations;
        operations.iter().rev().find_map(|operation| match (&operation.obj, &operation.key, &operation.action) {
            (ObjectId::Root, Key::Map(name), OpType::Put(value)) if name == FIELD => {
                cbor::decode(value.as_bytes()?).ok()
            }
            _ => None,
        })
    }

    /// `None` if the epoch has no record, or if that does not fit its content. Only the record of a core counts.
    fn carried_times(&self, merger: &Merger<'_>) -> Option<Carried> {
        let change = merger.graph.changes.iter().position(|change| change.writer != ActorKind::Genesis)?;
        if last_write(merger, change).writer != Origin::core().into() {
            return None;
        }
        let heads = [merger.graph.changes[change].hash];
        let recorded = self.recorded_in(&heads[0])?;
        let mut registers = Vec::new();
        visit(&*merger.at(&heads).document().ok()?, &mut Vec::new(), &mut |_, cell| registers.push(cell.register));
        let times =
            (registers.len() == recorded.count()).then(|| registers.into_iter().zip(recorded.times()).collect())?;
        Some(Carried { change, times })
    }
}

fn last_write(merger: &Merger<'_>, change: usize) -> LastWrite {
    let candidate = merger.candidate(change, Value::Null);
    let writer = Writer::new(candidate.origin).unwrap_or_else(|_| Origin::core().into());
    LastWrite { time_ms: candidate.time, writer }
}

fn visit(object: &Object, path: &mut Vec<String>, see: &mut dyn FnMut(&[String], &Cell)) {
    for (index, cell) in object.cells().enumerate() {
        path.push(if let Object::Map(fields) = object { fields[index].0.to_string() } else { index.to_string() });
        see(path, cell);
        if let Some(inner) = cell.shown().object() {
            visit(inner, path, see);
        }
        path.pop();
    }
}
