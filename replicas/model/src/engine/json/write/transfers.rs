//! Finds the items that a write moves to another list, such as a card to another column. Both lists must be inside equally
//! many other lists.

use std::collections::BTreeMap;

use automerge::ObjId;
use serde_json::{Map, Value};

use super::{Draft, Task, WriteMode};
use crate::engine::json::items::{identity_key, is_same_elsewhere};
use crate::engine::json::original::Original;

/// The number of lists around an item, and its [`key`].
type Key = (usize, String);

fn key(item: &Value) -> Option<String> {
    identity_key(item).or_else(|| item.as_str().filter(|name| !name.is_empty()).map(|_| item.to_string()))
}

#[derive(Default)]
pub(super) struct Transfers<'v>(BTreeMap<Key, Transfer<'v>>);

struct Transfer<'v> {
    seen: &'v Value,
    /// `None` once it has arrived.
    original: Option<(ObjId, Original)>,
    /// The operation that removes it from its old list.
    departure: Option<usize>,
}

#[derive(Clone, Copy)]
enum Step<'v> {
    Field(&'v str),
    Item(usize, &'v Value),
}

/// The paths of the items in the changed parts of a document; `None` if several have one key.
#[derive(Default)]
struct Items<'v>(BTreeMap<Key, Option<(Vec<Step<'v>>, &'v Value)>>);

impl<'v> Items<'v> {
    fn add_fields(
        &mut self,
        fields: &'v Map<String, Value>,
        other: Option<&Map<String, Value>>,
        path: &mut Vec<Step<'v>>,
    ) {
        for (name, field) in fields {
            path.push(Step::Field(name));
            self.add(field, other.and_then(|other| other.get(name)), path);
            path.pop();
        }
    }

    fn add(&mut self, value: &'v Value, other: Option<&Value>, path: &mut Vec<Step<'v>>) {
        match value {
            Value::Object(fields) => self.add_fields(fields, other.and_then(Value::as_object), path),
            Value::Array(items) if Some(value) != other => {
                let lists = 1 + path.iter().filter(|step| matches!(step, Step::Item(..))).count();
                // In a list that keeps its length, strings may be positional.
                let has_names =
                    lists == 1 && other.and_then(Value::as_array).is_none_or(|other| other.len() != items.len());
                for (at, item) in items.iter().enumerate() {
                    path.push(Step::Item(at, item));
                    if let Some(key) = key(item) {
                        let found = || (item.is_object() || has_names).then(|| (path.clone(), item));
                        self.0.entry((lists, key)).and_modify(|known| *known = None).or_insert_with(found);
                    }
                    self.add(item, None, path);
                    path.pop();
                }
            }
            _ => {}
        }
    }
}

/// Whether two items are in the same list, even if the item around that list has moved.
fn share_a_list(one: &[Step<'_>], other: &[Step<'_>]) -> bool {
    for steps in one.iter().rev().zip(other.iter().rev()).skip(1) {
        match steps {
            (Step::Field(one), Step::Field(other)) if one == other => {}
            (Step::Item(one_at, one), Step::Item(other_at, other)) => {
                return identity_key(one).ok_or(one_at) == identity_key(other).ok_or(other_at);
            }
            _ => return false,
        }
    }
    one.len() == other.len()
}

impl<'v> Transfers<'v> {
    pub(super) fn of(task: &Task<'v>, draft: &Draft<'_, '_>) -> Self {
        let (mut old, mut named) = (Items::default(), Items::default());
        if matches!(task.kind, WriteMode::Replace | WriteMode::Patch) {
            named.add_fields(task.wanted, Some(task.seen), &mut Vec::new());
        }
        if named.0.is_empty() {
            return Self::default();
        }
        let patched =
            (task.kind == WriteMode::Patch).then(|| crate::engine::json::local::merged(task.seen, task.wanted).ok());
        old.add_fields(task.seen, Some(patched.flatten().as_ref().unwrap_or(task.wanted)), &mut Vec::new());
        let transfer = |(key, found): (Key, Option<(Vec<Step<'v>>, &'v Value)>)| {
            let ((from, seen), (to, wanted)) = (found?, named.0.get(&key)?.as_ref()?);
            if share_a_list(&from, to) || !is_same_elsewhere(seen, wanted) {
                return None;
            }
            let name = |step: &Step<'_>| match step {
                Step::Field(name) => (*name).to_owned(),
                Step::Item(at, _) => at.to_string(),
            };
            let (list, at) = draft.locate(&from.iter().map(name).collect::<Vec<_>>())?;
            Some((key, Transfer { seen, original: Some(draft.original(&list, at)?), departure: None }))
        };
        Self(old.0.into_iter().filter_map(transfer).collect())
    }

    pub(super) fn has(&self, item: &Value, lists: usize) -> bool {
        !self.0.is_empty() && key(item).is_some_and(|key| self.0.contains_key(&(lists, key)))
    }

    /// Whether a new value has such an item inside it.
    pub(super) fn arrive_in(&self, value: &Value, lists: usize) -> bool {
        match value {
            _ if self.0.is_empty() => false,
            Value::Object(fields) => fields.values().any(|field| self.arrive_in(field, lists)),
            Value::Array(items) => {
                items.iter().any(|item| self.has(item, lists + 1) || self.arrive_in(item, lists + 1))
            }
            _ => false,
        }
    }

    /// The item in Automerge, and as the writer saw it.
    pub(super) fn arrive(&mut self, item: &Value, lists: usize) -> Option<((ObjId, Original), &'v Value)> {
        let transfer = self.0.get_mut(&(lists, key(item)?))?;
        Some((transfer.original.take()?, transfer.seen))
    }

    pub(super) fn depart(&mut self, item: &Value, lists: usize, operation: usize) {
        if let Some(transfer) = key(item).and_then(|key| self.0.get_mut(&(lists, key))) {
            transfer.departure = Some(operation);
        }
    }

    /// The removals that were halves of moves.
    pub(super) fn departures(self) -> impl Iterator<Item = usize> + use<> {
        let arrived = self.0.into_values().filter(|transfer| transfer.original.is_none());
        arrived.filter_map(|transfer| transfer.departure).collect::<Vec<_>>().into_iter()
    }
}
