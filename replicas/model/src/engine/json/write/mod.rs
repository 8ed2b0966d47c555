//! Turns a write into operations of an Automerge transaction, with as few operations as possible. Maps, lists and Texts
//! that exist already are changed only where they differ. Scalars are replaced.
//!
//! A write ends a conflict only if it replaces the field or item. A value that a resolver computed exists in the view
//! but not in Automerge. It is written only if the writer changed it.

mod lists;
mod texts;
mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use automerge::transaction::{Transactable, Transaction};
use automerge::{ActorId, AutomergeError, ObjId, ObjType, Prop, ROOT, ReadDoc, ScalarValue, Value as Found};
use serde_json::{Map, Value};

pub(super) use self::texts::edit_text;
use self::transfers::Transfers;
use super::original::{Copier, Original, Source, shown_value};
use super::provenance::{Loser, OperationId, Provenance};
use super::sites::Walked;
use super::splice::TextSplice;
use super::table::{is_text_field, same, to_automerge, to_scalar};
use crate::document;

/// The kind of a write. It decides which fields are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMode {
    /// A PUT to a document that the writer saw. Only the differences are written.
    Replace,
    /// The first PUT to a document. Fields of the template that are missing in the body stay.
    Begin,
    /// A merge patch. Plain values in it are written even if they stay the same, unless the object around them stays the
    /// same too, or the patch is a repetition.
    Patch,
    AtPaths,
    /// Splices of Texts.
    Splice,
}

pub(crate) struct PathWrite {
    /// The path of a field or item in the view.
    pub(crate) path: Vec<String>,
    pub(crate) action: Action,
}

pub(crate) enum Action {
    Remove,
    /// Replaces all candidates.
    Write(Value),
    /// Replaces all candidates with the shown one, which keeps its identity.
    Keep,
    /// Writes the differences.
    Edit {
        seen: Value,
        wanted: Value,
    },
    /// Lists another candidate.
    List(Loser),
    /// Names the shown value in [`Provenance::returns`].
    MarkReturn,
}

impl From<Option<Value>> for Action {
    fn from(value: Option<Value>) -> Self {
        value.map_or(Self::Remove, Self::Write)
    }
}

/// What a writer must know about the conflicts of a document.
#[derive(Default, Clone)]
pub(crate) struct Guide {
    /// Where Automerge has several values, the one that readers see.
    shown: BTreeSet<ObjId>,
    /// By path, the value that the built-in order picks.
    contested: BTreeMap<Vec<String>, Value>,
    /// By path, the lines of a text that have lost.
    losers: BTreeMap<Vec<String>, Vec<Loser>>,
}

impl Guide {
    pub(super) fn new(shown: BTreeSet<ObjId>, walked: Option<&Walked>) -> Self {
        let sites = || walked.iter().flat_map(|walked| &walked.places).map(|site| (document::steps(&site.path), site));
        let losers = sites().filter_map(|(path, site)| Some((path, site.cell.shown().text()?.losers.clone())));
        Self {
            shown,
            contested: sites().map(|(path, site)| (path, site.content().clone())).collect(),
            losers: losers.collect(),
        }
    }
}

/// A write that is ready to be turned into operations.
#[derive(Clone, Copy)]
pub(crate) struct Task<'a> {
    pub(super) kind: WriteMode,
    /// The document that the writer saw. If it saw none, the template.
    pub(super) seen: &'a Map<String, Value>,
    /// The body of the PUT, or the patch.
    pub(super) wanted: &'a Map<String, Value>,
    /// JSON Pointers of the text fields.
    pub(super) text: &'a BTreeSet<String>,
    /// Carried out in this order, so that a removal changes the paths of later items.
    pub(super) writes: &'a [PathWrite],
    /// The splices of Texts. They were checked against the document that the writer saw.
    pub(super) splices: &'a [TextSplice],
}

impl<'a> Task<'a> {
    pub(super) fn replacing(
        seen: &'a Map<String, Value>,
        wanted: &'a Map<String, Value>,
        text: &'a BTreeSet<String>,
    ) -> Self {
        Self { kind: WriteMode::Replace, seen, wanted, text, writes: &[], splices: &[] }
    }

