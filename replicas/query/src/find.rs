//! A query as its sender writes it.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use skerry_model::document;
use skerry_model::problem::Problem;

use crate::{GroupedFind, Grouping, limits, malformed, unique};

/// A request for the documents of a collection that match a filter. All fields are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Find {
    /// The filter, such as `{"shop": "north", "total": {"$gte": 10}}`. Without one, all documents match.
    #[serde(rename = "where", skip_serializing_if = "Value::is_null", deserialize_with = "unique::deserialize")]
    #[schemars(with = "Option<Map<String, Value>>")]
    pub filter: Value,
    /// The paths to sort by; `-total` is descending. The key breaks ties.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sort: Vec<String>,
    /// The paths to return, instead of whole documents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fields: Option<Vec<String>>,
    /// The most documents on a page; 100 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000))]
    pub limit: Option<u32>,
    /// The cursor of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Asks for the number of all matching documents instead of a page.
    #[serde(skip_serializing_if = "Not::not")]
    pub count: bool,
    /// Asks how the query would run, without running it.
    #[serde(skip_serializing_if = "Not::not")]
    pub explain: bool,
    /// Only keys that begin with it match. HTTP has it in the URL, where rights are checked.
    #[serde(skip)]
    pub prefix: String,
}

impl Find {
    /// Parses the body of a request. An empty body asks for all documents.
    ///
    /// # Errors
    /// When the body is too long, is no JSON object, or has a field that is unknown, repeated or of the wrong type.
    pub fn parse(body: &[u8]) -> Result<Self, Problem> {
        Self::from_fields(parse_object(body)?)
    }

    fn from_fields(fields: Map<String, Value>) -> Result<Self, Problem> {
        let value = fields.into();
        check_paths(&value, "sort", r#"["shop", "-total"]"#)?;
        check_paths(&value, "fields", r#"["shop", "total"]"#)?;
        serde_json::from_value(value)
            .map_err(|error| malformed(format!("the query is not valid: {:.300}", error.to_string())))
    }

    /// Asks for all documents, in the order of their keys.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Asks for the documents that match a filter.
    #[must_use]
    pub fn matching(filter: Value) -> Self {
        Self { filter, ..Self::default() }
    }

    /// Adds a `$search` for the text. If `fields` is empty, it searches the whole document.
    #[must_use]
    pub fn search(mut self, text: &str, fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let fields: Vec<String> = fields.into_iter().map(Into::into).collect();
        let search = json!({ "text": text, "fields": Some(fields).filter(|fields| !fields.is_empty()) });
        if self.filter.get("$search").is_some() || !(self.filter.is_object() || self.filter.is_null()) {
            self.filter = json!({ "$and": [self.filter] });
        }
        self.filter["$search"] = search;
        self
    }

    /// Asks for groups of the matching documents.
    #[must_use]
    pub fn group(self, grouping: Grouping) -> GroupedFind {
        GroupedFind { find: self, group: Some(grouping) }
    }

    /// Sorts by these paths.
    #[must_use]
    pub fn sort(self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { sort: paths.into_iter().map(Into::into).collect(), ..self }
    }

    /// Returns only these paths.
    #[must_use]
    pub fn fields(self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { fields: Some(paths.into_iter().map(Into::into).collect()), ..self }
    }

    /// Sets the size of a page.
    #[must_use]
    pub fn limit(self, limit: u32) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Matches only keys with this prefix.
    #[must_use]
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    /// Asks for the page after the one with this cursor.
    #[must_use]
    pub fn after(self, cursor: impl Into<String>) -> Self {
        Self { cursor: Some(cursor.into()), ..self }
    }

    /// Asks for the number of matching documents.
    #[must_use]
    pub fn count(self) -> Self {
        Self { count: true, ..self }
    }

    /// Asks how the query would run.
    #[must_use]
    pub fn explain(self) -> Self {
        Self { explain: true, ..self }
    }
}

impl GroupedFind {
    /// Like [`Find::parse`], for a body that may have `group`.
    ///
    /// # Errors
    /// Those of [`Find::parse`], and an invalid `group`.
    pub fn parse(body: &[u8]) -> Result<Self, Problem> {
        const EXAMPLE: &str = r#"{"by": ["shop"], "values": {"orders": "$count"}}"#;
        let mut fields = parse_object(body)?;
        let group = serde_json::from_value(fields.remove("group").unwrap_or_default())
            .map_err(|error| malformed(format!("write group like {EXAMPLE}: {:.300}", error.to_string())))?;
        Ok(Self { find: Find::from_fields(fields)?, group })
    }
}

fn parse_object(body: &[u8]) -> Result<Map<String, Value>, Problem> {
    limits::check("the query", body.len(), limits::REQUEST_BYTES_MAX, "bytes")?;
    if body.trim_ascii().is_empty() {
        return Ok(Map::new());
    }
    unique::check_unique_fields(body)?;
    match document::parse_value(body) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(_) => Err(malformed(r#"a query must be an object like {"where": {"shop": "north"}}"#)),
        Err(document::Error::Syntax(error)) => {
            Err(malformed(format!("the query is not valid JSON: {}", document::syntax(&error))))
        }
        Err(error) => Err(error.into()),
    }
}

/// Other databases take objects here, and serde's error would not name the field.
fn check_paths(query: &Value, field: &str, example: &str) -> Result<(), Problem> {
    match &query[field] {
        Value::Null => Ok(()),
        Value::Array(paths) if paths.iter().all(Value::is_string) => Ok(()),
        _ => Err(malformed(format!("{field} must be a list of paths, like {example}"))),
    }
}
