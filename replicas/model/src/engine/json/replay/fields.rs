//! The replay of one field or item, for a resolver of fields.

use std::cell::RefCell;
use std::collections::BTreeMap;

use automerge::{ChangeHash, Value as Found};
use serde_json::Value;

use super::plan::{Base, ChangeSet, Lineage, Link, Pasts, Plan, Role};
use super::three_way::same;
use super::{Budget, Undecided};
use crate::document;
use crate::engine::Error;
use crate::engine::json::graph::registers::{Register, RegisterWrite};
use crate::engine::json::limits::CANDIDATES_MAX;
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::sites::ConflictSite;
use crate::engine::json::table::from_scalar;
use crate::engine::json::tree::{Merger, PathStep};
use crate::policy::{Candidate, Choice, Conflict, ConflictSet, Resolution, Resolver};

/// The history of a document up to the version that is read.
pub(crate) struct History<'a> {
    pub(crate) merger: &'a Merger<'a>,
    pub(crate) pasts: &'a Pasts<'a>,
    /// The changes of that version.
    pub(crate) scope: &'a ChangeSet,
    pub(crate) budget: Budget,
}

impl<'a> History<'a> {
    pub(crate) fn new(merger: &'a Merger<'a>) -> Self {
        Self { merger, pasts: &merger.pasts, scope: merger.scope(), budget: Budget::default() }
    }
}

/// A replay before its last call. The last calls for all fields of a document are made as one.
pub(crate) enum Replayed {
    Value(Option<Candidate>),
    Ask(Conflict),
}

/// The writes to a contested field or item.
pub(crate) struct Field<'a> {
    history: &'a History<'a>,
    site: &'a ConflictSite,
    register: &'a Register,
    /// An edit that revives an object counts as a write of that object.
    revivals: BTreeMap<usize, RegisterWrite>,
    lineage: Lineage<'a>,
    /// `None` if the built-in order decides the field.
    resolver: Option<&'a dyn Resolver>,
    /// The computed bases of writes without an annotation.
    bases: RefCell<BTreeMap<usize, Option<Value>>>,
}

impl<'a> Field<'a> {
    pub(crate) fn new(history: &'a History<'a>, site: &'a ConflictSite, resolver: Option<&'a dyn Resolver>) -> Self {
        let (merger, graph) = (history.merger, history.pasts.graph);
        let register = &graph.registers[site.cell.register];
        let revivals = site.cell.entries.iter().filter_map(|entry| {
            let link = Link { change: entry.revival?, role: Role::Edit, shown: Some(entry.change), continues: false };
            let write = register.write(entry.change).clone();
            Some((link.change, RegisterWrite { link, replaced: vec![entry.change], base: None, ..write }))
        });
        let (revivals, lineage) = (revivals.collect(), Lineage::new(history.pasts, std::iter::empty()));
        let field = Self { history, site, register, revivals, lineage, resolver, bases: RefCell::default() };
        let was_edited_inside = |write: &RegisterWrite| {
            let is_new = write.object.is_some_and(|object| graph.containers[object].creations[..] == [object]);
            let Some(at) = field.listed(write).filter(|_| is_new) else { return false };
            let then = field.content(write, Some(&[graph.changes[write.link.change].hash]));
            then.is_ok_and(|then| then.as_ref() != Some(&site.candidates[at].value))
        };
        let writes = register.writes().filter(|write| merger.counts_in(write.site(), &site.cell.within));
        let writes = writes.filter(|write| !field.revivals.contains_key(&write.link.change));
        let links = writes.chain(field.revivals.values()).map(|write| match write.link.role {
            Role::Blind if resolver.is_none() => Link { role: Role::Edit, ..write.link },
            Role::Settlement | Role::Checkpoint if was_edited_inside(write) => {
                Link { role: Role::Edit, continues: false, ..write.link }
            }
            _ => write.link,
        });
        let mut links: Vec<_> = links.collect();
        links.sort_by_key(|link| link.change);
        Self { lineage: Lineage::new(history.pasts, links.into_iter()), ..field }
    }

    fn write(&self, change: usize) -> &RegisterWrite {
        self.revivals.get(&change).unwrap_or_else(|| self.register.write(change))
    }

    /// The index of the site's candidate that a write has made.
    fn listed(&self, write: &RegisterWrite) -> Option<usize> {
        self.site.operations.iter().position(|shown| *shown == write.operation)
    }

    /// Adds the edits that the tree shows. A write may build on one of them without having seen it.
    fn with_listed(&self, mut changes: Vec<usize>, scope: &ChangeSet) -> Vec<usize> {
        let listed = self.site.cell.entries.iter().map(|entry| entry.revival.unwrap_or(entry.change));
        changes.extend(listed.filter(|change| scope == self.history.scope && self.write(*change).link.role.is_edit()));
        changes
    }

