//! The parts of merge patches and of the documents that they name.

use serde_json::{Map, Value};

use super::Fields;
use crate::document;
use crate::engine::json::same;
use crate::engine::{Error, Write};

/// The fields of a document that a merge patch names. A patch depends only on them, so they can stand for the whole
/// document in a [`LateWrite`](super::LateWrite).
#[must_use]
pub fn named_fields(patch: &Map<String, Value>, document: &Map<String, Value>) -> Map<String, Value> {
    let named = |(name, wanted): (&String, &Value)| {
        let value = match (wanted, document.get(name)?) {
            (Value::Object(wanted), Value::Object(found)) => Value::Object(named_fields(wanted, found)),
            (_, found) => found.clone(),
        };
        Some((name.clone(), value))
    };
    patch.iter().filter_map(named).collect()
}

/// The opposite of [`named_fields`]: a document in which the fields that a patch names are those of `named`.
#[must_use]
pub fn with_named_fields(
    patch: &Map<String, Value>,
    named: &Map<String, Value>,
    mut document: Map<String, Value>,
) -> Map<String, Value> {
    for (name, wanted) in patch {
        let value = match (wanted, named.get(name), document.remove(name)) {
            (Value::Object(wanted), Some(Value::Object(named)), Some(Value::Object(inner))) => {
                Some(Value::Object(with_named_fields(wanted, named, inner)))
            }
            (_, named, _) => named.cloned(),
        };
        document.extend(value.map(|value| (name.clone(), value)));
    }
    document
}

/// A merge patch without the lists that it leaves as they were `seen`. It would write them as a whole, over the items that
/// others have added.
#[must_use]
pub fn without_equal_lists(patch: &Map<String, Value>, seen: &Map<String, Value>) -> Map<String, Value> {
    let kept = |(name, wanted): (&String, &Value)| {
        let value = match (wanted, seen.get(name)) {
            (Value::Array(_), Some(before)) if before == wanted => return None,
            (Value::Object(wanted), Some(Value::Object(before))) => Value::Object(without_equal_lists(wanted, before)),
            _ => wanted.clone(),
        };
        Some((name.clone(), value))
    };
    patch.iter().filter_map(kept).collect()
}

/// A merge patch that gives the fields of `patch` their values in `merged`. It leaves out the fields in which the
/// `present` value has won.
#[must_use]
pub fn restated_patch(
    patch: &Map<String, Value>,
    present: &Map<String, Value>,
    merged: &Map<String, Value>,
) -> Map<String, Value> {
    let nothing = Map::new();
    let restated = |(name, wanted): (&String, &Value)| {
        let value = match (wanted, present.get(name), merged.get(name)) {
            (Value::Object(wanted), before, Some(Value::Object(after))) => {
                Value::Object(restated_patch(wanted, before.and_then(Value::as_object).unwrap_or(&nothing), after))
            }
            (_, before, after) if after == before && after != Some(wanted) => return None,
            (_, _, after) => after.cloned().unwrap_or(Value::Null),
        };
        Some((name.clone(), value))
    };
    patch.iter().filter_map(restated).collect()
}

/// A merge patch without its *confirmations*: the values that it leaves as they were `seen`. A patch that has nothing else stays as it
/// is, because its writer has meant to confirm them.
pub(super) fn without_confirmations(patch: &Fields, seen: &Fields) -> Fields {
    let changes = changes_in(patch, seen);
    if changes.is_empty() { without_equal_lists(patch, seen) } else { changes }
}

fn changes_in(patch: &Fields, seen: &Fields) -> Fields {
    let change = |(name, wanted): (&String, &Value)| {
        let value = match (wanted, seen.get(name)) {
            (Value::Null, before) => before.map(|_| Value::Null),
            (Value::Object(wanted), Some(Value::Object(before))) => {
                Some(changes_in(wanted, before)).filter(|inner| !inner.is_empty()).map(Value::Object)
            }
            (_, Some(before)) if same(before, wanted) => None,
            _ => Some(wanted.clone()),
        };
        Some((name.clone(), value?))
    };
    patch.iter().filter_map(change).collect()
}

/// A base without the fields that a patch would bring back although it does not name them. They may be forged, or be discarded work.
pub(super) fn without_unnamed_extras(base: &Fields, patch: &Fields, known: &Fields) -> Fields {
    let kept = |(name, seen): (&String, &Value)| {
        let value = match (patch.get(name), seen, known.get(name)) {
            (Some(Value::Object(patch)), Value::Object(seen), Some(Value::Object(known))) => {
                Value::Object(without_unnamed_extras(seen, patch, known))
            }
            (Some(Value::Object(patch)), Value::Object(seen), None) => {
                Value::Object(without_unnamed_extras(seen, patch, &Map::new()))
            }
            (None, _, None) => return None,
            _ => seen.clone(),
        };
        Some((name.clone(), value))
    };
    base.iter().filter_map(kept).collect()
}

