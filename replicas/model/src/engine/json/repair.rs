//! A repair copies the content of the [tree](super::tree) into Automerge. The core repairs after each merge, so that Automerge
//! clients and legacy edges see the result. Each replica repairs before a write, so that the write finds what its writer saw.
//!
//! A repair is no edit. Two replicas may make the same one: the next repair removes what is then in Automerge twice.

use std::collections::{BTreeMap, BTreeSet};

use automerge::transaction::Transactable;
use automerge::{AutomergeError, ChangeHash, ObjId, Prop, ROOT, Value as Found};

use super::JsonDocument;
use super::actor::ActorKind;
use super::bytes::{Changes, SeenHeads};
use super::difference::{longest_rising, text_edits};
use super::marks::ChangeMark;
use super::original::{Copier, Original};
use super::provenance::{Ends, Loser, OperationId, Provenance};
use super::replay::annotate::Extras;
use super::replay::annotation::Annotation;
use super::sites::Walked;
use super::table::from_scalar;
use super::tree::{Cell, Content, Merger, Object, Rules};
use super::walk::Order;
use super::write::{Action, Guide, PathWrite, Task, edit_text};
use crate::document;
use crate::engine::{Author, Basis, Delta, Error, WriteContext};
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::policy::{Candidate, Chooser, Conflict};

pub(crate) enum Fix {
    Put(ObjId, Prop, Original),
    Insert(ObjId, usize, (ObjId, Original)),
    Delete(ObjId, Prop),
    /// The present and the right characters of a Text.
    Text(ObjId, [Vec<char>; 2]),
}

impl Fix {
    pub(crate) fn write(&self, copier: &mut Copier<'_, '_>) -> Result<(), AutomergeError> {
        match self {
            Self::Put(container, property, value) => copier.put(container, property.clone(), value),
            Self::Insert(list, at, item) => copier.insert(list, *at, item, false),
            Self::Delete(container, property) => copier.transaction.delete(container, property.clone()),
            Self::Text(text, [old, new]) => edit_text(copier.transaction, text, text_edits(old, new), new),
        }
    }
}

#[derive(Default)]
struct Repair {
    /// In the order in which their indices are valid.
    fixes: Vec<Fix>,
    provenance: Provenance,
    /// See [`Guide::shown`].
    shown: BTreeSet<ObjId>,
}

impl Repair {
    fn new(merger: &Merger<'_>) -> Result<Self, Error> {
        let (mut repair, document) = (Self::default(), merger.document()?);
        repair.object(merger, &ROOT, &document);
        repair.record_losers(merger, &document);
        Ok(repair)
    }

    fn record_losers(&mut self, merger: &Merger<'_>, object: &Object) {
        if let Object::Text(text) = object {
            let operation = OperationId::new(&merger.graph.containers[text.latest.container].operation);
            self.provenance.losers.extend(text.unrecorded.iter().map(|loser| (operation.clone(), loser.clone())));
        }
        object.cells().filter_map(|cell| cell.shown().object()).for_each(|inner| self.record_losers(merger, inner));
    }

    fn object(&mut self, merger: &Merger<'_>, stored: &ObjId, object: &Object) {
        match object {
            Object::Text(text)
                if text.is_stored && merger.graph.containers[text.latest.container].operation == *stored => {}
            Object::Text(text) => {
                let texts = [&merger.reader.text(stored), &text.text];
                let fix = || Fix::Text(stored.clone(), texts.map(|text| text.chars().collect()));
                self.fixes.extend((texts[0] != texts[1]).then(fix));
            }
            Object::List(items) => self.items(merger, stored, items),
            Object::Map(fields) => {
                let mut found: BTreeMap<_, _> =
                    merger.reader.fields(stored).map(|field| (field.key.clone(), field)).collect();
                for (name, cell) in fields {
                    let sole = found.remove(&**name).filter(|field| !field.conflict);
                    let sole = sole.map(|field| (field.value.clone().into_value(), field.id()));
                    self.cell(merger, stored, Prop::from(&**name), sole, cell);
                }
                self.fixes.extend(found.into_keys().map(|name| Fix::Delete(stored.clone(), Prop::from(&*name))));
            }
        }
    }

    fn items(&mut self, merger: &Merger<'_>, list: &ObjId, items: &[(usize, Cell)]) {
        let wanted: BTreeMap<_, _> = items.iter().enumerate().map(|(at, (position, _))| (*position, at)).collect();
        let found: Vec<_> = merger.reader.items(list).collect();
        let place = |old: usize| Some((old, *wanted.get(&merger.graph.operations.get(&found[old].id())?.position?)?));
        let kept = longest_rising((0..found.len()).filter_map(place).collect());
        for &(old, new) in &kept {
            let sole = (!found[old].conflict).then(|| (found[old].value.clone().into_value(), found[old].id()));
            self.cell(merger, list, Prop::Seq(old), sole, &items[new].1);
        }
        let surplus = (0..found.len()).rev().filter(|old| kept.binary_search_by_key(old, |pair| pair.0).is_err());
        self.fixes.extend(surplus.map(|old| Fix::Delete(list.clone(), Prop::Seq(old))));
        let missing = (0..items.len()).filter(|new| kept.binary_search_by_key(new, |pair| pair.1).is_err());
        self.fixes.extend(missing.map(|new| Fix::Insert(list.clone(), new, merger.original_item(&items[new]))));
    }

