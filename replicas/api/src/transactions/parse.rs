//! Parses the body of a transaction or of a bulk request. It refuses the forms in which serde would drop a write or a
//! condition in silence.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use skerry_model::document;
use skerry_model::problem::{Problem, ProblemKind};

use super::TransactionBody;

/// The form of a transaction, for error messages.
const FORM: &str = r#"{"write": […]}, {"read": […]} or have both fields"#;

impl TransactionBody {
    /// Parses a transaction as a core node does.
    ///
    /// # Errors
    /// A problem if the text is not a transaction, repeats a field outside a document, or has a condition that is `null`.
    pub fn from_json(text: &[u8]) -> Result<Self, Problem> {
        let value = document::parse_value(text)?;
        Self::check_fields(text)?;
        Self::from_value(value)
    }

    pub(super) fn check_fields(text: &[u8]) -> Result<(), Problem> {
        check_fields(text, FORM)
    }

    pub(super) fn from_value(value: Value) -> Result<Self, Problem> {
        with_writes(value, FORM)
    }
}

/// Converts a body that has a list of writes in its field `write`. An error says that it must be like `form`.
pub(crate) fn with_writes<T: DeserializeOwned>(body: Value, form: &str) -> Result<T, Problem> {
    let writes = body["write"].as_array().map_or(&[][..], Vec::as_slice);
    // For a struct, serde would also take an array.
    if !body.is_object() || !writes.iter().all(Value::is_object) {
        return Err(malformed(form, "it or one of its writes is not an object"));
    }
    for (at, write) in writes.iter().enumerate() {
        let is_null = |field: &&str| write.get(field).is_some_and(Value::is_null);
        if let Some(field) = ["if_match", "if_none_match", "base"].into_iter().find(is_null) {
            let detail = format!(
                "write[{at}]: {field} is null: give an ETag, or leave the field out. If the document must not exist, \
                 use \"if_none_match\": \"*\""
            );
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
    }
    serde_json::from_value(body).map_err(|error| malformed(form, error))
}

/// Refuses repeated fields. That needs the text, because a [`Value`] keeps only the last of them.
pub(crate) fn check_fields(text: &[u8], form: &str) -> Result<(), Problem> {
    serde_json::from_slice(text).map(|UniqueFields| ()).map_err(|error| malformed(form, error))
}

fn malformed(form: &str, reason: impl fmt::Display) -> Problem {
    Problem::new(ProblemKind::Malformed, format!("the body must be {form}, but: {reason}"))
}

/// A body or one of its writes: an object that has each field once.
struct UniqueFields;

impl<'de> Deserialize<'de> for UniqueFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self)
    }
}

impl<'de> Visitor<'de> for UniqueFields {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        let mut seen = BTreeSet::new();
        while let Some(name) = fields.next_key::<String>()? {
            if seen.contains(&name) {
                return Err(de::Error::custom(format!("the field \"{name:.64}\" is repeated")));
            }
            if name == "write" {
                fields.next_value::<Vec<Self>>()?;
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
            seen.insert(name);
        }
        Ok(self)
    }
}