    pub(super) fn at_paths(writes: &'a [PathWrite], text: &'a BTreeSet<String>) -> Self {
        static NOTHING: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);
        Self { kind: WriteMode::AtPaths, writes, ..Self::replacing(&NOTHING, &NOTHING, text) }
    }
}

/// A change while it is written. The caller commits it or rolls it back.
pub(crate) struct Draft<'t, 'd> {
    pub(crate) transaction: &'t mut Transaction<'d>,
    pub(crate) provenance: Provenance,
    pub(crate) guide: &'t Guide,
    pub(crate) actor: &'t ActorId,
}

impl<'d> Draft<'_, 'd> {
    pub(crate) fn write(&mut self, task: &Task<'_>) -> Result<(), AutomergeError> {
        let (transfers, path) = (Transfers::of(task, self), Vec::new());
        let mut writer = Writer { task, draft: self, transfers, path, in_lists: 0, items: 0, characters: 0 };
        match task.kind {
            WriteMode::Patch => writer.patch()?,
            WriteMode::Replace | WriteMode::Begin => writer.put_fields(&ROOT, task.seen, task.wanted)?,
            WriteMode::AtPaths => task.writes.iter().try_for_each(|write| writer.at_path(write))?,
            WriteMode::Splice => writer.splice()?,
        }
        writer.transfers.departures().for_each(|delete| self.provenance.restate(delete, delete + 1));
        Ok(())
    }

    pub(super) fn copier(&mut self) -> Copier<'_, 'd> {
        Copier { transaction: self.transaction, provenance: &mut self.provenance }
    }

    /// Adds operations that are no edits, except for the first `edits` of them.
    pub(crate) fn restate(
        &mut self,
        edits: usize,
        write: impl FnOnce(&mut Copier<'_, 'd>) -> Result<(), AutomergeError>,
    ) -> Result<(), AutomergeError> {
        let start = self.transaction.pending_ops();
        write(&mut self.copier())?;
        self.provenance.restate(start + edits, self.transaction.pending_ops());
        Ok(())
    }

    /// The operation whose value readers see.
    pub(crate) fn shown(&self, container: &ObjId, property: Prop) -> Option<ObjId> {
        Some(shown_value(self.transaction, container, property, &self.guide.shown)?.1)
    }

    fn original(&self, container: &ObjId, property: Prop) -> Option<(ObjId, Original)> {
        Source { document: &*self.transaction, shown: &self.guide.shown }.read(container, property, 0)
    }

    pub(crate) fn locate(&self, path: &[String]) -> Option<(ObjId, Prop)> {
        let property = |container: &ObjId, step: &String| match self.transaction.object_type(container).ok()? {
            ObjType::Map | ObjType::Table => Some(Prop::from(step.as_str())),
            ObjType::List => step.parse().ok().filter(|at| *at < self.transaction.length(container)).map(Prop::Seq),
            ObjType::Text => None,
        };
        let (last, outer) = path.split_last()?;
        let container =
            outer.iter().try_fold(ROOT, |container, step| self.shown(&container, property(&container, step)?))?;
        property(&container, last).map(|property| (container, property))
    }
}

struct Writer<'w, 't, 'd> {
    task: &'w Task<'w>,
    draft: &'w mut Draft<'t, 'd>,
    transfers: Transfers<'w>,
    /// Without the indices of items.
    path: Vec<String>,
    /// The number of lists around the current position. Inside a list there are no Texts.
    in_lists: usize,
    /// List items and parts of texts that were edited one by one so far.
    items: usize,
    /// Characters that were removed one by one so far.
    characters: usize,
}

/// Adds `more` to the count of single edits and returns `true`. If there would be more than `max`, it returns `false`:
/// a new container is cheaper.
fn fits(done: &mut usize, more: usize, max: usize) -> bool {
    let fits = *done + more <= max;
    if fits {
        *done += more;
    }
    fits
}

/// Writes a scalar even if the field or item has it already. Automerge would then write nothing, so another value comes
/// in between.
pub(super) fn put_anew(
    transaction: &mut Transaction<'_>,
    container: &ObjId,
    property: &Prop,
    scalar: ScalarValue,
) -> Result<(), AutomergeError> {
    let held = transaction.get(container, property.clone())?;
    if matches!(held, Some((Found::Scalar(held), _)) if *held == scalar || held.is_counter()) {
        let other = if scalar.is_null() { ScalarValue::Boolean(false) } else { ScalarValue::Null };
        transaction.put(container, property.clone(), other)?;
    }
    transaction.put(container, property.clone(), scalar)
}

