//! Turns a write into operations of an Automerge transaction, with as few operations as possible. Maps, lists and Texts
//! that exist already are changed only where they differ. Scalars are replaced.
//!
//! A write ends a conflict only if it changes the field or item. A value that a resolver computed exists in the view
//! but not in Automerge. It is written only if the writer changed it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use automerge::transaction::{Transactable, Transaction};
use automerge::{AutomergeError, ObjId, ObjType, Prop, ROOT, ReadDoc, ScalarValue, Value as Found};
use serde_json::{Map, Value, json};

use super::difference::text_edits;
use super::items::{ItemEdit, item_edits};
use super::limits::{CHARACTERS_REMOVED_MAX, ITEMS_CHANGED_MAX};
use super::splice::{TextSplice, text_at};
use super::table::{is_text_field, same, to_automerge, to_scalar};

/// The kind of a write. It decides which fields are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMode {
    /// A PUT to a document that the writer saw. Only the differences are written.
    Replace,
    /// The first PUT to a document. Fields of the template that are missing in the body stay, because removing a
    /// container would also remove what another writer adds to it at the same time.
    Begin,
    /// A PUT after a delete. Afterwards the document has exactly the fields of the body. Fields are written even if
    /// their value is the same as before the delete.
    Again,
    /// A merge patch. All fields in the patch are written, even if their value stays the same.
    Patch,
    /// The end of conflicts. The given values replace all candidates.
    Settle,
    /// Brings back fields and items that one writer removed while another changed something inside them.
    BringBack,
    /// Splices of Texts.
    Splice,
}

/// A value to write into one field or item, in place of all its candidates.
pub(super) struct ConflictEnd {
    /// The map or list that contains the field or item.
    pub(super) container: ObjId,
    /// The name of the field, or the index of the item.
    pub(super) property: Prop,
    /// The path of the field or item in the document.
    pub(super) path: Vec<String>,
    /// The new value; `None` removes the field or item.
    pub(super) value: Option<Value>,
}

/// A write that is ready to be turned into operations.
pub(crate) struct Task<'a> {
    pub(super) kind: WriteMode,
    /// The document that the writer saw. If it saw none, the current content.
    pub(super) seen: &'a Map<String, Value>,
    /// The body of the PUT, or the patch.
    pub(super) wanted: &'a Map<String, Value>,
    /// JSON Pointers of the text fields.
    pub(super) text: &'a BTreeSet<String>,
    /// The conflicts to end.
    pub(super) ends: &'a [ConflictEnd],
    /// The splices of Texts. They were checked against the document that the writer saw.
    pub(super) splices: &'a [TextSplice],
}

impl<'a> Task<'a> {
    pub(super) fn replacing(
        seen: &'a Map<String, Value>,
        wanted: &'a Map<String, Value>,
        text: &'a BTreeSet<String>,
    ) -> Self {
        Self { kind: WriteMode::Replace, seen, wanted, text, ends: &[], splices: &[] }
    }

    pub(super) fn ending(ends: &'a [ConflictEnd], text: &'a BTreeSet<String>) -> Self {
        static NOTHING: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);
        Self { kind: WriteMode::Settle, ends, ..Self::replacing(&NOTHING, &NOTHING, text) }
    }

    /// Adds the operations to the transaction. The caller commits it or rolls it back.
    pub(super) fn write(&self, transaction: &mut Transaction<'_>) -> Result<(), AutomergeError> {
        let mut writer = Writer { task: self, transaction, path: Vec::new(), in_lists: 0, items: 0, characters: 0 };
        match self.kind {
            WriteMode::Patch => writer.patch_fields(&ROOT, self.seen, self.wanted),
            WriteMode::Replace | WriteMode::Begin | WriteMode::Again => {
                writer.put_fields(&ROOT, self.seen, self.wanted)
            }
            WriteMode::Settle | WriteMode::BringBack => self.ends.iter().try_for_each(|end| writer.end(end)),
            WriteMode::Splice => writer.splice(),
        }
    }
}

/// The current value of a field or item in Automerge.
enum FieldContent {
    Nothing,
    Map(ObjId),
    List(ObjId),
    Text(ObjId),
    /// A scalar, or several values in conflict. Contains the value that Automerge itself chooses, if that is a scalar.
    Other(Option<ScalarValue>),
}

struct Writer<'t, 'd> {
    task: &'t Task<'t>,
    transaction: &'t mut Transaction<'d>,
    path: Vec<String>,
    /// The number of lists around the current position. Inside a list there are no Texts, and only differences are
    /// written.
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
    let other = if scalar.is_null() { ScalarValue::Boolean(false) } else { ScalarValue::Null };
    transaction.put(container, property.clone(), other)?;
    transaction.put(container, property.clone(), scalar)
}

impl Writer<'_, '_> {
    fn held(&self, container: &ObjId, property: impl Into<Prop>) -> Result<FieldContent, AutomergeError> {
        let mut found = self.transaction.get_all(container, property)?;
        let Some((last, id)) = found.pop() else { return Ok(FieldContent::Nothing) };
        Ok(match last {
            Found::Object(ObjType::Map) if found.is_empty() => FieldContent::Map(id),
            Found::Object(ObjType::List) if found.is_empty() => FieldContent::List(id),
            Found::Object(ObjType::Text) if found.is_empty() => FieldContent::Text(id),
            last => FieldContent::Other(last.into_scalar().ok()),
        })
    }