    /// `sole` is Automerge's value, if it has exactly one.
    fn cell(
        &mut self,
        merger: &Merger<'_>,
        container: &ObjId,
        property: Prop,
        sole: Option<(Found<'_>, ObjId)>,
        cell: &Cell,
    ) {
        let graph = merger.graph;
        let found = sole.map_or_else(|| merger.reader.all(container, &property), |sole| vec![sole]);
        let stands_for = |(value, id): &(Found<'_>, ObjId), content: &Content| match (value, content) {
            (Found::Scalar(own), Content::Scalar(scalar)) => {
                **own == *scalar || from_scalar(own) == from_scalar(scalar)
            }
            (Found::Object(_), Content::Object(creations, _)) => {
                let object = graph.operations.get(id).and_then(|operation| operation.object);
                object.is_some_and(|object| graph.containers[object].creations == *creations)
            }
            _ => false,
        };
        // Automerge shows its last value. Except under `json`, that may be any candidate.
        let allowed = if merger.rules.order == Order::Lww { &cell.entries[..] } else { &cell.entries[cell.winner..] };
        let is_right = found.last().is_some_and(|last| allowed.iter().any(|entry| stands_for(last, &entry.content)));
        match found.iter().rfind(|value| is_right && stands_for(value, cell.shown())) {
            Some((_, id)) => {
                self.shown.extend((found.len() > 1).then(|| id.clone()));
                cell.shown().object().into_iter().for_each(|inner| self.object(merger, id, inner));
            }
            None => self.fixes.push(Fix::Put(container.clone(), property, merger.original(cell.shown()))),
        }
    }
}

/// The writes that list the candidates of these conflicts.
pub(super) fn listing(losers: Vec<Conflict>, loser: &dyn Fn(Candidate) -> Loser) -> Vec<PathWrite> {
    let listed = |Conflict { path, candidates, .. }| {
        let actions = candidates.into_iter().map(|candidate| Action::List(loser(candidate)));
        actions.map(move |action| PathWrite { path: document::steps(&path), action })
    };
    losers.into_iter().flat_map(listed).collect()
}

/// A document that is ready for a write.
pub(crate) struct Repaired<'a> {
    /// The heads to write to; `None` for the current ones.
    pub(crate) heads: Option<&'a [ChangeHash]>,
    pub(crate) guide: Guide,
    /// `None` if it needs no tree, or is too large to read.
    pub(crate) walked: Option<Walked>,
}

impl JsonDocument {
    /// Makes a write together with the repair that it needs. If the write changes nothing, neither does the repair.
    pub(crate) fn write_repaired(
        &mut self,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        rules: Rules<'_>,
        kind: ActorKind,
        write: impl FnOnce(&mut Self, Repaired<'_>) -> Result<Option<Changes>, Error>,
    ) -> Result<Option<Changes>, Error> {
        let read = self.graph_for(rules).and_then(|graph| {
            let merger = self.merger(heads, &graph, rules);
            let has_deletes = heads.is_none() && !self.overruled.is_empty() && !graph.upgrades.is_empty();
            Some((Some(merger.walk().ok()?), Repair::new(&merger).ok()?, has_deletes))
        });
        let (walked, Repair { fixes, provenance, shown }, has_deletes) = read.unwrap_or_default();
        let guide = Guide::new(shown, walked.as_ref());
        let is_due = !fixes.is_empty() || !provenance.losers.is_empty();
        if !is_due && !has_deletes {
            return write(self, Repaired { heads, guide, walked });
        }
        let mut next = self.clone();
        let mut changes = if has_deletes { next.record_deletes(context)? } else { Changes::default() };
        if is_due {
            changes.add(next.commit_repair(
                Extras { fixes, provenance, kind, ..Extras::default() },
                &[],
                heads,
                context,
            )?);
        }
        let heads = heads.and(changes.last()).map(|repair| [repair]);
        let repaired = Repaired { heads: heads.as_ref().map(|heads| &heads[..]), guide, walked };
        let Some(written) = write(&mut next, repaired)? else { return Ok(None) };
        changes.add(written);
        *self = next;
        Ok(Some(changes))
    }

    /// See [`MergeDocument::repair`](crate::engine::MergeDocument::repair).
    pub(super) fn repair_merge(
        &mut self,
        before: &SeenHeads,
        author: &Author,
        chooser: Chooser<'_>,
    ) -> Result<Changes, Error> {
        let mut next = self.clone();
        let mut changes = next.record_merge(before, author)?;
        if next.shape.needs_tree && !next.deleted {
            let context = WriteContext { author, time_ms: 0, number: None, base: None, seen: None };
            let rejoin = |next: &mut Self, Repaired { guide, walked, .. }: Repaired<'_>| {
                // A document resolver already gets a doubled item as one.
                let doubles = walked.filter(|_| !matches!(chooser, Chooser::Document(..))).unwrap_or_default().doubles;
                next.join_doubles(doubles, guide, author).map(Some)
            };
            changes
                .add(next.write_repaired(None, &context, chooser.into(), ActorKind::Put, rejoin)?.unwrap_or_default());
        }
        *self = next;
        Ok(changes)
    }

