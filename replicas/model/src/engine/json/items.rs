//! Finds out what a writer changed in a list: which items were kept, changed inside, moved, replaced, added and removed.
//!
//! Concurrent changes inside an item merge field by field. So an old and a new object may only be treated as the same
//! item if they describe the same thing. Otherwise fields of two different things would be mixed.
//!
//! | old and new object | result |
//! |---|---|
//! | have an [`IDENTIFYING`] field in common, and the first one is equal | the same item |
//! | have an [`IDENTIFYING`] field in common, and the first one differs | different items: one is removed, one added |
//! | have an equal [`NAMING`] field | the same item |
//! | have fields with texts or references in common, and all of these are equal | the same item |
//! | all other cases | unclear: the new object replaces the old one as a whole |
//!
//! If several items could be the same, the most similar ones are.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use serde_json::{Map, Value};

use super::difference::{Edit, anchored_edits, gaps, kept, longest_rising};
use super::limits::{DIFFERENCE_STEPS_MAX, PAIRING_STEPS_MAX};
use super::table::same;

/// Fields that usually identify an object, the most reliable one first.
const IDENTIFYING: [&str; 7] = ["id", "_id", "uuid", "key", "sku", "code", "slug"];
/// Those of them that name one thing. The others may name a kind of thing, of which a list can have two.
pub(crate) const UNIQUE_IDS: &[&str] = IDENTIFYING.split_at(3).0;
/// Fields that identify an object until it is renamed.
const NAMING: [&str; 2] = ["name", "title"];
/// Where values repeat, insertions and removals explain a change well by chance. They must do so this many times better
/// than new values in place.
const SHIFT_ADVANTAGE_MIN: usize = 4;

/// One step from the old list to the new one. `old` and `before` are indices in the list that the writer saw, `new` is
/// an index in the list that it wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ItemEdit {
    /// The item is the same, but something inside it changed.
    Change { old: usize, new: usize },
    /// The item is replaced with another value.
    Replace { old: usize, new: usize },
    /// The item leaves its place.
    Remove { old: usize },
    /// New items are inserted before an old one.
    Insert { before: usize, new: Range<usize> },
    /// An item that has left its place is inserted, and perhaps changed.
    Move { before: usize, old: usize, new: usize },
}

/// Whether two values are the same item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ItemMatch {
    Same,
    Different,
    Unclear,
}

fn id<'v>(object: &'v Map<String, Value>, name: &str) -> Option<&'v Value> {
    object.get(name).filter(|value| value.is_string() || value.is_number())
}

/// Whether a field has a text, or refers to something by its id.
fn describes((name, value): &(&String, &Value)) -> bool {
    value.is_string() || name.ends_with("Id") || name.ends_with("_id")
}

fn identity(old: &Value, new: &Value) -> ItemMatch {
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        // Two lists are treated as one item, so that their own items are compared.
        return if old.is_array() && new.is_array() { ItemMatch::Same } else { ItemMatch::Unclear };
    };
    if let Some((old, new)) = IDENTIFYING.iter().find_map(|name| id(old, name).zip(id(new, name))) {
        return if same(old, new) { ItemMatch::Same } else { ItemMatch::Different };
    }
    if NAMING.iter().find_map(|name| id(old, name).zip(id(new, name))).is_some_and(|(old, new)| old == new) {
        return ItemMatch::Same;
    }
    let mut texts = old.iter().filter(describes).filter_map(|(name, old)| Some(*old == *new.get(name)?));
    match texts.next() {
        Some(true) if texts.all(|is_equal| is_equal) => ItemMatch::Same,
        _ => ItemMatch::Unclear,
    }
}

/// Objects with equal keys are the same item.
pub(super) fn identity_key(item: &Value) -> Option<String> {
    let object = item.as_object()?;
    IDENTIFYING.iter().chain(&NAMING).find_map(|name| Some(token(&(name, id(object, name)?)))).or_else(|| {
        let texts: BTreeMap<_, _> = object.iter().filter(describes).collect();
        (!texts.is_empty()).then(|| token(&texts))
    })
}

pub(super) fn has_unique_id(item: &Value) -> bool {
    UNIQUE_IDS.iter().any(|id| item.get(id).is_some())
}

