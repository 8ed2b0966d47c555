//! Looks at some documents of a collection, to warn of a setting that can have no effect. A warning never stops a request, because the
//! first document with the field may still be written.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use skerry_model::{CollectionName, document};
use skerry_query::{Find, FoundPage, ValueType, WrittenTime, field_names, field_path};

type Document = Map<String, Value>;

/// Documents from each end of the keys. Keys often grow with time, so both old and new documents are among them.
const DOCUMENTS_PER_END: u32 = 200;
/// The Jaro similarity from which a name is offered for an unknown one.
const SIMILARITY_MIN: f64 = 0.8;

pub struct Sample {
    collection: CollectionName,
    pub(crate) documents: Vec<Document>,
    /// False at an edge that holds only a part of the collection. Its documents say nothing about the others.
    is_fair: bool,
}

/// What a setting needs of its field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldUse {
    Any,
    Sum,
    /// A time with its offset.
    Time,
    /// A date or a time.
    Period,
    Selector(ValueType),
}

impl FieldUse {
    /// The use of a field by which documents are grouped, such as `shop` or `$day(at)`.
    #[must_use]
    pub fn of_group(field: &str) -> Self {
        if field.starts_with('$') { Self::Period } else { Self::Any }
    }

    fn takes(self, value: &Value) -> bool {
        let time = || value.as_str().and_then(WrittenTime::parse);
        match self {
            Self::Any => true,
            Self::Sum | Self::Selector(ValueType::Number) => value.is_number(),
            Self::Time => time().and_then(WrittenTime::instant).is_some(),
            Self::Period => time().is_some(),
            Self::Selector(ValueType::String) => value.is_string(),
            Self::Selector(ValueType::Boolean) => value.is_boolean(),
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Any => "a value",
            Self::Sum => "a number",
            Self::Time => "a time such as 2027-01-01T14:00:00Z",
            Self::Period => "a date such as 2027-01-01",
            Self::Selector(kind) => kind.description(),
        }
    }
}

impl Sample {
    /// The query for a further page of a sample. `None` if these are enough.
    #[must_use]
    pub fn next_query(pages: &[FoundPage]) -> Option<Find> {
        let order = match pages {
            [] => "$key",
            [first] if first.cursor.is_some() => "-$key",
            _ => return None,
        };
        Some(Find::all().sort([order]).limit(DOCUMENTS_PER_END))
    }

    #[must_use]
    pub fn of(collection: &CollectionName, pages: Vec<FoundPage>) -> Self {
        let is_fair = pages.iter().all(|page| page.complete);
        let views =
            BTreeMap::from_iter(pages.into_iter().flat_map(|page| page.documents).map(|found| (found.key, found.view)));
        let documents = views.values().flat_map(document::View::object).collect();
        Self { collection: collection.clone(), documents, is_fair }
    }

    /// `field` is written as in an index or a group, such as `-total`, `$day(at)` or `lines[].sku`.
    #[must_use]
    pub fn warning(&self, field: &str, purpose: FieldUse) -> Option<String> {
        let field = field.strip_prefix('-').unwrap_or(field);
        let argument =
            field.strip_suffix(')').filter(|call| call.starts_with('$')).and_then(|call| call.split_once('('));
        let path = field_path(&field_names(&argument.map_or(field, |(_, path)| path).replace("[]", "")).ok()?);
        let mut fields = BTreeMap::new();
        self.documents.iter().for_each(|document| collect_fields(document, &mut Vec::new(), &mut fields));
        let is_usable = |values: &Vec<&Value>| values.iter().any(|value| purpose.takes(value));
        if !self.is_fair || self.documents.is_empty() || fields.get(&path).is_some_and(is_usable) {
            return None;
        }
        let sampled = format!("no sampled document of {}", self.collection);
        let found = fields.get(&path).into_iter().flatten().find(|value| !value.is_null() && !value.is_array());
        if let Some(found) = found {
            let matching = [ValueType::String, ValueType::Number, ValueType::Boolean]
                .into_iter()
                .find(|kind| matches!(purpose, FieldUse::Selector(_)) && FieldUse::Selector(*kind).takes(found));
            let advice = matching.map(|kind| format!(": write {}=…", kind.field(&path))).unwrap_or_default();
            return Some(format!(
                "{sampled} has {} in {path}, but one has {:.60}{advice}",
                purpose.description(),
                found.to_string()
            ));
        }
        let usable = fields.iter().filter(|(_, values)| is_usable(values)).map(|(path, _)| path.as_str());
        let advice = nearest_field(&path, usable).map(|near| format!(": did you mean {near}?")).unwrap_or_default();
        Some(format!("{sampled} has a value in the field {path:?}{advice}"))
    }
}

