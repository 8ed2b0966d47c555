//! The replay of a whole document, for a [`DocumentResolver`].

use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use automerge::{ChangeHash, ROOT};
use serde_json::{Map, Value};

use super::Undecided;
use super::annotation::{Annotation, Difference};
use super::fields::History;
use super::graph::Slot;
use super::plan::{Base, ChangeSet, Lineage, Link, Plan, ReplayStep};
use super::three_way::{ByAutomerge, ThreeWay, differing, into_fields, lookup, merged_sides, same, set};
use crate::document;
use crate::engine::Error;
use crate::engine::json::Settings;
use crate::engine::json::limits::WHOLE_CANDIDATES_MAX;
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::walk::{Order, Reader, Walked};
use crate::limits::CONFLICTS_MAX;
use crate::policy::{Candidate, Conflict, DocumentConflict, DocumentResolver, FieldWrite, Side};

/// The result of a replay.
#[derive(Default)]
pub(crate) struct Merged {
    /// `None` if the document is deleted.
    pub(crate) document: Option<Value>,
    /// Whether the resolver has decided anything else than `lww` would.
    pub(crate) departs: bool,
    /// Whether a delete has met an edit.
    pub(crate) has_delete: bool,
    /// See [`Plan::blind`].
    pub(crate) blind: usize,
}

impl<'a> History<'a> {
    /// The writes to the document. A late delete does not concern a document that was created again meanwhile.
    fn lineage(&'a self) -> Lineage<'a> {
        let graph = self.pasts.graph;
        let begins = self.scope.ones().filter(|change| graph.changes[*change].mark == ChangeMark::Begins);
        let begins: Vec<_> = begins.collect();
        let known = self.pasts.of_all(&begins);
        let counts = |link: &Link| {
            !graph.changes[link.change].deletes()
                || known.contains(link.change)
                || begins.iter().all(|begin| self.pasts.of(link.change).contains(*begin))
        };
        Lineage::new(&self.pasts, graph.writes.values().copied().filter(counts))
    }

    /// Whether deletes have seen all edits, even if none of them has seen all.
    pub(crate) fn is_deleted(&'a self) -> bool {
        let changes = &self.pasts.graph.changes;
        self.scope.ones().any(|change| changes[change].deletes())
            && self.lineage().latest_edits(&self.scope).iter().all(|change| changes[*change].deletes())
    }
}

pub(crate) struct Whole<'a> {
    history: &'a History<'a>,
    settings: &'a Settings,
    resolver: &'a dyn DocumentResolver,
    key: &'a str,
    lineage: Lineage<'a>,
    /// The computed bases of writes without an annotation.
    bases: RefCell<BTreeMap<usize, Option<Value>>>,
}

impl<'a> Whole<'a> {
    pub(crate) fn new(
        history: &'a History<'a>,
        settings: &'a Settings,
        resolver: &'a dyn DocumentResolver,
        key: &'a str,
    ) -> Self {
        Self { history, settings, resolver, key, lineage: history.lineage(), bases: RefCell::default() }
    }

    pub(crate) fn replay(&self, scope: &ChangeSet) -> Result<Merged, Undecided> {
        if let Some(last) = self.lineage.conclusive(scope) {
            return Ok(Merged { document: self.value(last)?, ..Merged::default() });
        }
        let (plan, pasts) = (self.plan(scope), &self.history.pasts);
        self.history.budget.spend(plan.steps.len())?;
        let document = plan.start.map(|start| self.value(start)).transpose()?.flatten();
        let mut merged = Merged { document, blind: plan.blind, ..Merged::default() };
        let (mut included, mut latest) = (pasts.of_all(plan.start.as_slice()), plan.start);
        for step in plan.steps {
            let (base, incoming) = (self.base(step.base)?, self.value(step.last)?);
            let past = pasts.of(step.last);
            if same(base.as_ref(), merged.document.as_ref()) {
                merged.document = incoming;
            } else if !same(base.as_ref(), incoming.as_ref()) && (incoming.is_some() || merged.document.is_some()) {
                let current = self.side(base.as_ref(), merged.document.take(), &included, latest.unwrap_or(step.last));
                let incoming = self.side(base.as_ref(), incoming, &past, step.last);
                let by_automerge = LazyCell::new(|| self.contents(&included, step.last));
                let lww = self.lww(base.as_ref(), [&current, &incoming], &|| by_automerge.as_ref())?;
                let (key, base) = (self.key.to_owned(), base.and_then(into_fields));
                self.ask(&mut merged, DocumentConflict { key, base, current, incoming, merged: lww })?;
            }
            included.union_with(&past);
            latest = latest.into_iter().chain([step.last]).max_by_key(|change| self.writer(*change).time);
        }
        Ok(merged)
    }

