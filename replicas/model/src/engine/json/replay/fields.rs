//! The replay of one field or item, for a resolver of fields.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use automerge::{ChangeHash, ObjId};
use serde_json::Value;

use super::graph::{Graph, Register, RegisterWrite};
use super::plan::{Base, ChangeSet, Lineage, Link, Pasts, Plan, Role};
use super::three_way::same;
use super::{Budget, Undecided};
use crate::engine::Error;
use crate::engine::json::limits::CANDIDATES_MAX;
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::walk::{ConflictSite, Order, Reader};
use crate::policy::{Candidate, Choice, Conflict, ConflictSet, Resolution, Resolver};

/// The history of a document up to the version that is read.
pub(crate) struct History<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) pasts: Pasts<'a>,
    /// The changes of that version.
    pub(crate) scope: ChangeSet,
    pub(crate) budget: Budget,
}

impl<'a> History<'a> {
    pub(crate) fn new(reader: Reader<'a>, graph: &'a Graph) -> Self {
        let pasts = Pasts::new(graph);
        let heads = reader.heads.map_or_else(|| reader.document.get_heads(), <[_]>::to_vec);
        Self { reader, scope: pasts.of_all(&graph.numbers(&heads)), pasts, budget: Budget::default() }
    }

    /// The values in Automerge that hide edits: blind writes, and settlements that have not seen all edits.
    pub(crate) fn hiding_values(&self) -> BTreeSet<ObjId> {
        let mut hiding = BTreeSet::new();
        let registers = self.pasts.graph.irregular();
        for register in registers.filter(|register| self.reader.heads.is_some() || !register.is_decided()) {
            let lineage = Lineage::new(&self.pasts, register.writes.iter().map(|write| write.link));
            if lineage.conclusive(&self.scope).is_some() {
                continue;
            }
            let latest = lineage.latest(&self.scope).into_iter().map(|change| register.write(change));
            let latest: Vec<_> =
                latest.filter(|write| write.value.is_some() || write.link.role != Role::Edit).collect();
            if latest.len() > 1 || latest.iter().any(|write| write.link.role != Role::Edit) {
                hiding.extend(latest.into_iter().map(|write| write.operation.clone()));
            }
        }
        hiding
    }

    /// A value with the writer and the time of a change.
    pub(crate) fn candidate(&self, change: usize, value: Value) -> Candidate {
        self.reader.source(&self.pasts.graph.changes[change].hash).candidate(value)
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
    lineage: Lineage<'a>,
    /// `None` if the built-in order decides the field.
    resolver: Option<&'a dyn Resolver>,
    /// The computed bases of writes without an annotation.
    bases: RefCell<BTreeMap<usize, Option<Value>>>,
}

impl<'a> Field<'a> {
    pub(crate) fn new(
        history: &'a History<'a>,
        site: &'a ConflictSite,
        resolver: Option<&'a dyn Resolver>,
    ) -> Option<Self> {
        let graph = history.pasts.graph;
        let register = graph.register_of(site.operations.first()?)?;
        let was_edited_inside = |write: &RegisterWrite| {
            let Some(object) = write.value.as_ref().filter(|value| value.is_object()) else { return false };
            let Some(at) = site.operations.iter().position(|shown| *shown == write.operation) else { return false };
            let then = Reader { heads: Some(&[graph.changes[write.link.change].hash]), ..history.reader };
            then.value(object, &write.operation, Order::Lww).is_ok_and(|then| then != site.candidates[at].value)
        };
        let links = register.writes.iter().map(|write| match write.link.role {
            Role::Blind if resolver.is_none() => Link { role: Role::Edit, ..write.link },
            Role::Settlement | Role::Checkpoint if was_edited_inside(write) => {
                Link { role: Role::Edit, continues: false, ..write.link }
            }
            _ => write.link,
        });
        let lineage = Lineage::new(&history.pasts, links);
        Some(Self { history, site, register, lineage, resolver, bases: RefCell::default() })
    }

