//! Finds the merges by content that would drop, double or tear a record without notice. The history would tell which item or object a
//! write means, but the content does not. Such a write waits for a person.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::temporary::lost;
use super::{Fields, LateWrite, Mode, Present};
use crate::document;
use crate::engine::json::{UNIQUE_IDS, adds_words, lookup, new_indices, same, token};
use crate::engine::{Error, MergeDocument, Write};
use crate::policy::{Chooser, Conflict};

/// The document after a PUT or patch alone.
fn written(late: &LateWrite<'_>) -> Option<Value> {
    match late.write {
        Write::Put(fields) => Some(fields.clone().into()),
        Write::Patch(patch) => {
            let mut patched = Value::Object(late.seen.clone());
            json_patch::merge(&mut patched, patch);
            Some(patched)
        }
        _ => None,
    }
}

/// The JSON Pointer of a value that a write removes or edits inside, and that the `present` document lacks.
#[must_use]
pub fn edits_missing_value(late: &LateWrite<'_>, present: &Fields) -> Option<String> {
    let paths = changed_paths(late, present, |seen, written, present| match (written, present) {
        (None, present) => present.is_none_or(|present| !same(seen, present)),
        (Some(written), None) => (seen.is_object() && written.is_object()) || (seen.is_array() && written.is_array()),
        (Some(_), Some(_)) => false,
    });
    paths.into_iter().next()
}

/// The JSON Pointer of a value that a write changes in vain: the `merged` document has it although the write removes it, or the `present`
/// one has had the new value already.
#[must_use]
pub fn changes_in_vain(late: &LateWrite<'_>, present: &Fields, merged: &Fields) -> Option<String> {
    let has_written: Judge = |_, written, other| {
        written.zip(other).is_some_and(|(written, other)| !written.is_object() && same(written, other))
    };
    let before = BTreeSet::from_iter(changed_paths(late, present, has_written));
    let unchanged = changed_paths(late, merged, has_written).into_iter().filter(|path| before.contains(path));
    let kept = changed_paths(late, merged, |_, written, merged| written.is_none() && merged.is_some());
    kept.into_iter().chain(unchanged).next()
}

/// Judges a value that a write changes, as it is in the base, after the write, and in another document.
type Judge = fn(&Value, Option<&Value>, Option<&Value>) -> bool;

/// The JSON Pointers of the changed values that are wanted. Inner values come first.
fn changed_paths(late: &LateWrite<'_>, other: &Fields, is_wanted: Judge) -> Vec<String> {
    fn find(seen: &Value, written: Option<&Value>, other: Option<&Value>, is_wanted: Judge) -> Vec<Vec<String>> {
        let within = |step: String, old, written, other| {
            find(old, written, other, is_wanted).into_iter().map(move |path| [vec![step.clone()], path].concat())
        };
        let mut paths = match (seen, written, other) {
            (_, Some(written), _) if same(seen, written) => return Vec::new(),
            (Value::Object(seen), Some(Value::Object(written)), Some(Value::Object(other))) => seen
                .iter()
                .flat_map(|(name, old)| within(name.clone(), old, written.get(name), other.get(name)))
                .collect(),
            (Value::Array(seen), Some(Value::Array(written)), Some(Value::Array(other))) => {
                let [kept, known] = [written, other].map(|items| {
                    let indices = new_indices(seen, items);
                    move |at: usize| indices.get(&at).map(|index| &items[*index])
                });
                seen.iter().enumerate().flat_map(|(at, old)| within(at.to_string(), old, kept(at), known(at))).collect()
            }
            _ => Vec::new(),
        };
        paths.extend(is_wanted(seen, written, other).then(Vec::new));
        paths
    }
    let Some(written) = written(late) else { return Vec::new() };
    let paths = find(&late.seen.clone().into(), Some(&written), Some(&other.clone().into()), is_wanted);
    paths.iter().map(|path| document::pointer(path)).collect()
}

/// A direct sync would bring a removed object back whole. But the base of a patch may supply no content. A patch that only adds fields
/// needs none: its object is a map, whose earlier entries may be the writer's own discarded work.
pub(super) fn check_patched_objects(patch: &Fields, seen: &Fields, known: &Fields) -> Result<(), String> {
    fn only_adds(patch: &Fields, seen: &Fields) -> bool {
        patch.iter().all(|(name, inner)| match (inner, seen.get(name)) {
            (Value::Object(inner), Some(Value::Object(seen))) => only_adds(inner, seen),
            (_, seen) => seen.is_none(),
        })
    }
    fn find(patch: &Fields, seen: &Fields, known: Option<&Fields>) -> Option<Vec<String>> {
        if known.is_none() && seen.keys().any(|name| !patch.contains_key(name)) {
            return Some(Vec::new());
        }
        patch.iter().find_map(|(name, inner)| {
            let inner = inner.as_object()?;
            let seen = seen.get(name)?.as_object()?;
            let known = known.and_then(|known| known.get(name));
            if known.is_none() && only_adds(inner, seen) {
                return None;
            }
            let path = find(inner, seen, known.and_then(Value::as_object))?;
            Some([vec![name.clone()], path].concat())
        })
    }
    match find(patch, seen, Some(known)) {
        Some(path) => Err(format!("it edits a part of {}, which the document lacks", document::pointer(&path))),
        None => Ok(()),
    }
}