    /// Records overruled deletes, which are no Automerge changes. A document that only legacy replicas or clients have written
    /// also gets an empty repair, so that the tree decides all later merges.
    pub(super) fn record_merge(&mut self, before: &SeenHeads, author: &Author) -> Result<Changes, Error> {
        let context = WriteContext { author, time_ms: 0, number: None, base: None, seen: None };
        let is_legacy = self.graph_for(Chooser::Lww.into()).is_some_and(|graph| {
            let heads = graph.numbers(&before.heads);
            let is_upgraded = |by: &usize| {
                heads.iter().any(|head| graph.saw(*head, *by)) || heads.iter().all(|head| graph.saw(*by, *head))
            };
            !graph.upgrades.iter().any(is_upgraded)
        });
        let (mut next, mut changes) = (self.clone(), Changes::default());
        if is_legacy && !self.deleted && !self.is_unwritten(&before.heads) {
            changes.add(next.commit_repair(Extras::default(), &[], Some(&before.heads), &context)?);
        }
        changes.add(next.record_deletes(&context)?);
        *self = next;
        Ok(changes)
    }

    /// Keeps the values that a reapplied write has just replaced as candidates of conflicts. Returns the delta `written`
    /// with one more change. The author's writes from before `context.time_ms` do not end these conflicts.
    ///
    /// # Errors
    /// [`Error::Limit`] when the history is full; the document is unchanged.
    pub fn list_losers(
        &mut self,
        written: Delta,
        losers: Vec<Conflict>,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Delta, Error> {
        self.add_listing(written, &listing(losers, &Loser::whole), context, basis)
    }

    /// Returns the delta `written` with one more change, which is no edit.
    pub(super) fn add_listing(
        &mut self,
        written: Delta,
        writes: &[PathWrite],
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Delta, Error> {
        if writes.is_empty() || basis.has_legacy_core {
            return Ok(written);
        }
        let settings = self.settings.clone();
        let mut changes = Changes::decode(&written)?;
        let listed =
            self.write_repaired(None, context, basis.into(), ActorKind::Put, |document, Repaired { guide, .. }| {
                let extras = Extras { guide, mark: ChangeMark::Repairs, is_needed: true, ..Extras::default() };
                document.commit_with(&Task::at_paths(writes, &settings.text), &extras, 0, None, context)
            });
        changes.add(listed?.unwrap_or_default());
        Ok(changes.encode())
    }

    fn record_deletes(&mut self, context: &WriteContext<'_>) -> Result<Changes, Error> {
        let deleted = std::mem::take(&mut self.overruled);
        if deleted.is_empty() {
            return Ok(Changes::default());
        }
        let provenance = Provenance { ends: Some(Ends::All), ..Provenance::default() };
        self.commit_repair(Extras { provenance, ..Extras::default() }, &[], Some(&deleted), context)
    }

    /// Makes a change that has only an annotation, and is no edit.
    pub(super) fn commit_record(
        &mut self,
        annotation: Annotation,
        context: &WriteContext<'_>,
    ) -> Result<Changes, Error> {
        self.commit_repair(Extras { annotation: Some(annotation), ..Extras::default() }, &[], None, context)
    }

    /// Lists former documents with this key as candidates of a conflict, in one repair with the `writes`.
    pub(super) fn commit_former_lives(
        &mut self,
        lives: Vec<Candidate>,
        writes: &[PathWrite],
        context: &WriteContext<'_>,
    ) -> Result<Changes, Error> {
        let losers = lives.into_iter().map(|life| (None, Loser::whole(life))).collect();
        let provenance = Provenance { losers, ..Provenance::default() };
        self.commit_repair(Extras { provenance, ..Extras::default() }, writes, None, context)
    }

    /// A repair has the time 0: legacy replicas take it for a write, and it must lose against real ones.
    pub(super) fn commit_repair(
        &mut self,
        extras: Extras<'_>,
        writes: &[PathWrite],
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
    ) -> Result<Changes, Error> {
        let (extras, settings) =
            (Extras { mark: ChangeMark::Repairs, is_needed: true, ..extras }, self.settings.clone());
        let (task, context) = (Task::at_paths(writes, &settings.text), WriteContext { time_ms: 0, ..*context });
        Ok(self.commit_with(&task, &extras, DOCUMENT_BYTES_MAX, heads, &context)?.unwrap_or_default())
    }
}
