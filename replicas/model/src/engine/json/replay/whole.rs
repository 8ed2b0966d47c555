//! The replay of a whole document, for a [`DocumentResolver`].

use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use automerge::ChangeHash;
use serde_json::{Map, Value};

use super::Undecided;
use super::annotation::{Annotation, Difference};
use super::fields::History;
use super::plan::{Base, ChangeSet, Lineage, Link, Plan, ReplayStep, Role};
use super::three_way::{ByTree, ThreeWay, TreeMerge, differing, into_fields, lookup, merged_sides, same, set};
use crate::document;
use crate::engine::Error;
use crate::engine::json::Settings;
use crate::engine::json::answers::{Rivals, StepValues};
use crate::engine::json::doubles::Double;
use crate::engine::json::graph::registers::{DOCUMENT, RegisterWrite};
use crate::engine::json::limits::WHOLE_CANDIDATES_MAX;
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::questions::OpenQuestion;
use crate::engine::json::sites::Walked;
use crate::engine::json::tree::{Content, Entry};
use crate::engine::json::walk::Order;
use crate::limits::CONFLICTS_MAX;
use crate::policy::{Candidate, Conflict, DocumentConflict, DocumentResolver, FieldWrite, Question, Side};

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
    /// The number of calls to the resolver.
    pub(crate) calls: usize,
    /// The questions of its steps.
    pub(crate) questions: Vec<OpenQuestion>,
}

