//! Finds out what a writer changed in a list: which items were kept, changed inside, replaced, added and removed.
//!
//! Concurrent changes inside an item merge field by field. So an old and a new object may only be treated as the same
//! item if they describe the same thing. Otherwise fields of two different things would be mixed.
//!
//! | old and new object | result |
//! |---|---|
//! | have an [`IDENTIFYING`] field in common, and the first one is equal | the same item |
//! | have an [`IDENTIFYING`] field in common, and the first one differs | different items: one is removed, one added |
//! | have no such field, but at least one text field in common, and all of these are equal | the same item |
//! | all other cases | unclear: the new object replaces the old one as a whole |

use std::ops::Range;

use serde_json::{Map, Value};

use super::difference::{StepBudget, anchored_edits, edits};
use super::limits::DIFFERENCE_STEPS_MAX;
use super::table::same;

/// Fields that usually identify an object, the most reliable one first.
const IDENTIFYING: [&str; 7] = ["id", "_id", "uuid", "key", "sku", "code", "slug"];

/// One step from the old list to the new one. `old` and `before` are indices in the list that the writer saw, `new` is
/// an index in the list that it wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ItemEdit {
    /// The item is the same, but something inside it changed.
    Change { old: usize, new: usize },
    /// The item is replaced with another value.
    Replace { old: usize, new: usize },
    /// The item is removed.
    Remove { old: usize },
    /// New items are inserted before an old one.
    Insert { before: usize, new: Range<usize> },
}

/// Whether two values are the same item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ItemMatch {
    Same,
    Different,
    Unclear,
}

fn identity(old: &Value, new: &Value) -> ItemMatch {
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        // Two lists are treated as one item, so that their own items are compared.
        return if old.is_array() && new.is_array() { ItemMatch::Same } else { ItemMatch::Unclear };
    };
    let scalar = |object: &Map<String, Value>, name: &str| {
        object.get(name).filter(|value| value.is_string() || value.is_number()).cloned()
    };
    let ids = IDENTIFYING.iter().find_map(|name| Some((scalar(old, name)?, scalar(new, name)?)));
    if let Some((old, new)) = ids {
        return if same(&old, &new) { ItemMatch::Same } else { ItemMatch::Different };
    }
    let mut texts =
        old.iter().filter(|(_, value)| value.is_string()).filter_map(|(name, old)| Some(*old == *new.get(name)?));
    match texts.next() {
        Some(true) if texts.all(|is_equal| is_equal) => ItemMatch::Same,
        _ => ItemMatch::Unclear,
    }
}

pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    identity(one, other) == ItemMatch::Same
}

/// A list item. Two of them are equal if they are the same item, even if their content differs.
struct Item<'v>(&'v Value);

impl PartialEq for Item<'_> {
    fn eq(&self, other: &Self) -> bool {
        is_same(self.0, other.0)
    }
}

/// The steps from one list to another, from the end of the list to its start. In this order no step changes the indices
/// of later steps.
pub(super) fn item_edits(seen: &[Value], wanted: &[Value]) -> Vec<ItemEdit> {
    let mut steps = Vec::new();
    let mut budget = StepBudget::default();
    for changed in anchored_edits(&tokens(seen), &tokens(wanted), 1, DIFFERENCE_STEPS_MAX).into_iter().rev() {
        let (old, new) = (&seen[changed.old.clone()], &wanted[changed.new.clone()]);
        let steps_max = budget.take(old.len() + new.len());
        let (mut old_end, mut new_end) = (changed.old.end, changed.new.end);
        let (old_items, new_items): (Vec<_>, Vec<_>) = (old.iter().map(Item).collect(), new.iter().map(Item).collect());
        for replaced in edits(&old_items, &new_items, steps_max).into_iter().rev() {
            let replaced = replaced.after(changed.old.start, changed.new.start);
            push_changes(&mut steps, replaced.old.end..old_end, new_end);
            (old_end, new_end) = (replaced.old.start, replaced.new.start);
            push_replaced(&mut steps, seen, wanted, replaced.old, replaced.new);
        }
        push_changes(&mut steps, changed.old.start..old_end, new_end);
    }
    steps
}