fn changes_nothing(patch: &Map<String, Value>, seen: &Map<String, Value>) -> bool {
    patch.iter().all(|(name, wanted)| match (wanted, seen.get(name)) {
        (Value::Null, seen) => seen.is_none(),
        (Value::Object(patch), Some(Value::Object(seen))) => changes_nothing(patch, seen),
        (wanted, seen) => seen.is_some_and(|seen| same(seen, wanted)),
    })
}

impl Writer<'_, '_, '_> {
    /// The object that readers see in a field or item.
    fn held(&self, container: &ObjId, property: &Prop) -> Option<(ObjType, ObjId)> {
        match shown_value(self.draft.transaction, container, property.clone(), &self.draft.guide.shown)? {
            (Found::Object(kind), id, true) => Some((kind, id)),
            _ => None,
        }
    }

    fn at_path(&mut self, PathWrite { path, action }: &PathWrite) -> Result<(), AutomergeError> {
        let Some((container, property)) = self.draft.locate(path) else { return Ok(()) };
        self.path.clone_from(path);
        match action {
            Action::Remove => self.draft.transaction.delete(container, property),
            Action::Write(value) => self.replace(&container, &property, value),
            Action::Edit { seen, wanted } => self.put(&container, &property, Some(seen), wanted),
            Action::Keep => match self.draft.original(&container, property.clone()) {
                Some((_, kept)) => self.draft.restate(1, |copier| copier.put(&container, property, &kept)),
                None => Ok(()),
            },
            Action::List(loser) => {
                let shown = self.draft.shown(&container, property);
                self.draft.provenance.losers.extend(shown.map(|shown| (OperationId::new(&shown), loser.clone())));
                Ok(())
            }
            Action::MarkReturn => {
                let shown = self.draft.shown(&container, property);
                self.draft.provenance.returns.extend(shown.as_ref().and_then(OperationId::new));
                Ok(())
            }
        }
    }

    fn is_text(&self) -> bool {
        self.in_lists == 0 && is_text_field(self.task.text, &self.path)
    }

    fn put_fields(
        &mut self,
        map: &ObjId,
        seen: &Map<String, Value>,
        wanted: &Map<String, Value>,
    ) -> Result<(), AutomergeError> {
        if self.task.kind != WriteMode::Begin || self.in_lists > 0 {
            let gone: BTreeSet<_> = seen.keys().filter(|name| !wanted.contains_key(*name)).collect();
            gone.into_iter().try_for_each(|name| self.draft.transaction.delete(map, name))?;
        }
        for name in wanted.keys().collect::<BTreeSet<_>>() {
            self.path.push(name.clone());
            self.put(map, &name.into(), seen.get(name), &wanted[name])?;
            self.path.pop();
        }
        Ok(())
    }

    /// Writes the differences in a field or item.
    fn put(
        &mut self,
        container: &ObjId,
        property: &Prop,
        seen: Option<&Value>,
        wanted: &Value,
    ) -> Result<(), AutomergeError> {
        if seen.is_some_and(|seen| same(seen, wanted)) {
            return Ok(());
        }
        let held = if self.scalar(wanted).is_some() { None } else { self.held(container, property) };
        let is_done = match (held, seen, wanted) {
            (Some((ObjType::Map, map)), Some(Value::Object(seen)), Value::Object(wanted)) => {
                return self.put_fields(&map, seen, wanted);
            }
            (Some((ObjType::List, list)), Some(Value::Array(seen)), Value::Array(wanted)) => {
                self.draft.transaction.length(&list) == seen.len() && self.put_items(&list, seen, wanted)?
            }
            (Some((ObjType::Text, text)), _, Value::String(wanted)) => self.put_text(&text, seen, wanted)?,
            _ => false,
        };
        if is_done { Ok(()) } else { self.replace(container, property, wanted) }
    }

    /// Whether a patch of this replica has written a plain value.
    fn is_own(&self, map: &ObjId, name: &Prop) -> bool {
        matches!(self.draft.shown(map, name.clone()), Some(ObjId::Id(_, actor, _)) if actor == *self.draft.actor)
    }

    fn patch(&mut self) -> Result<(), AutomergeError> {
        let Task { seen, wanted: patch, .. } = *self.task;
        let is_unchanged = changes_nothing(patch, seen);
        // An autosave of the whole document says nothing about any field.
        if is_unchanged && seen.len() > 1 && seen.keys().all(|name| patch.contains_key(name)) {
            return Ok(());
        }
        let mut plain =
            patch.iter().filter(|(name, value)| !value.is_null() && self.held(&ROOT, &(*name).into()).is_none());
        let is_repetition = is_unchanged && plain.all(|(name, _)| self.is_own(&ROOT, &name.into()));
        self.patch_fields(&ROOT, seen, patch, !is_repetition)
    }

    /// Unless the patch `confirms` them, plain values that stay the same are written only to end a conflict.
    fn patch_fields(
        &mut self,
        map: &ObjId,
        seen: &Map<String, Value>,
        patch: &Map<String, Value>,
        confirms: bool,
    ) -> Result<(), AutomergeError> {
        for name in patch.keys().collect::<BTreeSet<_>>() {
            self.path.push(name.clone());
            self.patch_field(map, &name.into(), seen.get(name), &patch[name], confirms)?;
            self.path.pop();
        }
        Ok(())
    }

    fn patch_field(
        &mut self,
        map: &ObjId,
        name: &Prop,
        seen: Option<&Value>,
        patch: &Value,
        confirms: bool,
    ) -> Result<(), AutomergeError> {
        let contested = self.draft.guide.contested.get(&self.path);
        let is_computed = contested.is_some_and(|content| seen.is_none_or(|seen| !same(seen, content)));
        let Value::Object(fields) = patch else {
            let is_confirmed =
                (confirms || (contested.is_some() && !self.is_own(map, name))) && self.scalar(patch).is_some();
            return match patch {
                Value::Null => self.draft.transaction.delete(map, name.clone()),
                Value::String(_) if self.draft.guide.losers.get(&self.path).is_some_and(|lost| !lost.is_empty()) => {
                    self.put(map, name, seen, patch)
                }
                _ if is_computed || is_confirmed => self.replace(map, name, patch),
                _ => self.put(map, name, seen, patch),
            };
        };
        let empty = Map::new();
        let seen = seen.and_then(Value::as_object).unwrap_or(&empty);
        if let Some((ObjType::Map, inner)) = self.held(map, name).filter(|_| !is_computed) {
            return self.patch_fields(&inner, seen, fields, !changes_nothing(fields, seen));
        }
        let mut merged = Value::Object(seen.clone());
        json_patch::merge(&mut merged, patch);
        self.replace(map, name, &merged)
    }

    /// Writes a new value over all candidates.
    fn replace(&mut self, container: &ObjId, property: &Prop, wanted: &Value) -> Result<(), AutomergeError> {
        match self.scalar(wanted) {
            Some(scalar) => put_anew(self.draft.transaction, container, property, scalar),
            None => self.create(container, property.clone(), wanted, false),
        }
    }

    /// Writes or inserts a new object.
    fn create(
        &mut self,
        container: &ObjId,
        property: Prop,
        wanted: &Value,
        inserts: bool,
    ) -> Result<(), AutomergeError> {
        let has_arrivals = self.transfers.arrive_in(wanted, self.in_lists);
        let empty = if wanted.is_array() { Value::Array(Vec::new()) } else { Value::Object(Map::new()) };
        let value = self.whole(if has_arrivals { &empty } else { wanted });
        let made = self.draft.transaction.batch_create_object(container, property, &value, inserts)?;
        match wanted {
            Value::Object(fields) if has_arrivals => self.put_fields(&made, &Map::new(), fields),
            Value::Array(items) if has_arrivals => self.in_list(|writer| writer.insert(&made, 0, items)),
            _ => Ok(()),
        }
    }

    /// The scalar to write; `None` for arrays, objects and Texts.
    fn scalar(&self, wanted: &Value) -> Option<ScalarValue> {
        if wanted.is_string() && self.is_text() { None } else { to_scalar(wanted) }
    }

    fn whole(&mut self, wanted: &Value) -> automerge::hydrate::Value {
        let (text, in_lists) = (self.task.text, self.in_lists > 0);
        let is_text = |path: &[String]| !in_lists && is_text_field(text, path);
        to_automerge(wanted, &mut self.path, &is_text)
    }
}
