//! Automerge clients and legacy replicas move an item by removing it and inserting a new one. So does a person who cuts
//! and pastes it in two writes, or indents it. A concurrent edit then revives the old item beside the new one. The core
//! carries that edit over to the new item, and removes the old one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::JsonDocument;
use super::bytes::Changes;
use super::items::{has_unique_id, identity_key, is_same_elsewhere};
use super::limits::DOUBLES_MAX;
use super::provenance::Loser;
use super::replay::annotate::Extras;
use super::replay::three_way::ThreeWay;
use super::tree::{Cell, Content, Merger, Object, PathStep, steps};
use super::write::{Action, Guide, PathWrite, Task};
use crate::engine::{Author, Error, WriteContext};
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::policy::Candidate;

#[derive(Debug)]
pub(crate) struct Double {
    /// The old item as its removers saw it.
    base: Value,
    /// Each with its path.
    old: (Vec<String>, Candidate),
    new: (Vec<String>, Candidate),
}

impl Double {
    pub(super) fn list(&self) -> Vec<String> {
        self.old.0[..self.old.0.len() - 1].to_vec()
    }
}

/// Visits the items that are objects without a conflict, in the order of the document.
pub(super) fn visit<'t>(object: &'t Object, path: &mut Vec<PathStep>, each: &mut dyn FnMut(&[PathStep], &'t Cell)) {
    for (at, cell) in object.cells().enumerate().filter(|(_, cell)| cell.entries.len() == 1) {
        let Some(inner) = cell.shown().object() else { continue };
        if let Object::Map(fields) = object {
            path.push(PathStep::Field(fields[at].0.clone()));
        } else {
            path.push(PathStep::Item(at));
            each(path, cell);
        }
        visit(inner, path, each);
        path.pop();
    }
}

impl Merger<'_> {
    pub(super) fn doubles(&self, document: &Object) -> Vec<Double> {
        let items = |is_revived: bool| {
            let mut found = Vec::new();
            visit(document, &mut Vec::new(), &mut |path, cell| {
                let object = cell.shown().object().filter(|_| cell.entries[0].revival.is_some() == is_revived);
                let value = object.and_then(|object| self.value(object).ok());
                found.extend(value.and_then(|value| Some((identity_key(&value)?, (path.to_vec(), cell, value)))));
            });
            found
        };
        let revived = items(true);
        let mut others = if revived.is_empty() { BTreeMap::new() } else { BTreeMap::from_iter(items(false)) };
        let mut doubles = Vec::<Double>::new();
        for (old, new) in
            revived.into_iter().filter_map(|(key, old)| Some((old, others.remove(&key)?))).take(DOUBLES_MAX)
        {
            let Some(base) = self.moved_value(old.1, new.1) else { continue };
            let [old, new] =
                [old, new].map(|(path, cell, value)| (steps(&path), self.candidate(cell.entries[0].author, value)));
            // Joining one pair must not move or remove another one.
            let nests = |one: &[String], other: &[String]| one.starts_with(other) || other.starts_with(one);
            let overlaps = |path: &[String]| nests(path, &old.0) || nests(path, &new.0);
            if !nests(&old.0, &new.0)
                && !doubles.iter().any(|double| overlaps(&double.old.0) || overlaps(&double.new.0))
            {
                doubles.push(Double { base, old, new });
            }
        }
        doubles
    }

    /// See [`Double::base`]. `None` unless the `new` item has taken the place of the `old` one.
    fn moved_value(&self, old: &Cell, new: &Cell) -> Option<Value> {
        let graph = self.graph;
        let value_at = |cell: &Cell, changes: &[usize]| {
            let (Content::Object(creations, _), heads) = (cell.shown(), graph.hashes(changes)) else { return None };
            self.value(&*self.at(&heads).object(creations, &mut Vec::new()).ok()?).ok()
        };
        let removals = graph.registers[old.register].writes().filter(|write| write.value.is_none());
        let removals: Vec<_> = removals.map(|write| write.link.change).filter(|change| self.counts(*change)).collect();
        let (insertion, revival) = (new.entries[new.winner].change, old.entries[0].revival?);
        // A person pastes right after the cut, or removes the original right after making the copy.
        let is_pair =
            |removal: &&usize| graph.saw(insertion, **removal) || graph.changes[**removal].parents == [insertion];
        let removal = *removals.iter().filter(is_pair).min_by_key(|removal| graph.rank(**removal))?;
        let is_later = insertion != old.entries[0].change && !graph.saw(insertion, revival);
        let (cut, pasted) = is_later.then(|| value_at(old, &[removal]).zip(value_at(new, &[insertion])))??;
        let is_move = match (removal == insertion, graph.changes[removal].writer.reads_tree()) {
            (true, false) => old.within == new.within || is_same_elsewhere(&cut, &pasted),
            (true, true) => old.within != new.within && has_unique_id(&cut) && is_same_elsewhere(&cut, &pasted),
            (false, _) => has_unique_id(&cut) && cut == pasted,
        };
        is_move.then(|| value_at(old, &removals))?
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
        for Double { base, old, new } in doubles {
            let at = |path: &[String], action| PathWrite { path: path.to_vec(), action };
            let merged = |edit_wins: bool| {
                let merge = ThreeWay { text: &BTreeSet::new(), incoming_wins: &|_| edit_wins, by_tree: &|| None };
                merge.at(&mut Vec::new(), [&base, &new.1.value, &old.1.value].map(Some)).map(Option::unwrap_or_default)
            };
            let (wanted, value) = (merged(true)?, merged(false)?);
            let loser = (value != wanted).then(|| Loser::whole(Candidate { value, ..new.1.clone() }));
            writes.push(at(&new.0, Action::Edit { seen: new.1.value, wanted }));
            writes.extend(loser.map(|loser| at(&new.0, Action::List(loser))));
            removals.push(at(&old.0, Action::Remove));
        }
        writes.extend(removals.into_iter().rev());
        let (context, settings) =
            (WriteContext { author, time_ms, number: None, base: None, seen: None }, self.settings.clone());
        let (task, extras) = (Task::at_paths(&writes, &settings.text), Extras { guide, ..Extras::default() });
        Ok(self.commit_with(&task, &extras, DOCUMENT_BYTES_MAX, None, &context)?.unwrap_or_default())
    }
}