    /// Deletes come last, each as a step of its own. So a delete that loses does not take back the edits before it.
    fn plan(&self, scope: &ChangeSet) -> Plan {
        let (pasts, graph) = (&self.history.pasts, self.history.pasts.graph);
        let deletes = |change: &usize| graph.changes[*change].deletes();
        let (deleted, standing): (Vec<_>, Vec<_>) = self.lineage.candidates(scope).into_iter().partition(deletes);
        let edits = Lineage::new(pasts, graph.writes.values().copied().filter(|link| !deletes(&link.change)));
        let (mut scope, mut last, alive) = (scope.clone(), Vec::new(), pasts.of_all(&standing));
        for delete in deleted {
            if edits.latest_edits(&(&*pasts.of(delete) & &alive)).is_empty() {
                // The others have created their document without knowing of the deleted one.
                scope.difference_with(&pasts.of(delete));
            } else {
                last.push(ReplayStep { base: Base::Before(delete), last: delete });
            }
        }
        let mut plan = edits.plan(&scope);
        plan.steps.extend(last);
        plan
    }

    /// Automerge's content for the two sides of a step, and for both together.
    fn contents(&self, included: &ChangeSet, last: usize) -> Option<[Value; 3]> {
        let pasts = &self.history.pasts;
        let content = |heads: &[usize]| self.content(&pasts.graph.hashes(heads), Order::Lww).ok();
        let heads = pasts.latest(included.clone());
        Some([content(&heads)?, content(&[last])?, content(&[&heads[..], &[last]].concat())?])
    }

    fn lww(
        &self,
        base: Option<&Value>,
        sides: [&Side; 2],
        by_automerge: ByAutomerge<'_, '_>,
    ) -> Result<Option<Map<String, Value>>, Error> {
        let base = base.cloned().map_or_else(|| self.content(self.settings.genesis.as_slice(), Order::Lww), Ok)?;
        merged_sides(&self.settings.text, &base, sides, by_automerge)
    }

    fn ask(&self, result: &mut Merged, conflict: DocumentConflict) -> Result<(), Undecided> {
        let decided = self.resolver.merge(&conflict).map_err(|error| Undecided::of(self.resolver.version(), error))?;
        result.document = decided.map(Value::Object);
        result.has_delete |= conflict.current.value.is_none() || conflict.incoming.value.is_none();
        result.departs |= !same(result.document.as_ref(), conflict.merged.map(Value::Object).as_ref());
        Ok(())
    }

    /// The concurrent versions of the document. A deleted one is null.
    pub(crate) fn conflict(&self) -> Conflict {
        let scope = &self.history.scope;
        let changes = self.lineage.candidates(scope);
        let listed = &changes[changes.len().saturating_sub(WHOLE_CANDIDATES_MAX)..];
        let candidate = |&change| Some(self.history.candidate(change, self.value(change).ok()?.unwrap_or_default()));
        Conflict {
            path: String::new(),
            ancestor: self.lineage.plan(scope).ancestor.and_then(|ancestor| self.base(ancestor).ok()?),
            candidates: listed.iter().filter_map(candidate).collect(),
        }
    }

    fn writer(&self, change: usize) -> Candidate {
        self.history.candidate(change, Value::Null)
    }

    /// The side that consists of the changes `included`.
    fn side(&self, base: Option<&Value>, value: Option<Value>, included: &ChangeSet, latest: usize) -> Side {
        let descends = |_: &[String], [before, after]: [Option<&Value>; 2]| match after {
            Some(Value::Object(fields)) => !fields.is_empty() || before.is_some_and(Value::is_object),
            _ => false,
        };
        let paths = differing([base, value.as_ref()], &descends).into_iter().filter(|path| !path.is_empty());
        let fields = paths.take(CONFLICTS_MAX).map(|path| {
            let Candidate { origin, time, .. } = self.writer(self.last_edit(&path, included).unwrap_or(latest));
            FieldWrite { path: document::pointer(&path), origin, time }
        });
        let mut fields: Vec<_> = fields.collect();
        fields.sort_by(|one, other| one.path.cmp(&other.path));
        let Candidate { origin, time, .. } = self.writer(latest);
        Side { value: value.and_then(into_fields), origin, time, fields }
    }

    /// The change that has last written a field. `None` for a list or a text, which changes without being written.
    fn last_edit(&self, path: &[String], included: &ChangeSet) -> Option<usize> {
        let (pasts, mut containers) = (&self.history.pasts, vec![ROOT]);
        let mut last = None;
        for name in path {
            let slots = std::mem::take(&mut containers).into_iter().map(|map| Slot::Field(map, name.clone()));
            let mut edits = Vec::new();
            for register in slots.filter_map(|slot| pasts.graph.register(&slot)) {
                let mut unseen = included.clone();
                for write in register.writes.iter().rev() {
                    if unseen.contains(write.link.change) {
                        containers.push(write.operation.clone());
                        if write.link.role.is_edit() {
                            unseen.difference_with(&pasts.of(write.link.change));
                            edits.push(write);
                        }
                    }
                }
            }
            let time = |change: usize| (self.writer(change).time, pasts.graph.rank(change));
            last = edits.into_iter().max_by_key(|write| (write.value.is_some(), time(write.link.change))).or(last);
        }
        let is_sequence = |value: &automerge::Value<'_>| value.to_objtype().is_some_and(|kind| kind.is_sequence());
        last.filter(|write| !write.value.as_ref().is_some_and(is_sequence)).map(|write| write.link.change)
    }

