//! Automerge clients and legacy replicas move an item by removing it and inserting a new one. So does a person who cuts
//! and pastes it in two writes. A concurrent edit then revives the old item beside the new one. The core carries that edit
//! over to the new item, and removes the old one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::JsonDocument;
use super::bytes::Changes;
use super::items::{UNIQUE_IDS, identity_key};
use super::provenance::Loser;
use super::replay::annotate::Extras;
use super::replay::three_way::ThreeWay;
use super::tree::{Cell, Content, Merger};
use super::write::{Action, Guide, PathWrite, Task};
use crate::engine::{Author, Error, WriteContext};
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::policy::Candidate;

#[derive(Debug)]
pub(crate) struct Double {
    pub(super) list: Vec<String>,
    /// The old item as its removers saw it.
    base: Value,
    /// Each with its index.
    old: (usize, Candidate),
    new: (usize, Candidate),
}

impl Merger<'_> {
    pub(super) fn doubles(&self, items: &[(usize, Cell)], list: &dyn Fn() -> Vec<String>) -> Vec<Double> {
        let is_revived = |at: &usize| matches!(&items[*at].1.entries[..], [sole] if sole.revival.is_some());
        if !(0..items.len()).any(|at| is_revived(&at)) {
            return Vec::new();
        }
        let read = |at: usize| {
            let cell = &items[at].1;
            let value = self.value(cell.shown().object()?).ok()?;
            Some((identity_key(&value)?, (at, self.candidate(cell.entries[cell.winner].author, value))))
        };
        let mut others: BTreeMap<_, _> = (0..items.len()).filter(|at| !is_revived(at)).filter_map(read).collect();
        let double = |(key, old): (_, (usize, Candidate))| {
            let new = others.remove(&key)?;
            Some(Double { base: self.moved_value(&items[old.0].1, &items[new.0].1)?, list: list(), old, new })
        };
        (0..items.len()).filter(is_revived).filter_map(read).filter_map(double).collect()
    }

    /// See [`Double::base`]. `None` unless the `new` item has taken the place of the `old` one.
    fn moved_value(&self, old: &Cell, new: &Cell) -> Option<Value> {
        let graph = self.graph;
        let value_at = |cell: &Cell, changes: &[usize]| {
            let (Content::Object(creations, _), heads) = (cell.shown(), graph.hashes(changes)) else { return None };
            self.value(&*self.at(&heads).object(creations, &mut Vec::new()).ok()?).ok()
        };
        let removals = graph.registers[old.register].writes.iter().filter(|write| write.value.is_none());
        let removals: Vec<_> = removals.map(|write| write.link.change).filter(|change| self.counts(*change)).collect();
        let (insertion, revival) = (new.entries[new.winner].change, old.entries[0].revival?);
        let removal =
            *removals.iter().find(|removal| graph.saw(insertion, **removal) && !graph.saw(insertion, revival))?;
        let is_pasted = || {
            let cut = value_at(old, &[removal]).filter(|cut| UNIQUE_IDS.iter().any(|id| cut.get(id).is_some()));
            cut.is_some() && cut == value_at(new, &[insertion])
        };
        ((removal == insertion && !graph.changes[removal].writer.reads_tree()) || is_pasted())
            .then(|| value_at(old, &removals))?
    }
}

impl JsonDocument {
    pub(super) fn join_doubles(
        &mut self,
        doubles: Vec<Double>,
        guide: Guide,
        author: &Author,
    ) -> Result<Changes, Error> {
        let Some(time_ms) = doubles.iter().map(|double| double.old.1.time).max() else { return Ok(Changes::default()) };
        let (mut writes, mut removals) = (Vec::new(), Vec::new());
        for Double { list, base, old, new } in doubles {
            let at = |index: usize, action| PathWrite { path: [&list[..], &[index.to_string()]].concat(), action };
            let merged = |edit_wins: bool| {
                let merge = ThreeWay { text: &BTreeSet::new(), incoming_wins: &|_| edit_wins, by_tree: &|| None };
                merge.at(&mut Vec::new(), [&base, &new.1.value, &old.1.value].map(Some)).map(Option::unwrap_or_default)
            };
            let (wanted, value) = (merged(true)?, merged(false)?);
            let loser =
                (value != wanted).then(|| Loser { candidate: Candidate { value, ..new.1.clone() }, lines: None });
            writes.push(at(new.0, Action::Edit { seen: new.1.value, wanted }));
            writes.extend(loser.map(|loser| at(new.0, Action::List(loser))));
            removals.push(at(old.0, Action::Remove));
        }
        writes.extend(removals.into_iter().rev());
        let (context, settings) =
            (WriteContext { author, time_ms, number: None, base: None, seen: None }, self.settings.clone());
        let (task, extras) = (Task::at_paths(&writes, &settings.text), Extras { guide, ..Extras::default() });
        Ok(self.commit_with(&task, &extras, DOCUMENT_BYTES_MAX, None, &context)?.unwrap_or_default())
    }
}