/// Whether items with one key in two lists are the same. Two lists can number different things alike.
pub(super) fn is_same_elsewhere(old: &Value, new: &Value) -> bool {
    let mut fields = old.as_object().into_iter().flat_map(Map::keys);
    old == new || likeness(old, new) > 50 || (has_unique_id(old) && fields.all(|name| new.get(name).is_some()))
}

/// The share of the old fields or items that are unchanged, in percent.
fn likeness(old: &Value, new: &Value) -> usize {
    let is_kept = |old: &Value, new: Option<&Value>| usize::from(new.is_some_and(|new| same(old, new)));
    let (unchanged, all): (usize, _) = match old {
        Value::Object(old) => (old.iter().map(|(name, old)| is_kept(old, new.get(name))).sum(), old.len()),
        Value::Array(old) => (old.iter().enumerate().map(|(at, old)| is_kept(old, new.get(at))).sum(), old.len()),
        _ => (0, 0),
    };
    100 * unchanged / all.max(1)
}

/// Canonical JSON, which is quick to compare.
pub(crate) fn token(item: &impl serde::Serialize) -> String {
    serde_json_canonicalizer::to_string(item).expect("JSON values always have a canonical form")
}

/// The steps from one list to another, from the end of the list to its start. In this order no step changes the indices
/// of later steps. A `foreign` item goes to another list or comes from one.
pub(super) fn item_edits(seen: &[Value], wanted: &[Value], is_foreign: &dyn Fn(&Value) -> bool) -> Vec<ItemEdit> {
    let lists = Lists::new(seen, wanted, is_foreign);
    let (partners, staying) = lists.pairs();
    let (mut steps, whole) = (Vec::new(), Edit { old: 0..seen.len(), new: 0..wanted.len() });
    for Edit { old, new } in gaps(&whole, &staying) {
        let (before, next) = (old.end, new.end);
        steps.extend(old.map(|old| ItemEdit::Remove { old }));
        for new in new {
            match (partners[new], steps.last_mut()) {
                (Some(old), _) => steps.push(ItemEdit::Move { before, old, new }),
                (None, Some(ItemEdit::Insert { new: run, .. })) if run.end == new => run.end += 1,
                (None, _) => steps.push(ItemEdit::Insert { before, new: new..new + 1 }),
            }
        }
        if lists.old.get(before) != lists.new.get(next) {
            steps.push(match identity(&seen[before], &wanted[next]) {
                ItemMatch::Same => ItemEdit::Change { old: before, new: next },
                ItemMatch::Different | ItemMatch::Unclear => ItemEdit::Replace { old: before, new: next },
            });
        }
    }
    steps.reverse();
    steps
}

/// The new index of each old item that is still in the list.
pub(crate) fn new_indices(seen: &[Value], wanted: &[Value]) -> BTreeMap<usize, usize> {
    let (partners, staying) = Lists::new(seen, wanted, &|_| false).pairs();
    partners.into_iter().enumerate().filter_map(|(new, old)| Some((old?, new))).chain(staying).collect()
}

struct Lists<'a> {
    seen: &'a [Value],
    wanted: &'a [Value],
    /// The tokens of the items.
    old: Vec<String>,
    new: Vec<String>,
    /// The parts in which the tokens differ.
    parts: Vec<Edit>,
    is_foreign: &'a dyn Fn(&Value) -> bool,
}

/// The pairs that were found so far.
struct Pairing {
    /// The old index for each new one.
    partners: Vec<Option<usize>>,
    is_taken: Vec<bool>,
}

impl Pairing {
    fn add(&mut self, old: usize, new: usize) {
        if self.partners[new].is_none() && !std::mem::replace(&mut self.is_taken[old], true) {
            self.partners[new] = Some(old);
        }
    }
}

impl<'a> Lists<'a> {
    fn new(seen: &'a [Value], wanted: &'a [Value], is_foreign: &'a dyn Fn(&Value) -> bool) -> Self {
        let [old, new] = [seen, wanted].map(|items| items.iter().map(token).collect::<Vec<_>>());
        Self { seen, wanted, parts: anchored_edits(&old, &new, 1, DIFFERENCE_STEPS_MAX), old, new, is_foreign }
    }

