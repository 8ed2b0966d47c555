//! Shows JSON values: within a line, as a tree, and as the differences between two. Links lead to the parts that do not
//! fit.

use std::borrow::Cow;
use std::collections::BTreeSet;

use maud::{Markup, html};
use serde_json::Value;
use skerry_model::document::pointer;
use skerry_model::request::Conflicts;

use crate::html::{count, shortened, table};
use crate::limits::{
    DIFFERENCES_MAX, INLINE_CHARS_MAX, LINKED_POINTER_BYTES_MAX, STRING_PAGE_CHARS, TREE_CHILDREN_MAX, TREE_DEPTH_MAX,
    TREE_ROWS_TARGET,
};
use crate::links::{Page, ValueLink};

/// The beginning of a value as JSON.
pub(crate) fn inline(value: &Value) -> Markup {
    let kind = match value {
        Value::String(_) => "string",
        Value::Null | Value::Bool(_) | Value::Number(_) => "scalar",
        Value::Array(_) | Value::Object(_) => "compound",
    };
    html! { code class=(kind) { (name(&value.to_string())) } }
}

pub(crate) fn optional(value: Option<&Value>) -> Markup {
    value.map_or_else(|| html! { span class="quiet" { "no value" } }, inline)
}

/// Whether [`inline`] leaves a part of the value out.
pub(crate) fn is_long(value: &Value) -> bool {
    value.to_string().chars().nth(INLINE_CHARS_MAX).is_some()
}

/// The name of a field, or a JSON Pointer.
pub(crate) fn name(name: &str) -> Markup {
    shortened(name, INLINE_CHARS_MAX)
}

/// The tree of the value that `link` points to, with a mark at each conflict and note.
pub(crate) fn tree(value: &Value, link: ValueLink, conflicts: Option<&Conflicts>) -> Markup {
    let skip = link.skip.as_ref().and_then(|skip| skip.parse::<u32>().ok()).unwrap_or_default() as usize;
    let mut tree = Tree { link, conflicts, rows: 0 };
    html! {
        div class="tree" {
            @if let Value::String(string) = value {
                @let part: String = string.chars().skip(skip).take(STRING_PAGE_CHARS).collect();
                pre { @for line in part.split('\n') { (shortened(line, STRING_PAGE_CHARS)) "\n" } }
                (tree.more(skip + STRING_PAGE_CHARS, string.chars().count(), "character"))
            } @else if children(value).len() > 0 {
                (tree.level(value, skip, 1))
            } @else {
                (inline(value))
            }
        }
    }
}

struct Tree<'a> {
    /// Points to the value that is being shown.
    link: ValueLink,
    conflicts: Option<&'a Conflicts>,
    rows: usize,
}

impl Tree<'_> {
    fn level(&mut self, value: &Value, skip: usize, depth: usize) -> Markup {
        let total = children(value).len();
        self.rows += total.min(TREE_CHILDREN_MAX);
        let shown = children(value).skip(skip).take(TREE_CHILDREN_MAX);
        html! {
            ul { @for (step, child) in shown { (self.row(&step, child, depth)) } }
            (self.more(skip + TREE_CHILDREN_MAX, total, noun(value)))
        }
    }

    fn row(&mut self, step: &str, value: &Value, depth: usize) -> Markup {
        let parent_bytes = self.link.pointer.len();
        self.link.pointer.push_str(&pointer(&[step]));
        let label = html! { span class="name" { (name(step)) ":" } " " };
        let inside = children(value).len();
        let is_note = depth == 1 && self.conflicts.is_some_and(|open| open.notes.get(step) == Some(value));
        let mark = html! {
            @if is_note { " " span class="badge" { "added by the plugin" } }
            @if self.has_conflict() { " " span class="badge warning" { "conflict" } }
        };
        let row = html! {
            li data-key=(step[..step.floor_char_boundary(INLINE_CHARS_MAX)]) {
                @if inside == 0 {
                    (label) (inline(value)) @if is_long(value) { " " (self.linked("Show all", 0)) } (mark)
                } @else if depth < TREE_DEPTH_MAX && self.rows < TREE_ROWS_TARGET {
                    details open {
                        summary { (label) span class="quiet" { (count(inside, noun(value))) } (mark) }
                        (self.level(value, 0, depth + 1))
                    }
                } @else {
                    (label) (self.linked(&count(inside, noun(value)), 0)) (mark)
                }
            }
        };
        self.link.pointer.truncate(parent_bytes);
        row
    }

    /// Whether a conflict is at the present value, or inside it.
    fn has_conflict(&self) -> bool {
        let all = self.conflicts.iter().flat_map(|open| &open.conflicts);
        let mut rests = all.filter_map(|open| open.conflict.path.strip_prefix(&self.link.pointer));
        rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn more(&self, shown: usize, total: usize, noun: &str) -> Markup {
        html! { @if total > shown { p { (self.linked(&count(total - shown, &format!("more {noun}")), shown)) } } }
    }

    fn linked(&self, label: &str, skip: usize) -> Markup {
        if self.link.pointer.len() > LINKED_POINTER_BYTES_MAX {
            return html! { span class="quiet" { (label) ": use " code { "skerry get" } } };
        }
        let link = ValueLink { skip: (skip > 0).then(|| skip.to_string()), ..self.link.clone() };
        html! { a href=(Page::Value(link)) { (label) } }
    }
}