    fn end(&mut self, end: &ConflictEnd) -> Result<(), AutomergeError> {
        self.path.clone_from(&end.path);
        let (container, value) = (&end.container, end.value.as_ref());
        match (&end.property, value) {
            (Prop::Map(name), None) => self.remove(container, name),
            (Prop::Map(name), Some(value)) => {
                let held = self.held(container, name.as_str())?;
                self.write_field(container, name, &held, value)
            }
            (Prop::Seq(at), None) => self.transaction.delete(container, *at),
            (Prop::Seq(at), Some(value)) => match to_scalar(value) {
                Some(scalar) => put_anew(self.transaction, container, &end.property, scalar),
                None => {
                    let value = self.whole(value);
                    self.transaction.batch_create_object(container, *at, &value, false).map(|_| ())
                }
            },
        }
    }

    /// Splices each Text whose content is what the writer saw. Other texts are written as a whole, for example when
    /// several Texts are in conflict or when a resolver computed the text.
    fn splice(&mut self) -> Result<(), AutomergeError> {
        let (mut texts, mut whole) = (BTreeMap::new(), BTreeSet::new());
        for splice in self.task.splices {
            let steps = splice.steps();
            if !texts.contains_key(&steps) {
                let text = self.text_at(&steps)?;
                let as_seen = match &text {
                    Some(text) => Some(&*self.transaction.text(text)?) == text_at(self.task.seen, &steps),
                    None => false,
                };
                texts.insert(steps.clone(), text.filter(|_| as_seen));
            }
            match texts.get(&steps) {
                Some(Some(text)) => {
                    let removed = splice.remove.try_into().expect("it fits a Text that was read");
                    self.transaction.splice_text(text, splice.at, removed, &splice.insert)?;
                }
                _ => drop(whole.insert(steps)),
            }
        }
        for steps in whole {
            let Some(text) = text_at(self.task.wanted, &steps) else { continue };
            let patch = steps.iter().rev().fold(Value::from(text), |inner, step| json!({ step: inner }));
            if let Value::Object(patch) = patch {
                self.patch_fields(&ROOT, self.task.seen, &patch)?;
            }
        }
        Ok(())
    }