    fn may_replace(&self, old: usize, new: usize) -> bool {
        let (old, new) = (&self.seen[old], &self.wanted[new]);
        identity(old, new) != ItemMatch::Different && !(self.is_foreign)(old) && !(self.is_foreign)(new)
    }

    /// Whether the index identifies an item, as in a row of seats or a pair of coordinates.
    fn is_positional(&self) -> bool {
        if self.old.len() != self.new.len() || self.parts.is_empty() {
            return false;
        }
        let changed: Vec<_> = (0..self.old.len()).filter(|at| self.old[*at] != self.new[*at]).collect();
        let shifted: usize = self.parts.iter().map(|part| part.old.len() + part.new.len()).sum();
        let [old, new] = [&self.old, &self.new].map(|tokens| tokens.iter().collect::<BTreeSet<_>>());
        let distinct = old.len().min(new.len());
        let has_names = changed.iter().any(|at| self.seen[*at].is_string() || self.seen[*at].is_object());
        let advantage = match (distinct < self.old.len(), has_names) {
            (true, true) if 2 * distinct > self.old.len() + 1 => usize::from(old != new),
            (true, _) => SHIFT_ADVANTAGE_MIN,
            (false, _) => usize::from(!has_names && old != new),
        };
        changed.len() <= advantage * shifted && changed.iter().all(|at| self.may_replace(*at, *at))
    }

