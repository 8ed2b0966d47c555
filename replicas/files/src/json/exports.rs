//! Finds key and document in a JSON value, also in the forms that Skerry, CouchDB and MongoDB export.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use skerry_model::document;

use crate::error::{listed, shown};
use crate::number::Numeral;
use crate::read::{Content, Document};
use crate::{DecimalMark, Format, Keys, Options, RecordError};

/// The fields of a document in the output of `export`, `scan --json` and `find --json`.
const SKERRY_FIELDS: [&str; 5] = ["key", "value", "etag", "conflicts", "state"];
/// The fields of a row of CouchDB's `_all_docs`, `_changes` or views.
const COUCH_FIELDS: [&str; 7] = ["id", "key", "value", "doc", "seq", "changes", "deleted"];

pub(super) enum Meaning {
    Document(Content),
    Skipped(String),
    RowWithoutDocument,
}

pub(super) fn interpret(mut value: Value, Options { keys, format, .. }: &Options) -> Meaning {
    let is_wanted_whole =
        matches!(keys, Keys::Generated(_)) || keys.field().is_some_and(|key| value.get(key).is_some());
    if !is_wanted_whole
        && has_only(&value, &SKERRY_FIELDS)
        && let (Some(key), Some(_)) = (value["key"].as_str().map(str::to_owned), value.get("value"))
    {
        return Meaning::Document(keyed(value["value"].take(), Some(key), keys));
    }
    if *format == Some(Format::Ndjson) {
        return Meaning::Document(keyed(value, None, keys));
    }
    let row_id = couch_row_id(&value).map(str::to_owned);
    if let Some(id) = &row_id {
        if value["deleted"] == true || value["value"]["deleted"] == true {
            return Meaning::Skipped(format!("the deleted document {}", shown(id)));
        }
        value = value["doc"].take();
        if value.is_null() {
            return Meaning::RowWithoutDocument;
        }
    }
    let is_of_couch = row_id.is_some() || value["_rev"].is_string();
    match (value["_id"].as_str(), is_of_couch) {
        (Some(id), true) if id.starts_with("_design/") => {
            return Meaning::Skipped(format!("the design document {}", shown(id)));
        }
        (Some(id), true) if value["_deleted"] == true => {
            return Meaning::Skipped(format!("the deleted document {}", shown(id)));
        }
        (_, false) if value.get("_id").is_some() => simplify(&mut value),
        _ => {}
    }
    // `id` is the name that the user sees first in such a row.
    let is_row_id = row_id.is_some() && keys.field() == Some("id") && value.get("id").is_none();
    Meaning::Document(keyed(value, row_id, if is_row_id { &Keys::Exported } else { keys }))
}

/// CouchDB exports only a stub of each attachment, unless it is asked for more.
pub(super) fn lacks_attachments(document: &Document) -> bool {
    let lacks = |it: &Value| (it["stub"] == true || it["follows"] == true) && !it["data"].is_string();
    document.get("_attachments").and_then(Value::as_object).is_some_and(|all| all.values().any(lacks))
}

fn has_only(value: &Value, names: &[&str]) -> bool {
    value.as_object().is_some_and(|fields| fields.keys().all(|name| names.contains(&&**name)))
}

fn couch_row_id(value: &Value) -> Option<&str> {
    let id = value["id"].as_str().filter(|_| has_only(value, &COUCH_FIELDS))?;
    let is_row = (value["key"] == id && value["value"]["rev"].is_string())
        || (value.get("seq").is_some() && value["changes"][0]["rev"].is_string())
        || (value["doc"]["_id"] == id && value["doc"]["_rev"].is_string());
    is_row.then_some(id)
}

fn keyed(value: Value, exported_key: Option<String>, keys: &Keys) -> Content {
    let document = document::check(value)?;
    let key = match keys {
        Keys::Generated(_) => return Ok((None, document)),
        Keys::Exported => exported_key.ok_or_else(|| RecordError::NotExported { fields: listed(document.keys()) })?,
        Keys::Field(field) => match document.get(field) {
            Some(Value::String(key)) => key.clone(),
            Some(Value::Number(number)) if !number.is_f64() => number.to_string(),
            Some(_) => return Err(RecordError::KeyForm { field: field.clone() }),
            None => return Err(RecordError::NoKey { field: field.clone(), fields: listed(document.keys()) }),
        },
    };
    Ok((Some(key), document))
}

/// Turns the ids, dates and numbers of MongoDB's Extended JSON into plain values, which queries can compare.
fn simplify(value: &mut Value) {
    match value {
        // The relaxed form has no `$numberLong`.
        Value::Number(number)
            if number.as_i64().is_some_and(|it| document::check_value(&it.into(), &mut Vec::new()).is_err()) =>
        {
            *value = number.to_string().into();
        }
        Value::Array(items) => items.iter_mut().for_each(simplify),
        Value::Object(fields) => {
            fields.values_mut().for_each(simplify);
            if fields.len() == 1
                && let Some(simple) = fields.iter().find_map(|(name, inner)| plain_value(name, inner))
            {
                *value = simple;
            }
        }
        _ => {}
    }
}

fn plain_value(name: &str, inner: &Value) -> Option<Value> {
    match (name, inner) {
        // Texts sort like their times only if all have the same number of decimals.
        ("$date", Value::String(text))
            if let Ok(time) = text.parse::<jiff::Timestamp>()
                && time.subsec_nanosecond() % 1_000_000 == 0 =>
        {
            Some(format!("{time:.3}").into())
        }
        ("$oid" | "$date" | "$uuid", Value::String(_)) => Some(inner.clone()),
        ("$date", _) => Some(format!("{:.3}", jiff::Timestamp::from_millisecond(inner.as_i64()?).ok()?).into()),
        ("$numberInt" | "$numberLong" | "$numberDouble" | "$numberDecimal", Value::String(text)) => {
            let number = Numeral::parse(text, DecimalMark::Point);
            let number = number.filter(|number| number.is_exact || name == "$numberDouble");
            Some(number.map_or_else(|| inner.clone(), |number| number.to_json()))
        }
        ("$binary", _) if inner["subType"] == "04" => {
            let uuid: [u8; 16] = BASE64_STANDARD.decode(inner["base64"].as_str()?).ok()?.try_into().ok()?;
            Some([0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&uuid[part])).join("-").into())
        }
        _ => None,
    }
}