/// The write that turns `present` into `merged`. It stays a patch where that is possible, so that it keeps its confirmations.
pub(super) fn patch_or_put(patch: &Fields, present: &Fields, merged: Fields) -> Write {
    let is_new = |(name, value): &(&String, &Value)| !patch.contains_key(*name) && present.get(*name) != Some(*value);
    let unnamed = merged.iter().filter(is_new).map(|(name, value)| (name.clone(), value.clone()));
    let restated = Value::Object(unnamed.chain(restated_patch(patch, present, &merged)).collect());
    let mut patched = Value::Object(present.clone());
    json_patch::merge(&mut patched, &restated);
    if patched.as_object() == Some(&merged) { Write::Patch(restated) } else { Write::Put(merged) }
}

/// What a PUT or patch makes of the document that its writer saw, if only the fields at these JSON Pointers count.
///
/// # Errors
/// [`Error::Refused`] for another kind of write, and for a pointer that names no field.
#[doc(hidden)]
pub fn with_chosen_fields(write: &Write, seen: &Fields, chosen: &[String]) -> Result<Fields, Error> {
    let refused = |reason: String| Error::Refused { reason };
    let mut saved = Value::Object(seen.clone());
    match write {
        Write::Put(fields) => saved = fields.clone().into(),
        Write::Patch(patch) => json_patch::merge(&mut saved, patch),
        _ => return Err(refused("only the fields of a PUT or a patch can be chosen".to_owned())),
    }
    let mut result = seen.clone();
    for pointer in chosen {
        let no_field =
            || refused(format!("{pointer:?} names no field of the work: name one like /notes, outside lists"));
        let mut steps = if pointer.starts_with('/') { document::steps(pointer) } else { Vec::new() };
        let name = steps.pop().ok_or_else(no_field)?;
        let outer = steps.iter().try_fold(&saved, |value, step| value.as_object()?.get(step));
        let value = outer.and_then(Value::as_object).ok_or_else(no_field)?.get(&name);
        let mut fields = &mut result;
        for step in steps {
            fields = fields.entry(step).or_insert_with(|| Map::new().into()).as_object_mut().ok_or_else(no_field)?;
        }
        match value {
            Some(value) => drop(fields.insert(name, value.clone())),
            None => drop(fields.remove(&name).ok_or_else(no_field)?),
        }
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(value: Value) -> Fields {
        value.as_object().unwrap().clone()
    }

    #[test]
    fn a_base_cannot_bring_back_what_the_patch_does_not_name() {
        let base = fields(json!({ "n": 1, "kept": { "a": 1, "forged": 1 }, "forged": 1 }));
        let patch = fields(json!({ "kept": { "b": 2 } }));
        let known = fields(json!({ "n": 7, "kept": { "a": 5 } }));
        assert_eq!(without_unnamed_extras(&base, &patch, &known), fields(json!({ "n": 1, "kept": { "a": 1 } })));
    }

    #[test]
    fn only_the_chosen_fields_of_a_save_count() {
        let seen = fields(json!({ "to": "bo", "slot": { "day": 1 }, "old": 1, "lines": [1] }));
        let saved = Write::Put(fields(json!({ "to": "ann", "slot": { "day": 2, "hour": 9 }, "lines": [2] })));
        let chosen = |pointers: &[&str]| {
            let pointers = Vec::from_iter(pointers.iter().map(|pointer| (*pointer).to_owned()));
            with_chosen_fields(&saved, &seen, &pointers).map(Value::Object).ok()
        };
        let expected = json!({ "to": "bo", "slot": { "day": 1, "hour": 9 }, "lines": [2] });
        assert_eq!(chosen(&["/lines", "/slot/hour", "/old"]), Some(expected));
        for wrong in ["", "lines", "/line", "/lines/0", "/to/x"] {
            assert_eq!(chosen(&[wrong]), None, "{wrong}");
        }
    }

    #[test]
    fn a_patch_loses_its_confirmations_only_if_it_changes_something() {
        let seen = fields(json!({ "price": 1, "slot": { "day": 1, "hour": 1 }, "lines": [1] }));
        let stripped = |patch| Value::Object(without_confirmations(&fields(patch), &seen));
        let form = json!({ "price": 1, "slot": { "day": 1, "hour": 2 }, "lines": [1], "note": null });
        assert_eq!(stripped(form), json!({ "slot": { "hour": 2 } }));
        assert_eq!(stripped(json!({ "price": 1, "lines": [1] })), json!({ "price": 1 }));
    }
}
