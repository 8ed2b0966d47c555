//! Which of the maps, lists and Texts that were written to one field or item are alive, and which of them are one object.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use automerge::ObjType;

use super::cells::Writes;
use super::{Content, Creations, Entry, Merger, Object, PathStep, steps};
use crate::document;
use crate::engine::Error;
use crate::engine::json::graph::Members;
use crate::engine::json::graph::registers::{Container, Placement, RegisterWrite};
use crate::engine::json::table::is_text_field;

/// A creation that is alive, or may be revived.
struct Creation<'a> {
    number: usize,
    /// A write that has it as its value and that nobody has replaced, or else its first write.
    write: &'a RegisterWrite,
    removers: Vec<usize>,
    /// The edits inside it that no remover has seen.
    edits: BTreeSet<usize>,
}

fn members(group: &[Creation<'_>]) -> Members {
    group.iter().map(|creation| creation.number).collect::<BTreeSet<_>>().into_iter().collect()
}

impl<'a> Writes<'_, 'a> {
    pub(super) fn objects(&self, path: &mut Vec<PathStep>) -> Result<Vec<Entry>, Error> {
        let mut groups = Vec::<Vec<Creation<'a>>>::new();
        for mut bound in self.bound(self.creations(path)?) {
            if bound.iter().any(|creation| !creation.removers.is_empty()) {
                let all = members(&bound);
                let object = self.merger.object(&all, path)?;
                bound
                    .retain(|creation| creation.removers.is_empty() || self.merger.is_revived(creation, &all, &object));
            }
            let joins = |group: &[Creation<'a>]| {
                group.iter().all(|one| bound.iter().all(|other| self.are_one(one.number, other.number)))
                    && self.may_merge(group[0].number, path)
            };
            match groups.iter_mut().find(|group| joins(group)) {
                Some(group) => group.append(&mut bound),
                None => groups.extend((!bound.is_empty()).then_some(bound)),
            }
        }
        groups.iter().map(|group| self.entry(group, path)).collect()
    }

    fn creations(&self, path: &mut Vec<PathStep>) -> Result<Vec<Creation<'a>>, Error> {
        let (merger, graph) = (self.merger, self.merger.graph);
        let mut found = BTreeMap::<usize, Creation<'a>>::new();
        for (&write, object) in self.all.iter().filter_map(|write| Some((write, write.object?))) {
            let (removers, creations) = (self.removers(write), &graph.containers[object].creations);
            if creations[..] == [object] {
                found.insert(object, Creation { number: object, write, removers, edits: BTreeSet::new() });
            } else if removers.is_empty() {
                // A settlement that chooses an object keeps its identity.
                for kept in found.values_mut().filter(|found| creations.contains(&found.number)) {
                    if !std::mem::take(&mut kept.removers).is_empty() || kept.write.operation < write.operation {
                        kept.write = write;
                    }
                }
            }
        }
        for Creation { number, write, removers, edits } in found.values_mut().filter(|one| !one.removers.is_empty()) {
            let is_seen =
                |edit: usize| removers.iter().any(|by| graph.saw(*by, edit) || merger.is_legacy_merge(*by, edit));
            let is_unseen = |edit: &usize| *edit != write.link.change && merger.counts(*edit) && !is_seen(*edit);
            for container in merger.containers(*number) {
                merger.spend(container.edits.len() * removers.len())?;
                edits.extend(container.edits.iter().copied().filter(is_unseen));
            }
            if merger.containers(*number).any(|container| container.has_arrivals) {
                merger.spend(graph.changes.len())?;
                let mut arrived = BTreeSet::new();
                merger.edits_of_arrivals(&*merger.object(&[*number].into(), path)?, &mut arrived);
                // A remover has seen such an edit here only if it has seen the item arrive.
                let is_seen_here = |(edit, arrival): &(usize, usize)| {
                    removers.iter().any(|by| graph.saw(*by, *edit) && graph.saw(*by, *arrival))
                };
                edits.extend(
                    arrived
                        .into_iter()
                        .filter(|pair| merger.counts(pair.0) && !is_seen_here(pair))
                        .map(|(edit, _)| edit),
                );
            }
        }
        let mut found: Vec<_> =
            found.into_values().filter(|one| one.removers.is_empty() || !one.edits.is_empty()).collect();
        found.sort_by_key(|creation| &graph.containers[creation.number].operation);
        Ok(found)
    }

    /// Creations stay one object once a writer has edited them as one.
    fn bound(&self, creations: Vec<Creation<'a>>) -> Vec<Vec<Creation<'a>>> {
        let merger = self.merger;
        let binds = |copy: &&Container| {
            let is_chosen = || self.all.iter().any(|write| write.operation == copy.operation);
            let is_repaired = matches!(merger.rules.creations, Creations::Repaired) && merger.counts(copy.made.change);
            copy.creations.len() > 1
                && (is_repaired || copy.edits.iter().any(|edit| merger.counts(*edit)) || is_chosen())
        };
        let mut groups = Vec::<Vec<Creation<'a>>>::new();
        for creation in creations {
            let copies: Vec<_> = merger.containers(creation.number).filter(binds).collect();
            let is_bound = |group: &Vec<Creation<'a>>| {
                copies.iter().any(|copy| group.iter().any(|other| copy.creations.binary_search(&other.number).is_ok()))
            };
            let first = groups.iter().position(is_bound).unwrap_or(groups.len());
            let joined = groups.extract_if(first.., |group| is_bound(group)).flatten().chain([creation]).collect();
            groups.insert(first, joined);
        }
        groups
    }

    fn are_one(&self, one: usize, other: usize) -> bool {
        let graph = self.merger.graph;
        let (one, other) = (&graph.containers[one], &graph.containers[other]);
        one.kind == other.kind
            && one.is_fresh
            && other.is_fresh
            && !graph.sees(one.made, other.made, self.register)
            && !graph.sees(other.made, one.made, self.register)
            && !self.merger.is_legacy_merge(one.made.change, other.made.change)
            && !self.are_different_records(one, other)
    }

    /// Two bookings of one slot were created with different values at the same path. An object without plain fields is no
    /// record, but a map of records, such as the slots of a day.
    fn are_different_records(&self, one: &Container, other: &Container) -> bool {
        let (all, mut pairs) = (&self.merger.graph.containers, vec![(one, other)]);
        while let Some((one, other)) = pairs.pop() {
            if one.kind != other.kind || one.traits.is_empty() || other.traits.is_empty() {
                continue;
            }
            if one.traits.iter().any(|(field, value)| other.traits.get(field).is_some_and(|other| other != value)) {
                return true;
            }
            let parts =
                one.parts.iter().filter_map(|(field, part)| Some((&all[*part], &all[*other.parts.get(field)?])));
            pairs.extend(parts);
        }
        false
    }

    fn may_merge(&self, creation: usize, path: &[PathStep]) -> bool {
        let (merger, container) = (self.merger, &self.merger.graph.containers[creation]);
        // Twins are equal. Other Texts than those of text fields are the strings of JavaScript clients.
        if path.iter().any(|step| matches!(step, PathStep::Item(_)))
            && merger.graph.registers[self.register].write(container.made.change).initial.is_some()
        {
            return true;
        }
        (container.kind != ObjType::Text || is_text_field(merger.text, &steps(path)))
            && match merger.rules.creations {
                Creations::All => true,
                Creations::Outside(wants) => !wants.covers(&document::pointer(&steps(path))),
                Creations::Repaired => false,
            }
    }

    fn entry(&self, group: &[Creation<'a>], path: &mut Vec<PathStep>) -> Result<Entry, Error> {
        let (merger, graph) = (self.merger, self.merger.graph);
        // A revived object has the time of its last edit. But a settlement must not change which candidate is later.
        let author = |creation: &Creation<'a>| {
            let edits = creation
                .edits
                .iter()
                .copied()
                .filter(|_| creation.removers.iter().any(|by| graph.changes[*by].is_edit));
            edits.max_by_key(|edit| merger.time(*edit)).unwrap_or(creation.write.link.change)
        };
        let last = group.iter().max_by_key(|creation| (merger.time(author(creation)).0, &creation.write.operation));
        let last = last.expect("a group has a creation");
        let is_concurrent = |edit: usize| last.removers.iter().all(|by| !graph.saw(edit, *by));
        let revival = last.edits.iter().copied().max_by_key(|edit| (is_concurrent(*edit), Reverse(graph.rank(*edit))));
        let creations = members(group);
        let object = merger.object(&creations, path)?;
        Ok(Entry {
            change: last.write.link.change,
            author: author(last),
            revival,
            content: Content::Object(creations, object),
        })
    }
}

