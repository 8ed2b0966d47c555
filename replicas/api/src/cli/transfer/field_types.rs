//! The types that a schema gives to the columns of a table.

use std::collections::BTreeMap;

use serde_json::Value;
use skerry_files::ColumnType;

/// The fields that have one type, apart from null. The schema must compile, which rules out cycles of references.
pub(super) fn field_types(root: &Value) -> BTreeMap<String, ColumnType> {
    let fields = parts(root, root).into_iter().filter_map(|part| part["properties"].as_object()).flatten();
    fields.filter_map(|(name, field)| Some((name.clone(), type_of(root, field)?))).collect()
}

/// A subschema, and those that always apply with it.
fn parts<'a>(root: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    // With a percent sign, the pointer is not the one that was checked for cycles.
    let reference = schema["$ref"].as_str().filter(|reference| !reference.contains('%'));
    let target = reference.and_then(|reference| root.pointer(reference.strip_prefix('#')?));
    let others = target.into_iter().chain(items(&schema["allOf"]));
    [schema].into_iter().chain(others.flat_map(|other| parts(root, other))).collect()
}

fn type_of(root: &Value, schema: &Value) -> Option<ColumnType> {
    parts(root, schema).into_iter().find_map(|part| {
        let names = items(&part["type"]).iter().filter_map(Value::as_str).chain(part["type"].as_str());
        let values = items(&part["enum"]).iter().chain(part.get("const")).filter(|value| !value.is_null());
        let branches = items(&part["anyOf"]).iter().chain(items(&part["oneOf"]));
        common(names.filter(|name| *name != "null").map(|name| Some(named(name))))
            .or_else(|| common(values.map(|value| value.is_string().then_some(ColumnType::Text))))
            .or_else(|| common(branches.filter(|branch| branch["type"] != "null").map(|branch| type_of(root, branch))))
    })
}

fn named(name: &str) -> ColumnType {
    match name {
        "string" => ColumnType::Text,
        "number" | "integer" => ColumnType::Number,
        "boolean" => ColumnType::Boolean,
        _ => ColumnType::Json,
    }
}

fn common(mut types: impl Iterator<Item = Option<ColumnType>>) -> Option<ColumnType> {
    let first = types.next()??;
    types.all(|other| other == Some(first)).then_some(first)
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}
