//! Writes whose writers saw no document. Such a write may be a creation, or the save of a form whose document has left its edge. Merging
//! that save like a creation would double the items of its lists and the lines of its texts.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Fields;
use super::temporary::created_by;
use crate::engine::json::same;
use crate::engine::{Engine, Error, Write};

/// What a write would have done to a document that exists. The document that it has created does not tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CreationMethod {
    /// A PUT, which would have replaced it.
    Put,
    /// A patch that consists of the differences between the template and the created document.
    Patch,
    /// A patch that also removes a field, or repeats a value of the template. The created document has no trace of that.
    WiderPatch,
}

impl CreationMethod {
    /// `template` is that of the collection.
    #[must_use]
    pub fn of(write: &Write, template: &Fields) -> Self {
        fn removes(patch: &Fields) -> bool {
            patch.values().any(|value| value.is_null() || value.as_object().is_some_and(removes))
        }
        match write {
            Write::Patch(Value::Object(patch)) if !removes(patch) && without_template(patch, template) == *patch => {
                Self::Patch
            }
            Write::Patch(_) => Self::WiderPatch,
            _ => Self::Put,
        }
    }

    /// The result of the write that has `created` a document, if it had found the `present` one. `None` if that is not known.
    #[must_use]
    pub fn performed(self, created: Fields, template: &Fields, present: Fields) -> Option<Value> {
        match self {
            Self::Put => Some(created.into()),
            Self::Patch => {
                let mut patched = Value::Object(present);
                json_patch::merge(&mut patched, &without_template(&created, template).into());
                Some(patched)
            }
            Self::WiderPatch => None,
        }
    }
}

/// The base of a PUT or patch whose writer saw no document, and the write to that base. All creations begin with the template.
///
/// # Errors
/// The errors of a write and of a view.
pub fn as_edit_of_template(write: &Write, engine: &dyn Engine) -> Result<(Fields, Write), Error> {
    let write = match write {
        Write::Put(_) => Write::Put(created_by(write, engine)?),
        other => other.clone(),
    };
    Ok((created_by(&Write::Put(Fields::new()), engine)?, write))
}

/// The fields of a new document that the template has not set.
#[must_use]
pub fn without_template(created: &Fields, template: &Fields) -> Fields {
    let own = |(name, value): (&String, &Value)| {
        let value = match (value, template.get(name)) {
            (_, Some(default)) if same(value, default) => return None,
            (Value::Object(inner), Some(Value::Object(default))) => without_template(inner, default).into(),
            _ => value.clone(),
        };
        Some((name.clone(), value))
    };
    created.iter().filter_map(own).collect()
}

/// The `present` document with the fields of a save that it lacks.
///
/// # Errors
/// The JSON Pointers of the fields to which the save gives other values.
pub fn with_added_fields(saved: &Write, present: &Fields) -> Result<Fields, Vec<String>> {
    fn add(saved: &Fields, is_patch: bool, present: &mut Fields, path: &mut Vec<String>, others: &mut Vec<String>) {
        for (name, value) in saved {
            path.push(name.clone());
            match (value, present.get_mut(name)) {
                (Value::Null, None) if is_patch => {}
                (_, None) if is_patch => json_patch::merge(present.entry(name).or_insert(Value::Null), value),
                (_, None) => drop(present.insert(name.clone(), value.clone())),
                (Value::Object(saved), Some(Value::Object(present))) => add(saved, is_patch, present, path, others),
                (_, Some(known)) if same(value, known) => {}
                (_, Some(_)) => others.push(crate::document::pointer(path)),
            }
            path.pop();
        }
    }
    let mut result = present.clone();
    let mut others = Vec::new();
    match saved {
        Write::Put(fields) => add(fields, false, &mut result, &mut Vec::new(), &mut others),
        Write::Patch(Value::Object(patch)) => add(patch, true, &mut result, &mut Vec::new(), &mut others),
        _ => others.push(String::new()),
    }
    if others.is_empty() { Ok(result) } else { Err(others) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(value: Value) -> Fields {
        value.as_object().unwrap().clone()
    }

    #[test]
    fn a_patch_is_known_from_its_creation_unless_it_removes_or_repeats_the_template() {
        let template = fields(json!({ "status": "open", "slot": { "day": 1 } }));
        let method = |patch| CreationMethod::of(&Write::Patch(patch), &template);
        assert_eq!(method(json!({ "status": "done", "slot": { "hour": 9 } })), CreationMethod::Patch);
        for wider in
            [json!({ "status": "open" }), json!({ "slot": { "day": 1, "hour": 9 } }), json!({ "a": { "b": null } })]
        {
            assert_eq!(method(wider), CreationMethod::WiderPatch);
        }
        let created = fields(json!({ "status": "open", "slot": { "day": 1, "hour": 9 } }));
        let present = fields(json!({ "status": "done", "slot": { "day": 5 } }));
        let performed = CreationMethod::Patch.performed(created, &template, present);
        assert_eq!(performed, Some(json!({ "status": "done", "slot": { "day": 5, "hour": 9 } })));
    }

    #[test]
    fn a_save_without_a_base_only_adds_fields() {
        let present = fields(json!({ "lines": [1], "slot": { "day": 1 } }));
        let added = |write| with_added_fields(&write, &present).map(Value::Object);
        let same_and_more = fields(json!({ "lines": [1], "slot": { "hour": 9 } }));
        assert_eq!(added(Write::Put(same_and_more)), Ok(json!({ "lines": [1], "slot": { "day": 1, "hour": 9 } })));
        assert_eq!(added(Write::Patch(json!({ "note": null, "a": { "b": null } }))).unwrap()["a"], json!({}));
        let others = added(Write::Patch(json!({ "lines": [2], "slot": { "day": null }, "note": "x" })));
        assert_eq!(others, Err(vec!["/lines".to_owned(), "/slot/day".to_owned()]));
    }
}