/// Checks that a merge has doubled no item with an id.
pub(super) fn check_ids(late: &LateWrite<'_>, present: &Fields, merged: &Fields, mode: Mode) -> Result<(), String> {
    let Some(Value::Object(written)) = written(late) else { return Ok(()) };
    let all = [late.seen, &written, present, merged].map(count_ids);
    for id in all[3].keys() {
        let [seen, written, present, merged] = all.each_ref().map(|counts| counts.get(id).copied().unwrap_or_default());
        // An edit revives an item that others have removed. They may only have moved it.
        if seen.all > 0 && written.all <= seen.all && present.all >= seen.all && merged.all > present.all {
            return Err(format!("others have moved the item with the {id}"));
        }
        // An earlier write may have removed the item, in vain because others have edited it.
        if mode != Mode::Automatic && merged.in_one_list > present.in_one_list.max(written.in_one_list).max(1) {
            return Err(format!("the list has another item with the {id}"));
        }
    }
    Ok(())
}

/// Checks that a merge has added no item beside an equal one that the list has got since the base. While a write waited for a person,
/// its form may have been saved again, or its item may have been entered by hand.
pub(super) fn check_equal_items(late: &LateWrite<'_>, present: &Fields, merged: &Fields) -> Result<(), String> {
    fn gained(before: Option<&Value>, after: Option<&Value>) -> BTreeSet<String> {
        let mut counts = BTreeMap::<_, isize>::new();
        for (list, step) in [(before, -1), (after, 1)] {
            let items = list.and_then(Value::as_array).into_iter().flatten();
            items.for_each(|item| *counts.entry(token(item)).or_default() += step);
        }
        counts.into_iter().filter(|(_, count)| *count > 0).map(|(item, _)| item).collect()
    }
    let has_item: Judge = |seen, written, present| {
        seen.is_array() && !gained(Some(seen), written).is_disjoint(&gained(Some(seen), present))
    };
    let has_more: Judge = |seen, written, merged| !gained(Some(seen), written).is_disjoint(&gained(written, merged));
    let suspects = changed_paths(late, present, has_item);
    if suspects.is_empty() {
        return Ok(());
    }
    let doubled = BTreeSet::from_iter(changed_paths(late, merged, has_more));
    match suspects.into_iter().find(|path| doubled.contains(path)) {
        Some(path) => Err(format!("{path} has got an equal item since, which may be the same one")),
        None => Ok(()),
    }
}

/// Whether the `present` texts already have the words of a splice, which has left the document `typed`. They can get them like an
/// [equal item](check_equal_items).
pub(super) fn has_same_words(late: &LateWrite<'_>, typed: Fields, present: &Present<'_>) -> Result<bool, Error> {
    let Some(content) = present.content.filter(|_| adds_words([late.seen, &typed], present.text)) else {
        return Ok(false);
    };
    // Unlike a splice, a PUT counts equal insertions at one place once.
    let saved = LateWrite { write: &Write::Put(typed), ..*late }.forced_on(content, present.engine)?;
    Ok(super::decided(&saved)?.as_ref() == Some(content))
}

/// How many items have an id.
#[derive(Clone, Copy, Default)]
struct IdCount {
    all: usize,
    /// In the list that has the most.
    in_one_list: usize,
}

fn count_ids(document: &Fields) -> BTreeMap<String, IdCount> {
    fn count(value: &Value, counts: &mut BTreeMap<String, IdCount>) {
        let mut here = BTreeMap::<_, usize>::new();
        for item in value.as_array().into_iter().flatten() {
            if let Some(id) = UNIQUE_IDS.iter().find_map(|name| Some(format!("{name} {}", item.get(name)?))) {
                *here.entry(id).or_default() += 1;
            }
            count(item, counts);
        }
        for (id, found) in here {
            let known = counts.entry(id).or_default();
            *known = IdCount { all: known.all + found, in_one_list: known.in_one_list.max(found) };
        }
        value.as_object().into_iter().flat_map(Fields::values).for_each(|inner| count(inner, counts));
    }
    let mut counts = BTreeMap::new();
    document.values().for_each(|value| count(value, &mut counts));
    counts
}