impl<'a> History<'a> {
    /// The writes to the document. A late delete does not concern a document that was created again meanwhile.
    fn lineage(&'a self) -> Lineage<'a> {
        let graph = self.pasts.graph;
        let begins = self
            .scope
            .ones()
            .filter(|change| graph.changes[*change].mark == ChangeMark::Begins && self.merger.counts(*change));
        let begins: Vec<_> = begins.collect();
        let known = self.pasts.of_all(&begins);
        let counts = |link: &Link| {
            !graph.changes[link.change].deletes()
                || known.contains(link.change)
                || begins.iter().all(|begin| self.pasts.of(link.change).contains(*begin))
        };
        Lineage::new(self.pasts, self.writes().filter(counts))
    }

    fn writes(&self) -> impl Iterator<Item = Link> {
        self.pasts.graph.writes.values().copied().filter(|link| self.merger.counts(link.change))
    }
}

pub(crate) struct Whole<'a> {
    history: &'a History<'a>,
    settings: &'a Settings,
    resolver: &'a dyn DocumentResolver,
    key: &'a str,
    lineage: Lineage<'a>,
    rivals: Vec<Rivals<'a>>,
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
        let rivals = Rivals::all(history.merger);
        Self { history, settings, resolver, key, lineage: history.lineage(), rivals, bases: RefCell::default() }
    }

    pub(crate) fn replay(&self, scope: &ChangeSet) -> Result<Merged, Undecided> {
        if let Some(last) = self.lineage.conclusive(scope) {
            let is_settlement = self.lineage.link(last).is_some_and(|link| link.role == Role::Settlement);
            let record = self.history.pasts.graph.changes[last].record().filter(|_| is_settlement);
            let questions = record.map(|record| record.raised.clone()).unwrap_or_default();
            return Ok(Merged { document: self.value(last)?, questions, ..Merged::default() });
        }
        let (plan, pasts) = (self.plan(scope), self.history.pasts);
        self.history.budget.spend(plan.steps.len())?;
        let document = plan.start.map(|start| self.value(start)).transpose()?.flatten();
        let mut merged = Merged { document, blind: plan.blind, ..Merged::default() };
        let (mut included, mut latest) = (pasts.of_all(plan.start.as_slice()), plan.start);
        for step in plan.steps {
            let past = pasts.of(step.last);
            let mut values =
                StepValues { base: self.base(step.base)?, current: merged.document, incoming: self.value(step.last)? };
            for rivals in &self.rivals {
                rivals.align(self.history.merger, [&included, &past], &|change| self.value(change), &mut values)?;
            }
            let StepValues { base, current, incoming } = values;
            merged.document = current;
            // A delete has missed an edit, even if that has lost a conflict and left the document as it was.
            if same(base.as_ref(), merged.document.as_ref()) && incoming.is_some() {
                merged.document = incoming;
            } else if !same(base.as_ref(), incoming.as_ref()) && (incoming.is_some() || merged.document.is_some()) {
                let by_tree = LazyCell::new(|| self.contents(base.as_ref(), &included, step.last));
                let sides = [merged.document.as_ref(), incoming.as_ref()];
                let needs_tree = !merged.departs && sides.into_iter().flatten().any(|side| self.is_nested(side));
                let exact = needs_tree.then(|| by_tree.as_ref()?.at(&[], sides)??.as_object().cloned()).flatten();
                let current = self.side(base.as_ref(), merged.document.take(), &included, latest.unwrap_or(step.last));
                let incoming = self.side(base.as_ref(), incoming, &past, step.last);
                let lww = if exact.is_some() {
                    exact
                } else {
                    self.lww(base.as_ref(), [&current, &incoming], &|| by_tree.as_ref())?
                };
                let (key, base) = (self.key.to_owned(), base.clone().and_then(into_fields));
                let histories = [(&included, latest.unwrap_or(step.last)), (&*past, step.last)];
                self.ask(&mut merged, DocumentConflict { key, base, current, incoming, merged: lww }, histories)?;
            }
            included.union_with(&past);
            latest = latest.into_iter().chain([step.last]).max_by_key(|change| self.writer(*change).time);
        }
        Ok(merged)
    }

    fn is_nested(&self, document: &Value) -> bool {
        let mut fields = document.as_object().into_iter().flat_map(Map::values);
        !self.settings.text.is_empty() || fields.any(|field| field.is_object() || field.is_array())
    }

    /// Whether a writer saw only lives that are shown. Otherwise its annotation has deleted content.
    fn saw_shown(&self, change: usize) -> bool {
        let shown = &self.history.merger.lives.shown;
        self.history.pasts.graph.changes[change].lives.iter().all(|life| shown.binary_search(life).is_ok())
    }

    /// Deletes come last, each as a step of its own. So a delete that loses does not take back the edits before it.
    fn plan(&self, scope: &ChangeSet) -> Plan {
        let (pasts, graph) = (self.history.pasts, self.history.pasts.graph);
        let deletes = |change: &usize| graph.changes[*change].deletes();
        let (deleted, standing): (Vec<_>, Vec<_>) = self.lineage.candidates(scope).into_iter().partition(deletes);
        let edits = Lineage::new(pasts, self.history.writes().filter(|link| !deletes(&link.change)));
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

    fn contents(&self, base: Option<&Value>, included: &ChangeSet, last: usize) -> Option<TreeMerge> {
        let pasts = self.history.pasts;
        let content = |heads: &[usize]| self.content(&pasts.graph.hashes(heads), Order::Lww).ok();
        let heads = pasts.latest(included.clone());
        let marks = self.marks_of_returns(&(included | &*pasts.of(last)));
        let both = self.walk(&pasts.graph.hashes(&[&heads[..], &[last], &marks].concat()), Order::Lww).ok()?;
        let is_rewritten = |entry: &Entry| matches!(&entry.content, Content::Object(creations, _) if !pasts.graph.containers[creations[0]].is_fresh);
        let lists = both.places.iter().filter(|site| {
            base.and_then(|base| base.pointer(&site.path)).is_some_and(Value::is_array)
                && site.cell.entries.iter().any(is_rewritten)
        });
        let unmerged = lists.map(|site| document::steps(&site.path)).chain(both.doubles.iter().map(Double::list));
        let contents = [content(&heads)?, content(&[last])?, both.settle(&|_| None).into()];
        Some(TreeMerge { contents, unmerged: unmerged.collect() })
    }

    /// The changes that mark one of the `writes` as only bringing a value back. A mark follows its write, so it is missing from
    /// a side that ends with that write.
    fn marks_of_returns(&self, writes: &ChangeSet) -> Vec<usize> {
        let all = self.history.pasts.graph.registers.iter().flat_map(|register| &register.details().returns);
        let is_missing = |(mark, write): &&(usize, usize)| {
            writes.contains(*write) && !writes.contains(*mark) && self.history.merger.counts(*mark)
        };
        all.filter(is_missing).map(|(mark, _)| *mark).collect()
    }

    fn lww(
        &self,
        base: Option<&Value>,
        sides: [&Side; 2],
        by_tree: ByTree<'_, '_>,
    ) -> Result<Option<Map<String, Value>>, Error> {
        if sides[1].value.is_none() {
            return Ok(sides[0].value.clone());
        }
        let base = base.cloned().unwrap_or_else(|| self.settings.template.clone().into());
        merged_sides(&self.settings.text, &base, sides, by_tree)
    }

    /// `histories` has the changes of each side, and the latest one of them.
    fn ask(
        &self,
        result: &mut Merged,
        conflict: DocumentConflict,
        histories: [(&ChangeSet, usize); 2],
    ) -> Result<(), Undecided> {
        let decided = self.resolver.decide(&conflict).map_err(|error| Undecided::of(self.resolver.version(), error))?;
        let has_fields =
            decided.document.is_some() && conflict.current.value.is_some() && conflict.incoming.value.is_some();
        for Question { path, reason } in decided.questions {
            let steps = if has_fields { document::steps(&path) } else { Vec::new() };
            let mut question = self.question(&steps, reason, &conflict, histories);
            question.deletes = decided.document.is_none();
            if question.deletes {
                // Only the question keeps what the resolver deletes.
                let formers = self.history.merger.former_lives()?;
                if !formers.is_empty() || histories.iter().any(|(side, _)| self.lineage.latest_edits(side).len() > 1) {
                    question.widen(&formers);
                }
            }
            result.questions.push(question);
        }
        (result.document, result.calls) = (decided.document.map(Value::Object), result.calls + 1);
        result.has_delete |= conflict.current.value.is_none() || conflict.incoming.value.is_none();
        result.departs |= !same(result.document.as_ref(), conflict.merged.map(Value::Object).as_ref());
        Ok(())
    }

    fn question(
        &self,
        path: &[String],
        reason: String,
        conflict: &DocumentConflict,
        histories: [(&ChangeSet, usize); 2],
    ) -> OpenQuestion {
        let at = |document: &Option<Map<String, Value>>| lookup(&document.clone()?.into(), path).cloned();
        let ancestor = at(&conflict.base);
        let written = |(side, (included, latest)): (&Side, (&ChangeSet, usize))| {
            let value = at(&side.value);
            let edit = (!same(ancestor.as_ref(), value.as_ref())).then(|| self.last_edit(path, included)).flatten();
            let change = edit.unwrap_or(latest);
            (
                self.history.pasts.graph.changes[change].hash,
                self.history.merger.candidate(change, value.unwrap_or_default()),
            )
        };
        let (causes, candidates) =
            [&conflict.current, &conflict.incoming].into_iter().zip(histories).map(written).unzip();
        OpenQuestion::new(causes, reason, Conflict { path: document::pointer(path), ancestor, candidates })
    }

    /// The concurrent versions of the document. A deleted one is null.
    pub(crate) fn conflict(&self) -> Conflict {
        let scope = self.history.scope;
        let changes = self.lineage.candidates(scope);
        let listed = &changes[changes.len().saturating_sub(WHOLE_CANDIDATES_MAX)..];
        let candidate =
            |&change| Some(self.history.merger.candidate(change, self.value(change).ok()?.unwrap_or_default()));
        Conflict {
            path: String::new(),
            ancestor: self.lineage.plan(scope).ancestor.and_then(|ancestor| self.base(ancestor).ok()?),
            candidates: listed.iter().filter_map(candidate).collect(),
        }
    }

    fn writer(&self, change: usize) -> Candidate {
        self.history.merger.candidate(change, Value::Null)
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
        let (merger, graph) = (self.history.merger, self.history.pasts.graph);
        let (mut register, mut within, mut last) = (DOCUMENT, vec![DOCUMENT], None);
        for name in path {
            let inner = graph.registers[register].details().fields.get(name.as_str());
            let Some(inner) = inner.filter(|_| !within.is_empty()) else { break };
            register = *inner;
            let counts = |write: &&RegisterWrite| {
                included.contains(write.link.change) && merger.counts_in(write.site(), &within)
            };
            let writes = graph.registers[register].writes().filter(counts);
            let edits =
                graph.latest(writes.clone().filter(|write| write.link.role.is_edit()).map(|write| write.link.change));
            let is_replaced = |change: usize| edits.iter().any(|edit| *edit != change && graph.saw(*edit, change));
            let objects = writes.filter_map(|write| write.object.filter(|_| !is_replaced(write.link.change)));
            within = objects.flat_map(|object| graph.containers[object].creations.iter().copied()).collect();
            within.sort_unstable();
            let time = |change: usize| (self.writer(change).time, graph.rank(change));
            let edits = edits.into_iter().map(|edit| graph.registers[register].write(edit));
            last = edits.max_by_key(|write| (write.value.is_some(), time(write.link.change))).or(last);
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
            _ if !self.saw_shown(change) => self.content(&heads, Order::Lww)?,
            Some(annotation) => self.annotated(annotation, &heads, |field| &field.before)?,
            None if node.is_plain || node.is_of_client() => self.content(&heads, Order::Automerge)?,
            None => return self.computed_base(change, &heads),
        }))
    }

    fn value(&self, change: usize) -> Result<Option<Value>, Undecided> {
        let node = &self.history.pasts.graph.changes[change];
        Ok(Some(match &node.annotation {
            _ if node.deletes() => return Ok(None),
            _ if node.mark == ChangeMark::Begins || !self.saw_shown(change) => {
                self.content(&[node.hash], Order::Lww)?
            }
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
        let merge = ThreeWay { text: &self.settings.text, incoming_wins: &|_| true, by_tree: &|| None };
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
        let mut merger = self.history.merger.at(heads);
        merger.rules.order = order;
        merger.lives.shown =
            merger.lives.shown.iter().copied().filter(|life| self.history.merger.counts(*life)).collect();
        merger.walk()
    }

    fn content(&self, heads: &[ChangeHash], order: Order) -> Result<Value, Error> {
        Ok(Value::Object(self.walk(heads, order)?.settle(&|_| None)))
    }
}
