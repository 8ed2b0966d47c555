//! Differences between JSON values, and the three-way merge that the policy `lww` would make of them.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::document;
use crate::engine::json::{JsonEngine, JsonSettings, table};
use crate::engine::rebase::{self, LateWrite};
use crate::engine::{Error, Write};
use crate::ids::Origin;
use crate::policy::Side;

pub(crate) fn same(one: Option<&Value>, other: Option<&Value>) -> bool {
    one.zip(other).map_or(one.is_none() && other.is_none(), |(one, other)| table::same(one, other))
}

pub(crate) fn lookup<'v>(document: &'v Value, path: &[String]) -> Option<&'v Value> {
    path.iter().try_fold(document, |value, step| match value {
        Value::Array(items) => items.get(step.parse::<usize>().ok()?),
        value => value.get(step),
    })
}

/// Sets or removes a field or item. Does nothing if its container is missing.
pub(crate) fn set(document: &mut Value, path: &[String], value: Option<Value>) {
    let Some((last, outer)) = path.split_last() else { return };
    match (document.pointer_mut(&document::pointer(outer)), last.parse::<usize>(), value) {
        (Some(Value::Object(fields)), _, Some(value)) => drop(fields.insert(last.clone(), value)),
        (Some(Value::Object(fields)), _, None) => drop(fields.remove(last)),
        (Some(Value::Array(items)), Ok(at), Some(value)) if at < items.len() => items[at] = value,
        (Some(Value::Array(items)), Ok(at), None) if at < items.len() => drop(items.remove(at)),
        _ => {}
    }
}

pub(crate) fn into_fields(document: Value) -> Option<Map<String, Value>> {
    if let Value::Object(fields) = document { Some(fields) } else { None }
}

/// Decides whether two different objects or lists at a path are compared by their parts.
pub(crate) type Descends<'a> = &'a dyn Fn(&[String], [Option<&Value>; 2]) -> bool;

/// The paths at which two values differ.
pub(crate) fn differing(values: [Option<&Value>; 2], descends: Descends<'_>) -> Vec<Vec<String>> {
    fn visit(
        values: [Option<&Value>; 2],
        descends: Descends<'_>,
        path: &mut Vec<String>,
        found: &mut Vec<Vec<String>>,
    ) {
        if same(values[0], values[1]) {
            return;
        }
        if !descends(path, values) {
            return found.push(path.clone());
        }
        for step in steps(&values) {
            path.push(step);
            visit(values.map(|value| lookup(value?, &path[path.len() - 1..])), descends, path, found);
            path.pop();
        }
    }
    let mut found = Vec::new();
    visit(values, descends, &mut Vec::new(), &mut found);
    found
}

/// The names of the fields and the indexes of the items in any of these values.
fn steps(values: &[Option<&Value>]) -> BTreeSet<String> {
    let mut steps = BTreeSet::new();
    for value in values.iter().flatten() {
        match value {
            Value::Object(fields) => steps.extend(fields.keys().cloned()),
            Value::Array(items) => steps.extend((0..items.len()).map(|at| at.to_string())),
            _ => {}
        }
    }
    steps
}

/// What the policy `lww` makes of two concurrent versions of a document, in a collection without a template or text
/// fields.
///
/// # Errors
/// [`Error::Document`] when the result is too large.
pub fn merged(
    base: Option<&Map<String, Value>>,
    current: &Side,
    incoming: &Side,
) -> Result<Option<Map<String, Value>>, Error> {
    merged_sides(&BTreeSet::new(), base.cloned().unwrap_or_default(), current, incoming)
}

pub(crate) fn merged_sides(
    text: &BTreeSet<String>,
    base: Map<String, Value>,
    current: &Side,
    incoming: &Side,
) -> Result<Option<Map<String, Value>>, Error> {
    let incoming_wins = |path: &[String]| {
        let path = document::pointer(path);
        written(incoming, &path) >= written(current, &path)
    };
    let [base, current, incoming] =
        [Some(base), current.value.clone(), incoming.value.clone()].map(|fields| fields.map(Value::Object));
    let merge = ThreeWay { text, incoming_wins: &incoming_wins };
    Ok(merge.at(&mut Vec::new(), [base.as_ref(), current.as_ref(), incoming.as_ref()])?.and_then(into_fields))
}

/// The time and the writer of a side's latest write at or below a path.
fn written<'s>(side: &'s Side, path: &str) -> (i64, &'s str) {
    let is_below = |field: &str| field.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let below = side.fields.iter().filter(|field| is_below(&field.path));
    below.map(|field| (field.time, field.origin.as_str())).max().unwrap_or((side.time, &side.origin))
}

pub(crate) struct ThreeWay<'a> {
    /// JSON Pointers of the text fields.
    pub(crate) text: &'a BTreeSet<String>,
    /// Decides a field that both sides have written.
    pub(crate) incoming_wins: &'a dyn Fn(&[String]) -> bool,
}

impl ThreeWay<'_> {
    /// Merges the base, the current and the incoming value.
    pub(crate) fn at(&self, path: &mut Vec<String>, values: [Option<&Value>; 3]) -> Result<Option<Value>, Error> {
        let [base, current, incoming] = values;
        let (current, incoming) = match (current, incoming) {
            _ if same(base, incoming) => return Ok(current.cloned()),
            _ if same(base, current) => return Ok(incoming.cloned()),
            (Some(current), Some(incoming)) => (current, incoming),
            _ => return Ok(current.or(incoming).cloned()),
        };
        let all = |is_kind: fn(&Value) -> bool| values.iter().all(|value| value.is_some_and(is_kind));
        if all(Value::is_object) {
            let mut fields = Map::new();
            for name in steps(&values) {
                path.push(name.clone());
                let merged = self.at(path, values.map(|value| value?.get(&name)))?;
                fields.extend(path.pop().zip(merged));
            }
            return Ok(Some(Value::Object(fields)));
        }
        let (earlier, later) = if (self.incoming_wins)(path) { (current, incoming) } else { (incoming, current) };
        let is_sequence = all(Value::is_array) || (all(Value::is_string) && table::is_text_field(self.text, path));
        match base {
            Some(base) if is_sequence => merged_sequence(base, earlier, later),
            _ => Ok(Some(later.clone())),
        }
    }
}

/// Lets Automerge merge two edits of a list or a text.
fn merged_sequence(base: &Value, earlier: &Value, later: &Value) -> Result<Option<Value>, Error> {
    let document = |value: &Value| Map::from_iter([("v".to_owned(), value.clone())]);
    let engine = JsonEngine::new(JsonSettings { template: None, text: vec!["/v".to_owned()] })?;
    let (write, writer) = (Write::Put(document(later)), Origin::core().into());
    let late = LateWrite { write: &write, seen: &document(base), writer: &writer, time_ms: 2 };
    Ok(rebase::decided(&late.forced_on(&document(earlier), &engine)?)?.and_then(|mut fields| fields.remove("v")))
}