impl<'a> Merger<'a> {
    /// A creation and its copies.
    fn containers(&self, creation: usize) -> impl Iterator<Item = &'a Container> + use<'a> {
        let all = &self.graph.containers;
        all[creation].copies.iter().map(|copy| &all[*copy]).chain([&all[creation]])
    }

    /// The edits of items that have come from other lists, wherever they were made. Each with a change of an arrival.
    fn edits_of_arrivals(&self, object: &Object, edits: &mut BTreeSet<(usize, usize)>) {
        let items = if let Object::List(items) = object { &items[..] } else { &[] };
        for (position, cell) in items.iter().filter(|(_, cell)| cell.within.is_empty()) {
            let (graph, mut own) = (self.graph, Vec::new());
            for entry in &cell.entries {
                own.push(entry.change);
                if let Content::Object(creations, _) = &entry.content {
                    own.extend(
                        creations.iter().flat_map(|creation| self.containers(*creation)).flat_map(|inner| &inner.edits),
                    );
                }
            }
            let places = graph.registers[cell.register].positions.iter().map(|other| &graph.positions[*other]);
            let arrivals = places.filter(|place| place.cause == Placement::Arrival).map(|place| place.made.change);
            let arrivals = arrivals.filter(|arrival| graph.saw(graph.positions[*position].made.change, *arrival));
            for arrival in graph.latest(arrivals) {
                edits.extend(own.iter().map(|edit| (*edit, arrival)));
            }
        }
        let inner = object.cells().flat_map(|cell| &cell.entries).filter_map(|entry| entry.content.object());
        inner.for_each(|inner| self.edits_of_arrivals(inner, edits));
    }