/// The objects of others that lose their place in a list to the late write. They may be new items, and no edits of the old ones.
pub(super) fn replaced_items(both: &dyn MergeDocument, chooser: Chooser<'_>) -> Result<Vec<Conflict>, Error> {
    let open = if let Chooser::Document(..) = chooser { Vec::new() } else { both.open(Chooser::Lww)?.conflicts };
    let mut conflicts = Vec::from_iter(open.into_iter().filter_map(lost));
    conflicts.retain(|conflict| conflict.candidates.iter().any(|candidate| candidate.value.is_object()));
    if !conflicts.is_empty() {
        let merged = Value::from(super::decided(&both.view(Chooser::Lww)?)?);
        let is_item = |path: &[String]| {
            path.split_last().and_then(|(_, outer)| lookup(&merged, outer)).is_some_and(Value::is_array)
        };
        conflicts.retain(|conflict| is_item(&document::steps(&conflict.path)));
    }
    Ok(conflicts)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ids::Origin;

    fn fields(value: Value) -> Fields {
        value.as_object().unwrap().clone()
    }

    fn of_patch<T>(seen: Value, patch: Value, ask: impl FnOnce(&LateWrite<'_>) -> T) -> T {
        ask(&LateWrite { write: &Write::Patch(patch), seen: &fields(seen), writer: &Origin::core().into(), time_ms: 0 })
    }

    #[test]
    fn a_write_depends_on_the_missing_values_that_it_edits_or_removes() {
        let seen = json!({ "paid": 1, "slot": { "day": 1 }, "lines": [{ "id": 1 }, { "id": 2 }] });
        let present = fields(json!({ "lines": [{ "id": 1 }] }));
        let missing = |patch| of_patch(seen.clone(), patch, |late| edits_missing_value(late, &present));
        assert_eq!(missing(json!({ "paid": null })).unwrap(), "/paid");
        assert_eq!(missing(json!({ "slot": { "hour": 9 } })).unwrap(), "/slot");
        assert_eq!(missing(json!({ "lines": [{ "id": 1 }] })).unwrap(), "/lines/1");
        assert_eq!(missing(json!({ "lines": [{ "id": 1 }, { "id": 2, "ok": true }] })).unwrap(), "/lines/1");
        assert_eq!(missing(json!({ "paid": 2, "lines": [{ "id": 1, "ok": true }, { "id": 2 }, { "id": 3 }] })), None);
    }

    #[test]
    fn a_write_is_in_vain_unless_the_merge_changes_its_value() {
        let present = fields(json!({ "paid": 0 }));
        let in_vain = |written: Value, merged: u32| {
            let merged = fields(json!({ "paid": merged }));
            of_patch(json!({ "paid": 1 }), json!({ "paid": written }), |late| changes_in_vain(late, &present, &merged))
        };
        assert_eq!(in_vain(Value::Null, 0).unwrap(), "/paid");
        assert_eq!(in_vain(json!(0), 0).unwrap(), "/paid");
        assert_eq!(in_vain(json!(0), 5), None, "a resolver has added up both");
        assert_eq!(in_vain(json!(2), 2), None);
    }

    #[test]
    fn a_patch_cannot_bring_back_a_part_of_an_object() {
        let seen = fields(json!({ "address": { "street": "Main", "zip": 1 } }));
        let check = |patch, known| check_patched_objects(&fields(patch), &seen, &fields(known));
        assert!(check(json!({ "address": { "zip": 2 } }), json!({})).unwrap_err().contains("/address"));
        assert_eq!(check(json!({ "address": { "zip": 2 } }), json!({ "address": {} })), Ok(()));
        assert_eq!(check(json!({ "address": { "floor": 2 } }), json!({})), Ok(()));
        assert!(check(json!({ "address": { "floor": 2 } }), json!({ "address": "unknown" })).is_err());
        assert_eq!(check(json!({ "address": { "street": "High", "zip": 2 } }), json!({})), Ok(()));
    }

    #[test]
    fn an_item_is_doubled_only_if_neither_side_has_added_or_removed_its_id() {
        let edited = json!([{ "id": 1, "ok": true }]);
        let check = |present: Value| {
            let mut merged = fields(present.clone());
            merged["todo"] = edited.clone();
            let seen = json!({ "todo": [{ "id": 1 }] });
            of_patch(seen, json!({ "todo": edited }), |late| {
                check_ids(late, &fields(present), &merged, Mode::Automatic)
            })
        };
        assert_eq!(
            check(json!({ "todo": [], "done": [{ "id": 1 }] })).unwrap_err(),
            "others have moved the item with the id 1"
        );
        assert_eq!(check(json!({ "todo": [] })), Ok(()));
        assert_eq!(check(json!({ "todo": [{ "id": 1 }], "photos": [{ "id": 1 }] })), Ok(()));
    }
}