/// Adds steps for items that are the same in both lists: those of `old`, and equally many new items that end at
/// `new_end`.
fn push_changes(steps: &mut Vec<ItemEdit>, old: Range<usize>, new_end: usize) {
    steps.extend(old.rev().zip((0..new_end).rev()).map(|(old, new)| ItemEdit::Change { old, new }));
}

/// Adds steps for items that are not the same. New items replace old ones in place, unless a pair is known to be
/// different things.
fn push_replaced(steps: &mut Vec<ItemEdit>, seen: &[Value], wanted: &[Value], old: Range<usize>, new: Range<usize>) {
    let are_unclear = |(old, new): (usize, usize)| identity(&seen[old], &wanted[new]) != ItemMatch::Different;
    let in_place = if old.clone().zip(new.clone()).all(are_unclear) { old.len().min(new.len()) } else { 0 };
    let (rest_old, rest_new) = (old.start + in_place..old.end, new.start + in_place..new.end);
    if !rest_new.is_empty() {
        steps.push(ItemEdit::Insert { before: rest_old.end, new: rest_new });
    }
    steps.extend(rest_old.rev().map(|old| ItemEdit::Remove { old }));
    let replaced = (0..in_place).rev().map(|at| ItemEdit::Replace { old: old.start + at, new: new.start + at });
    steps.extend(replaced);
}

/// The items as canonical JSON, which is quick to compare. Equal items have equal text.
fn tokens(items: &[Value]) -> Vec<String> {
    let token = |item| serde_json_canonicalizer::to_string(item).expect("JSON values always have a canonical form");
    items.iter().map(token).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(old: Value, new: Value, expected: &str) {
        let (Value::Array(old), Value::Array(new)) = (old, new) else { panic!("lists are compared") };
        let steps = item_edits(&old, &new).into_iter().rev().map(|step| match step {
            ItemEdit::Change { old, new } => format!("{old}~{new}"),
            ItemEdit::Replace { old, new } => format!("{old}={new}"),
            ItemEdit::Remove { old } => format!("-{old}"),
            ItemEdit::Insert { before, new } => format!("+{before}:{}..{}", new.start, new.end),
        });
        assert_eq!(steps.collect::<Vec<_>>().join(" "), expected);
    }

    #[test]
    fn items_are_matched_by_their_identifying_field() {
        let line = |sku: &str, qty: u32| json!({"sku": sku, "qty": qty});
        check(json!([line("tea", 1)]), json!([line("tea", 5)]), "0~0");
        check(json!([line("tea", 1)]), json!([line("coffee", 1)]), "-0 +1:0..1");
        check(json!([line("tea", 1), line("jam", 1)]), json!([line("jam", 2), line("tea", 1)]), "+0:0..1 -1");
        check(json!([line("a", 1), line("b", 1)]), json!([line("x", 1), line("b", 2)]), "-0 +1:0..1 1~1");
        check(json!([{"id": 7, "n": 1}]), json!([{"id": 7.0, "n": 2}]), "0~0");
        check(json!([{"id": null, "text": "a"}]), json!([{"id": null, "text": "b"}]), "0=0");
    }

    #[test]
    fn items_without_an_identifying_field_are_matched_by_their_texts() {
        let todo = |text: &str, done: bool| json!({"text": text, "done": done});
        check(json!([todo("milk", false)]), json!([todo("milk", true)]), "0~0");
        check(json!([todo("milk", false)]), json!([todo("bread", false)]), "0=0");
        check(json!([{"n": 1}, {"n": 2}]), json!([{"n": 1}, {"n": 3}]), "1=1");
    }

    #[test]
    fn other_values_are_replaced_in_place() {
        check(json!([1, 2, 3]), json!([1, 9, 3]), "1=1");
        check(json!([1, 2]), json!([1, 2, 3, 4]), "+2:2..4");
        check(json!([1, 2, 3, 4]), json!([9, 4]), "0=0 -1 -2");
        check(json!([[1, 2]]), json!([[1, 3]]), "0~0");
        check(json!([{"sku": "tea"}]), json!([3]), "0=0");
    }
}