/// The fields of an object or the items of a list.
fn children(value: &Value) -> Box<dyn ExactSizeIterator<Item = (Cow<'_, str>, &Value)> + '_> {
    match value {
        Value::Object(fields) => Box::new(fields.iter().map(|(name, field)| (name.into(), field))),
        Value::Array(items) => Box::new(items.iter().enumerate().map(|(index, item)| (index.to_string().into(), item))),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Box::new(std::iter::empty()),
    }
}

fn noun(value: &Value) -> &'static str {
    if value.is_array() { "item" } else { "field" }
}

/// A table of the values that differ between two documents. `None` stands for a missing document.
pub(crate) fn differences(before: Option<&Value>, after: Option<&Value>) -> Markup {
    let (empty, mut rows) = (serde_json::json!({}), Vec::new());
    compare(&mut rows, &mut String::new(), before.or(Some(&empty)), after.or(Some(&empty)));
    html! {
        @if rows.is_empty() {
            p class="quiet" { "No field differs." }
        } @else {
            (table(&["Field", "Before", "After"], html! { @for row in rows.iter().take(DIFFERENCES_MAX) { (row) } }))
            @if rows.len() > DIFFERENCES_MAX { p { "More fields differ. These are the first " (DIFFERENCES_MAX) "." } }
        }
    }
}

fn compare(rows: &mut Vec<Markup>, path: &mut String, before: Option<&Value>, after: Option<&Value>) {
    if rows.len() > DIFFERENCES_MAX {
        return;
    }
    let mut inside = |step: &str, before, after| {
        let parent_bytes = path.len();
        path.push_str(&pointer(&[step]));
        compare(rows, path, before, after);
        path.truncate(parent_bytes);
    };
    match (before, after) {
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
            names.into_iter().for_each(|name| inside(name, old.get(name), new.get(name)));
        }
        (Some(Value::Array(old)), Some(Value::Array(new))) => {
            (0..old.len().max(new.len())).for_each(|index| inside(&index.to_string(), old.get(index), new.get(index)));
        }
        _ if before == after => {}
        (Some(Value::String(old)), Some(Value::String(new))) => {
            let [old, new] = from_first_difference([old, new]);
            rows.push(difference(path, Some(&old), Some(&new)));
        }
        _ => rows.push(difference(path, before, after)),
    }
}

/// Leaves out a long common beginning, which would hide the difference between two strings.
fn from_first_difference([old, new]: [&str; 2]) -> [Value; 2] {
    let common = old.chars().zip(new.chars()).take_while(|(one, other)| one == other).count();
    let skip = common.saturating_sub(INLINE_CHARS_MAX / 4);
    [old, new]
        .map(|text| (skip > 0).then_some('…').into_iter().chain(text.chars().skip(skip)).collect::<String>().into())
}

fn difference(path: &str, before: Option<&Value>, after: Option<&Value>) -> Markup {
    html! { tr { th scope="row" { code { (name(path)) } } td { (optional(before)) } td { (optional(after)) } } }
}