    /// An object that a writer has seen revived stays, whatever that writer does inside it.
    fn is_revived(&self, creation: &Creation<'_>, bound: &Members, object: &Object) -> bool {
        creation.edits.iter().any(|edit| creation.removers.iter().all(|by| self.graph.saw(*edit, *by)))
            || self.has_arrived(creation, self.graph.containers[creation.number].register)
            || self.has_effect(creation, bound, object)
    }

    /// Whether one of the edits has moved an item to another list.
    fn has_arrived(&self, removed: &Creation<'_>, item: usize) -> bool {
        let mut positions =
            self.graph.registers[item].positions.iter().map(|position| &self.graph.positions[*position]);
        positions.any(|position| position.cause == Placement::Arrival && removed.edits.contains(&position.made.change))
    }

    /// Whether an object has something from the edits of a removed creation. A removal or a new order is nothing.
    fn has_effect(&self, removed: &Creation<'_>, creations: &Members, object: &Object) -> bool {
        if let Object::Text(text) = object {
            return self.has_new_words(text, creations, &removed.edits);
        }
        let is_edit = |change: usize| removed.edits.contains(&change);
        object.cells().any(|cell| {
            let register = &self.graph.registers[cell.register];
            let is_written = |change: usize| {
                let write = register.write(change);
                match &self.originals(cell.register, write)[..] {
                    [] if write.link.role.is_edit() => is_edit(change),
                    [] => register.writes().any(|write| write.value.is_some() && is_edit(write.link.change)),
                    originals => originals.iter().any(|original| is_edit(original.link.change)),
                }
            };
            let is_edited = |content: &Content| match content {
                Content::Object(creations, inner) => self.has_effect(removed, creations, inner),
                Content::Scalar(_) => register.details().increments.iter().any(|(site, _)| is_edit(site.change)),
            };
            let is_return = |change: usize| !self.originals(cell.register, register.write(change)).is_empty();
            self.has_arrived(removed, cell.register)
                || cell.absorbed.iter().any(|change| is_edit(*change) && !is_return(*change))
                || cell.entries.iter().any(|entry| is_written(entry.change) || is_edited(&entry.content))
        })
    }
}