    /// The concurrent values, ordered by operation id. A removal is none: it loses against each value.
    pub(crate) fn candidates(&self, scope: &ChangeSet) -> Result<Vec<Candidate>, Error> {
        let changes = self.lineage.conclusive(scope).map_or_else(|| self.lineage.candidates(scope), |last| vec![last]);
        let mut candidates = self.values(self.with_listed(changes, scope))?;
        Ok(candidates.split_off(candidates.len().saturating_sub(CANDIDATES_MAX)))
    }

    /// The value that the built-in order shows.
    pub(crate) fn built_in(&self, scope: &ChangeSet) -> Result<Option<Candidate>, Error> {
        let changes =
            self.lineage.conclusive(scope).map_or_else(|| self.lineage.latest_edits(scope), |last| vec![last]);
        Ok(self.values(self.with_listed(changes, scope))?.into_iter().max_by_key(|candidate| candidate.time))
    }

    /// The settlements that no longer hold, because they have not seen all edits.
    pub(crate) fn outdated_settlements(&self) -> Vec<usize> {
        let scope = self.history.scope;
        let mut latest = if self.lineage.conclusive(scope).is_some() { Vec::new() } else { self.lineage.latest(scope) };
        latest.retain(|change| !self.write(*change).link.role.is_edit());
        latest
    }

    /// The value from which all candidates have left, if there is exactly one.
    pub(crate) fn ancestor(&self) -> Option<Value> {
        match self.site.text() {
            Some(text) => Some(text.ancestor().into()),
            None => self.base(self.plan(self.history.scope).ancestor?).ok()?,
        }
    }

    pub(crate) fn plan(&self, scope: &ChangeSet) -> Plan {
        let has_value = |change: &usize| self.write(*change).value.is_some();
        let (values, removals): (Vec<_>, Vec<_>) = self.lineage.latest_edits(scope).into_iter().partition(has_value);
        if removals.is_empty() {
            return self.lineage.plan(scope);
        }
        // A removal takes back the writes that only its writer has seen.
        self.lineage.plan(&self.history.pasts.of_all(&values))
    }

    pub(crate) fn replay(&self, scope: &ChangeSet) -> Result<Replayed, Undecided> {
        let conflict = |ancestor, candidates| Conflict { path: self.site.path.clone(), ancestor, candidates };
        let mut candidates = self.candidates(scope)?;
        let Some(resolver) = self.resolver else { return Ok(Replayed::Value(self.built_in(scope)?)) };
        if self.site.text().is_some() && !self.site.losers.is_empty() {
            let ancestor = self.ancestor().filter(|_| resolver.wants().ancestor);
            return Ok(Replayed::Ask(conflict(ancestor, [&self.site.losers[..], &candidates].concat())));
        }
        if candidates.len() < 2 {
            return Ok(Replayed::Value(candidates.pop()));
        }
        if !resolver.wants().ancestor {
            return Ok(Replayed::Ask(conflict(None, candidates)));
        }
        let plan = self.plan(scope);
        if let Some(ancestor) = plan.ancestor {
            self.history.budget.spend(1)?;
            return Ok(Replayed::Ask(conflict(self.base(ancestor)?, candidates)));
        }
        self.history.budget.spend(plan.steps.len())?;
        let mut replayed = Replayed::Value(plan.start.map(|start| self.value(start)).transpose()?.flatten());
        for step in plan.steps {
            let (base, incoming) = (self.base(step.base)?, self.value(step.last)?);
            let is_base = |side: &Option<Candidate>| same(base.as_ref(), side.as_ref().map(|side| &side.value));
            if is_base(&incoming) {
                continue;
            }
            replayed = match (self.finish(replayed)?, incoming) {
                (current, incoming) if is_base(&current) => Replayed::Value(incoming),
                (Some(current), Some(incoming)) => Replayed::Ask(conflict(base, vec![current, incoming])),
                (current, incoming) => Replayed::Value(current.or(incoming)),
            };
        }
        Ok(replayed)
    }

    fn finish(&self, replayed: Replayed) -> Result<Option<Candidate>, Undecided> {
        match replayed {
            Replayed::Value(value) => Ok(value),
            Replayed::Ask(conflict) => {
                let resolver = self.resolver.expect("only a replay with a resolver has a call to make");
                Ok(ask(resolver, vec![conflict])?.values.pop().flatten())
            }
        }
    }

    fn base(&self, base: Base) -> Result<Option<Value>, Undecided> {
        let graph = self.history.pasts.graph;
        let change = match base {
            Base::After(change) => return Ok(self.value(change)?.map(|written| written.value)),
            Base::Before(change) => change,
        };
        let write = self.write(change);
        if let Some(known) = write.base.clone().or_else(|| self.bases.borrow().get(&change).cloned()) {
            return Ok(known);
        }
        let Some(shown) = write.link.shown.map(|shown| self.write(shown)) else { return Ok(None) };
        if write.link.role == Role::Blind || (write.replaced.len() == 1 && shown.link.role != Role::Blind) {
            return Ok(self.content(shown, Some(&graph.hashes(&graph.changes[change].parents)))?);
        }
        let scope = self.history.pasts.before(change);
        let seen = match self.history.budget.nested(|| self.finish(self.replay(&scope)?)) {
            // The writer saw the same fallback.
            Err(Undecided::Plugin(_)) => self.built_in(&scope)?,
            seen => seen?,
        };
        Ok(self.bases.borrow_mut().entry(change).or_insert(seen.map(|seen| seen.value)).clone())
    }