    fn base(&self, base: Base) -> Result<Option<Value>, Undecided> {
        let graph = self.history.pasts.graph;
        let change = match base {
            Base::After(change) => return self.value(change),
            Base::Before(change) => change,
        };
        let node = &graph.changes[change];
        let heads = graph.hashes(&node.parents);
        let creates = node.mark == ChangeMark::Begins
            || heads.iter().all(|head| Some(*head) == self.settings.genesis)
            || (node.annotation.is_some() && node.parents.iter().all(|parent| graph.changes[*parent].deletes()));
        Ok(Some(match &node.annotation {
            _ if creates => return Ok(None),
            Some(annotation) => self.annotated(annotation, &heads, |field| &field.before)?,
            None if node.is_plain || node.is_of_client() => self.content(&heads, Order::Automerge)?,
            None => return self.computed_base(change, &heads),
        }))
    }

    fn value(&self, change: usize) -> Result<Option<Value>, Undecided> {
        let node = &self.history.pasts.graph.changes[change];
        Ok(Some(match &node.annotation {
            _ if node.deletes() => return Ok(None),
            _ if node.mark == ChangeMark::Begins => self.content(&[node.hash], Order::Lww)?,
            Some(annotation) => self.annotated(annotation, &[node.hash], |field| &field.after)?,
            None if node.is_plain || node.is_of_client() => self.content(&[node.hash], Order::Automerge)?,
            None => return self.computed_value(change),
        }))
    }

    fn annotated(
        &self,
        annotation: &Annotation,
        heads: &[ChangeHash],
        value: fn(&Difference) -> &Option<Value>,
    ) -> Result<Value, Error> {
        let mut document = match &annotation.seen {
            Some(seen) => Value::Object(seen.clone()),
            None => self.content(heads, Order::Lww)?,
        };
        for field in &annotation.differences {
            set(&mut document, &field.path, value(field).clone());
        }
        Ok(document)
    }

    /// The base of a write by an earlier release, or under another policy.
    fn computed_base(&self, change: usize, heads: &[ChangeHash]) -> Result<Option<Value>, Undecided> {
        if let Some(known) = self.bases.borrow().get(&change) {
            return Ok(known.clone());
        }
        let seen = match self.history.budget.nested(|| self.replay(&self.history.pasts.before(change))) {
            Ok(Merged { document: None, .. }) | Err(Undecided::Plugin(_)) => Some(self.content(heads, Order::Lww)?),
            seen => seen?.document,
        };
        Ok(self.bases.borrow_mut().entry(change).or_insert(seen).clone())
    }

    /// The value of such a write. It has changed only some fields in Automerge, and the others keep their decisions.
    fn computed_value(&self, change: usize) -> Result<Option<Value>, Undecided> {
        let graph = self.history.pasts.graph;
        let node = &graph.changes[change];
        let after = self.walk(&[node.hash], Order::Lww)?;
        let written = Value::Object(after.settle(&|_| None));
        // A new resolver does not reopen the merges of the past.
        if after.places.is_empty() && !node.follows_annotation {
            return Ok(Some(written));
        }
        let earlier = |change: &usize| {
            let before = self.lineage.link(*change).filter(|link| link.continues)?.shown?;
            graph.changes[before].annotation.is_none().then_some(before)
        };
        let first = std::iter::successors(Some(change), earlier).last().unwrap_or(change);
        let before = self.walk(&graph.hashes(&graph.changes[first].parents), Order::Lww)?;
        let (content, seen) = (Value::Object(before.settle(&|_| None)), self.base(Base::Before(first))?);
        let merge = ThreeWay { text: &self.settings.text, incoming_wins: &|_| true, by_automerge: &|| None };
        let value = merge.at(&mut Vec::new(), [Some(&content), seen.as_ref().or(Some(&content)), Some(&written)])?;
        let Some(mut value) = value else { return Ok(None) };
        // A write can end a conflict with the value that the built-in order has shown before.
        let open: BTreeSet<_> = after.places.iter().map(|site| &site.operations).collect();
        for site in before.places.iter().filter(|site| !open.contains(&site.operations)) {
            let path = document::steps(&site.path);
            if let Some(field) = lookup(&written, &path) {
                set(&mut value, &path, Some(field.clone()));
            }
        }
        Ok(Some(value))
    }

    fn walk(&self, heads: &[ChangeHash], order: Order) -> Result<Walked, Error> {
        Reader { heads: Some(heads), ..self.history.reader }.walk(order)
    }

    fn content(&self, heads: &[ChangeHash], order: Order) -> Result<Value, Error> {
        Ok(Value::Object(self.walk(heads, order)?.settle(&|_| None)))
    }
}