    /// The Text at this path; `None` if there is another value, or a conflict.
    fn text_at(&self, steps: &[String]) -> Result<Option<ObjId>, AutomergeError> {
        let Some((last, before)) = steps.split_last() else { return Ok(None) };
        let mut container = ROOT;
        for step in before {
            match self.held(&container, step.as_str())? {
                FieldContent::Map(map) => container = map,
                _ => return Ok(None),
            }
        }
        Ok(match self.held(&container, last.as_str())? {
            FieldContent::Text(text) => Some(text),
            _ => None,
        })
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
            gone.into_iter().try_for_each(|name| self.remove(map, name))?;
        }
        let ordered: BTreeSet<_> = wanted.keys().collect();
        for name in ordered {
            self.path.push(name.clone());
            self.put_field(map, name, seen.get(name), &wanted[name])?;
            self.path.pop();
        }
        Ok(())
    }

    fn put_field(
        &mut self,
        map: &ObjId,
        name: &str,
        seen: Option<&Value>,
        wanted: &Value,
    ) -> Result<(), AutomergeError> {
        let equal = seen.is_some_and(|seen| same(seen, wanted));
        let anew = self.in_lists == 0 && matches!(self.task.kind, WriteMode::Again | WriteMode::Patch);
        if equal && !anew {
            return Ok(());
        }
        match (self.held(map, name)?, wanted, seen) {
            (FieldContent::Map(id), Value::Object(wanted), Some(Value::Object(seen))) => {
                self.put_fields(&id, seen, wanted)
            }
            (FieldContent::List(id), Value::Array(wanted), Some(Value::Array(seen)))
                if self.transaction.length(&id) == seen.len() && !(equal && self.task.kind == WriteMode::Patch) =>
            {
                self.put_items(&id, seen, wanted, map, name)
            }
            (FieldContent::Text(id), Value::String(wanted), _) if self.is_text() => {
                self.put_text(&id, wanted, map, name)
            }
            (held, wanted, _) => self.write_field(map, name, &held, wanted),
        }
    }

    fn patch_fields(
        &mut self,
        map: &ObjId,
        seen: &Map<String, Value>,
        patch: &Map<String, Value>,
    ) -> Result<(), AutomergeError> {
        let ordered: BTreeSet<_> = patch.keys().collect();
        for name in ordered {
            self.path.push(name.clone());
            self.patch_field(map, name, seen.get(name), &patch[name])?;
            self.path.pop();
        }
        Ok(())
    }

    fn patch_field(
        &mut self,
        map: &ObjId,
        name: &str,
        seen: Option<&Value>,
        patch: &Value,
    ) -> Result<(), AutomergeError> {
        let Value::Object(fields) = patch else {
            return if patch.is_null() { self.remove(map, name) } else { self.put_field(map, name, seen, patch) };
        };
        let empty = Map::new();
        match (self.held(map, name)?, seen) {
            (FieldContent::Map(id), seen) => {
                self.patch_fields(&id, seen.and_then(Value::as_object).unwrap_or(&empty), fields)
            }
            (held, seen) => {
                let mut merged = seen.filter(|seen| seen.is_object()).cloned().unwrap_or(Value::Object(empty));
                json_patch::merge(&mut merged, patch);
                self.write_field(map, name, &held, &merged)
            }
        }
    }

    fn remove(&mut self, map: &ObjId, name: &str) -> Result<(), AutomergeError> {
        match self.held(map, name)? {
            FieldContent::Nothing => Ok(()),
            _ => self.transaction.delete(map, name),
        }
    }

    fn write_field(
        &mut self,
        map: &ObjId,
        name: &str,
        held: &FieldContent,
        wanted: &Value,
    ) -> Result<(), AutomergeError> {
        if let Some(scalar) = self.scalar(wanted) {
            // Automerge writes nothing new if the value equals the current one. The delete forces a new value.
            if matches!(held, FieldContent::Other(Some(last)) if *last == scalar) {
                self.transaction.delete(map, name)?;
            }
            return self.transaction.put(map, name, scalar);
        }
        let value = self.whole(wanted);
        self.transaction.batch_create_object(map, name, &value, false).map(|_| ())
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

    fn put_items(
        &mut self,
        list: &ObjId,
        seen: &[Value],
        wanted: &[Value],
        map: &ObjId,
        name: &str,
    ) -> Result<(), AutomergeError> {
        if self.change_items(list, seen, wanted)? {
            return Ok(());
        }
        let wanted = Value::Array(wanted.to_vec());
        self.write_field(map, name, &FieldContent::Nothing, &wanted)
    }

    /// Changes the items that differ. Returns `false` and changes nothing if too many items would have to be edited one
    /// by one.
    fn change_items(&mut self, list: &ObjId, seen: &[Value], wanted: &[Value]) -> Result<bool, AutomergeError> {
        let edits = item_edits(seen, wanted);
        if !fits(&mut self.items, edits.len(), ITEMS_CHANGED_MAX) {
            return Ok(false);
        }
        self.in_lists += 1;
        for edit in edits {
            match edit {
                ItemEdit::Change { old, new } => self.put_item(list, old, &seen[old], &wanted[new])?,
                ItemEdit::Replace { old, new } => self.replace_item(list, old, &wanted[new])?,
                ItemEdit::Remove { old } => self.transaction.delete(list, old)?,
                ItemEdit::Insert { before, new } => {
                    let added: Vec<_> = wanted[new].iter().map(|item| self.whole(item)).collect();
                    self.transaction.splice(list, before, 0, added)?;
                }
            }
        }
        self.in_lists -= 1;
        Ok(true)
    }

    fn put_item(&mut self, list: &ObjId, at: usize, seen: &Value, wanted: &Value) -> Result<(), AutomergeError> {
        match (self.held(list, at)?, seen, wanted) {
            (FieldContent::Map(id), Value::Object(seen), Value::Object(wanted)) => self.put_fields(&id, seen, wanted),
            (FieldContent::List(id), Value::Array(seen), Value::Array(wanted))
                if self.transaction.length(&id) == seen.len() && self.change_items(&id, seen, wanted)? =>
            {
                Ok(())
            }
            (_, _, wanted) => self.replace_item(list, at, wanted),
        }
    }

    fn replace_item(&mut self, list: &ObjId, at: usize, wanted: &Value) -> Result<(), AutomergeError> {
        if let Some(scalar) = to_scalar(wanted) {
            if matches!(self.held(list, at)?, FieldContent::Other(Some(last)) if last == scalar) {
                return put_anew(self.transaction, list, &Prop::Seq(at), scalar);
            }
            return self.transaction.put(list, at, scalar);
        }
        let value = self.whole(wanted);
        self.transaction.batch_create_object(list, at, &value, false).map(|_| ())
    }

    fn put_text(&mut self, text: &ObjId, wanted: &str, map: &ObjId, name: &str) -> Result<(), AutomergeError> {
        let (before, after): (Vec<_>, Vec<_>) =
            (self.transaction.text(text)?.chars().collect(), wanted.chars().collect());
        let edits = text_edits(&before, &after);
        let removed = edits.iter().map(|edit| edit.old.len()).sum();
        if !fits(&mut self.characters, removed, CHARACTERS_REMOVED_MAX)
            || !fits(&mut self.items, edits.len(), ITEMS_CHANGED_MAX)
        {
            return self.write_field(map, name, &FieldContent::Nothing, &Value::String(wanted.to_owned()));
        }
        for edit in edits.into_iter().rev() {
            let inserted: String = after[edit.new].iter().collect();
            let removed = edit.old.len().try_into().expect("a Text that was read has fewer characters than isize::MAX");
            self.transaction.splice_text(text, edit.old.start, removed, &inserted)?;
        }
        Ok(())
    }
}