/// Adds the values at each path. A path passes through lists, as in a query.
fn collect_fields<'a>(object: &'a Document, names: &mut Vec<String>, fields: &mut BTreeMap<String, Vec<&'a Value>>) {
    for (name, value) in object {
        names.push(name.clone());
        let values = || [value].into_iter().chain(value.as_array().into_iter().flatten());
        fields.entry(field_path(names)).or_default().extend(values());
        values().filter_map(Value::as_object).for_each(|inner| collect_fields(inner, names, fields));
        names.pop();
    }
}

/// The path may be written as a JSON Pointer, in another case, or without the objects around its field.
fn nearest_field<'a>(path: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let typed = path.trim_start_matches('/').replace('/', ".").to_lowercase();
    let spellings = known.flat_map(|path| {
        let lower = path.to_lowercase();
        // The added dot ranks the last name below a whole path of the same spelling.
        [(lower.rsplit('.').next().unwrap_or_default().to_owned() + ".", path), (lower, path)]
    });
    nearest(&typed, spellings)
}

/// The item whose spelling is most like a text, if any is similar.
pub(crate) fn nearest<T>(text: &str, items: impl Iterator<Item = (impl AsRef<str>, T)>) -> Option<T> {
    let similar = items.map(|(spelling, item)| (strsim::jaro(spelling.as_ref(), text), item));
    let best = similar.max_by(|one, other| one.0.total_cmp(&other.0));
    best.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN).map(|(_, item)| item)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_without_a_usable_value_gets_a_warning() {
        let document = json!({
            "total": 3, "price": "12", "shop": 7, "day": "2027-01-01", "note": null,
            "closed": { "at": "2027-01-01T10:00:00+01:00" }, "lines": [{ "count": 2 }], "tags": ["a"],
        });
        let sample = Sample {
            collection: "orders".parse().unwrap(),
            documents: vec![document.as_object().unwrap().clone()],
            is_fair: true,
        };
        let string = FieldUse::Selector(ValueType::String);
        for (field, purpose, ending) in [
            ("total", FieldUse::Sum, None),
            ("lines[].count", FieldUse::Sum, None),
            ("-$folded(price)", FieldUse::Any, None),
            ("$key", FieldUse::Any, None),
            ("closed.at", FieldUse::Time, None),
            ("$day(day)", FieldUse::Period, None),
            ("tags", string, None),
            ("/total", FieldUse::Sum, Some(r#"has a value in the field "/total": did you mean total?"#)),
            ("Totl", FieldUse::Sum, Some("did you mean total?")),
            ("/closed/at", FieldUse::Time, Some("did you mean closed.at?")),
            ("at", FieldUse::Time, Some("did you mean closed.at?")),
            ("weight", FieldUse::Any, Some(r#"in the field "weight""#)),
            ("note", string, Some(r#"in the field "note""#)),
            ("price", FieldUse::Sum, Some(r#"has a number in price, but one has "12""#)),
            ("day", FieldUse::Time, Some(r#"but one has "2027-01-01""#)),
            ("shop", string, Some("but one has 7: write $number(shop)=…")),
        ] {
            let warning = sample.warning(field, purpose);
            assert_eq!(warning.is_some(), ending.is_some(), "{field}: {warning:?}");
            assert!(warning.as_deref().unwrap_or_default().ends_with(ending.unwrap_or_default()), "{warning:?}");
        }
        assert_eq!(Sample { documents: Vec::new(), ..sample }.warning("weight", FieldUse::Any), None);
    }
}
