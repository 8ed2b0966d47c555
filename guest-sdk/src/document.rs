//! The types for authors of document resolvers, which merge concurrent writes as whole documents.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The fields of a document.
pub type Document = Map<String, Value>;

/// Merges concurrent writes as whole documents.
pub trait DocumentResolver {
    /// Applies the edit from `base` to `incoming` to the document `current`. `None` deletes the document. Skerry replays
    /// concurrent writes one by one, so the result is `current` in the next call.
    ///
    /// # Errors
    /// One sentence for readers, if it cannot decide. The conflict stays open, and readers see the built-in order.
    fn merge(conflict: &DocumentConflict) -> Result<Option<Document>, String>;
}

/// Concurrent writes to one document: one step of a replay. `skerry plugin try` reads it as JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DocumentConflict {
    /// The document's key.
    #[serde(default)]
    pub key: String,
    /// The document that the writer of `incoming` saw; `None` if it saw none.
    pub base: Option<Document>,
    /// The writes that were merged so far. It need not descend from `base`, and equals it only beside a delete.
    pub current: Side,
    /// The write to merge. It differs from `base`. If it equals `current`, two writers made the same edit.
    pub incoming: Side,
    /// What the policy `lww` would make of the three. Start from it, and change only the fields that you care about.
    pub merged: Option<Document>,
}

/// One side of a conflict. It can be the result of several writes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Side {
    /// The whole document; `None` if it is deleted.
    pub value: Option<Document>,
    /// The writer of this side's latest write: the name of a replica, or an Automerge client's actor in hexadecimal.
    #[serde(default)]
    pub origin: String,
    /// The time of that write, in milliseconds since 1970. Both sides may have the same time.
    #[serde(default)]
    pub time: i64,
    /// The fields in which this side differs from the base, ordered by path, at most 1,000. A list counts as one field.
    /// An object is listed by its fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldWrite>,
}

/// The write that gave a field its value on one side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldWrite {
    /// The field, as a JSON Pointer (RFC 6901).
    pub path: String,
    /// The writer, as in [`Side::origin`].
    pub origin: String,
    /// The time of the write, in milliseconds since 1970.
    pub time: i64,
}

impl Side {
    /// Creates a side, for tests. A value that is not an object stands for a deleted document.
    pub fn new(origin: impl Into<String>, time: i64, value: Value) -> Self {
        Self { value: object(value), origin: origin.into(), time, fields: Vec::new() }
    }

    /// A field at the top level; `None` if it is missing or the document is deleted.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.value.as_ref()?.get(name)
    }

    /// The writer and the time of the latest write to the field at this JSON Pointer, to a part of it, or to a list that
    /// contains it. If [`Self::fields`] has no such write, those of the whole side.
    #[must_use]
    pub fn written(&self, path: &str) -> (&str, i64) {
        let within = |inner: &str, outer: &str| {
            inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let writes = self.fields.iter().filter(|field| within(&field.path, path) || within(path, &field.path));
        match writes.max_by_key(|field| (field.time, &field.origin)) {
            Some(latest) => (&latest.origin, latest.time),
            None => (&self.origin, self.time),
        }
    }
}

impl DocumentConflict {
    /// Creates a conflict between two single writes, for tests. A `base` that is not an object stands for no document.
    /// It computes the `fields` of both sides, and `merged`: the later write wins each field, a write wins against a
    /// removal, and a list is one value.
    pub fn new(key: impl Into<String>, base: Value, mut current: Side, mut incoming: Side) -> Self {
        let value = |side: &Side| side.value.clone().map(Value::Object);
        let base = base.is_object().then_some(base);
        for side in [&mut current, &mut incoming] {
            let mut paths = BTreeSet::new();
            changed_paths("", base.as_ref(), value(side).as_ref(), &mut paths);
            let write = |path| FieldWrite { path, origin: side.origin.clone(), time: side.time };
            side.fields = paths.into_iter().map(write).collect();
        }
        let mut sides = [&current, &incoming];
        sides.sort_by_key(|side| (side.time, &side.origin));
        let [earlier, later] = sides.map(value);
        let merged = latest(base.as_ref(), earlier.as_ref(), later.as_ref()).and_then(object);
        Self { key: key.into(), base: base.and_then(object), current, incoming, merged }
    }
}

pub(crate) fn object(value: Value) -> Option<Document> {
    if let Value::Object(fields) = value { Some(fields) } else { None }
}

fn field<'a>(value: Option<&'a Value>, name: &str) -> Option<&'a Value> {
    value?.get(name)
}

fn field_names(values: [Option<&Value>; 2]) -> BTreeSet<&String> {
    values.into_iter().flatten().filter_map(Value::as_object).flat_map(Map::keys).collect()
}

fn changed_paths(path: &str, before: Option<&Value>, after: Option<&Value>, paths: &mut BTreeSet<String>) {
    let names = field_names([before, after]);
    if path.is_empty() || (after.is_some_and(Value::is_object) && !names.is_empty()) {
        for name in names {
            let path = format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"));
            changed_paths(&path, field(before, name), field(after, name), paths);
        }
    } else if before != after {
        paths.insert(path.to_owned());
    }
}

fn latest(base: Option<&Value>, earlier: Option<&Value>, later: Option<&Value>) -> Option<Value> {
    match (earlier, later) {
        _ if later == base => earlier.cloned(),
        _ if earlier == base => later.cloned(),
        (Some(Value::Object(_)), Some(Value::Object(_))) => {
            let merged = |name: &String| {
                Some((name.clone(), latest(field(base, name), field(earlier, name), field(later, name))?))
            };
            Some(Value::Object(field_names([earlier, later]).into_iter().filter_map(merged).collect()))
        }
        _ => later.or(earlier).cloned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_conflict_for_tests_has_the_changed_fields_and_the_latest_values() {
        let current = Side::new("ann", 2, json!({"a": 1, "b": {"c/d": 1, "e": 0}}));
        let incoming = Side::new("bo", 1, json!({"a": 2, "b": {"e": 2}, "f": 0}));
        let conflict = DocumentConflict::new("k", json!({"a": 0, "b": {"e": 0}, "f": 0}), current, incoming);
        assert_eq!(json!(conflict.merged), json!({"a": 1, "b": {"c/d": 1, "e": 2}}));
        let paths: Vec<_> = conflict.current.fields.iter().map(|field| &field.path).collect();
        assert_eq!(paths, ["/a", "/b/c~1d", "/f"]);
    }

    #[test]
    fn a_side_names_the_latest_write_of_a_path() {
        let writes = [("/a/x", "ann", 3), ("/a/y", "bo", 2), ("/ab", "cy", 5)];
        let fields = writes.map(|(path, by, time)| FieldWrite { path: path.to_owned(), origin: by.to_owned(), time });
        let side = Side { fields: fields.to_vec(), ..Side::new("di", 9, json!({})) };
        let written = ["/a", "/a/y", "/ab/0", "/b"].map(|path| side.written(path));
        assert_eq!(written, [("ann", 3), ("bo", 2), ("cy", 5), ("di", 9)]);
    }
}