    fn values(&self, mut changes: Vec<usize>) -> Result<Vec<Candidate>, Error> {
        changes.sort_by_key(|change| &self.write(*change).operation);
        changes.dedup_by_key(|change| &self.write(*change).operation);
        changes.retain(|change| !self.site.cell.absorbed.contains(change) || self.revivals.contains_key(change));
        changes.into_iter().filter_map(|change| self.value(change).transpose()).collect()
    }

    /// The value of a write, with all later edits inside it.
    fn value(&self, change: usize) -> Result<Option<Candidate>, Error> {
        let write = self.write(change);
        let (author, listed) = (self.author(write), self.listed(write).map(|at| &self.site.candidates[at]));
        let value = match listed {
            Some(listed) if author == change => return Ok(Some(listed.clone())),
            Some(listed) => Some(listed.value.clone()),
            None => self.content(write, None)?,
        };
        Ok(value.map(|value| self.history.merger.candidate(author, value)))
    }

    /// If a settlement replaces an object that somebody edits meanwhile, a legacy core brings it back. It keeps the
    /// writer and the time that it would have without the settlement.
    fn author(&self, write: &RegisterWrite) -> usize {
        let brings_back = |change: usize| self.history.pasts.graph.changes[change].mark == ChangeMark::Repairs;
        let own = write.link.change;
        let mut earlier = std::iter::successors(Some(own), |change| self.write(*change).link.shown);
        let Some(first) = earlier.find(|change| !brings_back(*change)).filter(|first| *first != own) else {
            return own;
        };
        let mut writes = self.register.writes().filter(|other| self.history.scope.contains(other.link.change));
        if writes.any(|other| !other.link.role.is_edit() && other.replaced.contains(&first)) { first } else { own }
    }

    /// The value of a write at past `heads`, or in the version that is read.
    fn content(&self, write: &RegisterWrite, heads: Option<&[ChangeHash]>) -> Result<Option<Value>, Error> {
        let past = || heads.map(|heads| self.history.merger.at(heads));
        match (&write.value, write.object) {
            (_, Some(object)) => {
                let past = past();
                let merger = past.as_ref().unwrap_or(self.history.merger);
                let mut path =
                    document::steps(&self.site.path).into_iter().map(|step| PathStep::Field(step.into())).collect();
                merger.value(&*merger.object(&merger.graph.containers[object].creations, &mut path)?).map(Some)
            }
            (Some(Found::Scalar(counter)), _) if counter.is_counter() => {
                let past = past();
                let merger = past.as_ref().unwrap_or(self.history.merger);
                Ok(Some(from_scalar(&merger.incremented(counter, self.site.cell.register, &[write.site()]))))
            }
            (Some(Found::Scalar(scalar)), _) => Ok(Some(from_scalar(scalar))),
            _ => Ok(None),
        }
    }
}

/// The checked answer of a resolver.
#[derive(Default)]
pub(crate) struct Chosen {
    /// One value for each conflict. A computed value has the writer and the time of the latest candidate.
    pub(crate) values: Vec<Option<Candidate>>,
    pub(crate) notes: Vec<(String, Value)>,
}

/// Calls a resolver, unless there is no conflict.
pub(crate) fn ask(resolver: &dyn Resolver, conflicts: Vec<Conflict>) -> Result<Chosen, Undecided> {
    if conflicts.is_empty() {
        return Ok(Chosen::default());
    }
    let (asked, plugin) = (ConflictSet { conflicts }, resolver.digest());
    let Resolution { choices, notes } = resolver.resolve(&asked).map_err(|error| Undecided::of(plugin, error))?;
    if choices.len() != asked.conflicts.len() {
        let reason = format!("it made {} choices for {} conflicts", choices.len(), asked.conflicts.len());
        return Err(Undecided::failure(plugin, &reason));
    }
    let chosen = |(choice, Conflict { path, candidates, .. })| match choice {
        Choice::Remove => Ok(None),
        Choice::Value(value) => {
            let source = candidates.into_iter().max_by_key(|candidate| (candidate.value == value, candidate.time));
            Ok(source.map(|source| Candidate { value, ..source }))
        }
        Choice::Candidate(index) => candidates.get(index as usize).cloned().map(Some).ok_or_else(|| {
            Undecided::failure(plugin, &format!("it chose candidate {index} of {} at {path}", candidates.len()))
        }),
    };
    Ok(Chosen { values: choices.into_iter().zip(asked.conflicts).map(chosen).collect::<Result<_, _>>()?, notes })
}
