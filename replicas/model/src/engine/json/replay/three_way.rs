//! Differences between JSON values, and the three-way merge that the policy `lww` would make of them.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::document;
use crate::engine::json::sites::ConflictSite;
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

/// Whether all values are objects, or lists of one length, so that a step into them means the same in each.
pub(crate) fn are_aligned(values: &[Option<&Value>]) -> bool {
    values.windows(2).all(|pair| match pair {
        [Some(Value::Object(_)), Some(Value::Object(_))] => true,
        [Some(Value::Array(one)), Some(Value::Array(other))] => one.len() == other.len(),
        _ => false,
    })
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
    merged_sides(&BTreeSet::new(), &base.cloned().unwrap_or_default().into(), [current, incoming], &|| None)
}

pub(crate) fn merged_sides(
    text: &BTreeSet<String>,
    base: &Value,
    [current, incoming]: [&Side; 2],
    by_tree: ByTree<'_, '_>,
) -> Result<Option<Map<String, Value>>, Error> {
    let incoming_wins = |path: &[String]| {
        let path = document::pointer(path);
        written(incoming, &path) >= written(current, &path)
    };
    let [current, incoming] = [current, incoming].map(|side| side.value.clone().map(Value::Object));
    let merge = ThreeWay { text, incoming_wins: &incoming_wins, by_tree };
    Ok(merge.at(&mut Vec::new(), [Some(base), current.as_ref(), incoming.as_ref()])?.and_then(into_fields))
}

/// The time and the writer of a side's latest write at or below a path.
fn written<'s>(side: &'s Side, path: &str) -> (i64, &'s str) {
    let is_below = |field: &str| field.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let below = side.fields.iter().filter(|field| is_below(&field.path));
    below.map(|field| (field.time, field.origin.as_str())).max().unwrap_or((side.time, &side.origin))
}

/// What the tree makes of two sides.
pub(crate) struct TreeMerge {
    /// The current side, the incoming side, and their merge.
    pub(crate) contents: [Value; 3],
    /// The lists that a side has written as a whole, or in which it has moved an item without saying so.
    pub(crate) unmerged: Vec<Vec<String>>,
}

impl TreeMerge {
    /// The tree knows which items each writer has meant. `None` if a resolver has changed one of the sides at this path.
    pub(crate) fn at(&self, path: &[String], sides: [Option<&Value>; 2]) -> Option<Option<&Value>> {
        let [current, incoming, merged] = self.contents.each_ref().map(|content| lookup(content, path));
        let is_merged = !self.unmerged.iter().any(|list| list.starts_with(path) || path.starts_with(list));
        (is_merged && same(current, sides[0]) && same(incoming, sides[1])).then_some(merged)
    }
}

pub(crate) type ByTree<'a, 'v> = &'a dyn Fn() -> Option<&'v TreeMerge>;

pub(crate) struct ThreeWay<'a, 'v> {
    /// JSON Pointers of the text fields.
    pub(crate) text: &'a BTreeSet<String>,
    /// Decides a field that both sides have written.
    pub(crate) incoming_wins: &'a dyn Fn(&[String]) -> bool,
    pub(crate) by_tree: ByTree<'a, 'v>,
}

impl ThreeWay<'_, '_> {
    /// Merges the base, the current and the incoming value.
    pub(crate) fn at(&self, path: &mut Vec<String>, values: [Option<&Value>; 3]) -> Result<Option<Value>, Error> {
        let [base, current, incoming] = values;
        if same(base, incoming) || same(base, current) {
            return Ok(if same(base, incoming) { current } else { incoming }.cloned());
        }
        let is_object = |value: &Value| value.is_object() || value.is_array() || table::is_text_field(self.text, path);
        let has_objects = [current, incoming].into_iter().flatten().any(is_object);
        let descends = values.iter().all(|value| value.is_some_and(Value::is_object));
        let needs_tree =
            !descends || [current, incoming].into_iter().flatten().any(|side| has_changed_list(base, side));
        if has_objects
            && needs_tree
            && let Some(known) = (self.by_tree)().and_then(|tree| tree.at(path, [current, incoming]))
        {
            return Ok(known.cloned());
        }
        if descends {
            let mut fields = Map::new();
            for name in steps(&values) {
                path.push(name.clone());
                let merged = self.at(path, values.map(|value| value?.get(&name)))?;
                fields.extend(path.pop().zip(merged));
            }
            return Ok(Some(Value::Object(fields)));
        }
        let [earlier, later] = if (self.incoming_wins)(path) { [current, incoming] } else { [incoming, current] };
        if !has_objects || path.is_empty() {
            return Ok(later.or(earlier).cloned());
        }
        self.by_content(path, [base, earlier, later])
    }

    /// Makes the earlier and the later value concurrent writes to the base, in a temporary document.
    fn by_content(&self, path: &[String], values: [Option<&Value>; 3]) -> Result<Option<Value>, Error> {
        let [seen, earlier, later] =
            values.map(|value| Map::from_iter(value.map(|value| ("v".to_owned(), value.clone()))));
        let pointer = document::pointer(path);
        let text = self.text.iter().filter_map(|field| Some(format!("/v{}", field.strip_prefix(&pointer)?))).collect();
        let engine = JsonEngine::new(JsonSettings { template: None, text })?;
        let late = LateWrite { write: &Write::Put(later), seen: &seen, writer: &Origin::core().into(), time_ms: 2 };
        Ok(rebase::decided(&late.forced_on(&earlier, &engine)?)?.and_then(|mut fields| fields.remove("v")))
    }
}

/// Whether a list in an object has changed. An item may have gone to another field then.
fn has_changed_list(base: Option<&Value>, side: &Value) -> bool {
    match side {
        Value::Object(fields) => {
            fields.iter().any(|(name, field)| has_changed_list(base.and_then(|base| base.get(name)), field))
        }
        _ => side.is_array() && !same(base, Some(side)),
    }
}

/// Whether a path leads to the same field in two documents.
pub(crate) fn share_path(documents: [&Value; 2], path: &[String]) -> bool {
    (0..path.len()).all(|end| are_aligned(&documents.map(|document| lookup(document, &path[..end]))))
}

/// The content from which a change writes a resolver's decision. The conflicts that stay `open` count as written already.
/// Lists that get another length are left out, and so are written as a whole: several replicas may write the same
/// decision, and each would insert the items.
pub(crate) fn before_decision<'a>(
    mut content: Value,
    decided: &Value,
    open: impl IntoIterator<Item = &'a ConflictSite>,
) -> Map<String, Value> {
    for path in open.into_iter().map(|site| document::steps(&site.path)) {
        if let Some(shown) = lookup(decided, &path).filter(|_| share_path([&content, decided], &path)) {
            set(&mut content, &path, Some(shown.clone()));
        }
    }
    for path in differing([Some(&content), Some(decided)], &|_, values| are_aligned(&values)) {
        if [&content, decided].iter().all(|document| lookup(document, &path).is_some_and(Value::is_array)) {
            set(&mut content, &path, Some(Value::Null));
        }
    }
    into_fields(content).unwrap_or_default()
}