    /// The concurrent values, ordered by operation id. A removal is none: it loses against each value.
    pub(crate) fn candidates(&self, scope: &ChangeSet) -> Result<Vec<Candidate>, Error> {
        let changes = self.lineage.conclusive(scope).map_or_else(|| self.lineage.candidates(scope), |last| vec![last]);
        let mut candidates = self.values(changes)?;
        Ok(candidates.split_off(candidates.len().saturating_sub(CANDIDATES_MAX)))
    }

    /// The value that the built-in order shows.
    pub(crate) fn built_in(&self, scope: &ChangeSet) -> Result<Option<Candidate>, Error> {
        let changes =
            self.lineage.conclusive(scope).map_or_else(|| self.lineage.latest_edits(scope), |last| vec![last]);
        Ok(self.values(changes)?.into_iter().max_by_key(|candidate| candidate.time))
    }

    /// The settlements that no longer hold, because they have not seen all edits.
    pub(crate) fn outdated_settlements(&self) -> Vec<usize> {
        let scope = &self.history.scope;
        let mut latest = if self.lineage.conclusive(scope).is_some() { Vec::new() } else { self.lineage.latest(scope) };
        latest.retain(|change| !self.register.write(*change).link.role.is_edit());
        latest
    }

    /// The value from which all candidates have left, if there is exactly one.
    pub(crate) fn ancestor(&self) -> Option<Value> {
        self.base(self.plan(&self.history.scope).ancestor?).ok()?
    }

    pub(crate) fn plan(&self, scope: &ChangeSet) -> Plan {
        let has_value = |change: &usize| self.register.write(*change).value.is_some();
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
        let write = self.register.write(change);
        if let Some(known) = write.base.clone().or_else(|| self.bases.borrow().get(&change).cloned()) {
            return Ok(known);
        }
        let Some(shown) = write.link.shown.map(|shown| self.register.write(shown)) else { return Ok(None) };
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
        changes.sort_by_key(|change| &self.register.write(*change).operation);
        changes.into_iter().filter_map(|change| self.value(change).transpose()).collect()
    }

    /// The value of a write, with all later edits inside it.
    fn value(&self, change: usize) -> Result<Option<Candidate>, Error> {
        let write = self.register.write(change);
        let value = match self.site.operations.iter().position(|shown| *shown == write.operation) {
            Some(at) => Some(self.site.candidates[at].value.clone()),
            None => self.content(write, self.history.reader.heads)?,
        };
        Ok(value.map(|value| self.history.candidate(self.author(write), value)))
    }

    /// If a settlement replaces an object that somebody edits meanwhile, the core brings the object back. It keeps the
    /// writer and the time that it would have without the settlement.
    fn author(&self, write: &RegisterWrite) -> usize {
        let brings_back = |change: usize| self.history.pasts.graph.changes[change].mark == ChangeMark::BringsBack;
        let own = write.link.change;
        let mut earlier = std::iter::successors(Some(own), |change| self.register.write(*change).link.shown);
        let Some(first) = earlier.find(|change| !brings_back(*change)).filter(|first| *first != own) else {
            return own;
        };
        let mut writes = self.register.writes.iter().filter(|other| self.history.scope.contains(other.link.change));
        if writes.any(|other| !other.link.role.is_edit() && other.replaced.contains(&first)) { first } else { own }
    }

    fn content(&self, write: &RegisterWrite, heads: Option<&[ChangeHash]>) -> Result<Option<Value>, Error> {
        let Some(value) = &write.value else { return Ok(None) };
        let reader = Reader { heads, ..self.history.reader };
        // Increments change a counter without replacing it.
        let counters = value.is_counter().then(|| reader.all(&self.site.container, &self.site.property));
        let counted = counters.iter().flatten().find(|(_, id)| *id == write.operation);
        reader.value(counted.map_or(value, |(counter, _)| counter), &write.operation, Order::Lww).map(Some)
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