    /// Whether a write has filled blank places in a row, and has appended more of them.
    fn is_filled_and_extended(&self) -> bool {
        let Some((kept, [blank, appended @ ..])) = self.new.split_at_checked(self.old.len()) else { return false };
        ["0", "false", "null", r#""""#].contains(&blank.as_str())
            && appended.iter().all(|item| item == blank)
            && self.old.iter().zip(kept).all(|(old, new)| old == new || old == blank)
            && !self.wanted.iter().any(self.is_foreign)
    }

    /// The old index of each new item that has one, and the old and new indices of the places that stay.
    fn pairs(&self) -> (Vec<Option<usize>>, Vec<(usize, usize)>) {
        let mut pairing = Pairing { partners: vec![None; self.new.len()], is_taken: vec![false; self.old.len()] };
        if self.is_positional() || self.is_filled_and_extended() {
            return (pairing.partners, (0..self.old.len()).zip(0..).collect());
        }
        kept(&self.parts, self.old.len()).for_each(|(old, new)| pairing.add(old, new));
        let whole = Edit { old: 0..self.old.len(), new: 0..self.new.len() };
        let [old, new] = self.unpaired(&pairing, &whole);
        let mut equal = BTreeMap::<_, VecDeque<_>>::new();
        old.into_iter().for_each(|old| equal.entry(&self.old[old]).or_default().push_back(old));
        for new in new {
            equal
                .get_mut(&self.new[new])
                .and_then(VecDeque::pop_front)
                .into_iter()
                .for_each(|old| pairing.add(old, new));
        }
        self.pair_by_unique_keys(&mut pairing);
        self.pair_by_likeness(self.unpaired(&pairing, &whole), &mut pairing);
        let pairs = pairing.partners.iter().enumerate().filter_map(|(new, old)| Some(((*old)?, new)));
        let mut staying = longest_rising(pairs.collect());
        // New items replace old ones in place, unless a pair is known to be different things.
        for gap in gaps(&whole, &staying.clone()) {
            let [old, new] = self.unpaired(&pairing, &gap);
            if old.iter().zip(&new).all(|(old, new)| self.may_replace(*old, *new)) {
                staying.extend(old.into_iter().zip(new));
            }
        }
        staying.sort_unstable();
        (pairing.partners, staying)
    }

    fn unpaired(&self, pairing: &Pairing, part: &Edit) -> [Vec<usize>; 2] {
        let old = part.old.clone().filter(|old| !pairing.is_taken[*old] && !(self.is_foreign)(&self.seen[*old]));
        let new =
            part.new.clone().filter(|new| pairing.partners[*new].is_none() && !(self.is_foreign)(&self.wanted[*new]));
        [old.collect(), new.collect()]
    }

    fn pair_by_unique_keys(&self, pairing: &mut Pairing) {
        let mut by_key = BTreeMap::<_, [Vec<usize>; 2]>::new();
        for (side, items) in [self.seen, self.wanted].into_iter().enumerate() {
            let keys = items.iter().enumerate().filter_map(|(at, item)| Some((at, identity_key(item)?)));
            keys.for_each(|(at, key)| by_key.entry(key).or_default()[side].push(at));
        }
        for [old, new] in by_key.into_values() {
            if let (&[old], &[new]) = (&old[..], &new[..])
                && self.may_replace(old, new)
            {
                pairing.add(old, new);
            }
        }
    }

    /// Among very many items, only those at about the same place are compared.
    fn pair_by_likeness(&self, [old, new]: [Vec<usize>; 2], pairing: &mut Pairing) {
        let reach =
            PAIRING_STEPS_MAX / (1 + new.len() + old.iter().map(|old| self.old[*old].len().div_ceil(8)).sum::<usize>());
        let mut pairs = Vec::new();
        for (at, &new) in new.iter().enumerate() {
            let part = &self.parts[self.parts.partition_point(|part| part.new.end <= new)];
            for &old in old.iter().take(at + reach + 1).skip(at.saturating_sub(reach)) {
                let (seen, wanted, is_near) = (&self.seen[old], &self.wanted[new], part.old.contains(&old));
                let percent = if identity(seen, wanted) == ItemMatch::Same { likeness(seen, wanted) } else { 0 };
                if percent > 50 || (is_near && percent > 0) {
                    pairs.push((Reverse(percent), !is_near, old.abs_diff(new), old, new));
                }
            }
        }
        pairs.sort_unstable();
        pairs.into_iter().for_each(|(.., old, new)| pairing.add(old, new));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(old: Value, new: Value, expected: &str) {
        let (Value::Array(old), Value::Array(new)) = (old, new) else { panic!("lists are compared") };
        let steps = item_edits(&old, &new, &|_| false).into_iter().rev().map(|step| match step {
            ItemEdit::Change { old, new } => format!("{old}~{new}"),
            ItemEdit::Replace { old, new } => format!("{old}={new}"),
            ItemEdit::Remove { old } => format!("-{old}"),
            ItemEdit::Move { before, old, new } => format!("+{before}:{old}>{new}"),
            ItemEdit::Insert { before, new } => format!("+{before}:{}..{}", new.start, new.end),
        });
        assert_eq!(steps.collect::<Vec<_>>().join(" "), expected);
    }

    #[test]
    fn items_are_matched_by_their_identifying_field() {
        let line = |sku: &str, qty: u32| json!({"sku": sku, "qty": qty});
        check(json!([line("tea", 1)]), json!([line("tea", 5)]), "0~0");
        check(json!([line("tea", 1)]), json!([line("coffee", 1)]), "-0 +1:0..1");
        check(json!([line("tea", 1), line("jam", 1)]), json!([line("jam", 2), line("tea", 1)]), "-0 1~0 +2:0>1");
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
    fn of_items_with_one_id_the_most_similar_ones_are_matched() {
        let line = |size: &str, qty: u32| json!({"sku": "tea", "size": size, "qty": qty});
        check(json!([line("s", 1), line("l", 2)]), json!([line("l", 3)]), "-0 1~0");
        check(json!([line("s", 1), line("s", 2)]), json!([line("s", 2), line("s", 2)]), "0~0");
    }

    #[test]
    fn values_that_repeat_keep_their_positions_and_names_move() {
        check(json!([0, 1, 0, 0]), json!([1, 0, 0, 0]), "0=0 1=1");
        check(json!([1, 2]), json!([2, 3]), "0=0 1=1");
        check(json!(["", "ann", ""]), json!(["ann", "", ""]), "0=0 1=1");
        check(json!([1, 2, 3, 4]), json!([2, 3, 4, 5]), "-0 +4:3..4");
        check(json!(["a", "b"]), json!(["b", "c"]), "-0 +2:1..2");
        check(json!(["a", "b", "c"]), json!(["c", "a", "b"]), "+0:2>0 -2");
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
